//! The state of loaded keys, without secrets.

use core::sync::atomic::Ordering;
use std::time::Duration;

use super::DataKeys;
use super::dek::{Dek, number};
use super::set::DekState;
use super::slots::Slots;
use crate::key::DekId;
use crate::keyring::SlotStatus;
use crate::time::Time;

/// The result of [`DataKeys::status`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct DataKeysStatus {
    /// 1, and one more with each change. Compare it across nodes before activating a staged DEK.
    pub generation: u64,
    /// The DEKs, oldest first.
    pub deks: Vec<DekReport>,
    /// The declared names.
    pub names: Vec<String>,
    /// The ways to unlock the keys. A tenant has none.
    pub slots: Vec<SlotStatus>,
    /// The number of leaks that were declared. After each, every tenant must rotate.
    pub leaks: u64,
    /// The dropped slots that a restore has brought back. Drop them again. Only
    /// [`SharedKeys::status`](super::SharedKeys::status) fills this in, on a node that has run since before the restore.
    pub returned: Vec<SlotStatus>,
    /// The slots that their provider [calls stale](crate::keyring::Provider::is_stale), as after a rotation of its own
    /// key, or about which it gives no answer. Call `set_provider` before the old key is deleted. Only [`SharedKeys::status`](super::SharedKeys::status)
    /// fills this in.
    pub stale: Vec<SlotStatus>,
}

/// The state of one DEK in [`DataKeysStatus`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct DekReport {
    /// The id that its data names.
    pub id: DekId,
    /// Its state.
    pub state: DekState,
    /// The time since it was made, in whole seconds. If the clock that made it was ahead, it is zero until that date.
    pub age: Duration,
    /// The attempts of this handle to open data under it, since it was loaded as retired or as disabled. Re-sealing
    /// counts too.
    pub attempts: u64,
    /// `true` if a leak exposed it.
    pub exposed: bool,
}

impl DataKeys {
    /// Returns the state of the loaded keys.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// for dek in keys.status().deks {
    ///     println!("{} is {:?}, {} s old", dek.id, dek.state, dek.age.as_secs());
    /// }
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    #[must_use]
    pub fn status(&self) -> DataKeysStatus {
        let now = Time::now().seconds();
        let report = |(dek, state): (&Dek, DekState)| DekReport {
            id: dek.id(),
            state,
            age: Duration::from_secs(now.saturating_sub(dek.made_at)),
            attempts: dek.attempts.load(Ordering::Relaxed),
            exposed: self.missed_leak() || number(dek.id()) < self.set.exposed_below,
        };
        DataKeysStatus {
            generation: self.set.stamp.generation,
            deks: self.set.iter().map(report).collect(),
            names: self.names.iter().cloned().collect(),
            slots: self.slots.iter().flat_map(Slots::status).collect(),
            leaks: self.leaks.load(Ordering::Acquire),
            returned: self.slots.iter().flat_map(Slots::returned).collect(),
            stale: Vec::new(),
        }
    }

    /// Returns the ids of the DEKs in `state`, oldest first.
    #[must_use]
    pub fn deks(&self, state: DekState) -> Vec<DekId> {
        self.set.iter().filter(|(_, found)| *found == state).map(|(dek, _)| dek.id()).collect()
    }
}
