//! Eras, and the ids of log entries.

use sha2::{Digest, Sha256};

use crate::error::{Misuse, Result};

/// An [era](crate::glossary#era): a number that identifies the leader that wrote an entry. A sealed record is bound to
/// its era and its index.
///
/// In raft that is the term. Where an engine can have several leaders in one term (openraft by
/// default), it is [`Era::of_leader`]. Without raft it is [`Era::NONE`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[doc(alias = "term")]
pub struct Era(u64);

impl Era {
    /// The era before the first entry, and of logs without raft.
    pub const NONE: Self = Self(0);

    /// Returns the era of a term.
    #[must_use]
    pub const fn term(term: u64) -> Self {
        Self(term)
    }

    /// Returns the era of a leader whose id needs more than a term: the first 8 bytes, little-endian, of SHA-256 of
    /// `leader` and the encoded id.
    #[must_use]
    pub fn of_leader(encoded_leader_id: &[u8]) -> Self {
        let hash = Sha256::new().chain_update(b"leader").chain_update(encoded_leader_id).finalize();
        let mut first = [0; 8];
        first.copy_from_slice(&hash[..8]);
        Self(u64::from_le_bytes(first))
    }

    /// Returns the era as a number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// The id of a log entry: its index, and the era in which it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogId {
    /// The index.
    pub index: u64,
    /// The era.
    pub era: Era,
}

impl LogId {
    /// The position before the first entry.
    pub const START: Self = Self { index: 0, era: Era::NONE };

    /// Creates the id of the entry at `index` in `era`.
    #[must_use]
    pub const fn new(index: u64, era: Era) -> Self {
        Self { index, era }
    }

    /// Returns the index, or `None` for [`LogId::START`]. Compare these rather than indexes, which put entry 0 level
    /// with the start.
    pub(crate) fn position(self) -> Option<u64> {
        (self != Self::START).then_some(self.index)
    }
}

/// Enforces increasing indices. The very first entry may have index 0, as in some engines.
#[derive(Clone, Copy)]
pub(super) struct Rising(Option<u64>);

impl Rising {
    pub(super) fn after(after: LogId) -> Self {
        Self(after.position())
    }

    /// Returns the state after `id`, if `id` comes after what was before.
    pub(super) fn then(self, id: LogId) -> Result<Self> {
        match self.0 {
            Some(after) if id.index <= after => {
                Err(Misuse::NotIncreasing { index: id.index, after }.into())
            }
            _ => Ok(Self(Some(id.index))),
        }
    }
}
