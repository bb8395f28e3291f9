//! Brings a delivery directory in line with a node's assignment, in the one safe order.

use std::collections::{BTreeMap, BTreeSet};

use super::{Assigned, Deliveries, Delivery, DeliveryError};
use crate::error::Result;
use crate::grant::{Assignment, NodeProgress, Position, Scope};
use crate::id::TaskId;

mod followed;
#[cfg(feature = "cluster")]
mod marks;
mod report;
#[cfg(feature = "cluster")]
mod store;

use followed::{Followed, NO_MARK};
pub use report::Reconciliation;

/// The most missing payloads that one request asks for, which keeps requests small.
const MAX_ASKED: usize = 1024;

/// Keeps the files of a node's tasks in line with its assignment, across restarts.
///
/// [`Reconciler::reconcile`] records the node's progress, withdraws what was revoked, updates running tasks and
/// delivers to new ones, in that order. No failure holds up a withdrawal, or another task.
///
/// It holds a file descriptor for each task. Dropping it leaves the files in place for its successor.
///
/// # Examples
///
/// ```
/// use nodeseal::Identity;
/// use nodeseal::delivery::{Deliveries, DeliveryOptions, Reconciler};
/// use nodeseal::grant::{Assignment, AssignmentChange, Grant, Position, Scope, Target};
/// use nodeseal::id::{SecretId, TaskId};
///
/// # use std::os::unix::fs::MetadataExt;
/// # let temp = tempfile::tempdir()?;
/// # let (dir, owner) = (temp.path().join("secrets"), temp.path().metadata()?);
/// # let (uid, gid, options) = (owner.uid(), owner.gid(), DeliveryOptions::new().in_place().allow_disk());
/// let me = Identity::new("prod", "w1")?;
/// let mut reconciler = Reconciler::new(Deliveries::open(dir, &me, options)?);
///
/// // A manager answers `reconciler.progress()` with an assignment.
/// let (task, secret) = (TaskId::new("t1")?, SecretId::new("s1")?);
/// let grant = Grant::new(secret.clone(), 1, Target::new("password")?).owned_by(uid, gid);
/// let changes = vec![
///     AssignmentChange::secret(secret, 1, b"correct horse"[..].into()),
///     AssignmentChange::task(task.clone(), vec![grant]),
/// ];
/// let received = Assignment::new(me.node_id().clone(), Scope::Complete, Position::default(), changes);
///
/// let done = reconciler.reconcile(Some(received), [task.clone()])?;
/// let file = done.ready[&task].join("password");
/// assert_eq!(std::fs::read(&file)?, b"correct horse");
///
/// // The task has ended.
/// assert!(reconciler.reconcile(None, [])?.is_ok() && !file.exists());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Reconciler {
    deliveries: Deliveries,
    assigned: Assigned,
    followed: Followed,
    /// `false` while an error hides the directory's progress.
    is_read: bool,
    /// `false` for a single run, which may have more tasks than file descriptors.
    holds: bool,
    held: BTreeMap<TaskId, Delivery>,
    /// Running tasks that are known to have exactly what they were granted.
    current: BTreeSet<TaskId>,
}

impl Reconciler {
    /// Continues from the progress that the directory records. Changes nothing yet.
    #[must_use]
    pub fn new(deliveries: Deliveries) -> Self {
        let mut reconciler = Self {
            assigned: Assigned::new(deliveries.inner.node.clone()),
            followed: Followed::blank(deliveries.inner.root.path()),
            deliveries,
            is_read: false,
            holds: true,
            held: BTreeMap::new(),
            current: BTreeSet::new(),
        };
        // An error must not block withdrawals. Each run tries again, and reports it.
        let _ = reconciler.read();
        reconciler
    }

    /// Also rejects assignments older than `saved`, a [progress](Reconciler::progress) that was kept elsewhere. Use
    /// this if the directory does not survive a reboot.
    #[must_use]
    pub fn not_before(mut self, saved: &NodeProgress) -> Self {
        if self.raise(saved.seen) {
            self.assigned.doubt();
        }
        self
    }

