//! Opening and unlocking a key file.

use core::fmt;
use std::sync::Arc;

use super::format::{Header, KeyFile, Slots};
use super::inspect::KeyFileInspection;
use super::set::KeySet;
use super::shared::{Access, KeyFileWriter, READ_ONLY, Shared, destroy, encode, live};
use super::slot::{Opener, Slot, With};
use super::ways::Answer;
use super::{Keyring, Location};
use crate::audit::{Action, Event, Sink};
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, Unreplaced};
use crate::key::{Costs, Credential, CredentialRef, Identity, SlotId};
use crate::secret::{self, SecretBytes, SecretKey};
use crate::time::Time;

/// The policy for key files that are not locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockPolicy {
    /// Accepts only a locked file: a node of an autolocked cluster must not seal under the DEK of a file that anybody
    /// could have put there.
    Locked,
    /// Also accepts an unlocked key file. Anyone with write access to the disk can then choose the DEK that this node
    /// seals with.
    Any,
}

/// A key file that was opened.
#[derive(Debug)]
pub enum Opened {
    /// The file is locked.
    Locked(LockedKeyring),
    /// The file was not locked.
    Unlocked(Keyring),
}

impl Opened {
    /// Rejects a key file that is older than the [`Keyring::epoch`] that the caller kept elsewhere.
    ///
    /// Until the file is unlocked, its epoch is only a claim. A file whose epoch was altered does not unlock, nor does
    /// one that reaches the anchor only by renewed slots.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::RolledBack`] if the file is older.
    pub fn not_before(mut self, anchor: u64) -> Result<Self> {
        let found = match &mut self {
            Self::Locked(locked) => {
                locked.0.not_before = locked.0.not_before.max(anchor);
                locked.0.file.header.epoch
            }
            Self::Unlocked(keyring) => keyring.epoch(),
        };
        if found < anchor {
            return Err(Error::older_key_file(found, anchor));
        }
        Ok(self)
    }
}

/// A key file that is still locked, with the lock on the file held.
///
/// # Examples
///
/// The [`Keyring` example](crate::Keyring#examples) unlocks a key file with its unlock key.
/// To try several ways, see [`LockedKeyring::unlock_any`].
pub struct LockedKeyring(Box<LockedFile>);

pub(super) struct LockedFile {
    location: Location,
    access: Access,
    file: KeyFile,
    bytes: usize,
    audit: Option<Arc<dyn Sink>>,
    /// The maximum costs of one passphrase attempt.
    ceiling: Costs,
    /// The lowest epoch that it may have.
    not_before: u64,
    /// It is `false` if a passphrase's exposed slot is to stay as it is.
    renews: bool,
}

/// A failed unlock: the error, and the locked file for another attempt.
pub struct UnlockError {
    /// The cause of the failure.
    pub error: Error,
    /// The file, still locked.
    pub locked: LockedKeyring,
}

