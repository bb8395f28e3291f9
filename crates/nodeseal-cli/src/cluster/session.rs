//! Write access to the store, for commands that change it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;

use nodeseal::audit_file::FileSink;
use nodeseal::cluster::{
    Cluster, Duty, KeyIntent, KeyRefusal, Outcome, Replica, Request, Unopened, Untrusted,
};
use nodeseal::fs::{Fs, RealFs};
use nodeseal::key::Credential;
use nodeseal::keyring::SlotKind;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, Protector, Status, Store, UnlockKey};

use super::args::Data;
use super::attempts::Attempts;
use super::files::{Files, LOG, exists};
use super::unfinished::Unfinished;
use super::user::current_user;
use super::wait::Turn;
use super::{recovery_use, undeclared};
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::keys::Access;

/// The way a command handles an interrupted unlock key change. Until the change is finished, the store opens with the
/// old key (or without one). Afterward only the new key opens it, and the operator may not have kept that key.
#[derive(Clone, Copy)]
pub(super) enum KeyChange<'a> {
    /// The command is refused, and the change stays unfinished.
    Waits,
    /// Like `Waits`, for a command that revokes a key, and so does not wait for the audit file.
    Revokes,
    /// The command can take a secret away, so it runs, and the change stays unfinished.
    Stays,
    /// The command finishes the change if this is the new key.
    Confirmed(&'a UnlockKey),
    /// The command sets another key, or none. The old key opens the store until that is durable.
    Replaced { leaked: bool },
}

const WAITS: &str = "an unlock key change was interrupted, and only the new key will open the store once it \
     is finished: run `unlock-key confirm --new-key-file FILE` with the new key's file or, if \
     that is lost, repeat the change with another file";

const REMOVES: &str = "an interrupted change removes this recovery key, and only the unlock key can finish it: pass \
     the unlock key or, if that is lost, replace it with `unlock-key rotate --leaked --to FILE`";

pub(super) const UNFINISHED: &str = "the key change is in the log, but not finished: the next command \
     that changes the store finishes it";

pub(super) const AUDIT_IS_INTACT: &str = "the audit file verifies and fits the log, so it was kept: to give its \
     history up for good, move audit.log away first";

pub(super) struct Session {
    /// The state after the last change.
    pub(super) cluster: Cluster,
    replica: Replica,
    by: String,
    /// Maintenance after a key change has been attempted.
    maintained: bool,
    /// Opening the store finished an interrupted unlock key change.
    pub(super) confirmed: bool,
    /// The key file had a recovery key before the store was opened.
    pub(super) had_recovery: bool,
    /// The audit file was unusable when the store was opened, and the operator has been told why.
    lacks_audit: bool,
    /// The key change that an earlier command left half done.
    unfinished: Option<Unfinished>,
    /// The key that opened the store, for the commands that may need it.
    key: Option<Rc<Key>>,
    /// A request failed, but may be in the log.
    pub(super) is_unsure: bool,
    key_change: PathBuf,
    attempts: Attempts,
    turn: Turn,
}

/// Makes a store, locked with `key` if there is one.
pub(super) fn create(files: &Files, me: &Identity, key: Option<&UnlockKey>) -> Result<()> {
    let protector = key.map_or_else(Protector::none, Protector::unlock_key);
    let keyring = Keyring::create(&files.keys, me, protector, &[])?;
    let store = Store::create(&files.log, &keyring, Options::new(LOG))?;
    Ok(Replica::open(store, &files.audit)?.close()?)
}

impl Session {
    /// Opens a data directory, once no other command uses it.
    pub(super) fn open(data: &Data) -> Result<Self> {
        Self::open_for(data, KeyChange::Waits)
    }

    fn open_for(data: &Data, change: KeyChange<'_>) -> Result<Self> {
        Self::open_keeping(data, data.unlock_key()?.map(Rc::new), change)
    }

    /// Like [`Session::open_with`], for the commands that may need the key again.
    pub(super) fn open_keeping(
        data: &Data,
        key: Option<Rc<Key>>,
        change: KeyChange<'_>,
    ) -> Result<Self> {
        let session = Self::open_with(data, key.as_deref(), change)?;
        Ok(Self { key, ..session })
    }

