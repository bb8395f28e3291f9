//! The directory of a node: its keys and its store.

use std::path::Path;

use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, LockRecord, Protector, Result, Store, UnlockKey};

/// Creates a node's keys and store for its first start. If this fails, remove the directory and retry: the
/// node has not voted yet.
///
/// # Errors
///
/// Fails like [`Keyring::create`] and [`Store::create`].
pub fn create(dir: &Path, id: u64, lock: &LockRecord) -> Result<Store> {
    let protector = Protector::lock_record(lock);
    let keyring = Keyring::create(dir.join("keys"), &identity(id)?, protector, &[])?;
    Store::create(dir.join("raft"), &keyring, Options::new("raft"))
}

/// Opens the keys and the store from [`create`] on every later start.
///
/// # Errors
///
/// Fails like [`Keyring::unlock`] and [`Store::open`]. Never create a new store in place of a node's old
/// one: it could vote twice.
pub fn open(dir: &Path, id: u64, key: &UnlockKey) -> Result<Store> {
    let keyring = Keyring::unlock(dir.join("keys"), &identity(id)?, key)?;
    Store::open(dir.join("raft"), &keyring, Options::new("raft"))
}

/// Returns the name in the cluster of raft's member `id`.
pub(crate) fn name(id: u64) -> String {
    format!("m{id}")
}

fn identity(id: u64) -> Result<Identity> {
    Identity::new("prod", &name(id))
}