impl Keyring {
    /// Opens the key file of `identity`. The file is rewritten unchanged: an interrupted writer may have left a version
    /// that is not yet durable. Once it is unlocked, a damaged key file or spare is [healed](Keyring::healed).
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::Missing`] if there is no key file (it is never created here, but see
    ///   [`Keyring::restore_spare`]).
    /// - [`Error::Busy`] if another handle has it open.
    /// - [`Error::Corrupted`] if the spare is no help either.
    /// - [`Error::Unsupported`] for a later version, and [`Error::EarlierRelease`] for the first release's.
    /// - [`Error::OtherIdentity`].
    /// - [`Error::ExpectedLocked`] if it is not locked and `policy` does not allow that.
    /// - [`Error::Unauthentic`] if an unlocked file was altered.
    /// - [`Error::Io`].
    pub fn open(
        at: impl Into<Location>,
        identity: &Identity,
        policy: LockPolicy,
    ) -> Result<Opened> {
        let location = at.into();
        let path = location.file();
        // Before the lock file is created in a directory that may not even be ours.
        match location.fs.at(&path).open_read() {
            Err(error) if !super::spare::is_damage(&error) => return Err(error),
            _ => {}
        }
        let lock = location.lock()?;
        let (file, bytes) = location.read()?;
        expect_identity(identity, &file.header.identity)?;
        if policy == LockPolicy::Locked && matches!(file.header.slots, Slots::Clear(_)) {
            return Err(Error::ExpectedLocked);
        }
        if !file.is_spare {
            settle(&location, &bytes)?;
        }
        LockedFile::opened(location, Access::Write(lock), file, bytes.len())
    }

    /// Opens the key file of `identity`, which must be locked, with the cluster's unlock key or another credential:
    /// [`Keyring::open`] and [`LockedKeyring::unlock`] in one call.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::ExpectedLocked`] if the file is not locked, so that the key would not be used, or with any
    /// error of those two calls.
    pub fn unlock(
        at: impl Into<Location>,
        identity: &Identity,
        credential: &(impl Credential + ?Sized),
    ) -> Result<Self> {
        match Self::open(at, identity, LockPolicy::Locked)? {
            Opened::Locked(locked) => Ok(locked.unlock(credential)?),
            Opened::Unlocked(_) => Err(Error::ExpectedLocked),
        }
    }

    /// Opens the key file of `identity` without creating, writing or syncing anything, even on a read-only mount or
    /// while another process has it open. Sealed data can be opened with the DEKs that the file holds now. Every call
    /// that would seal or write fails.
    ///
    /// A shared lock is held where the file system has such locks and no other process writes.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::open`], but never with [`Error::Busy`].
    pub fn open_read_only(
        at: impl Into<Location>,
        identity: &Identity,
        policy: LockPolicy,
    ) -> Result<Opened> {
        let location = at.into();
        let lock = location.shared_lock()?;
        let (file, bytes) = location.read()?;
        expect_identity(identity, &file.header.identity)?;
        if policy == LockPolicy::Locked && matches!(file.header.slots, Slots::Clear(_)) {
            return Err(Error::ExpectedLocked);
        }
        LockedFile::opened(location, Access::Read { _lock: lock }, file, bytes.len())
    }
}

impl LockedKeyring {
    /// Reports every attempt to unlock the file to `sink`: [`Action::Unlocked`] or
    /// [`Action::UnlockFailed`], with the node's name, and the error's text as the detail.
    #[must_use]
    pub fn audited(mut self, sink: Arc<dyn Sink>) -> Self {
        self.0.audit = Some(sink);
        self
    }

    /// Sets the maximum costs that [`LockedKeyring::unlock`] accepts for a passphrase slot. The default is
    /// [`Costs::CEILING`]. A file states the costs of its slots before anything in it is authenticated.
    #[must_use]
    pub fn ceiling(mut self, most: Costs) -> Self {
        self.0.ceiling = most;
        self
    }

    /// Unlocks the file with an unlock key, a recovery key or a passphrase. [`LockedKeyring::unlock_any`] tries several
    /// credentials and providers.
    ///
    /// A passphrase takes one key derivation for each of its forms and each slot. Slots whose costs exceed the
    /// [ceiling](LockedKeyring::ceiling) are skipped. If the matching slot was exposed, the passphrase is enrolled
    /// again with a new `auth`, which takes one more derivation and a write of the file. On a full disk, or if the file
    /// is open read-only, that is deferred to the next unlock.
    ///
    /// # Errors
    ///
    /// Returns the locked keyring together with the error:
    ///
    /// - [`Error::WrongKey`] if the credential matches no slot.
    /// - [`Error::Unauthentic`] or [`Error::Corrupted`] if the key is correct but the file was altered.
    /// - [`Error::Unsupported`] if a later version wrote the file.
    /// - [`Error::TooCostly`] if no passphrase slot opened and one was skipped.
    pub fn unlock(self, credential: &(impl Credential + ?Sized)) -> Result<Keyring, UnlockError> {
        self.unlock_with(With::Secret(credential.secret()))
    }

