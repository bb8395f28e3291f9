//! Keys that live in the caller's database: DEKs, wrapped into bytes that are stored beside the rows.
//!
//! Start at [`SharedKeys`], which runs their whole life cycle on a [`Database`]. [`DataKeys`] has the calls beneath it,
//! which do no I/O and leave the rules to the caller. They also seal logs and streams.

use core::fmt;
use core::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

use crate::crypto::random;
use crate::error::{Error, Misuse, Result};
use crate::key::{Credential, UnlockKey};
use crate::keyring::{Way, WayError, With};
use crate::secret;

mod census;
mod change;
mod dek;
mod encoded;
mod entry;
mod follow;
#[cfg(nodeseal_fuzzing)]
mod forge;
mod head;
mod names;
mod reseal;
mod set;
mod shared;
mod slots;
mod status;
mod stored;
mod stream;
mod tenant;
mod value;

pub use census::{Census, Tally};
pub use change::KeyChange;
pub use entry::Entries;
pub use head::{HEAD_LEN, STAMP_LEN};
use head::{Kind, Stamp};
use names::Names;
pub use reseal::Resealer;
pub use set::DekState;
use set::{Fresh, Set};
#[cfg(nodeseal_fuzzing)]
pub(crate) use shared::parse_record;
pub use shared::{
    Database, DatabaseDuty, DatabaseResult, GuardedWrite, KEYS, PassReport, Permit, RECORDS,
    RowChange, RowGuard, SharedKeys, StartOptions, Transaction, block_on,
};
use slots::Slots;
pub use status::{DataKeysStatus, DekReport};
use stored::Stored;

pub use crate::error::DataKeysError;

/// The low-level calls beneath [`SharedKeys`]: a loaded set of DEKs, which seals values, log entries and streams.
///
/// **For values in a database, use [`SharedKeys`].** With these calls, you must follow the rules below yourself, and
/// breaking one can lose rows.
///
/// A handle comes only from stored bytes, and changes only when newer ones are loaded. Sealing and opening do no I/O. It is
/// `Send + Sync` and cannot be cloned, so that no copy misses a [reload](DataKeys::reload): share it in an `RwLock`, and
/// hold one guard from [`DataKeys::check`] until you have sealed.
///
/// # Examples
///
/// ```
/// use nodeseal::{DataKeys, UnlockKey};
///
/// let unlock_key = UnlockKey::generate()?;
/// // Insert these bytes if the database has neither keys nor sealed rows, then read back the ones that it has.
/// let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
/// let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
///
/// let sealed = keys.check(&stored)?.seal("secrets", "db-password", b"hunter2")?;
/// assert_eq!(keys.open("secrets", "db-password", &sealed)?.expose(), b"hunter2");
/// # Ok::<(), nodeseal::Error>(())
/// ```
///
/// # Security
///
/// An older value of the same row opens, and so do older stored keys. Every node that unlocks the set opens all of its
/// data. `SECURITY.md` compares this with a [`Keyring`](crate::Keyring).
///
#[doc = include_str!("data_keys/rules.md")]
pub struct DataKeys {
    set: Set,
    names: Arc<Names>,
    /// `None` for a tenant.
    slots: Option<Slots>,
    /// The bytes that it was loaded from.
    stored: Vec<u8>,
    /// The number of leaks that the parent has loaded. It shares this with its tenants' handles.
    leaks: Arc<AtomicU64>,
}

impl DataKeys {
    /// Generates a set with one DEK, and returns the bytes to store. Store them only if the database has neither keys
    /// nor sealed rows: other bytes hold other keys. A cluster that unlocks only by a provider generates `key`, and
    /// discards it once the provider is set.
    ///
    /// `names` declares the tables, logs and streams, as [`KeyChange::Declare`] does.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::Name`], [`Misuse::TooLarge`] for more than 1,024 names, or [`Error::Random`].
    pub fn create(cluster: &str, names: &[&str], key: &UnlockKey) -> Result<Vec<u8>> {
        let mut declared = Names::default();
        declared.declare(names)?;
        let set = Set::first(Kind::Keys, random::array()?, 0, &Fresh::draw()?);
        stored::encode(&set, &declared, &Slots::new(cluster, &set.stamp, key)?)
    }

    /// Loads stored keys with an unlock key, a recovery key or a passphrase.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::WrongKey`] if the credential opens no slot.
    /// - [`Error::Corrupted`] or [`Error::Unauthentic`] if the bytes are not stored keys, or were altered.
    /// - [`Error::OtherIdentity`] if they belong to another cluster.
    /// - [`Error::Unsupported`] if a later version wrote them.
    pub fn unlock(
        stored: &[u8],
        cluster: &str,
        credential: &(impl Credential + ?Sized),
    ) -> Result<Self> {
        Self::load(&Stored::parse(stored, cluster)?, With::Secret(credential.secret()))
    }

    /// Like [`DataKeys::unlock`], by a provider or another way that may block until its timeout.
    ///
    /// # Errors
    ///
    /// Returns the reason why the way does not open the keys.
    pub fn unlock_by(stored: &[u8], cluster: &str, way: Way) -> Result<Self, WayError> {
        let stored = Stored::parse(stored, cluster)?;
        Ok(Self::load(&stored, way.ask_for(&stored.file)?.with())?)
    }

