//! A single run that delivers from a store on the same machine.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use super::followed::{Followed, NO_MARK};
use super::marks::{self, Marks};
use super::{Reconciler, Reconciliation};
use crate::audit::Sink;
use crate::cluster::Cluster;
use crate::delivery::{Delivery, DeliveryError};
use crate::error::{Error, Result};
use crate::grant::{Assignment, AssignmentChange, Grant, NodeProgress, Position, Scope};
use crate::id::{NodeId, TaskId};
use crate::time::Time;

impl Reconciler {
    /// Reconciles the directory once with `cluster`, the state of the store in `data_dir`, as `nodeseal deliver` does.
    ///
    /// It opens only the payloads that tasks lack, and reports each opening to `sink` with the requester `by`. A node
    /// that [was removed](Reconciler::was_removed) loses all files. It holds no file descriptor per task.
    ///
    /// The store and the directory get the same random mark, so that no other copy of the store can bring back
    /// withdrawn secrets. The [next incarnation](Cluster::next_incarnation) takes over from any copy.
    ///
    /// # Errors
    ///
    /// Fails with [`DeliveryError::NotDispatched`], [`DeliveryError::OtherCopy`] or
    /// [`Misuse::Forked`](crate::Misuse::Forked), and then changes nothing. All other errors are reported in
    /// [`Reconciliation`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use nodeseal::cluster::Replica;
    /// # use nodeseal::delivery::{Deliveries, Reconciler};
    /// # fn run(store: nodeseal::Store, deliveries: Deliveries) -> Result<(), Box<dyn std::error::Error>> {
    /// let (data_dir, last) = (std::path::Path::new("data"), store.state().last.index);
    /// let replica = Replica::open(store, data_dir.join("audit.log"))?;
    /// Reconciler::forget_after(data_dir, last)?;
    ///
    /// let (state, sink) = (replica.view(), &**replica.audit());
    /// let done = Reconciler::new(deliveries).deliver_from(&state, data_dir, "ops", sink)?;
    /// assert!(done.is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn deliver_from(
        self,
        cluster: &Cluster,
        data_dir: &Path,
        by: &str,
        sink: &dyn Sink,
    ) -> Result<Reconciliation, DeliveryError> {
        self.follow(cluster, data_dir, Some((by, sink)))
    }

    /// Like [`Reconciler::deliver_from`], but only withdraws. This works when the audit file cannot be written.
    ///
    /// # Errors
    ///
    /// Fails like [`Reconciler::deliver_from`].
    pub fn withdraw_from(
        self,
        cluster: &Cluster,
        data_dir: &Path,
    ) -> Result<Reconciliation, DeliveryError> {
        self.follow(cluster, data_dir, None)
    }

    /// Returns `true` if `node` was removed from the store that delivered to `dir`, or from one restored since. Any
    /// other unknown node may belong to another store, and keeps its secrets.
    #[must_use]
    pub fn was_removed(cluster: &Cluster, data_dir: &Path, node: &NodeId, dir: &Path) -> bool {
        let is_next = |followed: Followed| {
            let number = cluster.incarnation().number();
            followed.seen.is_some_and(|seen| seen.incarnation.number() < number)
                || Marks::find(data_dir, followed.mark).is_ok_and(|marks| marks.is_ours())
        };
        cluster.node(node).is_none() && Followed::read(dir).is_ok_and(is_next)
    }

    /// Makes the store in `data_dir` forget the deliveries that are ahead of its log, because a log can be put back
    /// without its marks. Call this whenever the store was opened for writing, with the index at which its log ended.
    ///
    /// Returns the error if the marks could not be listed, which is no reason to hold up a revocation.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Io`] if a mark cannot be removed.
    pub fn forget_after(data_dir: &Path, last: u64) -> Result<Option<Error>> {
        marks::forget_after(data_dir, last)
    }

    fn follow(
        mut self,
        cluster: &Cluster,
        data_dir: &Path,
        opener: Option<(&str, &dyn Sink)>,
    ) -> Result<Reconciliation, DeliveryError> {
        self.deliveries.inner.root.own()?;
        self.holds = false;
        let (node, mut done) = (self.deliveries.inner.node.clone(), Reconciliation::default());
        let marks = self.read().and_then(|()| Marks::find(data_dir, self.followed.mark));
        let marks = marks.map_err(|error| done.unread = Some(error)).ok();
        let now = Position::new(cluster.incarnation(), cluster.applied());
        if Self::was_removed(cluster, data_dir, &node, self.deliveries.inner.root.path()) {
            marks.iter().for_each(|marks| marks.follow(&mut self.followed, now, &mut done));
            self.withdraw(&BTreeSet::new(), false, &mut done, |_, _| ());
            return Ok(done);
        }
        if marks.as_ref().is_some_and(|marks| !marks.is_ours()) {
            if self.followed.mark != NO_MARK && self.followed.is_in_incarnation_of(now) {
                return Err(DeliveryError::OtherCopy);
            }
            self.assigned.doubt();
        }
        let progress = NodeProgress { seen: self.progress().seen, ..NodeProgress::default() };
        let mut dispatch =
            cluster.dispatch(&node, &progress).map_err(DeliveryError::NotDispatched)?;
        let mut lacking: BTreeMap<TaskId, Vec<Grant>> =
            dispatch.tasks().map(|(task, grants)| (task.clone(), grants.to_vec())).collect();
        let grants = lacking.clone().into_iter();
        let grants = grants.map(|(task, grants)| AssignmentChange::task(task, grants)).collect();
        let position = dispatch.position();
        self.take(Assignment::new(node.clone(), Scope::Complete, position, grants))?;
        marks.iter().for_each(|marks| marks.follow(&mut self.followed, position, &mut done));

        // These include the tasks that have lost their last secret.
        let tasks = cluster.tasks_on(&node).into_iter();
        let running = tasks.filter(|task| task.state.needs_secrets()).map(|task| task.id).collect();
        let opener = opener.filter(|_| marks.is_some());
        self.withdraw(&running, opener.is_some(), &mut done, |assigned, delivery| {
            if let Some(grants) = lacking.get_mut(delivery.task())
                && !assigned.is_in_doubt()
            {
                grants.retain(|it| !(delivery.has(it) && is_as_new(cluster, delivery, it)));
            }
        });
        if let Some((by, sink)) = opener {
            let needed: BTreeSet<_> =
                lacking.values().flatten().map(|grant| (&grant.secret, grant.version)).collect();
            dispatch.retain(|secret, version| needed.contains(&(secret, version)));
            let (assignment, unopened) = dispatch.open(Time::now(), by, sink);
            done.unopened = unopened;
            self.take(assignment)?;
            self.add(&running, &mut done);
            if done.is_ok() && done.unopened.is_empty() {
                self.followed.complete();
            }
        }
        Ok(self.finish(running, done))
    }
}

/// Returns `true` if the file was written after the version that it claims to hold was created. A copy of the store
/// that the marks miss can reuse a version number for a different payload.
fn is_as_new(cluster: &Cluster, delivery: &Delivery, grant: &Grant) -> bool {
    let secret = cluster.secret(&grant.secret);
    let version = secret.iter().flat_map(|it| &it.versions).find(|it| it.number == grant.version);
    let file = fs::metadata(delivery.path().join(grant.target.as_str()));
    let written = file.and_then(|file| file.modified()).ok();
    version.zip(written).is_some_and(|(version, written)| {
        UNIX_EPOCH + Duration::from_nanos(version.created.nanos()) <= written
    })
}