    pub(super) fn unlock_with(self, with: With<'_>) -> Result<Keyring, UnlockError> {
        // Report first: an unlock that cannot be audited must not happen.
        let unlocked = self.0.file.file_key(with, &self.0.ceiling).and_then(|unlocked| {
            self.0.report(None)?;
            Ok(unlocked)
        });
        let opened = match unlocked {
            Ok((file_key, slot)) => self.0.open(&file_key, Some((slot, with))),
            Err(error) => Err((error, self.0)),
        };
        if let Err((error, file)) = &opened {
            // The unlock has already failed, so an audit failure changes nothing.
            file.report(Some(error)).ok();
        }
        opened.map_err(|(error, file)| UnlockError { error, locked: Self(file) })
    }

    /// Unlocks the file without renewing a slot.
    pub(crate) fn unlock_unchanged(mut self, answer: &Answer) -> Result<Keyring> {
        self.0.renews = false;
        Ok(self.unlock_with(answer.with())?)
    }

    /// Releases the lock, and returns the file as it was read.
    pub(crate) fn into_file(self) -> KeyFile {
        self.0.file
    }

    pub(super) const fn file(&self) -> &KeyFile {
        &self.0.file
    }

    /// Returns the information that can be read without a key.
    #[must_use]
    pub fn inspection(&self) -> KeyFileInspection {
        KeyFileInspection::of(&self.0.file, self.0.bytes)
    }

    /// Overwrites and removes the key file, as [`Keyring::destroy`] does.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Io`] or a similar error. The file may then still exist.
    pub fn destroy(self) -> Result<()> {
        match self.0.access {
            Access::Write(lock) => destroy(&self.0.location, lock),
            Access::Read { .. } => Err(Misuse::State(READ_ONLY).into()),
        }
    }
}

impl LockedFile {
    /// Opens `file`, of `bytes` bytes, at once if it is not locked.
    pub(super) fn opened(
        location: Location,
        access: Access,
        file: KeyFile,
        bytes: usize,
    ) -> Result<Opened> {
        let (audit, ceiling) = (None, Costs::CEILING);
        let locked = Box::new(Self {
            location,
            access,
            file,
            bytes,
            audit,
            ceiling,
            not_before: 0,
            renews: true,
        });
        match &locked.file.header.slots {
            Slots::Clear(file_key) => {
                let file_key = file_key.duplicate();
                locked.open(&file_key, None).map(Opened::Unlocked).map_err(|(error, _)| error)
            }
            Slots::Wrapped(_) => Ok(Opened::Locked(LockedKeyring(locked))),
        }
    }

    fn report(&self, failed: Option<&Error>) -> Result<()> {
        let Some(sink) = &self.audit else { return Ok(()) };
        let action = if failed.is_none() { Action::Unlocked } else { Action::UnlockFailed };
        let mut event = Event::new(action, Time::now());
        event.node = Some(self.file.header.identity.node_id().clone());
        event.detail = failed.map(ToString::to_string);
        sink.record(&event)
    }

