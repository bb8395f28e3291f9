//! Records when a leak is declared and when the key file follows a lock record, and assesses a leak from those facts.

use std::path::Path;
use std::sync::Arc;

use super::{Replica, audit};
use crate::audit::{Action, Event, Sink};
use crate::audit_file::FileSink;
use crate::cluster::leak::{assess, lag_detail};
use crate::cluster::{Cluster, Leak, LeakFinding};
use crate::error::{Error, Result};
use crate::key::LockRecord;
use crate::keyring::Keyring;
use crate::store::Store;
use crate::time::Time;

impl<L> Replica<L> {
    /// Returns what an attacker can read after `leak`, the steps that contain it, and the gaps in the evidence.
    ///
    /// `at` is the earliest possible time of the leak. For a copy or a backup, it is the time when that was made. For a
    /// key, it is a time when the key was in use: no other key is covered. If a node may have been compromised again
    /// after its keys were replaced, also assess a later time.
    ///
    /// Doubt makes the extent larger. A key counts as in use until the audit file shows that the key file had replaced
    /// it, and a removed secret as still in the log. With several managers, the extent is the union of their
    /// assessments. State changes wait while the audit files are read.
    ///
    /// A passphrase or provider that outlived the leaked keys is reported as [unseen](LeakFinding::Unseen). Remove a
    /// suspect one with [`KeyIntent::slot_leak`](crate::cluster::KeyIntent::slot_leak): the audit file does not show
    /// calls of [`Keyring::remove_slots`].
    ///
    /// # Errors
    ///
    /// Fails like [`FileSink::verify`], or with [`Misuse::State`](crate::Misuse::State) if `at` is in the future or
    /// before the first line of a complete audit file, or if there is no record of the key at that time or of the node.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::cluster::{Leak, LeakFinding};
    /// use nodeseal::time::Time;
    /// # use nodeseal::cluster::Replica;
    /// # use nodeseal::store::Options;
    /// # use nodeseal::{Identity, Keyring, Protector, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let keyring = Keyring::create(dir.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    /// # let store = Store::create(dir.path().join("log"), &keyring, Options::new("cluster"))?;
    /// # let replica = Replica::open(store, dir.path().join("audit.log"))?;
    ///
    /// let findings = replica.assess_leak(&Leak::Disk, Time::now())?;
    /// assert!(findings.contains(&LeakFinding::Lock)); // this node is not locked
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn assess_leak(&self, leak: &Leak, at: Time) -> Result<Vec<LeakFinding>> {
        // A leak that is followed meanwhile would replace the audit key.
        let _order = self.order();
        let key = (audit::key(&self.keyring)?, Some(self.audit.anchor()));
        assess(leak, at, &self.view(), &self.keyring, self.audit.path(), key)
    }

    /// Records that the key file is behind `record`, unless the audit file says so already. It does not if the record
    /// came in a snapshot, or an earlier release recorded it.
    pub(super) fn note_lag(&self, record: &LockRecord) {
        let keys = self.keyring.status();
        if keys.kek_version < record.version() && self.audit.lock_behind().is_none() {
            let mut event = audit::event(&self.keyring, Action::LockBehind);
            event.version = Some(keys.kek_version);
            event.detail = lag_detail(record.leaked() > keys.leak, false, false);
            // A leaked key must stop working even if the audit file cannot be written.
            let _ = self
                .keyring
                .shared()
                .with_room(|| self.audit.record(&event))
                .or_else(|error| self.audit.forgive_full(error));
        }
    }

    /// Records that the key file has caught up with `record`, if the audit file still has it behind.
    pub(super) fn note_followed(&self, record: &LockRecord) -> Result<()> {
        let version = record.version();
        let is_awaited = self.audit.lock_behind().is_some_and(|behind| behind < version);
        if !is_awaited || self.keyring.status().kek_version < version {
            return Ok(());
        }
        let mut event = audit::event(&self.keyring, Action::LockFollowed);
        event.version = Some(version);
        match self.audit.record(&event) {
            // The line only narrows an assessment, so it must not hold up a revocation. A later call writes it.
            Err(Error::Poisoned) => Ok(()),
            recorded => recorded.or_else(|error| self.audit.forgive_full(error)),
        }
    }
}

