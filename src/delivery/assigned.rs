use core::fmt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::grant::{
    Assignment, Change, Grant, NodeId, Position, Progress, Scope, SecretId, TaskId,
};
use crate::secret::GuardedBytes;

/// What a node was assigned: the payloads, and which task was granted which. In memory only.
///
/// A task is shown only what it was granted ([`Assigned::task`]).
pub struct Assigned {
    node: NodeId,
    /// The newest assignment that was taken, also before a restart.
    seen: Option<Position>,
    /// Whether it is here.
    holds: bool,
    payloads: BTreeMap<(SecretId, u64), Arc<GuardedBytes>>,
    tasks: BTreeMap<TaskId, Vec<Grant>>,
}

/// What an assignment changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changed {
    /// Tasks that came, whose files are others now, or that got a payload which they lacked: deliver
    /// them, or update their delivery.
    pub tasks: Vec<TaskId>,
    /// Tasks that went: release their delivery.
    pub gone: Vec<TaskId>,
}

impl Assigned {
    /// Returns that of a node which has nothing yet.
    #[must_use]
    pub const fn new(node: NodeId) -> Self {
        Self { node, seen: None, holds: false, payloads: BTreeMap::new(), tasks: BTreeMap::new() }
    }

    /// Returns that of a node which was started again: it has nothing, and takes nothing that is older
    /// than what it had when it kept `progress`.
    #[must_use]
    pub fn resume(node: NodeId, progress: &Progress) -> Self {
        Self { seen: progress.seen, ..Self::new(node) }
    }

    /// Sequence of the assignment that was taken last.
    #[must_use]
    pub fn sequence(&self) -> Option<u64> {
        self.seen.filter(|_| self.holds).map(|seen| seen.sequence)
    }

    /// Returns what the node shows when it asks a manager for more. Keep it where it outlives the
    /// process, for [`Assigned::resume`]: it is not secret.
    #[must_use]
    pub fn progress(&self) -> Progress {
        Progress { seen: self.seen, holds: self.holds, missing: self.missing() }
    }

    /// Returns the versions of secrets that tasks were granted and whose payloads were not sent along,
    /// in order.
    ///
    /// A manager keeps back a payload that it could not record or open. Such a task is not delivered
    /// ([`Error::NotAssigned`]). Ask on as ever: each answer brings what can be opened by then, and
    /// [`Changed::tasks`] names the tasks that got something.
    #[must_use]
    pub fn missing(&self) -> Vec<(SecretId, u64)> {
        let wanted =
            self.tasks.values().flatten().map(|grant| (grant.secret.clone(), grant.version));
        let missing = wanted.filter(|wanted| !self.payloads.contains_key(wanted));
        missing.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Takes an assignment, whole or not at all. None is taken that is older than one that was taken
    /// before, so that nothing comes back which was revoked.
    ///
    /// # Errors
    ///
    /// Nothing changes after an error.
    ///
    /// - [`Error::Stale`]: it is older than what there is. That is no reason for alarm: it came late, or
    ///   from a manager that is behind.
    /// - [`Error::Gap`]: its changes begin elsewhere than where this is. Ask again.
    /// - [`Error::RolledBack`]: it is from before the cluster was restored.
    /// - [`Error::OtherIdentity`]: it is for another node, or from another cluster that was restored from
    ///   the same state. Only the node's operator can decide to follow that one ([`Assigned::clear`]).
    pub fn take(&mut self, assignment: Assignment) -> Result<Changed> {
        let Assignment { node, scope, position, changes } = assignment;
        if node != self.node {
            return Err(other("node", &self.node, &node));
        }
        let same = self.follows(&position)?;
        let lacked = self.missing();
        let mut changed = Changed::default();
        match scope {
            Scope::Complete => {
                let before = core::mem::take(&mut self.tasks);
                let mut had = core::mem::take(&mut self.payloads);
                self.make(changes, &mut Changed::default());
                // A version's payload never changes: one that was kept back this time is here already.
                let missing = self.missing().into_iter().filter(|_| same);
                self.payloads.extend(missing.filter_map(|payload| had.remove_entry(&payload)));
                // In another incarnation a version can have another payload.
                let is_new = |(task, grants): &(&TaskId, &Vec<Grant>)| {
                    !same || before.get(*task).is_none_or(|had| had != *grants)
                };
                changed.tasks =
                    self.tasks.iter().filter(is_new).map(|(task, _)| task.clone()).collect();
                changed.gone =
                    before.into_keys().filter(|task| !self.tasks.contains_key(task)).collect();
            }
            Scope::Since(from) => {
                let at = self.sequence().filter(|_| same);
                if at != Some(from) {
                    return Err(Error::Gap { at, from });
                }
                self.make(changes, &mut changed);
            }
        }
        self.seen = Some(position);
        self.holds = true;
        self.note_arrivals(&lacked, &mut changed);
        Ok(changed)
    }

    /// Refuses what is older than what was seen; reports whether it is of the same incarnation.
    fn follows(&self, next: &Position) -> Result<bool> {
        let Some(Position { incarnation, sequence }) = self.seen else { return Ok(false) };
        let (found, expected) = (next.incarnation.number(), incarnation.number());
        if found < expected {
            return Err(Error::RolledBack { what: "cluster's incarnation", found, expected });
        }
        if found > expected {
            return Ok(false);
        }
        if next.incarnation != incarnation {
            return Err(other("incarnation", &incarnation, &next.incarnation));
        }
        if next.sequence < sequence {
            return Err(Error::Stale { found: next.sequence, at: sequence });
        }
        Ok(true)
    }

    /// Adds the tasks that lacked a payload which is there now.
    fn note_arrivals(&self, lacked: &[(SecretId, u64)], changed: &mut Changed) {
        let arrived = |grant: &Grant| {
            let payload = (grant.secret.clone(), grant.version);
            lacked.binary_search(&payload).is_ok() && self.payloads.contains_key(&payload)
        };
        for (task, grants) in self.tasks.iter().filter(|_| !lacked.is_empty()) {
            if grants.iter().any(arrived) && !changed.tasks.contains(task) {
                changed.tasks.push(task.clone());
            }
        }
    }

    fn make(&mut self, changes: Vec<Change>, changed: &mut Changed) {
        for change in changes {
            match change {
                Change::Secret { secret, version, payload } => {
                    self.payloads.insert((secret, version), Arc::new(payload.into()));
                }
                Change::Task { task, grants } => {
                    changed.tasks.push(task.clone());
                    self.tasks.insert(task, grants);
                }
                Change::TaskRemoved { task } => {
                    if self.tasks.remove(&task).is_some() {
                        changed.gone.push(task);
                    }
                }
                Change::SecretRemoved { secret, version } => {
                    self.payloads.remove(&(secret, version));
                }
            }
        }
    }

    /// The tasks there are, in the order of their ids.
    pub fn tasks(&self) -> impl ExactSizeIterator<Item = &TaskId> {
        self.tasks.keys()
    }

    /// What one task was granted; `None` if there is no such task here.
    #[must_use]
    pub fn task(&self, task: &TaskId) -> Option<TaskSecrets<'_>> {
        let (task, grants) = self.tasks.get_key_value(task)?;
        Some(TaskSecrets { node: &self.node, task, grants, payloads: &self.payloads })
    }

