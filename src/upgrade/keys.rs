//! Converts the first release's key file.

use super::key_file::OldKeyFile;
use super::records::EarlierKeys;
use crate::error::{Error, Misuse, Result};
use crate::key::{Costs, EarlierDeks, Identity, Mode, Passphrase, UnlockKey};
use crate::keyring::{Heir, Inheritance, Keyring, Location, LockPolicy, Opened};
use crate::secret::{SecretBytes, SecretKey};

/// The conversion of a key file that the first release wrote. Leave a data directory's to `DataDirUpgrade`.
///
/// The new file has the same unlock key, passphrases, lock record version and attachments, and a new DEK. A slot can be
/// converted only with its secret, so give the unlock key and every passphrase.
///
/// The file also holds the old DEKs, whatever is rotated, until [`Keyring::release_earlier_deks`]. [`EarlierKeys`]
/// opens data with them.
///
/// # Examples
///
/// ```no_run
/// use nodeseal::upgrade::KeyFileUpgrade;
/// use nodeseal::{Error, Identity, Keyring, UnlockKey};
///
/// fn start(me: &Identity, key: &UnlockKey) -> nodeseal::Result<Keyring> {
///     match Keyring::unlock("keys", me, key) {
///         Err(Error::EarlierRelease { .. }) => KeyFileUpgrade::new().unlock_key(key).run("keys", me),
///         unlocked => unlocked,
///     }
/// }
/// ```
#[derive(Debug, Default)]
#[must_use = "nothing is converted until it is run"]
pub struct KeyFileUpgrade<'a> {
    unlock_key: Option<&'a UnlockKey>,
    replacement: Option<&'a UnlockKey>,
    passphrases: Vec<&'a Passphrase>,
    drops_passphrases: bool,
    ceiling: Option<Costs>,
    old_names: Option<(&'a str, &'a str)>,
    renames: Vec<(&'a str, &'a str)>,
}

/// An old key file that was opened.
pub(super) struct OldKeyring<'a> {
    pub(super) keys: EarlierKeys,
    /// The names and bytes, each with `true` if it was exposed.
    pub(super) attachments: Vec<(String, SecretBytes, bool)>,
    upgrade: &'a KeyFileUpgrade<'a>,
    kek_version: u64,
    pub(super) mode: Mode,
    /// The passphrases that opened a slot, with the costs of its successor.
    passphrases: Vec<(&'a Passphrase, Costs)>,
    lacks_passphrase: bool,
    is_exposed: bool,
}

impl<'a> KeyFileUpgrade<'a> {
    /// Starts without a secret, which suffices for a file that is not locked.
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives the unlock key that opens the file.
    pub const fn unlock_key(mut self, key: &'a UnlockKey) -> Self {
        self.unlock_key = Some(key);
        self
    }

    /// Gives one of the file's passphrases. Its costs are raised to [`Costs::FLOOR`] where they are lower.
    pub fn passphrase(mut self, passphrase: &'a Passphrase) -> Self {
        self.passphrases.push(passphrase);
        self
    }

    /// Gives up the passphrases that were not given: they do not open the new file.
    pub const fn drop_other_passphrases(mut self) -> Self {
        self.drops_passphrases = true;
        self
    }

    /// Locks the new file with `key`, for an operator who has a passphrase but has lost the unlock key. A replicated
    /// lock record must then be replaced too.
    pub const fn replace_unlock_key(mut self, key: &'a UnlockKey) -> Self {
        self.replacement = Some(key);
        self
    }

    /// Sets the maximum costs of a passphrase slot, like [`LockedKeyring::ceiling`](crate::LockedKeyring::ceiling).
    pub const fn ceiling(mut self, most: Costs) -> Self {
        self.ceiling = Some(most);
        self
    }

    /// Expects these names in the old file. The first release allowed names that begin with `.`, `_` or `-`, which no
    /// [`Identity`] has.
    pub const fn renamed_from(mut self, cluster: &'a str, node: &'a str) -> Self {
        self.old_names = Some((cluster, node));
        self
    }

    /// Renames an attachment. That is required for a name that begins with `.`, `_` or `-`, and for `peer-shares`.
    pub fn rename_attachment(mut self, from: &'a str, to: &'a str) -> Self {
        self.renames.push((from, to));
        self
    }

