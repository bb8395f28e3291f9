//! Raft members that have not reported their keys.
//!
//! The cluster knows a manager only by its reports. Beside an application, each manager therefore labels itself with its
//! raft id, and a silent member gets a stand-in: a node whose report lags. All that waits for a lagging manager, such as
//! the new payload key after a leak, then waits for that member too.

use std::collections::BTreeMap;
use std::io;

use nodeseal::cluster::{Cluster, Duty, KeyReport, Labels, NodeInfo, Request};
use nodeseal::id::NodeId;

use super::Consensus;
use crate::machine::AsyncReplica;
use crate::membership::{Facts, Group, Record};

/// The labels of a manager and of a stand-in. Their value is the raft id.
const MEMBER: &str = "nodeseal.raft-id";
const STAND_IN: &str = "nodeseal.stands-in-for";

/// The engine's members and the cluster's nodes at one moment. It is public for the adapters.
#[derive(Debug)]
pub struct Members<'a> {
    replica: &'a AsyncReplica,
    view: Cluster,
    nodes: Vec<NodeInfo>,
    me: String,
    all: Vec<String>,
}

impl<'a> Members<'a> {
    /// Lists all nodes, so do not call it for each request.
    #[doc(hidden)]
    pub fn of(engine: &impl Consensus, replica: &'a AsyncReplica) -> io::Result<Self> {
        let known = engine.members().or_else(|| (!replica.is_wrapped()).then(Default::default));
        let (me, all) =
            known.ok_or_else(|| io::Error::other("`WithKeys` needs `Consensus::members`"))?;
        let view = replica.view();
        Ok(Self { replica, nodes: view.nodes(), view, me, all })
    }

    fn reports(&self) -> impl Iterator<Item = &NodeInfo> {
        self.nodes.iter().filter(|node| node.keys.is_some())
    }

    fn has_reported(&self, id: &String) -> bool {
        self.reports().any(|node| node.labels.get(MEMBER) == Some(id))
    }

    /// Returns each manager's name with the raft id in its label.
    fn labeled(&self) -> impl Iterator<Item = (&str, &str)> {
        self.reports().filter_map(|it| Some((it.labels.get(MEMBER)?.as_str(), it.id.as_str())))
    }

    /// Returns the request that records a member of an earlier release, which has only its label.
    pub(super) fn unrecorded(&self) -> Option<Request> {
        let mut all = self.labeled();
        let found = all.find(|(id, _)| Cluster::can_record(id) && !self.view.has_used(id));
        found.map(|(id, name)| Cluster::record_member(id, Some(name)))
    }

    /// Returns the facts for a change of the members.
    #[must_use]
    pub fn facts(&self, group: Group) -> Facts {
        let mut roster = BTreeMap::<_, Option<_>>::new();
        for (id, name) in self.view.roster() {
            let known = roster.entry(id.to_owned()).or_default();
            *known = known.take().or_else(|| (!name.is_empty()).then(|| name.to_owned()));
        }
        let record = |node: &NodeInfo| Record {
            name: node.id.to_string(),
            has_reported: node.keys.is_some(),
            raft_id: node.labels.get(MEMBER).cloned(),
            stands_in_for: node.labels.get(STAND_IN).cloned(),
            tasks: node.tasks,
        };
        Facts {
            group,
            roster,
            joining: self.view.joining().map(str::to_owned).collect(),
            records: self.nodes.iter().map(record).collect(),
            lock_version: self.view.lock_record().map_or(0, |record| record.version()),
        }
    }

    /// Returns the other members that have not reported.
    fn silent(&self) -> impl Iterator<Item = &String> {
        self.all.iter().filter(|id| **id != self.me && !self.has_reported(id))
    }

    /// Returns `true` if `node` is a member, or stands in for one.
    pub(super) fn include(&self, node: &NodeId) -> bool {
        let labels = self.view.node(node).map(|node| node.labels).unwrap_or_default();
        [MEMBER, STAND_IN]
            .iter()
            .any(|label| labels.get(*label).is_some_and(|id| self.all.contains(id)))
    }

    /// Returns `false` while the cluster has its first keys, behind which no member can lag.
    fn has_changed(&self) -> bool {
        self.view.lock_record().is_some_and(|record| record.version() > 0)
    }

    /// Returns this node, once it has reported.
    fn own(&self) -> Option<&NodeInfo> {
        self.reports().find(|node| node.id == *self.replica.node())
    }

    /// Returns the next request for this node's label or a stand-in. `is_changing` announces a key change.
    pub(super) fn due(&self, is_changing: bool) -> io::Result<Option<Request>> {
        // A restore leaves the labels of the old members, whose ids and names may be paired differently now.
        if let Some(old) =
            self.nodes.iter().find(|it| it.keys.is_none() && it.labels.contains_key(MEMBER))
        {
            let mut labels = old.labels.clone();
            labels.remove(MEMBER);
            return Ok(Some(Request::put_node(old.id.clone(), labels, None)));
        }
        // Of two members with one name, the second stays silent until the first has left.
        let is_free =
            |own: &&NodeInfo| own.labels.get(MEMBER) != Some(&self.me) && !self.include(&own.id);
        if let Some(own) = self.own().filter(is_free) {
            let mut labels = own.labels.clone();
            labels.insert(MEMBER.to_owned(), self.me.clone());
            return Ok(Some(Request::put_node(own.id.clone(), labels, None)));
        }
        // The stand-in of a member that left stays until it is evicted, like a manager: its disk has the keys.
        let is_over = |node: &&NodeInfo| {
            // A restore removes every report.
            let is_void = |id| node.keys.is_none() && !self.all.contains(id);
            node.labels.get(STAND_IN).is_some_and(|id| self.has_reported(id) || is_void(id))
        };
        if let Some(over) = self.nodes.iter().find(is_over) {
            return Ok(Some(Request::remove_node(over.id.clone())));
        }
        for id in self.silent().filter(|_| is_changing || self.has_changed()) {
            let name = stand_in(id)?;
            let Some(node) = self.view.node(&name) else {
                let labels = Labels::from([(STAND_IN.to_owned(), id.clone())]);
                return Ok(Some(Request::put_node(name, labels, None)));
            };
            if node.keys.is_none() {
                // Its version is that of the first keys.
                let mut report = KeyReport::default();
                report.locked = self.view.lock_record().is_some_and(|record| record.is_locked());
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
        let mut silent = Vec::new();
        if self.replica.is_wrapped() {
            silent.extend(self.silent().map(String::as_str));
        } else if self.reports().count() + usize::from(self.own().is_none()) < self.all.len() {
            // Without labels, only the number of reports is known.
            silent.push("unknown");
        }
        for id in silent {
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
