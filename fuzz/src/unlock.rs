//! An operator's knowledge of the unlock keys, which are named by numbers.

use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::secret::SecretKey;
use nodeseal::{Error, Keyring, LockPolicy, Opened, Protector, Result, UnlockKey};

use crate::fixed::{DIR, identity};

/// The number that stands for a key file that is not locked.
pub const NO_KEY: u8 = 0;

/// Returns the unlock key with this number.
#[must_use]
pub fn key(number: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(number)))
}

/// Returns a directory on a simulated disk.
#[must_use]
pub fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

/// Creates a key file that the key with this number opens.
#[must_use]
pub fn create(disk: &SimFs, number: u8) -> Keyring {
    let protector = match number {
        NO_KEY => Protector::none(),
        _ => Protector::unlock_key(&key(number)),
    };
    Keyring::create(at(disk, DIR), &identity(), protector, &[]).expect("a new disk")
}

/// The keys that may open a key file.
#[derive(Debug)]
pub struct Keys {
    /// The acknowledged ones, and those of changes that failed or are not finished.
    pub possible: Vec<u8>,
    /// Only the latest, because each attempt costs a decapsulation.
    replaced: Option<u8>,
}

impl Keys {
    #[must_use]
    pub fn new(number: u8) -> Self {
        Self { possible: vec![number], replaced: None }
    }

    /// Notes that a change to exactly these keys was acknowledged.
    pub fn settle(&mut self, keys: &[u8]) {
        let gone = self.possible.iter().copied().find(|old| *old != NO_KEY && !keys.contains(old));
        self.replaced = gone.or(self.replaced);
        self.possible = keys.to_vec();
    }

    /// Opens the key file, and returns the number of the key that did.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::open`].
    ///
    /// # Panics
    ///
    /// Panics if no possible key opens it, or if another one does.
    pub fn open(&self, disk: &SimFs) -> Result<(Keyring, u8)> {
        let opened = |keyring: Keyring, number: u8| {
            assert!(self.possible.contains(&number), "key {number} opens: {self:?}");
            (keyring, number)
        };
        let mut locked = match Keyring::open(at(disk, DIR), &identity(), LockPolicy::Any)? {
            Opened::Unlocked(keyring) => return Ok(opened(keyring, NO_KEY)),
            Opened::Locked(locked) => locked,
        };
        for &number in self.replaced.iter().chain(&self.possible).filter(|n| **n != NO_KEY) {
            match locked.unlock(&key(number)) {
                Ok(keyring) => return Ok(opened(keyring, number)),
                Err(failed) if matches!(failed.error, Error::WrongKey) => locked = failed.locked,
                Err(failed) => return Err(failed.error),
            }
        }
        panic!("no key opens: {self:?}");
    }
}