    /// Returns the progress to send with the next request to a manager. It asks for payloads that have not arrived.
    #[must_use]
    pub fn progress(&self) -> NodeProgress {
        let mut progress = self.assigned.progress();
        progress.missing.truncate(MAX_ASKED);
        progress
    }

    /// Returns a running task's delivery, if it has a directory.
    #[must_use]
    pub fn delivery(&self, task: &TaskId) -> Option<&Delivery> {
        self.held.get(task)
    }

    /// Accepts the next assignment whatever its age or origin, and replaces the directory's progress with it.
    ///
    /// This is for the node's operator, because revoked secrets may come back. Never call it in response to network
    /// input.
    pub fn take_over(&mut self) {
        self.assigned.clear();
        self.current.clear();
        (self.followed, self.is_read) = (Followed::blank(self.deliveries.inner.root.path()), true);
    }

    /// Applies `assignment`, if there is a new one, and gives the tasks in `running` exactly what they were granted.
    /// Wipes the files of all other tasks.
    ///
    /// `running` includes the tasks that are about to start. Call this at startup, for each assignment, when a task
    /// starts or ends, and after a pause while the result is not [ok](Reconciliation::is_ok). Until the first assignment,
    /// running tasks keep what they have.
    ///
    /// # Errors
    ///
    /// Fails like [`Assigned::take`], or with [`Misuse::Forked`](crate::Misuse::Forked), and then changes nothing. All
    /// other errors are reported in [`Reconciliation`].
    pub fn reconcile(
        &mut self,
        assignment: Option<Assignment>,
        running: impl IntoIterator<Item = TaskId>,
    ) -> Result<Reconciliation, DeliveryError> {
        self.deliveries.inner.root.own()?;
        let mut done = Reconciliation { unread: self.read().err(), ..Reconciliation::default() };
        let running: BTreeSet<TaskId> = running.into_iter().collect();
        let is_new = assignment.is_some();
        assignment.map(|assignment| self.take(assignment)).transpose()?;
        let has_work = is_new || !self.followed.is_complete || !running.is_subset(&self.current);
        let position = self.assigned.position().filter(|_| self.is_read);
        if let Some(position) = position.filter(|_| has_work) {
            done.unrecorded = self.followed.record(position, NO_MARK).err();
        }
        self.withdraw(&running, position.is_some(), &mut done, |_, _| ());
        if position.is_some() {
            self.add(&running, &mut done);
            if done.is_ok() {
                self.followed.complete();
            }
        }
        Ok(self.finish(running, done))
    }

    /// Reads the directory's progress, unless that is done.
    fn read(&mut self) -> Result<()> {
        if !self.is_read {
            self.followed = Followed::read(self.deliveries.inner.root.path())?;
            self.is_read = true;
            self.raise(self.followed.seen);
            if !self.followed.is_complete {
                self.assigned.doubt();
            }
        }
        Ok(())
    }

    /// Continues from `seen`, and returns `true`, unless that is no newer than what the node has seen.
    fn raise(&mut self, seen: Option<Position>) -> bool {
        let age = |at: Position| (at.incarnation.number(), at.sequence);
        let own = self.assigned.progress().seen;
        let is_newer = seen.map(age) > own.map(age);
        if is_newer {
            let progress = NodeProgress { seen, ..NodeProgress::default() };
            self.assigned = Assigned::resume(self.deliveries.inner.node.clone(), &progress);
            self.current.clear();
        }
        is_newer
    }

    fn take(&mut self, assignment: Assignment) -> Result<(), DeliveryError> {
        let is_complete = assignment.scope == Scope::Complete;
        let changed = self.assigned.take(assignment)?;
        if is_complete {
            self.current.clear();
        }
        for task in changed.tasks.iter().chain(&changed.gone) {
            self.current.remove(task);
        }
        Ok(())
    }

