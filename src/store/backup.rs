//! Backups of a store that is in use: one file with everything that it held at one moment, under keys of its own.

use core::fmt;
use std::path::{Path, PathBuf};

use super::{Accept, Store};
use crate::error::{BackupRefusal, Error, Result};
use crate::fs::{Fs, RealFs};
use crate::key::{Credential, Identity, SavedKey, valid_name};
use crate::keyring::{KeyFileInspection, Keyring, KeyspaceId, LockedKeyring, Protector};
use crate::seal::LogId;
use crate::time::Time;

mod contents;
pub(crate) mod file;
pub(crate) mod previous;
mod restore;
#[cfg(test)]
mod tests;

use contents::Moment;
use file::LockedStream;
use previous::{Previous, is_within_a_bit};
pub use restore::VerifiedBackup;

const MAGIC: &str = "nodeseal-store-backup";
const VERSION: u32 = 1;
/// The number of attempts that let changes continue.
const POLITE: usize = 2;

/// The ways in which backups differ. The default is that of [`Store::backup`].
#[derive(Clone, Copy, Default)]
struct BackupRules<'a> {
    protector: Option<&'a Protector>,
    /// The node is a raft member. Its backup has no attachments, and must hold the whole state. It may have replaced a
    /// member of its name, whose backup is kept instead of refused.
    is_member: bool,
    /// The cluster is restored, so the backups of all its earlier stores are kept too.
    is_restored: bool,
}

/// The metadata of a [`StoreBackup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreBackupInfo {
    /// The cluster and the node.
    pub identity: Identity,
    /// The store's name.
    pub name: String,
    /// The id of the store's keyspace. It survives key changes, and no other store has it, not even a restored one.
    pub store: KeyspaceId,
    /// The sequence number of the last change that was durable.
    pub sequence: u64,
    /// The index of the last entry.
    pub index: u64,
    /// The raft term of the last entry. Only a raft adapter's `backup_alone` sets it, and only if the log is not empty.
    pub term: Option<u64>,
    /// The creation time.
    pub time: Time,
    /// The earlier backups at this path that were renamed instead of replaced, because they were damaged or may hold
    /// something that later ones lack. Nothing deletes them, and they open with their old keys: tell the operator.
    pub kept: Vec<PathBuf>,
    /// The temporary files of killed or running backups in the same directory. They may open with the keys of their
    /// time, also after a leak, so delete them when no backup runs.
    pub temporary: Vec<PathBuf>,
}

impl Store {
    /// Writes a [`StoreBackup`] while the store stays in use. It is durable when this returns.
    ///
    /// The backup has the entries, the vote, the metadata and the snapshot of one moment during the call, and the
    /// keyring's attachments. It has a DEK of its own, and opens with what opens the key file now, except for peers and
    /// [exposed](crate::glossary#exposed) slots. If the key file is not locked, anyone can open it.
    ///
    /// Memory is needed for one entry. Changes and rotations continue meanwhile. If a purge or a truncation overtakes
    /// the copy twice, changes wait while the entries are copied a third time. The store may be read-only.
    ///
    /// `path` may be on any disk, and is opened through the store's `Fs`.
    ///
    #[doc = include_str!("backup/paths.md")]
    ///
    /// # Errors
    ///
    /// - [`Error::BackupRefused`] if the rules above refuse `path`, if the unlock key is exposed, or with
    ///   [`Accept::OlderKeyFile`]. In the last two cases, use [`Store::backup_with`].
    /// - [`Error::Busy`] if another backup blocks `path` for a minute.
    /// - Any error of [`Store::read`] or [`Store::snapshot`]: a backup is whole, or is not written.
    ///
    /// # Examples
    ///
    /// See [`StoreBackup`].
    pub fn backup(&self, path: impl AsRef<Path>) -> Result<StoreBackupInfo> {
        self.back_up(path.as_ref(), BackupRules::default()).map(|(info, _)| info)
    }