impl Replica {
    /// Like [`Replica::assess_leak`], without a replica. Nothing is written, so `store` and its keyring may be
    /// read-only, and another process may have them open.
    ///
    /// `state` is the state in `store`, such as from [`Replica::read`]. `audit` is the path of the audit file, on the
    /// file system of the keyring.
    ///
    /// # Errors
    ///
    /// Fails like [`Replica::assess_leak`] and [`Replica::audit_key`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::cluster::{Leak, LeakFinding, Replica};
    /// # use nodeseal::store::Options;
    /// # use nodeseal::time::Time;
    /// # use nodeseal::{Identity, Keyring, Protector, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let (log, audit) = (dir.path().join("log"), dir.path().join("audit.log"));
    /// # let keyring = Keyring::create(dir.path(), &Identity::new("prod", "m1")?, Protector::none(), &[])?;
    /// # Replica::open(Store::create(&log, &keyring, Options::new("cluster"))?, &audit)?.close()?;
    /// let store = Store::open(&log, &keyring, Options::new("cluster").read_only())?;
    /// let state = Replica::read(&store)?;
    /// let findings = Replica::assess_leak_in(&store, &state, &audit, &Leak::Disk, Time::now())?;
    /// assert!(findings.contains(&LeakFinding::Lock));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn assess_leak_in(
        store: &Store,
        state: &Cluster,
        audit: impl AsRef<Path>,
        leak: &Leak,
        at: Time,
    ) -> Result<Vec<LeakFinding>> {
        assess(leak, at, state, store.keyring(), audit.as_ref(), Self::audit_key(store)?)
    }
}

/// The lock record after some commands, with what their events do not say.
pub(super) struct NewestLock {
    record: Option<Arc<LockRecord>>,
    /// The version of the last leak that has removed a recovery key.
    recovery_dropped: u64,
}

impl NewestLock {
    pub(super) fn of(cluster: &Cluster) -> Self {
        Self {
            record: cluster.lock_record().cloned(),
            recovery_dropped: cluster.notes.recovery_dropped,
        }
    }
}

/// Records the events of commands after which the lock record is `lock`. Each new `lock.change` gets a `lock.behind`
/// before it, in the same write, so that no crash leaves the first without the second.
pub(super) fn record_applied(
    keyring: &Keyring,
    sink: &FileSink,
    lock: &NewestLock,
    events: &[Event],
) -> Result<()> {
    let recorded = sink.last_index();
    let lag = |event: &Event| {
        let is_new = event.action == Action::LockChanged && event.index > recorded;
        // Version 0 comes from a key file, and none is behind it.
        let before = event.version.filter(|_| is_new)?.checked_sub(1)?;
        let (held, newest) = (keyring.lock_record(), lock.record.as_ref()?);
        let drops_recovery = event.version == Some(lock.recovery_dropped);
        let is_leak = event.version == Some(newest.leaked());
        let is_same_key = event.version == Some(newest.version())
            && held.version() <= before
            && newest.same_current(&held);
        Some(Event {
            time: event.time,
            by: event.by.clone(),
            version: Some(keyring.status().kek_version.min(before)),
            detail: lag_detail(is_leak, is_same_key, drops_recovery),
            ..audit::event(keyring, Action::LockBehind)
        })
    };
    let lags: Vec<_> = events.iter().map(|event| lag(event).map(Box::new)).collect();
    let all = || {
        lags.iter().zip(events).flat_map(|(lag, event)| lag.as_deref().into_iter().chain([event]))
    };
    keyring.shared().with_room(|| sink.record_applied(all()))
}
