//! The spare of the key file: a second copy of its bytes, from which a damaged one is healed.
//!
//! The spare is removed before the key file is replaced, and written again afterward. So no crash leaves one that is
//! older than the key file, with a dropped DEK or slot. One that is newer means that the key file was put back.

use core::cmp::Ordering;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::format::{KeyFile, MAX_FILE, SlotLine, Slots, has_checksum};
use super::set::KeySet;
use super::{Keyring, Location, are_same};
use crate::crypto::sha256;
use crate::error::{Error, Result};
use crate::fs::{self, Unreplaced};
use crate::key::Reason;
use crate::secret::SecretBytes;

/// The state in which opening found the two files.
#[derive(Default)]
pub(super) struct Copies {
    /// The one that was damaged.
    pub(super) damaged: Option<PathBuf>,
    pub(super) spare: Spare,
}

impl Copies {
    pub(super) const fn is_spare_kept(&self) -> bool {
        !matches!(self.spare, Spare::Ordinary)
    }
}

/// The treatment of the spare by a write that changes no key.
#[derive(Default, Clone, Copy)]
pub(super) enum Spare {
    /// It is replaced along with the key file.
    #[default]
    Ordinary,
    /// It could not be read, so the write judges it again. A store refuses an older key file before that.
    Unread,
    /// It is newer, or of other keys, and may be the last copy of keys that the data needs. The write marks it with this
    /// SHA-256, because the key file's epoch is about to overtake its own.
    Newer([u8; 32]),
    /// A write has left it without reading it. The epochs tell nothing after that, so one good read makes it `Newer`.
    Kept,
}

/// One of the two files.
enum Stored {
    Intact(SecretBytes),
    /// The bytes that could be read, and the error for a reader without another copy.
    Damaged(SecretBytes, Error),
}

impl Location {
    pub(super) fn spare(&self) -> PathBuf {
        self.dir.join("node.keys.spare")
    }

    fn stored(&self, path: &Path) -> Result<Stored> {
        let read = || fs::read(&*self.fs, path, MAX_FILE);
        // A damaged file is replaced, but this one may be the last copy of a key, and a read error may pass.
        let again = |error| if is_damage(&error) { read() } else { Err(error) };
        let bytes = match read().or_else(again).or_else(again) {
            Ok(bytes) => SecretBytes::from_vec(bytes),
            Err(error) if is_damage(&error) => {
                return Ok(Stored::Damaged(SecretBytes::new(), error));
            }
            Err(error) => return Err(error),
        };
        if has_checksum(bytes.expose()) {
            return Ok(Stored::Intact(bytes));
        }
        let error = KeyFile::parse(&bytes).err().unwrap_or(Error::Unauthentic);
        Ok(Stored::Damaged(bytes, error.in_file(path)))
    }

    /// Reads the key file, or its spare if it is damaged. Also returns the bytes.
    pub(super) fn read(&self) -> Result<(KeyFile, SecretBytes)> {
        let path = self.file();
        let (remains, error) = match self.stored(&path)? {
            Stored::Intact(bytes) => {
                return Ok((KeyFile::parse(&bytes).map_err(|error| error.in_file(&path))?, bytes));
            }
            Stored::Damaged(remains, error) => (remains, error),
        };
        match super::format::read(&*self.fs, &self.spare()) {
            Ok((file, bytes)) if !is_after(&remains, &bytes, file.header.epoch) => {
                Ok((KeyFile { is_spare: true, ..file }, bytes))
            }
            _ => Err(error),
        }
    }

    /// Replaces the key file, and then its spare.
    pub(super) fn replace(&self, bytes: &SecretBytes) -> Result<(), Unreplaced> {
        fs::try_replace_after(&*self.fs, &self.file(), bytes.expose(), |open| {
            fs::remove_if_there(&*self.fs, &self.spare())?;
            fs::remove_stale(&*self.fs, &self.spare())?;
            self.fs.at(&self.dir).sync_dir_or(open)
        })?;
        self.write_spare(bytes).map_err(Unreplaced::Unknown)
    }

    /// Like [`Location::replace`], beside a spare that may have to be kept. A write that `changes_keys` replaces even
    /// that, because it may hold a key that the change withdraws.
    pub(super) fn replace_beside(
        &self,
        spare: &mut Spare,
        bytes: &SecretBytes,
        changes_keys: bool,
    ) -> Result<(), Unreplaced> {
        let found = match *spare {
            Spare::Ordinary => return self.replace(bytes),
            _ if changes_keys => Spare::Ordinary,
            Spare::Unread => self.judge_again().map_err(Unreplaced::Kept)?,
            Spare::Kept => match self.stored(&self.spare()) {
                Ok(Stored::Intact(spare)) => Spare::Newer(sha256::digest(&[spare.expose()])),
                _ => Spare::Kept,
            },
            newer @ Spare::Newer(_) => newer,
        };
        if let Spare::Newer(digest) = found {
            *spare = found;
            fs::try_replace_as(&*self.fs, &self.mark(), &self.file(), &digest)?;
        }
        match found {
            Spare::Ordinary => self.replace(bytes).inspect(|()| self.unmark())?,
            _ => fs::try_replace(&*self.fs, &self.file(), bytes.expose())?,
        }
        // Not earlier: after a failed write, an unread spare gets another chance.
        *spare = found;
        Ok(())
    }

