//! Writing a key file that succeeds one in another format.

use std::sync::Arc;

use super::attachment::not_reserved;
use super::create::{Protector, first_set};
use super::format::{KeyFile, MAX_FILE};
use super::set::KeySet;
use super::shared::{Access, KeyFileWriter, Shared, encode, live};
use super::slot::{Slot, With};
use super::{Keyring, Location, PEER_SHARES};
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Unreplaced};
use crate::key::{
    Costs, CredentialRef, EARLIER_DEKS, Identity, LockRecord, MAX_VERSION, Mode, Passphrase,
    UnlockKey,
};
use crate::secret::SecretBytes;

/// The contents that a new key file takes over. Its DEK is new.
pub(crate) struct Inheritance<'a> {
    /// The epoch of the predecessor.
    pub(crate) epoch: u64,
    pub(crate) kek_version: u64,
    /// The version of the lock record that is removing the lock.
    pub(crate) unlocking: Option<u64>,
    pub(crate) unlock_key: Option<&'a UnlockKey>,
    pub(crate) passphrases: &'a [(&'a Passphrase, Costs)],
    /// The names and bytes, each with `true` if it was exposed.
    pub(crate) attachments: Vec<(&'a str, &'a [u8], bool)>,
    /// The encoded [`EarlierDeks`](crate::key::EarlierDeks), with `true` if they were exposed.
    pub(crate) deks: Option<(SecretBytes, bool)>,
}

/// A key file that is known to open, and is not yet written.
pub(crate) struct Heir {
    identity: Identity,
    epoch: u64,
    set: KeySet,
    bytes: SecretBytes,
}

impl Heir {
    pub(crate) fn new(identity: &Identity, from: &Inheritance<'_>) -> Result<Self> {
        let epoch = from.epoch.checked_add(1).filter(|_| from.unlocking <= Some(MAX_VERSION));
        let epoch = epoch.ok_or(Misuse::OutOfBounds("the key file has used up its numbers"))?;
        let set = from.set(identity)?;
        let bytes = encode(identity, epoch, &set)?;
        let file = KeyFile::parse(&bytes)?;
        if let Some(key) = from.unlock_key {
            let with = With::Secret(CredentialRef::UnlockKey(key));
            file.set(&file.file_key(with, &Costs::CEILING)?.0)?;
        }
        Ok(Self { identity: identity.clone(), epoch, set, bytes })
    }

    /// Writes the file in a place that has none, or over the one whose bytes are `predecessor`, which is kept.
    pub(crate) fn write(self, at: Location, predecessor: Option<&SecretBytes>) -> Result<Keyring> {
        let Self { identity, epoch, set, bytes } = self;
        at.fs.at(&at.dir).create_dir_all()?;
        let lock = at.lock_any()?;
        match predecessor {
            Some(old) => at.keep(old)?,
            None => at.check_vacant()?,
        }
        at.replace(&bytes).map_err(Unreplaced::into_error)?;
        set.deks.iter().for_each(|stored| stored.live.allow(stored.reserved));
        let live = live(&set, epoch)?;
        let writer = KeyFileWriter::new(set, false, Access::Write(lock));
        Ok(Keyring::new(Shared::new(identity, at, live, writer)))
    }
}

impl Inheritance<'_> {
    fn set(&self, identity: &Identity) -> Result<KeySet> {
        for (name, ..) in &self.attachments {
            // A leak would silently drop the one for peers.
            if not_reserved(name).is_err() || *name == PEER_SHARES {
                return Err(Misuse::State("an attachment's name is now reserved: rename it").into());
            }
        }
        let deks =
            self.deks.iter().map(|(bytes, exposed)| (EARLIER_DEKS, bytes.expose(), *exposed));
        let all: Vec<_> = self.attachments.iter().copied().chain(deks).collect();
        let record = match self.unlock_key {
            Some(key) => LockRecord::locked(self.kek_version, key),
            None => LockRecord::off(self.kek_version),
        };
        let attachments: Vec<_> = all.iter().map(|(name, bytes, _)| (*name, *bytes)).collect();
        let mut set = first_set(Protector::lock_record(&record), &attachments)?;
        let exposed = all.iter().filter(|(.., exposed)| *exposed);
        set.lifecycle.attachments.extend(exposed.map(|(name, ..)| ((*name).to_owned(), true)));
        for (passphrase, costs) in self.passphrases {
            let slot = Slot::for_passphrase(identity, passphrase, *costs)?;
            set.lifecycle.slots.insert(slot.head.id, false);
            set.slots.push(Arc::new(slot));
        }
        set.proven = set.slots.iter().map(|slot| slot.head.id).collect();
        if let Some(target) = self.unlocking {
            set.lifecycle.mode = Mode::Unlocking { target };
        }
        Ok(set)
    }
}

impl Location {
    /// Reads the key file's bytes, whatever their format.
    pub(crate) fn key_file_bytes(&self) -> Result<SecretBytes> {
        fs::read(&*self.fs, &self.file(), MAX_FILE).map(SecretBytes::from_vec)
    }

    /// Durably copies the key file, which must still be `old`, to [`Location::kept`].
    fn keep(&self, old: &SecretBytes) -> Result<()> {
        let is_old =
            |bytes: &SecretBytes| super::are_same(Some(bytes.expose()), Some(old.expose()));
        if !is_old(&self.key_file_bytes()?) {
            return Err(Error::Busy(self.file()));
        }
        // The old file was put back after a conversion: the spare may be the last copy of the newer keys.
        self.check_absent(self.spare())?;
        match fs::read(&*self.fs, &self.kept(), MAX_FILE).map(SecretBytes::from_vec) {
            Ok(kept) if !is_old(&kept) => return Err(Error::Exists(self.kept())),
            Ok(_) | Err(Error::Missing(_)) => {}
            Err(error) => return Err(error),
        }
        fs::try_replace_as(&*self.fs, &self.kept(), &self.file(), old.expose())
            .map_err(Unreplaced::into_error)
    }
}
