//! Read-only access to the store. Works alongside a writer, on a full disk and on a read-only mount.

use std::path::Path;
use std::sync::Arc;

use nodeseal::audit_file::{AuditAnchor, AuditKey, FileSink, Verified};
use nodeseal::cluster::{Backup, Cluster, Duty, Leak, LeakFinding, Replica};
use nodeseal::store::Options;
use nodeseal::time::Time;
use nodeseal::{Identity, LockRecord, Status, Store};

use super::args::Data;
use super::files::{Files, LOG, exists, lost};
use super::undeclared;
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::keys::Access;
use crate::method::{self, Method};

/// The number of attempts to read the files, because a concurrent writer can cause transient errors.
const ATTEMPTS: usize = 3;

/// A snapshot of the store. It holds no locks, so slow output does not block other commands.
pub(super) struct View {
    pub(super) cluster: Cluster,
    pub(super) keys: Status,
    pub(super) duties: Vec<Duty>,
    /// For a backup.
    pub(super) lock_record: Arc<LockRecord>,
    pub(super) identity: Identity,
    /// An interrupted change waits for the operator to present the new unlock key.
    pub(super) awaits_new_key: bool,
    files: Files,
    audit_key: AuditKey,
    audit_anchor: Option<AuditAnchor>,
}

impl View {
    pub(super) fn of(data: &Data) -> Result<Self> {
        Self::with_key(data, data.unlock_key()?.as_ref()).map(|(view, _)| view)
    }

    /// Also returns the store. Commands that change it wait until that is dropped.
    pub(super) fn with_key(data: &Data, key: Option<&Key>) -> Result<(Self, Store)> {
        let mut recorded = None;
        data.wait.until_free(|| {
            let mut attempt = 1;
            loop {
                let last = attempt == ATTEMPTS;
                match Self::read(data, key, &mut recorded, last) {
                    Err(failure) if attempt < ATTEMPTS && failure.may_pass() => attempt += 1,
                    read => break read,
                }
            }
        })
    }

    /// Reads the store once. `recorded` is the last entry that an earlier attempt found in the audit file.
    /// On the `last` attempt, a corrupted audit file is only a warning.
    fn read(
        data: &Data,
        key: Option<&Key>,
        recorded: &mut Option<u64>,
        last: bool,
    ) -> Result<(Self, Store)> {
        let files = Files::of(&data.data_dir);
        let keyring = files.keyring(key, Access::Read)?;
        let store = files.store(&keyring, Options::new(LOG).read_only())?;
        let cluster = Replica::read(&store).map_err(|error| files.lost(error))?;
        let (audit_key, audit_anchor) = Replica::audit_key(&store)?;
        let audit = FileSink::peek(&files.audit, &audit_key, audit_anchor.as_ref());
        let mut duties = cluster.duties(&keyring);
        let audit = match audit.map_err(|error| lost(error, Failure::Audit)) {
            Err(failure @ Failure::Audit(_)) if last => {
                tell!("{failure}");
                duties.insert(0, Duty::RepairAudit);
                None
            }
            found => found?,
        };
        let log = store.state().last.index;
        if let Some(audit) = audit.filter(|index| *index > log) {
            // A command may have come in between. Then the next attempt finds its entry in the log.
            return Err(match recorded.replace(audit) {
                Some(audit) if audit > log => Failure::OlderLog { log, audit },
                _ => nodeseal::Error::Busy(files.log).into(),
            });
        }
        let (keys, lock_record) = (keyring.status(), Backup::lock_record(&cluster, &keyring));
        let identity = keyring.identity().clone();
        let awaits_new_key = cluster.key_file_lags(&keys) && exists(&files.key_change)?;
        let view = Self {
            duties: undeclared::with_duty(&files.dir, &cluster, duties),
            cluster,
            keys,
            lock_record,
            identity,
            awaits_new_key,
            files,
            audit_key,
            audit_anchor,
        };
        if let Some(advice) = view.interrupted() {
            tell!("{advice}");
        }
        undeclared::warn(view.dir(), &view.cluster);
        Ok((view, store))
    }

    /// Returns `true` if the log has a key change that the key file has not followed.
    pub(super) fn key_file_lags(&self) -> bool {
        self.cluster.key_file_lags(&self.keys)
    }

    /// Returns the advice for an interrupted key change, if there is one.
    pub(super) fn interrupted(&self) -> Option<&'static str> {
        self.key_file_lags().then_some(if self.awaits_new_key {
            "an unlock key change was interrupted: keep the new key's file, and run `unlock-key \
             confirm --new-key-file FILE` to finish the change"
        } else {
            "a key change was interrupted, and the previous keys still open the store: the next \
             command that changes the store finishes it"
        })
    }

    /// Reads only the state, even if the audit file is corrupted.
    #[cfg(target_os = "linux")]
    pub(super) fn state(data: &Data, key: Option<&Key>) -> Result<(Cluster, Identity)> {
        let files = Files::of(&data.data_dir);
        let keyring = files.keyring(key, Access::Read)?;
        let store = files.store(&keyring, Options::new(LOG).read_only())?;
        let cluster = Replica::read(&store).map_err(|error| files.lost(error))?;
        Ok((cluster, keyring.identity().clone()))
    }

    pub(super) fn methods(&self) -> Result<Vec<Method>> {
        method::list(&self.files.keys)
    }

    /// Checks the audit file with all earlier ones.
    pub(super) fn verify_audit(&self) -> Result<Verified> {
        FileSink::verify(&self.files.audit, &self.audit_key, self.audit_anchor.as_ref())
            .map_err(|error| self.unverified(error))
    }

    /// Returns the verified lines of the audit files, as JSON.
    pub(super) fn history(&self) -> Result<Vec<String>> {
        let history =
            FileSink::history(&self.files.audit, &self.audit_key, self.audit_anchor.as_ref());
        Ok(history.map_err(|error| self.unverified(error))?.1)
    }

    /// Assesses a leak from the verified audit files.
    pub(super) fn assess_leak(
        &self,
        store: &Store,
        leak: &Leak,
        at: Time,
    ) -> Result<Vec<LeakFinding>> {
        Replica::assess_leak_in(store, &self.cluster, &self.files.audit, leak, at)
            .map_err(|error| self.unverified(error))
    }

    fn unverified(&self, error: nodeseal::Error) -> Failure {
        // Moving earlier files away helps only if the rest is usable.
        let usable = FileSink::peek(&self.files.audit, &self.audit_key, self.audit_anchor.as_ref());
        lost(error, if usable.is_ok() { Failure::EarlierAudit } else { Failure::Audit })
    }

    /// Returns the number of failed unlocks that are not in the audit file yet.
    pub(super) fn failed_unlocks(&self) -> Result<usize> {
        self.files.attempts().count()
    }

    pub(super) fn dir(&self) -> &Path {
        &self.files.dir
    }
}