    fn open(
        self: Box<Self>,
        file_key: &SecretKey,
        with: Option<(SlotId, With<'_>)>,
    ) -> Result<Keyring, (Error, Box<Self>)> {
        match self.file.set(file_key).and_then(|set| {
            secret::check()?;
            let (found, expected) =
                (self.file.header.epoch.saturating_sub(set.renewals), self.not_before);
            if found < expected {
                return Err(Error::older_key_file(found, expected));
            }
            // Only now: a file that does not unlock must not replace the spare.
            let copies = match &self.access {
                Access::Write(held) if held.is_of_this_process() => {
                    self.location.mend(&self.file)?
                }
                _ => self.location.copies(&self.file),
            };
            let (set, epoch) = self.enroll_again(set, with, copies.is_spare_kept())?;
            Ok((live(&set, epoch)?, set, copies))
        }) {
            Err(error) => Err((error, self)),
            Ok((live, set, copies)) => {
                let later = self.file.is_later();
                let Self { location, access, file, .. } = *self;
                let mut writer = KeyFileWriter::new(set, later, access);
                writer.copies = copies;
                Ok(Keyring::new(Shared::new(file.header.identity, location, live, writer)))
            }
        }
    }

    /// Gives a passphrase whose slot was exposed a new one, in a write of the file: returns what the
    /// file holds then, and its epoch.
    fn enroll_again(
        &self,
        mut set: KeySet,
        with: Option<(SlotId, With<'_>)>,
        is_spare_kept: bool,
    ) -> Result<(KeySet, u64)> {
        let Header { identity, epoch, .. } = &self.file.header;
        set.proven.extend(with.map(|(id, _)| id));
        let Some((id, With::Secret(CredentialRef::Passphrase(passphrase)))) = with else {
            return Ok((set, *epoch));
        };
        let at = set.slots.iter().position(|slot| slot.head.id == id);
        let exposed = self.renews && set.lifecycle.slots.get(&id) == Some(&true);
        let (true, false, Access::Write(_), Some(at), Some(next)) = (
            exposed,
            self.file.is_later() || is_spare_kept,
            &self.access,
            at,
            epoch.checked_add(1),
        ) else {
            return Ok((set, *epoch));
        };
        let old = set.slots.get(at).and_then(|slot| match slot.head.kind {
            Opener::Passphrase(costs) => Some(costs),
            _ => None,
        });
        let old = old.filter(|costs| Costs::FLOOR.are_within(costs));
        let slot = Slot::for_passphrase(identity, passphrase, old.unwrap_or_default())?;
        let before = set.clone();
        let new = slot.head.id;
        set.lifecycle.replace_slot(&id, new);
        set.proven.insert(new);
        set.renewals = set.renewals.saturating_add(1);
        set.slots.splice(at..=at, [Arc::new(slot)]);
        let file = encode(identity, next, &set)?;
        match self.location.replace(&file) {
            Ok(()) => Ok((set, next)),
            // The open still succeeds, with the old slot.
            Err(Unreplaced::Kept(_)) => Ok((before, *epoch)),
            Err(Unreplaced::Unknown(error)) => Err(error),
        }
    }
}

impl fmt::Debug for LockedKeyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = &self.0.file.header.identity;
        f.debug_struct("LockedKeyring").field("identity", identity).finish_non_exhaustive()
    }
}

impl fmt::Debug for UnlockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnlockError").field("error", &self.error).finish_non_exhaustive()
    }
}

impl fmt::Display for UnlockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)?;
        match self.error {
            Error::WrongKey => {
                let version = self.locked.0.file.header.kek_version;
                write!(f, ": the file is locked with version {version} of the lock record")
            }
            _ => Ok(()),
        }
    }
}

impl std::error::Error for UnlockError {
    /// Returns the source of [`UnlockError::error`], because that error's own text is already part of this one's.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.error.source()
    }
}

impl From<UnlockError> for Error {
    fn from(failed: UnlockError) -> Self {
        failed.error
    }
}

/// Makes the key file durable by rewriting it unchanged.
///
/// A writer that was killed while replacing it, or whose last sync failed, may have left it so that a power cut would
/// bring the previous version back, without the newest DEK or for an unlock key that nobody has any more. After a
/// failed sync another one proves nothing; only another write does.
fn settle(location: &Location, bytes: &SecretBytes) -> Result<()> {
    let path = location.file();
    match fs::replace(&*location.fs, &path, bytes.expose()) {
        // On a full disk nothing is sealed either, but existing data can still be opened.
        Err(Error::Io { path: at, source, .. }) if at != location.dir && fs::is_full(&source) => {
            let file = location.fs.at(&path).open_read()?;
            file.at(&path).sync()?;
            location.fs.at(&location.dir).sync_dir()
        }
        settled => settled,
    }
}

fn expect_identity(expected: &Identity, found: &Identity) -> Result<()> {
    let differ = |what, expected: &str, found: &str| Error::OtherIdentity {
        what,
        expected: expected.to_owned(),
        found: found.to_owned(),
    };
    if expected.cluster() != found.cluster() {
        return Err(differ("cluster", expected.cluster(), found.cluster()));
    }
    if expected.node() != found.node() {
        return Err(differ("node", expected.node(), found.node()));
    }
    Ok(())
}