    /// Returns the file with the SHA-256 of a spare that is kept, whatever its epoch.
    fn mark(&self) -> PathBuf {
        self.dir.join("node.keys.spare.kept")
    }

    fn is_marked(&self, spare: &SecretBytes) -> bool {
        match fs::read(&*self.fs, &self.mark(), 32) {
            Ok(digest) => are_same(Some(&digest), Some(&sha256::digest(&[spare.expose()]))),
            Err(error) => !matches!(error, Error::Missing(_)),
        }
    }

    fn unmark(&self) {
        // A mark that stays fits no later spare.
        let _ = self.fs.remove(&self.mark());
    }

    /// A full disk must not block a change of keys. The next write or opening makes up for the spare.
    fn write_spare(&self, bytes: &SecretBytes) -> Result<()> {
        match fs::try_replace_as(&*self.fs, &self.spare(), &self.file(), bytes.expose()) {
            Ok(()) | Err(Unreplaced::Kept(_)) => Ok(()),
            Err(Unreplaced::Unknown(error)) => Err(error),
        }
    }

    /// Makes the spare the key file. This needs no space.
    fn promote(&self) -> Result<()> {
        let path = self.file();
        // The link's target would keep the old keys.
        if matches!(self.fs.is_symlink(&path), Ok(true)) {
            return Err(Error::io("replace", &path, fs::not_plain()));
        }
        self.fs.rename(&self.spare(), &path).map_err(|e| Error::io("rename", &self.spare(), e))?;
        self.fs.at(&self.dir).sync_dir().inspect(|()| self.unmark())
    }

    /// Returns the state of the files for a reader, who repairs nothing.
    pub(super) fn copies(&self, file: &KeyFile) -> Copies {
        let is_damaged = |path: &PathBuf| matches!(self.stored(path), Ok(Stored::Damaged(..)));
        let damaged =
            if file.is_spare { Some(self.file()) } else { Some(self.spare()).filter(is_damaged) };
        Copies { damaged, ..Copies::default() }
    }