    /// Takes away what is no longer granted, and shows `see` what is left. If an update follows, a file that it
    /// replaces stays, so that it is never missing.
    fn withdraw(
        &mut self,
        running: &BTreeSet<TaskId>,
        update_follows: bool,
        done: &mut Reconciliation,
        mut see: impl FnMut(&Assigned, &Delivery),
    ) {
        self.current.retain(|task| running.contains(task));
        for (task, delivery) in core::mem::take(&mut self.held) {
            if running.contains(&task) {
                self.held.insert(task, delivery);
            } else {
                // What is left after an error is found by each search.
                match delivery.release() {
                    Ok(()) => done.removed.push(task.to_string()),
                    Err(error) => done.fail(task.as_str(), error),
                }
            }
        }
        self.visit(running, done, |assigned, delivery, done| {
            let withdrawn = match assigned.task(delivery.task()) {
                Some(secrets) if update_follows => delivery.withdraw_unreplaced(&secrets),
                Some(secrets) => delivery.withdraw(&secrets),
                None if assigned.position().is_some() => delivery.withdraw_all(),
                None => return,
            };
            done.add_withdrawn(delivery.task(), withdrawn);
            see(assigned, delivery);
        });
    }

    /// Updates the tasks that have a directory, then delivers to the others.
    fn add(&mut self, running: &BTreeSet<TaskId>, done: &mut Reconciliation) {
        if running.is_subset(&self.current) {
            return;
        }
        let mut tried = BTreeSet::new();
        let without = self.visit(running, done, |assigned, delivery, done| {
            let task = delivery.task().clone();
            match assigned.task(&task).map(|secrets| delivery.update(&secrets)) {
                Some(Ok(_)) => done.add_missing(delivery),
                Some(Err(error)) => done.fail(task.as_str(), error),
                // The first search may have missed it.
                None => done.add_withdrawn(&task, delivery.withdraw_all()),
            }
            tried.insert(task);
        });
        for task in without {
            match self.assigned.task(&task).map(|secrets| self.deliveries.deliver(&secrets)) {
                Some(Ok(delivery)) => {
                    done.add_missing(&delivery);
                    self.held.extend(hold(self.holds, delivery));
                }
                Some(Err(error)) => done.fail(task.as_str(), error),
                None => {}
            }
            tried.insert(task);
        }
        let failed: BTreeSet<&str> = done.failed.iter().map(|(name, _)| name.as_str()).collect();
        self.current.extend(tried.into_iter().filter(|task| !failed.contains(task.as_str())));
    }

    /// Passes `each` the deliveries of running tasks that may be out of date, and removes those that no running task
    /// has. Returns the running tasks that have no directory.
    fn visit(
        &mut self,
        running: &BTreeSet<TaskId>,
        done: &mut Reconciliation,
        mut each: impl FnMut(&Assigned, &mut Delivery, &mut Reconciliation),
    ) -> Vec<TaskId> {
        for (_, delivery) in self.held.iter_mut().filter(|(task, _)| !self.current.contains(*task))
        {
            each(&self.assigned, delivery, done);
        }
        let others = running.iter().filter(|task| !self.held.contains_key(*task)).cloned();
        let is_held =
            |name: &str| TaskId::new(name).is_ok_and(|task| self.held.contains_key(&task));
        let mut adopted = Vec::new();
        let found = self.deliveries.recover_except(is_held, others, |mut delivery| {
            each(&self.assigned, &mut delivery, done);
            adopted.extend(hold(self.holds, delivery));
        });
        self.held.extend(adopted);
        match found {
            Ok(found) => {
                done.removed.extend(found.removed);
                found.failed.into_iter().for_each(|(name, error)| done.fail(&name, error));
                found.lost
            }
            Err(error) => {
                done.fail(&self.deliveries.inner.root.path().to_string_lossy(), error);
                Vec::new()
            }
        }
    }

    fn finish(&self, running: BTreeSet<TaskId>, mut done: Reconciliation) -> Reconciliation {
        for task in running {
            if !self.current.contains(&task) {
                done.pending.insert(task);
            } else if self.assigned.task(&task).is_some() {
                let path = self.deliveries.inner.root.path().join(task.as_str());
                done.ready.insert(task, path);
            }
        }
        done
    }
}

/// Returns the delivery with its task if it is to be held, and otherwise leaves its files in place.
fn hold(holds: bool, delivery: Delivery) -> Option<(TaskId, Delivery)> {
    if holds {
        return Some((delivery.task().clone(), delivery));
    }
    delivery.detach();
    None
}

impl Drop for Reconciler {
    fn drop(&mut self) {
        core::mem::take(&mut self.held).into_values().for_each(Delivery::detach);
    }
}
