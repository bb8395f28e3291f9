//! Backing up a replica that is in use.

use std::path::Path;

use super::Replica;
use crate::cluster::backup::{Backup, BackupInfo, Source, store_id};
use crate::crypto::random;
use crate::error::{BackupRefusal, Error, Result};
use crate::keyring::KeyspaceId;

/// The public attachment that names an engine's storage if it is not a store.
const STORAGE_ID: &str = "storage-id";
/// The number of times that another thread's backup may overtake this one.
const RETRIES: usize = 8;

impl<L> Replica<L> {
    /// Writes a [`Backup`] of the current state while the replica stays in use. Behind an engine, first wait until this
    /// node has applied what is committed.
    ///
    /// It holds the cluster's secrets and keys, and nothing else that the engine replicates.
    ///
    /// It opens with the unlock keys and the recovery key of the cluster's lock record ([`Backup::lock_record`]). If
    /// the cluster is not locked, anyone can open the backup. [`BackupInfo::exposed`] is set if one of those keys is
    /// exposed, as after a leak: replace it, and back up again.
    ///
    /// `path` may hold an empty file, or a backup of the same incarnation and no later index. That must be this
    /// store's, or another manager's from a time when the cluster had one of its present managers or payload keys. A
    /// backup that names no store needs only the same cluster name.
    ///
    /// A backup that is damaged, of an earlier incarnation or from before an accepted loss is
    /// [kept](BackupInfo::kept) under another name, once the new one is durable. One that is ahead of its own store is
    /// kept too, and the new one is refused. [`Store::backup`](crate::Store#backing-up-to-the-same-path) has the other rules
    /// for the path.
    ///
    /// The replica of a raft adapter's `WithKeys` calls [`Store::backup`](crate::Store::backup) instead, whose rules then
    /// apply, so that the application's state is included. It fails if the key file cannot follow the lock record, and
    /// keeps the backup of a node that this one has replaced under the same name.
    ///
    /// No backup has the keyring's attachments, and no restore needs them. A rotation does not replace an attachment, so an
    /// old backup and its retired key would reveal the TLS key in use.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::BackupRefused`] if anything else is at `path`, and like [`Backup::write`].
    pub fn backup(&self, path: impl AsRef<Path>) -> Result<BackupInfo> {
        self.keyring.shared().check_process()?;
        if let Some(store) = &self.shared {
            return self.back_up_whole(store, path.as_ref());
        }
        let mut retries = 0..RETRIES;
        loop {
            // In this order, so that a leak declared meanwhile counts.
            let cluster = self.view();
            let record = Backup::lock_record(&cluster, &self.keyring);
            let (me, keys) = (self.keyring.identity(), self.keyring.status());
            let store = store_id(&keys).map_or_else(|| self.storage_id(), Ok)?;
            let home = Some(self.keyring.shared().dir());
            let source = Source { store, home, applied: &|| self.cluster().applied() };
            match Backup::replace_as(source, path.as_ref(), &cluster, me, &record, &keys, &|_| {
                false
            }) {
                Err(Error::BackupRefused { why: BackupRefusal::Newer, .. })
                    if self.cluster().applied() > cluster.applied() && retries.next().is_some() => {
                }
                done => return done,
            }
        }
    }

    fn storage_id(&self) -> Result<KeyspaceId> {
        let held = self.keyring.attachment(STORAGE_ID);
        if let Some(id) = held.and_then(|bytes| bytes.expose().try_into().ok()) {
            return Ok(KeyspaceId::from_bytes(id));
        }
        let id: [u8; 16] = random::array()?;
        self.keyring.attach_public(STORAGE_ID, &id)?;
        Ok(KeyspaceId::from_bytes(id))
    }
}