    /// Like [`Store::backup`], but only `protector` opens the backup. Use it if the key file's slots cannot be trusted.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::backup`], but not for an exposed unlock key or an older key file.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
    /// # use nodeseal::store::{Options, StoreBackup};
    /// # let dir = tempfile::tempdir()?;
    /// # let (me, path) = (Identity::new("prod", "m1")?, dir.path().join("backup"));
    /// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[])?;
    /// # let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
    /// let key = UnlockKey::generate()?;
    /// store.backup_with(&path, Protector::unlock_key(&key))?;
    /// StoreBackup::open(&path)?.unlock(&key)?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn backup_with(
        &self,
        path: impl AsRef<Path>,
        protector: Protector,
    ) -> Result<StoreBackupInfo> {
        let rules = BackupRules { protector: Some(&protector), ..BackupRules::default() };
        self.back_up(path.as_ref(), rules).map(|(info, _)| info)
    }

    /// Writes a raft member's backup, which has no attachments, and also returns the id at which its log ends. It is
    /// public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn back_up_member(
        &self,
        path: &Path,
        is_restored: bool,
    ) -> Result<(StoreBackupInfo, LogId)> {
        self.back_up(path, BackupRules { protector: None, is_member: true, is_restored })
    }

    fn back_up(&self, path: &Path, rules: BackupRules<'_>) -> Result<(StoreBackupInfo, LogId)> {
        self.inner.process.check()?;
        let guard = |sequence| self.guard(path, sequence, rules);
        for _ in 0..POLITE {
            guard(None)?;
            match self.write_backup(path, rules, false, guard) {
                // Overtaken by a change, or by another thread's backup.
                Err(
                    Error::Compacted { .. }
                    | Error::Truncated { .. }
                    | Error::BackupRefused { why: BackupRefusal::Newer, .. },
                ) => {}
                done => return done,
            }
        }
        self.write_backup(path, rules, true, guard)
    }

    fn write_backup(
        &self,
        path: &Path,
        BackupRules { protector, is_member, .. }: BackupRules<'_>,
        pauses: bool,
        guard: impl FnOnce(Option<u64>) -> Result<Previous>,
    ) -> Result<(StoreBackupInfo, LogId)> {
        let inner = &*self.inner;
        let moment = Moment::of(self, pauses)?;
        if is_member && !moment.is_whole() {
            let why = BackupRefusal::Incomplete;
            return Err(Error::BackupRefused { path: path.to_owned(), why });
        }
        // In this order, so that nothing from after a leak goes under the leaked key.
        let keys = inner.keyring.for_backup(
            protector.map(Protector::duplicate),
            file::KEYSPACE,
            is_member,
        )?;
        // An older key file does not know which of its slots were removed since.
        let keys =
            keys.filter(|_| protector.is_some() || !moment.seen.accepted.has(Accept::OlderKeyFile));
        let why = BackupRefusal::ExposedKey;
        let keys = keys.ok_or_else(|| Error::BackupRefused { path: path.to_owned(), why })?;
        let (name, store, time) = (inner.name.clone(), inner.keyspace.id(), Time::now());
        let (sequence, index, end) = (moment.durable, moment.seen.state.last.index, moment.end());
        let facts = format!(
            "{MAGIC} {VERSION}\nname {name}\nstore {store}\nsequence {sequence}\nindex {index}\ntime {}\n",
            time.nanos(),
        );
        let guard = || guard(Some(sequence));
        file::write(
            (&*inner.fs, path),
            Some(&inner.dir),
            &facts,
            keys,
            |out| moment.write(out),
            guard,
        )?;
        let identity = inner.keyring.identity().clone();
        let (kept, temporary) = previous::beside(&*inner.fs, path);
        let term = None;
        Ok((
            StoreBackupInfo { identity, name, store, sequence, index, term, time, kept, temporary },
            end,
        ))
    }

    /// Checks that a backup at `sequence`, or of the present, may replace what is at `path`.
    fn guard(
        &self,
        path: &Path,
        sequence: Option<u64>,
        rules: BackupRules<'_>,
    ) -> Result<Previous> {
        let inner = &*self.inner;
        previous::guard((&*inner.fs, path), &[format!("{MAGIC} {VERSION}\n")], || {
            let (earlier, own) =
                (StoreBackup::open_in(&*inner.fs, path)?.info, inner.keyspace.id());
            let predates_loss = self.last_loss().follows(earlier.time);
            Ok(if earlier.store != own {
                let is_related = earlier.name == inner.name
                    && earlier.identity.cluster() == inner.keyring.identity().cluster();
                let is_kept = rules.is_restored && is_related && predates_loss
                    || rules.is_member
                        && is_related
                        && earlier.identity == *inner.keyring.identity()
                    || is_within_a_bit(earlier.store.to_string(), own.to_string());
                is_kept.then_some(Previous::Kept).ok_or(BackupRefusal::OtherStore)
            } else if predates_loss {
                Ok(Previous::Kept)
            } else if earlier.sequence > inner.view.durable() {
                Ok(Previous::Newer)
            } else if sequence.is_some_and(|sequence| earlier.sequence > sequence) {
                Err(BackupRefusal::Newer)
            } else {
                Ok(Previous::Replaced)
            })
        })
    }
}

/// A backup of a [`Store`] that was opened for reading, and is still locked.
///
/// # Examples
///
/// ```
/// use nodeseal::seal::{Era, LogId};
/// use nodeseal::store::{Change, Options, StoreBackup};
/// use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
///
/// # let dir = tempfile::tempdir()?;
/// # let dir = dir.path();
/// # let (me, key) = (Identity::new("prod", "m1")?, UnlockKey::generate()?);
/// # let keyring = Keyring::create(dir.join("old-keys"), &me, Protector::unlock_key(&key), &[])?;
/// # let store = Store::create(dir.join("old-log"), &keyring, Options::new("raft"))?;
/// let mut change = Change::new();
/// change.push(LogId::new(1, Era::term(1)), |out| out.extend_from_slice(b"hello"))?;
/// store.apply(change)?;
/// store.backup(dir.join("raft.backup"))?;
///
/// let backup = StoreBackup::open(dir.join("raft.backup"))?;
/// println!("made {}, for key version {}", backup.info().time, backup.keys().kek_version);
/// let verified = backup.unlock(&key)?;
///
/// let protector = Protector::lock_record(&verified.keyring().lock_record());
/// let keyring = Keyring::create(dir.join("keys"), &me, protector, &[])?;
/// let restored = verified.restore(dir.join("log"), &keyring, Options::new("raft"))?;
/// assert_eq!(restored.state().last, store.state().last);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct StoreBackup {
    info: StoreBackupInfo,
    path: PathBuf,
    stream: LockedStream,
}

