//! The key file of the model's node, and its numbered unlock keys.

use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::secret::SecretKey;
use nodeseal::{Identity, Keyring, LockRecord, Protector, Result, UnlockKey};

pub(super) const DIR: &str = "/keys";
pub(super) const FILE: &str = "/keys/node.keys";

/// Creates a key file that unlock key 0 opens.
pub(super) fn create(disk: &SimFs) -> Result<Keyring> {
    Keyring::create(location(disk), &me()?, Protector::unlock_key(&key(0)), &[])
}

pub(super) fn unlock(disk: &SimFs, number: u8) -> Result<Keyring> {
    Keyring::unlock(location(disk), &me()?, &key(number))
}

pub(super) fn lock_record(number: u8) -> LockRecord {
    LockRecord::locked(u64::from(number), &key(number))
}

fn key(number: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(number + 1)))
}

fn location(disk: &SimFs) -> Location {
    Location::on(Arc::new(disk.clone()), DIR)
}

fn me() -> Result<Identity> {
    Identity::new("prod", "m1")
}
