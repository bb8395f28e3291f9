//! Keeping a node's record up to date.

use std::sync::{MutexGuard, PoisonError};
use std::time::Instant;

use super::NodeDir;
use super::alert::Alert;
use super::problem::Problem;
use super::record::{Look, ManagerLook, Record, Test};
use crate::store::{Handles, Store};

impl NodeDir {
    /// Returns a clone for a manager. A node that it opens is not ready before the manager's first news, and that news
    /// counts only for the start that is current now. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub fn for_manager(&self) -> Self {
        let run = Some(self.record().run);
        Self { has_manager: true, run, ..self.clone() }
    }

    /// Returns the setting of [`NodeDir::migrating`]. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_migrating(&self) -> bool {
        self.is_migrating
    }

    /// Records whether the manager hears from a leader, or leads a majority. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_leader(&self, has: bool) {
        self.note(|it| it.manager.get_or_insert_default().has_leader = Some((Instant::now(), has)));
    }

    /// Records whether the manager still lacks what was committed before its start. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_catching_up(&self, is: bool) {
        self.note(|it| it.manager.get_or_insert_default().is_catching_up = is);
    }

    /// Records the number of the raft group's members, and whether the cluster has not finished a leak. It is public for
    /// `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_cluster(&self, members: Option<usize>, has_open_leak: bool) {
        self.note(|it| {
            let manager = it.manager.get_or_insert_default();
            (manager.members, manager.has_open_leak) = (members, has_open_leak);
        });
    }

    /// Records why the manager has lately refused a request of another cluster, and whether it seems to have been founded
    /// beside that one. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_foreign(&self, why: Option<String>, is_second_cluster: bool) {
        self.note(|it| {
            let manager = it.manager.get_or_insert_default();
            (manager.foreign, manager.is_second_cluster) = (why, is_second_cluster);
        });
    }

    /// Records which of the alerts that last only as long as their causes are due now. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_lasting(&self, alerts: &[Option<Alert>]) {
        let find = |is: fn(&&Alert) -> bool| alerts.iter().flatten().find(is);
        self.note(|record| {
            record.set(Problem::Shortage, find(|it| matches!(it, Alert::Shortage(_))));
            record.set(Problem::EntriesRefused, find(|it| matches!(it, Alert::EntriesRefused(_))));
            record.set(Problem::WritesStuck, find(|it| matches!(it, Alert::WritesStuck(_))));
            record.set(Problem::OldRowKey, find(|it| matches!(it, Alert::OldRowKey(_))));
            record.set(Problem::RowsUnopened, find(|it| matches!(it, Alert::RowsUnopened)));
        });
    }

    /// Records the texts of the manager's duties. The one that asks for a recovery key is apart, because no change is
    /// unfinished then. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_duties(&self, texts: Vec<String>, enroll: Option<String>) {
        self.note(|it| {
            let manager = it.manager.get_or_insert_default();
            (manager.duties, manager.enroll) = (Some((Instant::now(), texts)), enroll);
        });
    }

    /// Records that the manager's maintenance has succeeded, or the alert for its failure. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_maintained(&self, failure: Option<&Alert>) {
        self.note(|record| {
            record.manager.get_or_insert_default();
            record.set(Problem::MaintenanceFailed, failure);
        });
    }

    /// Records that the manager's engine has ended, with an alert if it did so by itself. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn note_ended(&self, death: Option<&Alert>) {
        self.note(|record| {
            record.manager = Some(ManagerLook::default());
            record.set(Problem::RaftStopped, death);
        });
        self.note_lasting(&[]);
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the record, unless this is a timer's clone and the node has been started again since.
    pub(super) fn note(&self, change: impl FnOnce(&mut Record)) {
        let mut record = self.record();
        if self.run.is_none_or(|run| run == record.run) {
            change(&mut record);
        }
    }

    /// Returns the clone for the timers of a store. They keep the record only if this `is_start`.
    pub(super) fn for_timers(&self, is_start: bool) -> Self {
        let mut record = self.record();
        if is_start {
            record.begin_run();
            record.manager = self.has_manager.then(ManagerLook::default);
        }
        Self { run: Some(if is_start { record.run } else { u64::MAX }), ..self.clone() }
    }

    /// Ends the problems of a node that has stopped, or its next start would be killed while it waits for a key.
    pub(super) fn note_starting(&self) {
        let mut record = self.record();
        if record.has_stopped() {
            record.begin_run();
        }
    }

    /// Records a provider's answer to a start, unless another start has opened the node meanwhile.
    pub(super) fn note_answer(&self, provider: usize, alert: Option<&Alert>) {
        if self.record().open().is_none() {
            self.note_test(provider, alert);
        }
    }

    pub(super) fn note_test(&self, provider: usize, alert: Option<&Alert>) {
        let (key, test) = (self.test_key(provider), Test::of(alert));
        self.note(|record| drop(record.tests.insert(key, test)));
    }

    /// It is not the provider's number, because a clone may have other providers.
    pub(super) fn test_key(&self, provider: usize) -> (String, usize) {
        let name = &self.providers[provider].name;
        (name.clone(), self.providers[..provider].iter().filter(|it| it.name == *name).count())
    }

    /// It waits for a write of the key file. If that hangs, the record grows old, which is a problem too.
    pub(super) fn look(&self, store: &Store, handles: Handles) {
        let (keys, is_autolock_off) =
            (store.keyring().status(), self.would_refuse(store.keyring()));
        let (vitals, has_leaked) = (store.vitals(), store.keyring().lock_record().leaked() > 0);
        let missing = store.missing_file();
        self.note(|record| {
            let is_same = |last: &&Look| vitals.is_busy && last.vitals.syncs == vitals.syncs;
            let moved_at =
                record.look.as_ref().filter(is_same).map_or_else(Instant::now, |it| it.moved_at);
            record.look = Some(Look {
                handles,
                keys,
                vitals,
                is_autolock_off,
                missing,
                has_leaked,
                moved_at,
            });
        });
    }
}