impl StoreBackup {
    /// Opens a backup read-only, without a key. Its metadata is not authenticated until [`StoreBackup::unlock`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if the file is not a store's backup, [`Error::Unsupported`] for a newer version,
    /// [`Error::Missing`] or [`Error::Io`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        Self::open_in(&RealFs, path.as_ref())
    }

    /// Like [`StoreBackup::open`], on the given file system.
    ///
    /// # Errors
    ///
    /// Fails like [`StoreBackup::open`].
    pub fn open_in(fs: &dyn Fs, path: &Path) -> Result<Self> {
        let (facts, stream) = LockedStream::open((fs, path), |facts| {
            let version: u32 = facts.next(MAGIC)?;
            if version != VERSION {
                return Err(Error::unsupported("backup version", version));
            }
            let name: String = facts.next("name")?;
            valid_name("store", &name).map_err(|_| file::malformed())?;
            let (store, sequence) = (facts.store()?, facts.next("sequence")?);
            Ok((name, store, sequence, facts.next("index")?, Time::from_nanos(facts.next("time")?)))
        })?;
        let (name, store, sequence, index, time) = facts;
        let identity = stream.inspection.identity.clone();
        let (kept, temporary) = previous::beside(fs, path);
        let info = StoreBackupInfo {
            identity,
            name,
            store,
            sequence,
            index,
            term: None,
            time,
            kept,
            temporary,
        };
        Ok(Self { info, path: path.to_owned(), stream })
    }

    /// Returns the file's unauthenticated metadata.
    #[must_use]
    pub const fn info(&self) -> &StoreBackupInfo {
        &self.info
    }

    /// Returns a description of the backup's key file: the version of its unlock key, and what else opens it.
    #[must_use]
    pub const fn keys(&self) -> &KeyFileInspection {
        &self.stream.inspection
    }

    /// Unlocks the backup with an unlock key, a recovery key or a passphrase, and verifies every byte of it.
    ///
    /// # Errors
    ///
    /// - [`Error::ExpectedLocked`] if the backup is not locked, because anyone could have written it.
    /// - [`Error::WrongKey`] if the key does not open it.
    /// - [`Error::Unauthentic`] or [`Error::Corrupted`] if the key is correct but the file was altered or truncated.
    pub fn unlock(self, key: &(impl Credential + ?Sized)) -> Result<VerifiedBackup> {
        self.unlock_with(|locked| Ok(locked.unlock(key)?))
    }

    /// Like [`StoreBackup::unlock`], with the unlock key or the recovery key in a file as people save it. If the file has both, both
    /// are tried.
    ///
    /// # Errors
    ///
    /// Fails like that call, or like [`Way::read_saved`](crate::keyring::Way::read_saved).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # let saved = nodeseal::secret::SecretBytes::new();
    /// let backup = nodeseal::store::StoreBackup::open("m1.backup")?.unlock_saved(saved.expose())?;
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn unlock_saved(self, saved: &[u8]) -> Result<VerifiedBackup> {
        match SavedKey::find(saved)? {
            SavedKey::Unlock(key) => self.unlock(&key),
            SavedKey::Recovery(key) => self.unlock(&key),
            SavedKey::Both(one, other) => self.unlock_with(|locked| match locked.unlock(&one) {
                Err(failed) if matches!(failed.error, Error::WrongKey) => {
                    Ok(failed.locked.unlock(&other)?)
                }
                unlocked => Ok(unlocked?),
            }),
        }
    }

    /// Like [`StoreBackup::unlock`], but `unlock` opens the backup's key file, for example with a provider
    /// ([`LockedKeyring::unlock_any`]).
    ///
    /// # Errors
    ///
    /// Fails like [`StoreBackup::unlock`], or with the error from `unlock`.
    pub fn unlock_with<E: From<Error>>(
        self,
        unlock: impl FnOnce(LockedKeyring) -> Result<Keyring, E>,
    ) -> Result<VerifiedBackup, E> {
        Ok(VerifiedBackup::of(self.path, self.stream.unlock(unlock)?)?)
    }

    /// Opens and verifies a backup that is not locked.
    ///
    /// # Security
    ///
    /// Anyone with write access to the backup's location could have written it.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::KeyRequired`] if the backup is locked, and otherwise like [`StoreBackup::unlock`].
    pub fn read_unlocked(self) -> Result<VerifiedBackup> {
        VerifiedBackup::of(self.path, self.stream.read_unlocked()?)
    }
}

impl fmt::Debug for StoreBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreBackup").field("info", &self.info).finish_non_exhaustive()
    }
}