    /// Forgets everything, also what was seen: whatever comes next is taken, however old it is.
    ///
    /// For the node's own operator, when it leaves the cluster or is to follow another one. Nothing that
    /// comes over the network may lead here.
    pub fn clear(&mut self) {
        *self = Self::new(self.node.clone());
    }
}

impl fmt::Debug for Assigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Assigned")
            .field("node", &self.node)
            .field("progress", &(self.seen, self.holds))
            .field("secrets", &self.payloads.len())
            .field("tasks", &self.tasks)
            .finish()
    }
}

fn other(what: &'static str, expected: &dyn fmt::Display, found: &dyn fmt::Display) -> Error {
    Error::OtherIdentity { what, expected: expected.to_string(), found: found.to_string() }
}

/// What one task was granted, and nothing else.
#[derive(Clone, Copy)]
pub struct TaskSecrets<'a> {
    node: &'a NodeId,
    task: &'a TaskId,
    grants: &'a [Grant],
    payloads: &'a BTreeMap<(SecretId, u64), Arc<GuardedBytes>>,
}

impl<'a> TaskSecrets<'a> {
    /// The node that it runs on.
    #[must_use]
    pub const fn node(&self) -> &'a NodeId {
        self.node
    }

    /// The task.
    #[must_use]
    pub const fn task(&self) -> &'a TaskId {
        self.task
    }

    /// Its files.
    #[must_use]
    pub const fn grants(&self) -> &'a [Grant] {
        self.grants
    }

    /// The payload of a version of a secret, if the task was granted it.
    ///
    /// # Errors
    ///
    /// [`Error::NotGranted`] if it was not, whether it is there or not; [`Error::NotAssigned`] if the
    /// node was not given it.
    pub fn get(&self, secret: &SecretId, version: u64) -> Result<&'a GuardedBytes> {
        let granted =
            self.grants.iter().any(|grant| grant.secret == *secret && grant.version == version);
        let (task, name) = (self.task.to_string(), secret.to_string());
        if !granted {
            return Err(Error::NotGranted { task, secret: name });
        }
        let payload = self.payloads.get(&(secret.clone(), version));
        let payload = payload.ok_or(Error::NotAssigned { task, secret: name })?;
        payload.check()?;
        Ok(payload)
    }
}

impl fmt::Debug for TaskSecrets<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskSecrets")
            .field("task", self.task)
            .field("grants", &self.grants)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