    fn load(stored: &Stored<'_>, with: With<'_>) -> Result<Self> {
        let (set, names, slots) = stored.open(with)?;
        secret::check()?;
        let leaks = Arc::new(AtomicU64::new(set.leaks));
        Ok(Self {
            set,
            names: Arc::new(names),
            slots: Some(slots),
            stored: stored.bytes.into(),
            leaks,
        })
    }

    /// Loads newer stored keys, and returns `true`. If they are the ones that are loaded, it returns `false`, and costs
    /// as little as [`DataKeys::check`].
    ///
    /// Load only bytes that you read back from the database, because a change may lose its race. Discard what was
    /// sealed before and is not yet written: its DEK may be gone.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::unlock`] and [`DataKeys::advance`], or with [`Misuse::State`] for a tenant. The handle is
    /// then unchanged.
    pub fn reload(
        &mut self,
        stored: &[u8],
        credential: &(impl Credential + ?Sized),
    ) -> Result<bool> {
        let slots = self.slots()?;
        let Err(refusal) = self.check(stored) else { return Ok(false) };
        // Parsing tells a damaged stamp from a foreign one. Older bytes may need another key, so none is tried.
        let stored = Stored::parse(stored, slots.identity.cluster())?;
        if !matches!(refusal, Error::DataKeys(DataKeysError::Reload)) {
            return Err(refusal);
        }
        self.advance(Self::load(&stored, With::Secret(credential.secret()))?).map(|()| true)
    }

    /// Replaces this handle with one that continues it. This reloads a [tenant](DataKeys::tenant), or keys that a
    /// [provider](DataKeys::unlock_by) opens.
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::Older`], [`DataKeysError::Diverged`] or [`DataKeysError::Foreign`]. The handle is
    /// then unchanged.
    pub fn advance(&mut self, mut newer: Self) -> Result<()> {
        match self.set.compare(&newer.set.stamp) {
            Ok(()) | Err(DataKeysError::Reload) if newer.set.continues(&self.set.stamp) => {}
            Ok(()) | Err(DataKeysError::Reload) => return Err(DataKeysError::Diverged.into()),
            Err(refusal) => return Err(refusal.into()),
        }
        newer.remember(self);
        self.replace(newer);
        Ok(())
    }

    /// Takes over what the handle that was loaded `before` knows, and the stored keys do not say.
    fn remember(&mut self, before: &Self) {
        self.set.keep_attempts(&before.set);
        if let (Some(slots), Some(earlier)) = (&mut self.slots, &before.slots) {
            slots.remember(earlier, self.set.continues(&before.set.stamp));
        }
    }

    fn replace(&mut self, mut other: Self) {
        other.set.keep_abandoned(&self.set);
        if !self.is_tenant() {
            self.leaks.store(other.set.leaks, Ordering::Release);
            other.leaks = Arc::clone(&self.leaks);
        }
        *self = other;
    }

    /// Returns the stamp of the loaded keys, which is the start of their stored bytes. It is not secret.
    #[must_use]
    pub fn stamp(&self) -> [u8; STAMP_LEN] {
        self.set.stamp.to_bytes()
    }

    /// Returns this handle if it matches the stored keys. Their first [`STAMP_LEN`] bytes suffice.
    ///
    /// Wherever DEKs are destroyed, every write must do this inside its transaction, before it seals. Read `stored` so
    /// that the read conflicts with a key change, as `SELECT … FOR SHARE` does.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// use nodeseal::data_keys::{KeyChange, STAMP_LEN};
    ///
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
    /// let mut keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let stored = keys.change(&stored, KeyChange::Rotate)?;
    /// assert!(keys.check(&stored[..STAMP_LEN]).is_err());
    ///
    /// keys.reload(&stored, &unlock_key)?;
    /// let sealed = keys.check(&stored[..STAMP_LEN])?.seal("secrets", "row", b"value")?;
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::Reload`], [`DataKeysError::Older`], [`DataKeysError::Diverged`] or
    /// [`DataKeysError::Foreign`], or with [`Error::Corrupted`] if the bytes do not begin with a stamp.
    pub fn check(&self, stored: &[u8]) -> Result<&Self> {
        self.set.compare(&Stamp::parse(stored)?)?;
        Ok(self)
    }

    const fn is_tenant(&self) -> bool {
        self.slots.is_none()
    }

    /// Returns `true` for a tenant that was not rotated since its parent's last leak.
    fn missed_leak(&self) -> bool {
        self.set.leaks < self.leaks.load(Ordering::Acquire)
    }

    fn slots(&self) -> Result<&Slots> {
        const TENANT: Misuse = Misuse::State(
            "these are a tenant's keys: load and change them through their parent, with \
             DataKeys::tenant and DataKeys::change_tenant",
        );
        self.slots.as_ref().ok_or_else(|| TENANT.into())
    }
}

impl fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataKeys")
            .field("generation", &self.set.stamp.generation)
            .field("tenant", &self.is_tenant())
            .finish_non_exhaustive()
    }
}