    /// Like [`Session::open`], with an unlock key that was read before.
    pub(super) fn open_with(data: &Data, key: Option<&Key>, change: KeyChange<'_>) -> Result<Self> {
        let files = Files::of(&data.data_dir);
        let is_replaced = matches!(change, KeyChange::Replaced { .. });
        let ((replica, confirmed, keys), turn) = with_store(data, key, |store| {
            let confirmed = is_confirmed(&files, &store, key, change)?;
            let keys = store.keyring().status();
            let holds_back = is_replaced || confirmed == Some(false);
            let open = |store| open_replica(&files, store, change, holds_back);
            Ok((accept(data, store, open)?, confirmed == Some(true), keys))
        })?;
        let had_recovery = keys.slots.iter().any(|slot| slot.kind == SlotKind::RecoveryKey);
        let mut session = Self::begin(&files, replica, &keys, key, turn);
        // This command sets other keys instead.
        session.unfinished.take_if(|it| is_replaced && matches!(it, Unfinished::Slots(_)));
        Ok(Self { confirmed, had_recovery, ..session })
    }

    /// Like [`Session::open`], but starts a new audit file. Returns the new path of the previous one, if any.
    pub(super) fn restart_audit(data: &Data, key: Option<&Key>) -> Result<(Self, Option<PathBuf>)> {
        let files = Files::of(&data.data_dir);
        let (((replica, aside), keys), turn) = with_store(data, key, |store| {
            is_confirmed(&files, &store, key, KeyChange::Waits)?;
            match files.verify_audit(&store) {
                Ok(_) => return Err(Failure::Refused(AUDIT_IS_INTACT.to_owned())),
                // That says nothing about the file's contents.
                Err(Failure::Library(error @ Error::Io { .. })) => {
                    return Err(error.into());
                }
                Err(_) => {}
            }
            // The new file will not know what the log has lost.
            match Replica::untrusted(&store, &files.audit) {
                Ok(lost) if lost == Untrusted::default() => {}
                Ok(lost) => super::salvage::warn(&lost, &Replica::read(&store)?),
                Err(error) => tell!("cannot check whether the log has lost changes: {error}"),
            }
            let keys = store.keyring().status();
            let restart = |store| Ok(Replica::restart_audit(store, &files.audit, &current_user())?);
            Ok((accept(data, store, restart)?, keys))
        })?;
        Ok((Self::begin(&files, replica, &keys, key, turn), aside))
    }

    /// `keys` is the status from before the replica was opened.
    fn begin(
        files: &Files,
        replica: Replica,
        keys: &Status,
        key: Option<&Key>,
        turn: Turn,
    ) -> Self {
        let cluster = replica.view();
        let (by, key_change) = (current_user(), files.key_change.clone());
        let (maintained, confirmed) = (false, false);
        if matches!(key, Some(Key::Recovery(_))) {
            recovery_use::record_or_note(&**replica.audit(), &files.dir);
        }
        Self {
            unfinished: Unfinished::find(keys, &cluster),
            lacks_audit: replica.duties(replica.store()).contains(&Duty::RepairAudit),
            cluster,
            replica,
            by,
            maintained,
            confirmed,
            had_recovery: false,
            key: None,
            is_unsure: false,
            key_change,
            attempts: files.attempts(),
            turn,
        }
    }

    /// Records that the store is about to get an unlock key that the operator has not presented.
    pub(super) fn begin_key_change(&self) -> Result<()> {
        let made = fs::File::create(&self.key_change).and_then(|file| file.sync_all());
        made.and_then(|()| RealFs::default().sync_dir(self.dir()))
            .map_err(Failure::io(&self.key_change))
    }

    /// Returns the data directory.
    pub(super) fn dir(&self) -> &Path {
        self.key_change.parent().unwrap_or(&self.key_change)
    }

