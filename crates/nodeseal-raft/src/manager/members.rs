//! Raft members that have not reported their keys.
//!
//! The cluster knows a manager only by its reports. Beside an application, each manager therefore labels itself with its
//! raft id, and a silent member gets a stand-in: a node whose report lags. All that waits for a lagging manager, such as
//! the new payload key after a leak, then waits for that member too.

use std::io;

use nodeseal::cluster::{Cluster, Duty, KeyReport, Labels, NodeInfo, Request};
use nodeseal::id::NodeId;

use super::Consensus;
use crate::machine::AsyncReplica;

/// The labels of a manager and of a stand-in. Their value is the raft id.
const MEMBER: &str = "nodeseal.raft-id";
const STAND_IN: &str = "nodeseal.stands-in-for";

/// The engine's members and the cluster's nodes at one moment.
pub(super) struct Members<'a> {
    replica: &'a AsyncReplica,
    view: Cluster,
    nodes: Vec<NodeInfo>,
    me: String,
    all: Vec<String>,
}

impl<'a> Members<'a> {
    pub(super) fn of(engine: &impl Consensus, replica: &'a AsyncReplica) -> io::Result<Self> {
        let known = engine.members().or_else(|| (!replica.is_wrapped).then(Default::default));
        let (me, all) =
            known.ok_or_else(|| io::Error::other("`WithKeys` needs `Consensus::members`"))?;
        let view = replica.view();
        Ok(Self { replica, nodes: view.nodes(), view, me, all })
    }

    /// Returns the other members that may not have reported. Without labels, only their number is known.
    fn silent(&self) -> Vec<&String> {
        let reports = || self.nodes.iter().filter(|node| node.keys.is_some());
        let others = self.all.iter().filter(|id| **id != self.me);
        let is_short = reports().filter(|node| node.id != *self.replica.node()).count()
            < others.clone().count();
        let is_silent = |id: &&String| match self.replica.is_wrapped {
            true => !reports().any(|node| node.labels.get(MEMBER) == Some(id)),
            false => is_short,
        };
        others.filter(is_silent).collect()
    }

    /// Returns `false` while the cluster has its first keys, behind which no member can lag.
    fn has_changed(&self) -> bool {
        self.view.lock_record().is_some_and(|record| record.version() > 0)
    }

    /// Returns this node, once it has reported.
    fn own(&self) -> Option<&NodeInfo> {
        self.nodes.iter().find(|node| node.id == *self.replica.node() && node.keys.is_some())
    }

    /// Returns the next request for this node's label or a stand-in. `is_changing` announces a key change.
    pub(super) fn due(&self, is_changing: bool) -> io::Result<Option<Request>> {
        if let Some(own) = self.own().filter(|own| own.labels.get(MEMBER) != Some(&self.me)) {
            let mut labels = own.labels.clone();
            labels.insert(MEMBER.to_owned(), self.me.clone());
            return Ok(Some(Request::put_node(own.id.clone(), labels, None)));
        }
        let silent = self.silent();
        let is_over = |node: &&NodeInfo| {
            let is_awaited = |id| silent.contains(&id) || *id == self.me && self.own().is_none();
            node.labels.get(STAND_IN).is_some_and(|id| !is_awaited(id))
        };
        if let Some(over) = self.nodes.iter().find(is_over) {
            return Ok(Some(Request::remove_node(over.id.clone())));
        }
        for id in silent.into_iter().filter(|_| is_changing || self.has_changed()) {
            let name = stand_in(id)?;
            let Some(node) = self.view.node(&name) else {
                let labels = Labels::from([(STAND_IN.to_owned(), id.clone())]);
                return Ok(Some(Request::put_node(name, labels, None)));
            };
            if node.keys.is_none() {
                // Its version is that of the first keys.
                let mut report = KeyReport::default();
                report.locked = true;
                return Ok(Some(Request::report_keys(name, report)));
            }
        }
        Ok(None)
    }

    /// Adds the members that are silent, but have no stand-in yet.
    pub(super) fn add_to(&self, duties: &mut Vec<Duty>) -> io::Result<()> {
        if !self.has_changed() {
            return Ok(());
        }
        if self.own().is_none() && self.all.contains(&self.me) && !duties.contains(&Duty::Maintain)
        {
            duties.push(Duty::Maintain);
        }
        for id in self.silent() {
            let name = stand_in(id)?;
            match duties.iter_mut().find(|duty| matches!(duty, Duty::AwaitManagers(_))) {
                Some(Duty::AwaitManagers(nodes)) if nodes.contains(&name) => {}
                Some(Duty::AwaitManagers(nodes)) => nodes.push(name),
                _ => duties.push(Duty::AwaitManagers(vec![name])),
            }
        }
        Ok(())
    }
}

/// Returns the name of a member's stand-in. Members whose names collide share one, which waits for each in turn.
fn stand_in(id: &str) -> io::Result<NodeId> {
    let valid = id.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' });
    Ok(NodeId::new(&format!("unreported-raft-id.{}", String::from_iter(valid.take(40))))?)
}
