//! The operator's safe: the keys that the manual says to keep, and what became of the others.

use std::fmt;
use std::sync::Arc;

use node::Id;
use nodeseal::key::Credential;
use nodeseal::keyring::Way;
use nodeseal::{RecoveryKey, UnlockKey};

use crate::database::SealedRow;
use crate::runtime::Global;

pub static SAFE: Global<Safe> = Global::new();

#[derive(Default)]
pub struct Safe {
    /// The unlock keys that some node may need, the oldest first.
    pub kept: Vec<Arc<UnlockKey>>,
    /// All unlock keys that there have been, for the machines that are apart.
    all: Vec<Arc<UnlockKey>>,
    pub current: Option<Arc<UnlockKey>>,
    /// The key of a rotation that awaits its confirmation.
    pub pending: Option<Arc<UnlockKey>>,
    /// The recovery keys that were tried since the last procedure ended.
    pub recovery_keys: Vec<Arc<RecoveryKey>>,
    /// The recovery key whose enrollment was acknowledged.
    pub enrolled: Option<Arc<RecoveryKey>>,
    /// The recovery key, once every node must have it.
    pub recovers_all: Option<Arc<RecoveryKey>>,
    /// The keys whose replacement or leak was acknowledged.
    pub retired: Vec<Key>,
    /// Rows that were copied from each node before a leak.
    pub leaked_rows: Vec<(Id, SealedRow)>,
}

#[derive(Clone)]
pub enum Key {
    Unlock(Arc<UnlockKey>),
    Recovery(Arc<RecoveryKey>),
}

impl Key {
    /// Returns the key as a program reads it from a file.
    pub fn way(&self) -> Way {
        let way = match self {
            Self::Unlock(key) => Way::read_saved(key.to_text().as_bytes()),
            Self::Recovery(key) => Way::read_saved(key.to_text().as_bytes()),
        };
        way.expect("a key reads back")
    }

    pub fn credential(&self) -> &dyn Credential {
        match self {
            Self::Unlock(key) => &**key,
            Self::Recovery(key) => &**key,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Unlock(_) = self { "unlock key" } else { "recovery key" })
    }
}

impl Safe {
    /// Returns the kept keys, the newest first.
    pub fn kept_ways(&self) -> impl Iterator<Item = Way> {
        self.kept.iter().rev().map(|key| Key::Unlock(key.clone()).way())
    }

    pub fn all_ways(&self) -> impl Iterator<Item = Way> {
        self.all.iter().rev().map(|key| Key::Unlock(key.clone()).way())
    }

    pub fn recovery_way(&self) -> Option<Way> {
        self.recovers_all.clone().map(|key| Key::Recovery(key).way())
    }

    /// Retires the current key in favor of `key`.
    pub fn replace_current(&mut self, key: Arc<UnlockKey>) {
        self.retired.extend(self.current.replace(key).map(Key::Unlock));
    }
}

/// Makes an unlock key, and keeps it before anything uses it.
pub fn new_key() -> Arc<UnlockKey> {
    let key = Arc::new(UnlockKey::generate().expect("there is randomness"));
    let safe = &mut *SAFE.lock();
    safe.kept.push(key.clone());
    safe.all.push(key.clone());
    key
}

pub fn current_key() -> Arc<UnlockKey> {
    SAFE.lock().current.clone().expect("the cluster was founded with a key")
}