    /// Applies a change durably. Returns an error if it is refused.
    pub(super) fn propose(&mut self, request: Request) -> Result<Outcome> {
        // While a view exists, each change copies what it touches, such as all of a node's tasks.
        let before = core::mem::take(&mut self.cluster).applied();
        let outcome = self.replica.propose(&self.by, request);
        self.cluster = self.replica.view();
        let is_applied = self.cluster.applied() > before;
        let outcome = outcome.inspect_err(|error| self.report(error, is_applied));
        let outcome = outcome.map_err(|error| self.explain(error))?;
        match outcome.result {
            Ok(()) => Ok(outcome),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// The library reports an audit file that did not open like a write that has failed.
    pub(super) fn explain(&self, error: impl Into<Failure>) -> Failure {
        match error.into() {
            Failure::Library(Error::Poisoned) if self.lacks_audit => {
                Failure::Refused("the audit file cannot be used".to_owned())
            }
            other => other,
        }
    }

    /// Says what became of a request that failed.
    fn report(&mut self, error: &Error, is_applied: bool) {
        match error {
            _ if is_applied => {
                tell!("the request is durable and was applied, but a later step failed");
            }
            // A full disk leaves the store unchanged.
            Error::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull => {}
            Error::Io { .. } => {
                self.is_unsure = true;
                tell!(
                    "the outcome is unknown: check whether the change took effect before you \
                     repeat it"
                );
            }
            _ => {}
        }
    }

    /// Returns the key that the operator presented.
    pub(super) fn credential(&self) -> Result<&dyn Credential> {
        Ok(self.key.as_ref().ok_or(KeyRefusal::NotLocked)?.credential()?)
    }

    pub(super) fn is_opened_by_method(&self) -> bool {
        self.key.as_deref().is_some_and(Key::is_method)
    }

    pub(super) fn is_opened_by_passphrase(&self) -> bool {
        matches!(self.key.as_deref(), Some(Key::Passphrase(_)))
    }

    /// Returns an error if a change of the keys would be refused.
    pub(super) fn check(&self, intent: &KeyIntent) -> Result<()> {
        Ok(self.replica.next_step(self.replica.store(), intent)?.map(drop)?)
    }

    /// Changes the keys. Returns the payloads that do not open.
    pub(super) fn change_keys(&mut self, intent: &KeyIntent) -> Result<Vec<Unopened>> {
        let before = self.lock_version();
        let changed = self.replica.change_keys(&self.by, intent);
        self.cluster = self.replica.view();
        // Closing must not finish a change that the operator saw fail.
        self.maintained |= !matches!(changed, Ok(Err(_)));
        let is_applied = self.lock_version() != before;
        let unopened = changed.inspect_err(|error| {
            if is_applied && !self.key_file_lags() {
                tell!("{UNFINISHED}");
            } else {
                self.report(error, is_applied);
            }
        })??;
        self.end_key_change();
        super::upgrade::remind(self.dir());
        Ok(unopened)
    }

    /// Runs the maintenance that is due after a key change. Returns the payloads that do not open.
    pub(super) fn maintain(&mut self) -> Result<Vec<Unopened>> {
        self.maintained = true;
        let unopened = self.replica.maintain();
        self.cluster = self.replica.view();
        let unopened = unopened?;
        self.end_key_change();
        Ok(unopened)
    }

    fn end_key_change(&self) {
        if !self.key_file_lags() {
            // If the marker cannot be removed, the next command checks it again.
            let _ = fs::remove_file(&self.key_change);
        }
    }

    pub(super) fn lock_version(&self) -> Option<u64> {
        self.cluster.lock_record().map(|record| record.version())
    }

    pub(super) fn key_file_lags(&self) -> bool {
        self.cluster.key_file_lags(&self.replica.keyring().status())
    }

    pub(super) fn duties(&self) -> Vec<Duty> {
        self.replica.duties(self.replica.store())
    }

    pub(super) fn keyring(&self) -> &Keyring {
        self.replica.keyring()
    }

    #[cfg(target_os = "linux")]
    pub(super) fn cluster_name(&self) -> &str {
        self.replica.keyring().identity().cluster()
    }

    pub(super) fn audit(&self) -> Arc<FileSink> {
        Arc::clone(self.replica.audit())
    }

    pub(super) fn by(&self) -> &str {
        &self.by
    }

    /// Closes the store, finishing any key change that an earlier command was killed in. The command's own work is
    /// already done, so errors here are only warnings. Other commands wait until the result is dropped.
    pub(super) fn close(mut self) -> Turn {
        if !self.maintained
            && self.replica.maintenance_is_due(true)
            && let Err(failure) = self.maintain()
        {
            tell!("an earlier key change is still unfinished: {failure}");
        }
        if let Some(change) = self.unfinished {
            change.report(&self.replica.keyring().status(), &self.cluster);
        }
        undeclared::tidy(self.dir(), &self.cluster);
        if !self.is_unsure {
            undeclared::warn(self.dir(), &self.cluster);
        }
        // Last, because anyone can add to them, and on a full disk they would take the space of a revocation.
        if let Err(failure) = self.attempts.take(|events| self.replica.audit().record_all(events)) {
            tell!("could not move the failed unlocks to the audit file: {}", self.explain(failure));
        }
        if let Err(error) = self.replica.close()
            && !self.lacks_audit
        {
            tell!("could not record the audit file's position in the log: {error}");
        }
        self.turn
    }
}

/// Opens the store for `open`, once no other command uses it.
fn with_store<T>(
    data: &Data,
    key: Option<&Key>,
    open: impl Fn(Store) -> Result<T>,
) -> Result<(T, Turn)> {
    let files = Files::of(&data.data_dir);
    data.wait.in_turn(&data.data_dir, || {
        let keyring = files.keyring(key, Access::Write)?;
        files.store(&keyring, Options::new(LOG)).and_then(&open).inspect_err(|_| {
            // No session will record it.
            if matches!(key, Some(Key::Recovery(_))) {
                recovery_use::note(&files.dir);
            }
        })
    })
}

/// Opens the replica. A revocation or a leak does not wait for the audit file.
fn open_replica(
    files: &Files,
    store: Store,
    change: KeyChange<'_>,
    holds_back: bool,
) -> Result<Replica> {
    let explain = |error| files.explain(error);
    if !matches!(
        change,
        KeyChange::Revokes | KeyChange::Stays | KeyChange::Replaced { leaked: true }
    ) {
        let open = if holds_back { Replica::open_to_replace_lock } else { Replica::open };
        return open(store, &files.audit).map_err(explain);
    }
    let opened = Replica::open_to_withdraw(store, &files.audit, holds_back);
    let (replica, failed) = opened.map_err(explain)?;
    match failed.map(explain) {
        None => {}
        Some(failure @ Failure::Audit(_)) => {
            tell!("warning: {failure}, which also records this change");
        }
        Some(failure) => {
            tell!(
                "warning: {failure}: the next change that can write the audit file records this one"
            );
        }
    }
    Ok(replica)
}

/// Opens the replica. If that accepts a log that was put back, the store forgets the deliveries that are ahead of it.
fn accept<T>(data: &Data, store: Store, open: impl FnOnce(Store) -> Result<T>) -> Result<T> {
    let last = store.state().last.index;
    let opened = open(store)?;
    #[cfg(target_os = "linux")]
    if let Some(error) = nodeseal::delivery::Reconciler::forget_after(&data.data_dir, last)? {
        tell!("{error}: a log that was put back might deliver old secrets");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (data, last);
    Ok(opened)
}

/// Returns whether opening the store finishes an interrupted change after which the operator may have no key, or `None`
/// if there is none.
fn is_confirmed(
    files: &Files,
    store: &Store,
    key: Option<&Key>,
    change: KeyChange<'_>,
) -> Result<Option<bool>> {
    let is_marked = exists(&files.key_change)?;
    if !is_marked && !matches!(key, Some(Key::Recovery(_))) {
        return Ok(None);
    }
    let cluster = Replica::read(store)?;
    let lags = cluster.key_file_lags(&store.keyring().status());
    let waits = cluster.lock_record().filter(|it| it.is_locked() && lags);
    let Some(record) = waits else {
        // If the marker cannot be removed, the next command checks it again.
        let _ = fs::remove_file(&files.key_change);
        return Ok(None);
    };
    let why = match key {
        _ if is_marked => WAITS,
        Some(Key::Recovery(key)) if !record.is_recovered_with(key) => REMOVES,
        _ => return Ok(None),
    };
    match change {
        KeyChange::Replaced { .. } => Ok(Some(false)),
        KeyChange::Confirmed(new) if record.is_for(new) => Ok(Some(true)),
        // The recovery key does not prove that the operator has the new unlock key.
        _ if matches!(key, Some(Key::Unlock(key)) if record.is_for(key)) => Ok(Some(true)),
        KeyChange::Stays => {
            tell!("{why}");
            Ok(Some(false))
        }
        _ => Err(Failure::Refused(why.to_owned())),
    }
}

/// Runs a command that can handle an interrupted unlock key change.
pub(super) fn in_key_change(
    data: &Data,
    change: KeyChange<'_>,
    command: impl FnOnce(&mut Session) -> Result<ExitCode>,
) -> Result<ExitCode> {
    within(Session::open_for(data, change)?, command)
}

pub(super) fn within(
    mut session: Session,
    command: impl FnOnce(&mut Session) -> Result<ExitCode>,
) -> Result<ExitCode> {
    let done = command(&mut session);
    session.close();
    done
}
