//! The maintenance of a node's keys, and changes of the cluster's. The library decides the steps.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nodeseal::Store;
use nodeseal::cluster::{
    Duty, Engine, KeyIntent, KeyRefusal, KeyStep, Outcome, Refusal, Replica, Request, Unopened,
};
use nodeseal::id::NodeId;
use slog::Logger;

use super::{Failed, Handle, Members};
use crate::home::name;

/// The interval at which a node checks whether maintenance is due. Use a larger value in production.
const INTERVAL: Duration = Duration::from_millis(100);
/// More steps than any key change takes, even if others interfere.
const STEPS: usize = 1000;

/// The keys of a running node.
#[derive(Debug)]
pub struct Keys {
    pub(super) replica: Arc<Replica<Engine>>,
    pub(super) store: Store,
    pub(super) handle: Handle,
    pub(super) leads: Arc<AtomicBool>,
    pub(super) members: Members,
    /// Held during maintenance.
    pub(super) turn: Mutex<()>,
}

impl Keys {
    /// Runs the node's maintenance, which the node also does by itself. Returns the payloads that do not open.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::maintain_with`], or with [`Unanswered`](super::Unanswered).
    pub fn maintain(&self) -> Result<Vec<Unopened>, Failed> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        // This needs no leader. `maintain_with` repeats it, and reports a failure.
        let _ = self.replica.upkeep(&self.store);
        self.handle.read()?;
        let leads = self.leads.load(Ordering::Relaxed);
        self.replica.maintain_with(&self.store, leads, |request| self.commit("", request))
    }

    /// Changes the cluster's keys through any node. Returns the managers that the change waits for: call it again once
    /// they have caught up.
    ///
    /// # Errors
    ///
    /// Fails with a [`KeyRefusal`], or like [`Keys::maintain`]. The change may then have begun: call it again.
    pub fn change(&self, by: &str, intent: &KeyIntent) -> Result<Vec<NodeId>, Failed> {
        self.handle.read()?;
        for _ in 0..STEPS {
            match self.replica.next_step(&self.store, intent)?? {
                KeyStep::Propose(request) => match self.commit(by, request)?.result {
                    // Another change came first.
                    Ok(()) | Err(Refusal::OutOfSequence { .. }) => {}
                    Err(refusal) => return Err(KeyRefusal::Cluster(refusal).into()),
                },
                KeyStep::Wait(nodes) => return Ok(nodes),
                KeyStep::Done => return Ok(Vec::new()),
                _ => drop(self.maintain()?),
            }
        }
        Err("the keys keep changing".into())
    }

    /// Returns what the operator still has to do, as far as this node knows. That includes each member of the raft group
    /// that has never reported its keys: the replica does not know it, but its disk may hold the log.
    #[must_use]
    pub fn duties(&self) -> Vec<Duty> {
        // In this order, so that a report which arrives in between is judged by one of the two.
        let mut silent = self.silent();
        let mut duties = self.replica.duties(&self.store);
        let enroll = duties.pop_if(|last| *last == Duty::EnrollRecoveryKey);
        let me = self.replica.keyring().identity().node_id();
        if silent.remove(me) && !duties.contains(&Duty::Maintain) {
            duties.push(Duty::Maintain);
        }
        match duties.iter_mut().find(|duty| matches!(duty, Duty::AwaitManagers(_))) {
            Some(Duty::AwaitManagers(nodes)) => nodes.extend(silent),
            _ if silent.is_empty() => {}
            _ => duties.push(Duty::AwaitManagers(Vec::from_iter(silent))),
        }
        duties.extend(enroll);
        duties
    }

    fn silent(&self) -> BTreeSet<NodeId> {
        let (all, view) = (self.members.lock().clone(), self.replica.view());
        let ids = [all.voters, all.voters_outgoing, all.learners, all.learners_next].concat();
        let names = ids.into_iter().filter_map(|id| NodeId::new(&name(id)).ok());
        names.filter(|name| view.node(name).is_none_or(|node| node.keys.is_none())).collect()
    }

    fn commit(&self, by: &str, request: Request) -> Result<Outcome, Failed> {
        Ok(self.handle.submit(by, request, true)?.0)
    }

    /// Maintains the node until the sender of `stop` is dropped.
    pub(super) fn keep(&self, stop: &Receiver<()>, logger: &Logger) {
        while stop.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if self.replica.maintenance_is_due(self.leads.load(Ordering::Relaxed)) {
                match self.maintain() {
                    Ok(unopened) => unopened.iter().for_each(|one| slog::error!(logger, "{}", one)),
                    Err(error) => slog::warn!(logger, "maintenance failed"; "error" => %error),
                }
            }
        }
    }
}
