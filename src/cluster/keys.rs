//! The cluster's lock record and payload keys.

use std::sync::Arc;

use super::map::Map;
use super::payload::PayloadKey;
use crate::id::SecretId;
use crate::key::{Card, LockRecord};
use crate::time::Time;
use crate::wire::record;

/// Maximum number of payload keys at a time.
pub(super) const MAX_KEYS: usize = 16;
/// Maximum number of removed recovery keys that are remembered, and of retired unlock keys.
pub(super) const MAX_FORMER: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Keys {
    pub(super) lock: Option<Arc<LockRecord>>,
    /// The time when the record was set.
    pub(super) lock_at: Time,
    /// The record with the current card arrived while a node was not locked, so it may be in a log under an exposed
    /// DEK.
    pub(super) lock_exposed: bool,
    /// Like `lock_exposed`, for the pending card.
    pub(super) pending_exposed: bool,
    /// The recovery key was in use at a leak, or its card is in a log under an exposed DEK.
    pub(super) recovery_exposed: bool,
    /// The fingerprints of the recovery keys that were removed or replaced, oldest first.
    pub(super) former_recovery: Vec<u64>,
    /// Like `former_recovery`, for unlock keys. Only a proposal is checked against them, because old logs may reuse a key.
    pub(super) former_unlock: Vec<u64>,
    /// In the order of their versions; the last one seals.
    pub(super) payload: Vec<HeldKey>,
}

#[derive(Clone)]
pub(super) struct HeldKey {
    pub(super) key: PayloadKey,
    pub(super) made: Time,
    pub(super) exposed: bool,
    /// The payloads sealed under this key. Derived from the secrets.
    pub(super) seals: Map<(SecretId, u64), ()>,
}

/// A payload key as stored in the encoded state.
pub(super) struct StoredKey {
    pub(super) key: PayloadKey,
    pub(super) made: Time,
    pub(super) exposed: bool,
}

record!(StoredKey { key, made, exposed });

impl Keys {
    /// Refuses a record that brings back a removed recovery key. The cluster does not learn why a key is removed, nor
    /// whether it leaks afterward.
    pub(super) fn check_recovery(&self, record: &LockRecord) -> Result<(), &'static str> {
        let is_kept = self.lock.as_ref().is_some_and(|lock| record.same_recovery(lock));
        match record.recovery_fingerprint() {
            Some(key) if !is_kept && self.former_recovery.contains(&key) => {
                Err("this recovery key was removed before and may be exposed: make a new one")
            }
            _ => Ok(()),
        }
    }

    pub(super) fn has_retired(&self, card: &Card) -> bool {
        self.former_unlock.contains(&card.digest())
    }

    pub(super) fn current(&self) -> Option<&HeldKey> {
        self.payload.last()
    }

    pub(super) fn get(&self, version: u64) -> Option<&HeldKey> {
        self.payload.iter().find(|held| held.key.version() == version)
    }

    pub(super) fn get_mut(&mut self, version: u64) -> Option<&mut HeldKey> {
        self.payload.iter_mut().find(|held| held.key.version() == version)
    }
}

/// Adds a key to a list of former ones, in place of the oldest if the list is full.
pub(super) fn retire(former: &mut Vec<u64>, key: u64) {
    if former.len() == MAX_FORMER {
        former.remove(0);
    }
    former.push(key);
}

/// A payload key's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct PayloadKeyInfo {
    /// The version.
    pub version: u64,
    /// The creation time.
    pub made: Time,
    /// `true` if the key was declared exposed, or existed before every manager was locked.
    pub exposed: bool,
    /// The number of payloads sealed under the key.
    pub payloads: usize,
}

impl From<&HeldKey> for PayloadKeyInfo {
    fn from(held: &HeldKey) -> Self {
        Self {
            version: held.key.version(),
            made: held.made,
            exposed: held.exposed,
            payloads: held.seals.len(),
        }
    }
}