    /// Replaces the key file atomically, and returns it open. The old file is kept beside it, as `node.keys.earlier`.
    ///
    /// After a crash or an error, run it again. A file that is already converted is only opened.
    ///
    /// # Errors
    ///
    /// These errors change nothing:
    ///
    /// - Any error of [`KeyFileUpgrade::read`].
    /// - [`Error::KeyRequired`] without the unlock key or a [replacement](KeyFileUpgrade::replace_unlock_key).
    /// - [`Misuse::PassphraseLeft`] if a passphrase is missing and was not [given up](KeyFileUpgrade::drop_other_passphrases).
    /// - [`Misuse::Name`] or [`Misuse::State`] if an attachment must be [renamed](KeyFileUpgrade::rename_attachment).
    /// - [`Misuse::TooLarge`] if the attachments leave no room for the old DEKs, which take up to 2,187 bytes.
    /// - [`Error::Busy`] if another process has the file open.
    /// - [`Error::Exists`] if there is a spare or another kept file, because the old file was put back.
    ///
    /// After [`Error::Io`], either the old or the new file is in place.
    pub fn run(&self, at: impl Into<Location>, identity: &Identity) -> Result<Keyring> {
        let at = at.into();
        match Keyring::inspect(at.clone()) {
            Err(Error::EarlierRelease { .. }) => {}
            Err(error) => return Err(error),
            Ok(_) => return self.reopen(at, identity),
        }
        let file = self.file(&at, identity)?;
        self.open(&file)?.heir(identity, true)?.write(at, Some(&file.bytes))
    }

    /// Returns the keys of an old key file without converting, locking or writing it. Any one secret suffices.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::KeyRequired`] if the file is locked and no secret was given, or [`Error::ExpectedLocked`] in the
    ///   opposite case.
    /// - [`Error::WrongKey`] if a secret that was given opens no slot, or [`Error::TooCostly`] if one was skipped.
    /// - [`Error::OtherIdentity`].
    /// - [`Misuse::State`] if the file is in the current format.
    /// - [`Error::Missing`], [`Error::Corrupted`], [`Error::Unauthentic`] or [`Error::Io`].
    pub fn read(&self, at: impl Into<Location>, identity: &Identity) -> Result<EarlierKeys> {
        Ok(self.open(&self.file(&at.into(), identity)?)?.keys)
    }

    fn has_secret(&self) -> bool {
        self.unlock_key.or(self.replacement).is_some() || !self.passphrases.is_empty()
    }

    fn reopen(&self, at: Location, identity: &Identity) -> Result<Keyring> {
        let policy = if self.has_secret() { LockPolicy::Locked } else { LockPolicy::Any };
        match Keyring::open(at, identity, policy)? {
            Opened::Unlocked(keyring) => Ok(keyring),
            Opened::Locked(locked) => {
                Ok(locked
                    .unlock(self.replacement.or(self.unlock_key).ok_or(Error::KeyRequired)?)?)
            }
        }
    }

    fn file(&self, at: &Location, identity: &Identity) -> Result<OldKeyFile> {
        let file = OldKeyFile::read(at)?;
        let (cluster, node) = self.old_names.unwrap_or((identity.cluster(), identity.node()));
        for (what, expected, found) in
            [("cluster", cluster, &file.cluster), ("node", node, &file.node)]
        {
            if expected != found {
                let (expected, found) = (expected.to_owned(), found.clone());
                return Err(Error::OtherIdentity { what, expected, found });
            }
        }
        Ok(file)
    }