    /// Makes both files hold `file`, which has been authenticated, unless the spare is to be kept.
    pub(super) fn mend(&self, file: &KeyFile) -> Result<Copies> {
        let bytes = KeyFile::encode(&file.header.encode(), &file.sealed);
        let mut copies = Copies::default();
        if file.is_spare {
            copies.damaged = Some(self.file());
            self.promote()?;
        }
        match self.stored(&self.spare()) {
            Ok(Stored::Intact(spare)) if are_same(Some(spare.expose()), Some(bytes.expose())) => {
                return Ok(copies);
            }
            Ok(Stored::Intact(spare)) => match self.judge(&spare, file) {
                // A release that keeps no spare has written the key file since.
                Spare::Ordinary => {}
                spare => return Ok(Copies { spare, ..copies }),
            },
            Ok(Stored::Damaged(_, Error::Io { .. })) => {
                return Ok(Copies { damaged: Some(self.spare()), spare: Spare::Unread });
            }
            Ok(Stored::Damaged(..)) => copies.damaged = Some(self.spare()),
            Err(Error::Missing(_)) => return self.write_spare(&bytes).map(|()| copies),
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
                return Ok(Copies { spare: Spare::Unread, ..copies });
            }
            Err(error) => return Err(error),
        }
        // It must go even if there is no space for a new one.
        fs::remove_if_there(&*self.fs, &self.spare())?;
        self.fs.at(&self.dir).sync_dir()?;
        self.write_spare(&bytes).map(|()| copies)
    }

    /// Judges an intact `spare` that differs from the key file.
    fn judge(&self, spare: &SecretBytes, file: &KeyFile) -> Spare {
        if is_superseded(spare, file) && !self.is_marked(spare) {
            return Spare::Ordinary;
        }
        Spare::Newer(sha256::digest(&[spare.expose()]))
    }

    /// Judges a spare that opening could not read.
    fn judge_again(&self) -> Result<Spare> {
        let has_mark = || !matches!(fs::read(&*self.fs, &self.mark(), 32), Err(Error::Missing(_)));
        Ok(match self.stored(&self.spare()) {
            Ok(Stored::Intact(spare)) => match self.read()? {
                (_, bytes) if are_same(Some(spare.expose()), Some(bytes.expose())) => {
                    Spare::Ordinary
                }
                (file, _) => self.judge(&spare, &file),
            },
            // A bad sector must not leave the key file without a copy, unless the spare is known to be newer.
            Ok(Stored::Damaged(_, Error::Io { .. })) if has_mark() => Spare::Kept,
            Ok(Stored::Damaged(..)) | Err(Error::Missing(_)) => Spare::Ordinary,
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::PermissionDenied => {
                Spare::Kept
            }
            Err(error) => return Err(error),
        })
    }

    /// Returns the refusal of the file at `path`, if an earlier release wrote it.
    pub(super) fn earlier(&self, path: &Path) -> Option<Error> {
        let refusal = super::format::read(&*self.fs, path).err();
        refusal.filter(|error| matches!(error, Error::EarlierRelease { .. }))
    }

    /// Fails if either file exists.
    pub(super) fn check_vacant(&self) -> Result<()> {
        [self.file(), self.spare()].into_iter().try_for_each(|path| self.check_absent(path))
    }

    pub(super) fn check_absent(&self, path: PathBuf) -> Result<()> {
        match self.fs.open_read(&path) {
            Ok(_) => Err(self.earlier(&path).unwrap_or(Error::Exists(path))),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
            Err(e) => Err(Error::io("open", &path, e)),
        }
    }

    /// Overwrites both files with zeros and removes them. The spare is first: it would heal a zeroed key file.
    pub(super) fn wipe(&self) -> Result<()> {
        self.wipe_kept()?;
        match self.wipe_file(&self.spare()) {
            Err(Error::Missing(_)) => fs::remove_stale(&*self.fs, &self.spare())?,
            wiped => wiped?,
        }
        self.wipe_file(&self.file())
    }

    /// Returns the path at which a conversion keeps the old key file.
    pub(super) fn kept(&self) -> PathBuf {
        self.dir.join("node.keys.earlier")
    }

    pub(super) fn wipe_kept(&self) -> Result<()> {
        match self.wipe_file(&self.kept()) {
            Err(Error::Missing(_)) => Ok(()),
            wiped => wiped,
        }
    }

    fn wipe_file(&self, path: &Path) -> Result<()> {
        let file = self.fs.at(path).open_write()?;
        let len = file.at(path).len()?;
        let zeros = vec![0; usize::try_from(len).unwrap_or(MAX_FILE).min(MAX_FILE)];
        file.at(path).write_all_at(&zeros, 0)?;
        file.at(path).sync()?;
        drop(file);
        fs::remove_stale(&*self.fs, path)?;
        self.fs.remove(path).map_err(|e| Error::io("remove", path, e))?;
        self.fs.at(&self.dir).sync_dir()
    }
}

/// Returns `true` for a change of the keys that someone has asked for, unlike a sweep or a scheduled rotation.
pub(super) fn is_deliberate(before: &KeySet, after: &KeySet) -> bool {
    let (old, new) = (&before.lifecycle, &after.lifecycle);
    let is_asked_for =
        [Reason::Requested, Reason::Leaked].into_iter().any(|it| new.running.contains(it));
    old.slots != new.slots
        || old.attachments != new.attachments
        || old.active.id != new.active.id && is_asked_for
}

/// Returns `true` for a file that is too large, or that the device or the file system reports as bad.
pub(super) fn is_damage(error: &Error) -> bool {
    match error {
        Error::Io { op: "open" | "read", source, .. } => fs::is_bad_medium(source),
        other => matches!(other, Error::Corrupted { .. }),
    }
}

/// Returns `true` if `spare` may be an earlier version of `file`. The names do not show that: a restored store has
/// those of the original, and other DEKs.
fn is_superseded(spare: &SecretBytes, file: &KeyFile) -> bool {
    let Ok(spare) = KeyFile::parse(spare) else { return false };
    let is_related = match spare.header.kek_version.cmp(&file.header.kek_version) {
        Ordering::Less => true,
        Ordering::Equal => {
            let ids = lasting_ids(&spare);
            ids.is_empty() || !ids.is_disjoint(&lasting_ids(file))
        }
        Ordering::Greater => false,
    };
    is_related
        && spare.header.identity == file.header.identity
        && spare.header.epoch < file.header.epoch
}

