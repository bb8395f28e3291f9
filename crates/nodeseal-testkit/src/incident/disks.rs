//! The files of a manager on its simulated disk.

use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::key::Credential;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, LockPolicy, Opened, Protector, Result, Store, UnlockKey};

use super::Home;

pub(super) const KEYS: &str = "/keys";
pub(super) const LOG: &str = "/raft";

pub(super) fn identity(id: u64) -> Identity {
    Identity::new("prod", &format!("m{id}")).unwrap()
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn options<'a>() -> Options<'a> {
    Options::new("raft").segment_size(32 << 10).prepare_ahead(false)
}

pub(super) fn create(disk: SimFs, id: u64, protector: Protector) -> Result<Home> {
    let keyring = Keyring::create(at(&disk, KEYS), &identity(id), protector, &[])?;
    let store = Store::create(at(&disk, LOG), &keyring, options())?;
    Ok(Home { id, store, audit: "/audit.log".into(), disk })
}

/// Opens the files with the newest of `keys` that fits.
pub(super) fn open(disk: SimFs, id: u64, keys: &[Arc<UnlockKey>]) -> Result<Home> {
    let mut keys = keys.iter().rev();
    let mut opened = Keyring::open(at(&disk, KEYS), &identity(id), LockPolicy::Any)?;
    let keyring = loop {
        opened = match opened {
            Opened::Unlocked(keyring) => break keyring,
            Opened::Locked(locked) => match locked.unlock(keys.next().ok_or(Error::WrongKey)?) {
                Ok(keyring) => break keyring,
                Err(failed) if matches!(failed.error, Error::WrongKey) => {
                    Opened::Locked(failed.locked)
                }
                Err(failed) => return Err(failed.error),
            },
        };
    };
    let store = Store::open(at(&disk, LOG), &keyring, options())?;
    Ok(Home { id, store, audit: "/audit.log".into(), disk })
}

/// Returns the keys in a copy of the key file, if `key` opens it or none is needed.
pub(super) fn opens(disk: &SimFs, id: u64, key: &impl Credential) -> Option<Keyring> {
    let copy = at(&disk.after_kill(), KEYS);
    match Keyring::open_read_only(copy, &identity(id), LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) => Some(keyring),
        Opened::Locked(locked) => locked.unlock(key).ok(),
    }
}