    pub(super) fn open(&self, file: &OldKeyFile) -> Result<OldKeyring<'_>> {
        if !file.is_locked() && self.has_secret() {
            return Err(Error::ExpectedLocked);
        }
        let mut file_key = file.clear.as_ref().map(SecretKey::duplicate);
        if let Some((key, slot)) = self.unlock_key.zip(file.slots.first()) {
            file_key = Some(file.file_key(slot, key.secret())?.ok_or(Error::WrongKey)?);
        }
        let passphrases = self.try_passphrases(file, &mut file_key)?;
        let set = file.set(&file_key.ok_or(Error::KeyRequired)?)?;
        let (cluster, node) = (file.cluster.clone().into(), file.node.clone().into());
        Ok(OldKeyring {
            keys: EarlierKeys(EarlierDeks { epoch: file.epoch, cluster, node, deks: set.deks }),
            attachments: set.attachments,
            upgrade: self,
            kek_version: file.kek_version,
            mode: set.mode.unwrap_or(Mode::Locked),
            lacks_passphrase: passphrases.len() + 1 < file.slots.len(),
            passphrases,
            is_exposed: set.is_exposed,
        })
    }

    /// Returns the passphrase and the new costs of each slot that opens.
    fn try_passphrases(
        &self,
        file: &OldKeyFile,
        file_key: &mut Option<SecretKey>,
    ) -> Result<Vec<(&'a Passphrase, Costs)>> {
        let ceiling = self.ceiling.unwrap_or(Costs::CEILING);
        let (mut opened, mut skipped) = (Vec::new(), None);
        let mut left: Vec<_> = file.slots.iter().filter_map(|it| Some((it, it.costs?))).collect();
        for passphrase in &self.passphrases {
            let before = opened.len();
            for (slot, costs) in core::mem::take(&mut left) {
                let is_affordable = costs.are_within(&ceiling);
                skipped = skipped.or((!is_affordable).then_some(costs));
                let open = |secret: Result<_>| file.file_key(slot, &secret?);
                let mut secrets = passphrase.stretch_each(&slot.salt, costs);
                let found = is_affordable.then(|| secrets.find_map(|it| open(it).transpose()));
                match found.flatten().transpose()? {
                    Some(key) => {
                        file_key.get_or_insert(key);
                        opened.push((*passphrase, at_least_floor(costs)?));
                    }
                    None => left.push((slot, costs)),
                }
            }
            if opened.len() == before {
                return Err(skipped.map_or(Error::WrongKey, |asked| Error::TooCostly {
                    asked: asked.to_string(),
                    ceiling: ceiling.to_string(),
                }));
            }
        }
        Ok(opened)
    }
}

fn at_least_floor(costs: Costs) -> Result<Costs> {
    let memory = costs.memory_kib().max(Costs::FLOOR.memory_kib());
    Costs::new(memory, costs.passes().max(Costs::FLOOR.passes()), costs.lanes())
}

impl OldKeyring<'_> {
    /// Writes the new key file in a place that has none. It keeps the old DEKs if `hold` is set.
    #[cfg(feature = "cluster")]
    pub(super) fn create(&self, at: Location, identity: &Identity, hold: bool) -> Result<Keyring> {
        self.heir(identity, hold)?.write(at, None)
    }

    /// Fails where [`OldKeyring::create`] would refuse the keys, and writes nothing.
    #[cfg(feature = "cluster")]
    pub(super) fn check(&self, identity: &Identity, hold: bool) -> Result<()> {
        self.heir(identity, hold).map(drop)
    }

    fn heir(&self, identity: &Identity, hold: bool) -> Result<Heir> {
        let upgrade = self.upgrade;
        let key = upgrade.replacement.or(upgrade.unlock_key);
        let (kek_version, unlocking, unlock_key) = match self.mode {
            Mode::Clear => (self.kek_version, None, None),
            // Only the old DEKs kept the file locked.
            Mode::Unlocking { target } if !hold => (target, None, None),
            Mode::Unlocking { target } => {
                (self.kek_version, Some(target), Some(key.ok_or(Error::KeyRequired)?))
            }
            Mode::Locked => (self.kek_version, None, Some(key.ok_or(Error::KeyRequired)?)),
        };
        if unlock_key.is_some() && self.lacks_passphrase && !upgrade.drops_passphrases {
            return Err(Misuse::PassphraseLeft.into());
        }
        let attachments = self.attachments.iter().map(|(name, bytes, exposed)| {
            let renamed = upgrade.renames.iter().find(|(from, _)| from == name);
            (renamed.map_or(name.as_str(), |(_, to)| *to), bytes.expose(), *exposed)
        });
        // A secret that is given up still opens the old file.
        let is_exposed = self.is_exposed || self.lacks_passphrase || upgrade.replacement.is_some();
        let inheritance = Inheritance {
            epoch: self.keys.0.epoch,
            kek_version,
            unlocking,
            unlock_key,
            passphrases: if unlock_key.is_some() { &self.passphrases } else { &[] },
            attachments: attachments.collect(),
            deks: if hold { Some((self.keys.0.encode()?, is_exposed)) } else { None },
        };
        Heir::new(identity, &inheritance)
    }
}