/// Returns the random ids of the slots or, without a lock, of the keyspaces. The unlock key's slot keeps its id until
/// the lock record changes.
fn lasting_ids(file: &KeyFile) -> BTreeSet<[u8; 16]> {
    let id = |line: &SlotLine| match line {
        SlotLine::Known(slot) => Some(slot.head.id),
        SlotLine::Unknown(_) => None,
    };
    match &file.header.slots {
        Slots::Wrapped(lines) => lines.iter().filter_map(id).collect(),
        Slots::Clear(file_key) => file
            .set(file_key)
            .map(|set| set.keyspaces.values().map(|it| it.id.to_bytes()).collect())
            .unwrap_or_default(),
    }
}

/// Returns `true` if the remains of a damaged file show that it was written after `spare`, whose epoch is `epoch`. Two
/// lines must agree on that, because either may be the damaged one.
fn is_after(remains: &SecretBytes, spare: &SecretBytes, epoch: u64) -> bool {
    fn line<'a>(file: &'a SecretBytes, name: &[u8]) -> Option<&'a [u8]> {
        file.expose().split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(name))
    }
    let number = |text| str::from_utf8(text).ok()?.parse::<u64>().ok();
    let differs = |name: &[u8]| line(remains, name).is_some_and(|it| Some(it) != line(spare, name));
    line(remains, b"epoch ").and_then(number).is_some_and(|found| found > epoch)
        && (differs(b"commit ") || differs(b"check "))
}

impl Keyring {
    /// Returns the file that was found damaged when this keyring was opened: `node.keys` or its spare. Tell the
    /// operator, because the disk may be failing.
    ///
    /// The other file was used, and the damaged one replaced. A spare with a read error is replaced only by the next
    /// write, which reads it again first. A read-only keyring replaces nothing.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, Keyring, Protector, UnlockKey};
    /// # let dir = tempfile::tempdir()?;
    /// # let (dir, me, key) = (dir.path(), Identity::new("prod", "m1")?, UnlockKey::generate()?);
    /// # Keyring::create(dir, &me, Protector::unlock_key(&key), &[])?;
    /// std::fs::write(dir.join("node.keys"), [0; 4096])?;
    /// assert_eq!(Keyring::unlock(dir, &me, &key)?.healed(), Some(dir.join("node.keys")));
    /// assert_eq!(Keyring::unlock(dir, &me, &key)?.healed(), None);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn healed(&self) -> Option<PathBuf> {
        self.shared().writer().copies.damaged.clone()
    }

    /// Returns the path of the spare if it is intact, and the key file is missing or an older copy. To use the spare,
    /// move that copy away and call [`Keyring::restore_spare`]. Keep the copy if something was sealed with it.
    ///
    /// Seals, checkpoints, new keyspaces, sweeps and scheduled rotations leave such a spare. **A change of the slots, a
    /// leak or a requested rotation replaces it**, and so does adding or removing a secret attachment.
    ///
    /// # Examples
    ///
    /// [`Keyring::restore_spare`] has one.
    #[must_use]
    pub fn newer_spare(at: impl Into<Location>) -> Option<PathBuf> {
        let location = at.into();
        let read = |path| super::format::read(&*location.fs, path);
        let (spare, file) = (location.spare(), location.file());
        // In this order, so that a concurrent write cannot make the spare look newer.
        let is_newer = match (read(&spare).ok()?, read(&file)) {
            ((spare, bytes), Ok((file, other))) => {
                spare.header.epoch > file.header.epoch
                    || location.is_marked(&bytes)
                        && !are_same(Some(bytes.expose()), Some(other.expose()))
            }
            (_, Err(error)) => matches!(error, Error::Missing(_) | Error::EarlierRelease { .. }),
        };
        is_newer.then_some(spare)
    }

    /// Restores a missing key file from its spare, `node.keys.spare`. Opening never does that, because the key file may
    /// have been removed on purpose.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exists`] if there is a key file, [`Error::Missing`] or [`Error::Corrupted`] for the spare,
    /// [`Error::Busy`] or [`Error::Io`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, Keyring, Protector, UnlockKey};
    /// # let dir = tempfile::tempdir()?;
    /// # let (dir, me, key) = (dir.path(), Identity::new("prod", "m1")?, UnlockKey::generate()?);
    /// # Keyring::create(dir, &me, Protector::unlock_key(&key), &[])?;
    /// std::fs::remove_file(dir.join("node.keys"))?;
    /// assert!(Keyring::newer_spare(dir).is_some());
    /// Keyring::restore_spare(dir)?;
    /// Keyring::unlock(dir, &me, &key)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn restore_spare(at: impl Into<Location>) -> Result<()> {
        let location = at.into();
        // Before the lock file is created in a directory that may not even be ours.
        location.check_absent(location.file())?;
        location.fs.at(&location.spare()).open_read()?;
        let _lock = location.lock()?;
        location.check_absent(location.file())?;
        let (_, bytes) = super::format::read(&*location.fs, &location.spare())?;
        location.promote()?;
        location.write_spare(&bytes)
    }
}
