//! Operator overrides for opening a store that fails its checks.

use core::fmt;

/// A risk that an operator accepts with [`Options::accept`](super::Options::accept) to open a store
/// that would otherwise be refused.
///
/// The overrides that were needed are recorded in the store's state and returned by
/// [`Store::accepted`](super::Store::accepted), until a change declares that a peer's snapshot
/// replaced the log ([`Change::clear_accepted`](super::Change::clear_accepted)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Accept {
    /// The log may have been truncated: the high-water mark is missing, unreadable, or ahead of the
    /// log. A node that continues could vote twice, or lack entries that it acknowledged.
    HighWater,
    /// The snapshot's file is missing or does not open, or may be forged because it could not be
    /// read when a leak was declared. [`Store::snapshot`](super::Store::snapshot) then fails with
    /// the reason. The entries after the snapshot can still be read.
    Snapshot,
    /// Entries are missing, corrupted or swapped. The remaining entries are served, unless a lost
    /// part of the log may have replaced them. [`Store::corruptions`](super::Store::corruptions) lists the
    /// rest. In a read-only store, blocks that the disk cannot read count as corrupted too.
    ///
    /// This protects only against accidents. An attacker with write access to the disk can restore
    /// replaced entries, but cannot add any that this node did not seal.
    Corruption,
    /// The log and its high-water mark may have been rolled back together: the key file records
    /// later changes. The consequences are the same as for [`Accept::HighWater`].
    Floor,
    /// The log may be forged. One of its DEKs was [exposed](crate::glossary#exposed), and either
    /// the log has been altered since the exposure was declared, or the store was not open at the
    /// time ([`Keyring::allow_unfenced`](crate::Keyring::allow_unfenced)). Accidental corruption
    /// can cause the same mismatch.
    Fence,
    /// The key file is an older copy than the log was written with. This needs
    /// [`Options::read_only`](super::Options::read_only): a write under it would revive leaked DEKs
    /// and removed slots. Continue by restoring a backup of the store under new keys.
    ///
    /// The copy must hold the log's DEKs. It does not know of later leaks, so the log may be forged.
    OlderKeyFile,
    /// The log is gone, does not open under the other overrides, or was cut off before the newest snapshot. The store
    /// then has that snapshot alone, without entries, vote or metadata. This needs
    /// [`Options::read_only`](super::Options::read_only), and a store that kept a
    /// [spare](super::Options::snapshot_spare).
    Log,
}

impl Accept {
    const ALL: [Self; 7] = [
        Self::HighWater,
        Self::Snapshot,
        Self::Corruption,
        Self::Floor,
        Self::Fence,
        Self::OlderKeyFile,
        Self::Log,
    ];

    const fn bit(self) -> u8 {
        match self {
            Self::HighWater => 1,
            Self::Snapshot => 2,
            Self::Corruption => 4,
            Self::Floor => 8,
            Self::Fence => 16,
            Self::OlderKeyFile => 32,
            Self::Log => 64,
        }
    }
}

/// A set of [`Accept`] values, as stored in the state cell.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Accepted(u8);

impl Accepted {
    /// Returns `None` if unknown bits are set.
    pub(super) fn from_bits(bits: u8) -> Option<Self> {
        let known = Accept::ALL.iter().fold(0, |all, one| all | one.bit());
        // No store is written with these.
        let known = known & !(Accept::OlderKeyFile.bit() | Accept::Log.bit());
        (bits & !known == 0).then_some(Self(bits))
    }

    pub(super) const fn bits(self) -> u8 {
        self.0
    }

    pub(super) const fn add(&mut self, one: Accept) {
        self.0 |= one.bit();
    }

    pub(super) const fn has(self, one: Accept) -> bool {
        self.0 & one.bit() != 0
    }

    pub(super) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Accept> {
        Accept::ALL.into_iter().filter(move |one| self.has(*one))
    }
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
