//! A replica whose log also holds an application's commands. These are the parts of `nodeseal-raft`'s `WithKeys` that
//! need the library's private state.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Cluster, Command, Engine, Replica};
use crate::cluster::notes::{of_record, unlock_cards};
use crate::cluster::{BackupInfo, Request};
use crate::crypto::verdict;
use crate::error::{Misuse, Result};
use crate::key::{Card, LockRecord, UnlockKey};
use crate::keyring::Keyring;
use crate::seal::LogId;
use crate::store::{Change, Store, StoreBackupInfo, VerifiedBackup};

/// The name of the store's own id in its metadata.
const STORE_ID: &str = "application-store";

impl Replica<Engine> {
    /// Like [`Replica::for_store`], for a replica whose backups hold the whole store.
    #[doc(hidden)]
    pub fn beside_application(store: &Store, audit: PathBuf) -> Result<Self> {
        let (id, marked) = (store.id().to_string(), store.meta(STORE_ID));
        // Its key file would return to the lock record in the log, which may have leaked.
        if marked.as_ref().is_some_and(|marked| marked.expose() != id.as_bytes()) {
            let why = "the store is a plain copy of a backup: restore the backup into a new \
                       directory with `restore_with`";
            return Err(Misuse::State(why).into());
        }
        let mut replica = Self::for_store(store, audit)?;
        if marked.is_none() {
            let mut change = Change::new();
            change.put_meta(STORE_ID, id.as_bytes()).urgent();
            store.apply(change)?;
        }
        replica.shared = Some(store.clone());
        Ok(replica)
    }
}

impl<L> Replica<L> {
    /// Fails if the next rows would be sealed under a key that has leaked. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn prepare_row_key(&self) -> Result<()> {
        let Some(followed) = self.keyring.shared().rows.followed_leak() else { return Ok(()) };
        // A key file that has failed to follow a leak takes its keys for clean.
        let leaked = self.cluster().lock_record().map_or(0, |record| record.leaked());
        if leaked > followed {
            self.follow_lock()?;
        }
        self.keyring.shared().prepare_row_key()
    }

    /// Like [`Store::back_up_member`], under this replica's lock record. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn back_up_member(&self, store: &Store, path: &Path) -> Result<(StoreBackupInfo, LogId)> {
        // The backup gets the key file's slots, and a key file that lags may have a leaked one.
        self.follow_lock()?;
        let is_restored = self.cluster().incarnation().number() > 0;
        store.back_up_member(path, is_restored)
    }

    pub(super) fn back_up_whole(&self, store: &Store, path: &Path) -> Result<BackupInfo> {
        let incarnation = self.cluster().incarnation();
        let (StoreBackupInfo { identity, store, index, time, kept, temporary, .. }, _) =
            self.back_up_member(store, path)?;
        Ok(BackupInfo {
            identity,
            incarnation,
            index,
            time,
            store: Some(store),
            exposed: false,
            kept,
            temporary,
        })
    }
}

impl VerifiedBackup {
    /// Returns `true` if a `WithKeys` has used the store. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn has_application(&mut self) -> Result<bool> {
        Ok(self.meta(STORE_ID)?.is_some())
    }
}

impl Cluster {
    /// Brings the state of a backup's snapshot at `after` to the end of its log, and under `new_key` if there is one.
    /// `command` returns the cluster's command in an entry.
    #[doc(hidden)]
    pub fn replay_backup(
        mut self,
        backup: &mut VerifiedBackup,
        after: Option<u64>,
        command: impl Fn(u64, &[u8]) -> Result<Option<Command>>,
        new_key: Option<&UnlockKey>,
    ) -> Result<Self> {
        let (held, meta) = (backup.keyring().lock_record(), backup.contents()?.0.meta);
        Arc::make_mut(&mut self.notes).read_leaks(|name| Some(meta.get(name)?.expose().to_vec()));
        let card = new_key.map(|key| Card::of_unlock_key(key.secret()));
        let has_card = |record: &LockRecord| {
            let is_new =
                |known: &Card| card.as_ref().is_some_and(|it| verdict::public(it.same(known)));
            unlock_cards(record).into_iter().any(is_new)
        };
        let mut is_old = has_card(&held) || self.lock_record().is_some_and(|it| has_card(it));
        let mut last = after.unwrap_or(0);
        backup.entries(after, |LogId { index, .. }, entry| {
            last = index;
            if let Some(command) = command(index, entry)? {
                is_old |=
                    matches!(&command.request, Request::SetLock { record, .. } if has_card(record));
                self.apply_noting(index, command);
            }
            Ok(())
        })?;
        // The application's indices must not be used again.
        self.applied = self.applied.max(last);

        // The operator has only shown a key that opens the backup's key file.
        let lags = self.lock_record().is_some_and(|it| {
            it.version() > held.version()
                || it.version() == held.version() && it.is_locked() && !it.same_current(&held)
        });
        self.catch_up_with(backup.keyring())?;
        let refuse = |why| Err(Misuse::State(why).into());
        match new_key.zip(card.as_ref()) {
            None if lags => refuse(
                "the backup's log has other keys than those that open it: restore it under a new unlock key",
            ),
            None => Ok(self),
            Some((_, card)) if is_old || self.has_leaked(card) || self.keys.has_retired(card) => {
                refuse("the cluster has had this unlock key before: restore it under a new one")
            }
            Some((key, _)) => self.under_new_key(key),
        }
    }

    /// Returns `true` if `keyring` was created from this state's lock record.
    #[doc(hidden)]
    #[must_use]
    pub fn is_followed_by(&self, keyring: &Keyring) -> bool {
        let (held, off) = (keyring.lock_record(), LockRecord::off(0));
        let record = self.lock_record().map_or(&off, |record| record);
        of_record(record) == of_record(&held) && record.same_recovery(&held)
    }
}
