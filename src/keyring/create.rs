//! Creating a key file.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::attachment::not_reserved;
use super::room::Room;
use super::set::KeySet;
use super::shared::{Access, KeyFileWriter, Shared, encode, live, now};
use super::slot::{Opener, Slot};
use super::sweep::dek_of;
use super::transition::first_reserve;
use super::{Keyring, Location};
use crate::error::{Error, Misuse, Result};
use crate::fs::Unreplaced;
use crate::key::{
    Card, Dek, Identity, Lifecycle, LockRecord, LockSetting, MAX_VERSION, Mode, Offer, UnlockKey,
};
use crate::secret::{self, GuardedBytes};

/// The key material that a new key file is locked with.
///
/// # Examples
///
/// The [`Keyring` example](crate::Keyring#examples) locks a new key file with an unlock key.
pub struct Protector {
    kek_version: u64,
    /// The version of the last declared leak. It needs no action, because the new keys postdate it.
    leak: u64,
    /// The slots' cards, in order.
    cards: Vec<(Opener, Card)>,
    /// The caller has the unlock key, and not only its card.
    has_key: bool,
}

impl Protector {
    /// Locks the file with the unlock key, as version 0. Use this only for the nodes that found a cluster.
    ///
    /// A node that joins or is restored needs [`Protector::lock_record`]. At version 0 it would follow the older records
    /// in the log, whose keys may have leaked.
    #[must_use]
    pub fn unlock_key(key: &UnlockKey) -> Self {
        let cards = vec![(Opener::Unlock, Card::of_unlock_key(key.secret()))];
        Self { kek_version: 0, leak: 0, cards, has_key: true }
    }

    /// Locks the file as the cluster's lock record specifies. Use this for a joining node, which need not have the key.
    #[must_use]
    pub fn lock_record(record: &LockRecord) -> Self {
        let cards = match record.lock() {
            LockSetting::Off => Vec::new(),
            LockSetting::On { current, pending, recovery } => {
                let keys =
                    [current].into_iter().chain(pending).map(|one| (Opener::Unlock, &one.card));
                let recovery =
                    recovery.iter().map(|card| (Opener::Recovery { of_cluster: true }, card));
                keys.chain(recovery).map(|(kind, card)| (kind, card.duplicate())).collect()
            }
        };
        Self { kek_version: record.version(), leak: record.leaked(), cards, has_key: false }
    }

    /// Leaves the file unlocked: the file key is stored in it in plaintext.
    ///
    /// # Security
    ///
    /// Anyone who can read the disk, or a backup of it, can open everything that this node sealed.
    #[must_use]
    pub const fn none() -> Self {
        Self { kek_version: 0, leak: 0, cards: Vec::new(), has_key: false }
    }

    pub(crate) const fn locks(&self) -> bool {
        !self.cards.is_empty()
    }

    pub(crate) fn duplicate(&self) -> Self {
        let cards = self.cards.iter().map(|(kind, card)| (kind.clone(), card.duplicate()));
        Self { cards: cards.collect(), ..*self }
    }
}

impl zeroize::ZeroizeOnDrop for Protector {}

impl fmt::Debug for Protector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Protector")
            .field("kek_version", &self.kek_version)
            .field("locked", &self.locks())
            .finish()
    }
}

impl Keyring {
    /// Generates the keys of a new node and writes them, with `attachments`, in one write.
    ///
    /// The directory is created if it is missing.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::Exists`] if there is already a key file, or the spare of one ([`Keyring::restore_spare`]).
    /// - [`Error::EarlierRelease`] if that file is the first release's.
    /// - [`Error::Busy`] if another handle holds the lock.
    /// - [`Misuse::Name`] or [`Misuse::TooLarge`] for attachments, like [`Keyring::attach`].
    /// - [`Misuse::State`] if two attachments have the same name, or one has a reserved name.
    /// - [`Error::Io`] or a similar error.
    pub fn create(
        at: impl Into<Location>,
        identity: &Identity,
        protector: Protector,
        attachments: &[(&str, &[u8])],
    ) -> Result<Self> {
        let location = at.into();
        attachments.iter().try_for_each(|(name, _)| not_reserved(name))?;
        let set = first_set(protector, attachments)?;
        location.fs.at(&location.dir).create_dir_all()?;
        let lock = location.lock()?;
        location.check_vacant()?;
        let epoch = 1;
        let file = encode(identity, epoch, &set)?;
        location.replace(&file).map_err(Unreplaced::into_error)?;
        for stored in &set.deks {
            stored.live.allow(stored.reserved);
        }
        let live = live(&set, epoch)?;
        let writer = KeyFileWriter::new(set, false, Access::Write(lock));
        Ok(Self::new(Shared::new(identity.clone(), location, live, writer)))
    }

    /// Unlocks the key file with `key`, or creates it if there is neither a key file nor sealed data.
    ///
    /// `stored` is any one record, cell or stream from your storage, or its first nine bytes. Pass `None` only after
    /// looking and finding none. A key directory on a volume that is not mounted then cannot pass for a first start,
    /// nor another key file for the right one.
    ///
    /// **A node that joins a cluster must use [`Protector::lock_record`] instead.** A key file from this call would
    /// follow an old lock record in the log, and then open only with the key of that time.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::Missing`] if there is sealed data but no key file. Nothing is created.
    /// - [`Error::UnknownDek`] if the key file does not hold the DEK of `stored`.
    /// - [`Error::Corrupted`] if `stored` is not of a sealed format.
    /// - Any error of [`Keyring::unlock`] or [`Keyring::create`].
    ///
    /// # Examples
    ///
    /// This uses the low-level cells. For rows in a database, use [`SharedKeys`](crate::data_keys::SharedKeys).
    ///
    /// ```
    /// # use nodeseal::{Error, Identity, Keyring, UnlockKey};
    /// # let dir = tempfile::tempdir()?;
    /// # let (keys, unmounted) = (dir.path().join("keys"), dir.path().join("unmounted"));
    /// # let (me, key) = (Identity::new("prod", "m1")?, UnlockKey::generate()?);
    /// let mut rows: Vec<Vec<u8>> = Vec::new();
    /// let keyring = Keyring::open_or_create(&keys, &me, &key, rows.first().map(Vec::as_slice))?;
    /// let sealed = keyring.keyspace("rows")?.cells().seal("table", b"row", b"value")?;
    /// rows.push(sealed.bytes().to_vec());
    /// sealed.durable();
    ///
    /// let refused = Keyring::open_or_create(&unmounted, &me, &key, rows.first().map(Vec::as_slice));
    /// assert!(matches!(refused, Err(Error::Missing(_))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open_or_create(
        at: impl Into<Location>,
        identity: &Identity,
        key: &UnlockKey,
        stored: Option<&[u8]>,
    ) -> Result<Self> {
        let location = at.into();
        match (stored.map(dek_of).transpose()?, Self::unlock(location.clone(), identity, key)) {
            (None, Err(Error::Missing(_))) => {
                Self::create(location, identity, Protector::unlock_key(key), &[])
            }
            (Some(dek), Ok(keyring)) => match keyring.shared().find(dek) {
                Ok(_) | Err(Error::EarlierRelease { .. }) => Ok(keyring),
                Err(error) => Err(error),
            },
            (_, unlocked) => unlocked,
        }
    }
}

/// Generates the keys of a new key file.
pub(super) fn first_set(protector: Protector, attachments: &[(&str, &[u8])]) -> Result<KeySet> {
    let attachments = collect(attachments)?;
    if protector.kek_version > MAX_VERSION {
        return Err(Misuse::OutOfBounds("a lock record's version must be below 2^64 - 1").into());
    }
    let slot = |(kind, card)| Slot::for_card(kind, card).map(Arc::new);
    let slots = protector.cards.into_iter().map(slot).collect::<Result<Vec<_>>>()?;
    let proven = slots.iter().filter(|_| protector.has_key).map(|slot| slot.head.id).collect();
    let mode = if slots.is_empty() { Mode::Clear } else { Mode::Locked };
    let dek = Dek::generate(|_| false)?;
    let offer = Offer { id: dek.id(), now: now() };
    let mut lifecycle = Lifecycle::first(mode, protector.kek_version, offer);
    let exposed = mode == Mode::Clear;
    lifecycle.leak = protector.leak;
    let declares_leak = protector.leak != 0 && protector.leak == protector.kek_version;
    let older = super::older_than_leak(&slots);
    let leaked = |id| declares_leak && older.iter().any(|one| one == id);
    lifecycle.slots = slots.iter().map(|slot| (slot.head.id, leaked(slot.head.id))).collect();
    lifecycle.attachments = attachments.keys().map(|name| (name.clone(), exposed)).collect();
    let deks = vec![first_reserve(dek)];
    let keyspaces = BTreeMap::new();
    secret::check()?;
    Ok(KeySet {
        lifecycle,
        deks,
        slots,
        attachments,
        keyspaces,
        renewals: 0,
        kept: Vec::new(),
        proven,
        needs_earlier: true,
    })
}

fn collect(attachments: &[(&str, &[u8])]) -> Result<BTreeMap<String, Arc<GuardedBytes>>> {
    let mut collected = BTreeMap::new();
    for (name, bytes) in attachments {
        Room::check(&collected, name, bytes)?;
        let value = Arc::new(GuardedBytes::key(bytes));
        if collected.insert((*name).to_owned(), value).is_some() {
            return Err(Misuse::State("two attachments have the same name").into());
        }
    }
    Ok(collected)
}
