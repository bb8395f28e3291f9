//! Backups: the whole state in one file, which opens with the cluster's unlock key.
//!
//! `docs/formats.md` specifies the format. Version 2 adds the lines that name the store.

use core::fmt;
use core::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Cluster;
use crate::error::{Error, ErrorCause, Result};
use crate::fs::{Fs, Positioned, RealFs};
use crate::grant::Incarnation;
use crate::key::{Credential, Identity, LockRecord};
use crate::keyring::{KeyFileInspection, Keyring, KeyspaceId, Protector};
use crate::seal::{Era, LogId, StreamReader, StreamWriter};
use crate::secret::SecretBytes;
use crate::store::backup::file::{self, LockedStream, cut_short, malformed};
use crate::store::backup::previous::{self, Previous};
use crate::time::Time;

mod guard;
#[cfg(test)]
mod tests;

pub(super) use guard::{Source, join_times, store_id};

const MAGIC: &str = "nodeseal-backup";

/// A backup's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The cluster that was backed up, and the node that wrote the backup.
    pub identity: Identity,
    /// The state's incarnation.
    pub incarnation: Incarnation,
    /// Index of the last command.
    pub index: u64,
    /// The creation time.
    pub time: Time,
    /// The id of the store that was backed up. It survives key changes, and no other store has it, not even a restored
    /// one. It is `None` for a backup that [`Backup::write`] or an earlier release wrote.
    pub store: Option<KeyspaceId>,
    /// `true` if a key that opens the backup was known to be [exposed](crate::glossary#exposed) when it was written, as
    /// after a leak. It is never set without [`BackupInfo::store`].
    pub exposed: bool,
    /// The earlier backups at this path that were renamed instead of replaced, because they were damaged or may hold
    /// something that later ones lack. Nothing deletes them, and they open with their old keys: tell the operator.
    pub kept: Vec<PathBuf>,
    /// The temporary files of killed or running backups in the same directory. They may open with the keys of their
    /// time, also after a leak, so delete them when no backup runs.
    pub temporary: Vec<PathBuf>,
}

/// The facts that version 2 adds.
#[derive(Clone, Copy)]
struct Origin {
    store: KeyspaceId,
    /// The fingerprint of the current payload key, or 0 if there is none.
    lineage: u64,
    /// The times at which up to 8 managers joined, in nanoseconds, and then zeros.
    joined: [u64; 8],
    exposed: bool,
}

impl BackupInfo {
    fn new(
        identity: Identity,
        (incarnation, index, time): (Incarnation, u64, Time),
        origin: Option<Origin>,
    ) -> Self {
        let (store, exposed) = (origin.map(|it| it.store), origin.is_some_and(|it| it.exposed));
        Self {
            identity,
            incarnation,
            index,
            time,
            store,
            exposed,
            kept: Vec::new(),
            temporary: Vec::new(),
        }
    }

    fn at(self, (fs, path): (&dyn Fs, &Path)) -> Self {
        let (kept, temporary) = previous::beside(fs, path);
        Self { kept, temporary, ..self }
    }

    fn encode(&self, origin: Option<Origin>) -> String {
        let Self { identity, incarnation, index, time, .. } = self;
        let (version, more) = origin.map_or((1, String::new()), |origin| {
            let Origin { store, lineage, joined, exposed } = origin;
            let joined = joined.map(|time| time.to_string()).join(" ");
            (2, format!("store {store}\nlineage {lineage}\njoined {joined}\nexposed {exposed}\n"))
        });
        format!(
            "{MAGIC} {version}\ncluster {}\nincarnation {incarnation}\nindex {index}\ntime {}\n{more}",
            identity.cluster(),
            time.nanos(),
        )
    }
}

/// A backup that was opened for reading, and is still locked.
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::{Backup, Cluster};
/// use nodeseal::{Identity, Protector, UnlockKey};
///
/// # let dir = tempfile::tempdir()?;
/// let path = dir.path().join("backup");
/// let (cluster, key) = (Cluster::new(), UnlockKey::generate()?);
/// let me = Identity::new("prod", "m1")?;
/// Backup::write(&path, &cluster, &me, Protector::unlock_key(&key))?;
///
/// let backup = Backup::open(&path)?;
/// assert_eq!(backup.info().identity, me);
/// assert_eq!(backup.unlock(&key)?.applied(), 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Backup {
    info: BackupInfo,
    origin: Option<Origin>,
    stream: LockedStream,
}

impl Backup {
    /// Writes a backup of `cluster` to `path`, replacing any existing file. The backup is durable when this returns.
    /// `identity` identifies the writing node.
    ///
    /// Prefer [`Replica::backup`](super::Replica::backup) or [`Backup::replace`], which name the store and check what
    /// they replace.
    ///
    /// The data is first written to `<path>.<8 digits>.tmp`. A killed process leaves that file behind, and later
    /// backups [list it](BackupInfo::temporary).
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Io`], [`Error::Random`], or [`Error::Busy`] if another backup blocks `path` for a minute.
    ///
    /// # Security
    ///
    /// The state includes the payload keys, so anyone who can open the file has every secret.
    pub fn write(
        path: impl AsRef<Path>,
        cluster: &Cluster,
        identity: &Identity,
        protector: Protector,
    ) -> Result<BackupInfo> {
        Self::write_on(&RealFs, path.as_ref(), cluster, identity, protector)
    }

    /// Returns the lock record to protect a backup of `cluster` with: the cluster's, or the key file's if that is
    /// newer. A key file that lags may still open with a leaked unlock key.
    #[must_use]
    pub fn lock_record(cluster: &Cluster, keyring: &Keyring) -> Arc<LockRecord> {
        let held = keyring.lock_record();
        let newer = cluster.lock_record().filter(|record| record.version() > held.version());
        newer.map_or_else(|| Arc::new(held), Arc::clone)
    }

    pub(crate) fn write_on(
        fs: &dyn Fs,
        path: &Path,
        cluster: &Cluster,
        identity: &Identity,
        protector: Protector,
    ) -> Result<BackupInfo> {
        Self::write_file((fs, path), None, cluster, identity, protector, None, || {
            Ok(Previous::Replaced)
        })
    }

    fn write_file(
        to: (&dyn Fs, &Path),
        home: Option<&Path>,
        cluster: &Cluster,
        identity: &Identity,
        protector: Protector,
        origin: Option<Origin>,
        guard: impl FnOnce() -> Result<Previous>,
    ) -> Result<BackupInfo> {
        cluster.payload_key().map(|key| key.check()).transpose()?;
        // The backup gets its own key file, so the same slots and credentials work for it.
        let leaks = cluster.notes.leaks();
        let leaks: Vec<_> = leaks.iter().map(|(name, bytes)| (*name, &**bytes)).collect();
        let keys = Keyring::create_detached(identity, protector, file::KEYSPACE, &leaks)?;
        let facts = (cluster.incarnation(), cluster.applied(), Time::now());
        let info = BackupInfo::new(identity.clone(), facts, origin);
        let state = |out: &mut StreamWriter<Positioned>| {
            out.put(cluster.encode().expose()).map(|()| LogId::new(info.index, Era::NONE))
        };
        file::write(to, home, &info.encode(origin), keys, state, guard)?;
        Ok(info.at(to))
    }

    /// Opens a backup read-only. Its metadata is not authenticated until [`Backup::unlock`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if the file is unfinished or not a backup, [`Error::Unsupported`] for a newer
    /// version, [`Error::Missing`] or [`Error::Io`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        Self::open_on(&RealFs, path.as_ref())
    }

    pub(crate) fn open_on(fs: &dyn Fs, path: &Path) -> Result<Self> {
        let ((cluster, facts, origin), stream) = LockedStream::open((fs, path), |facts| {
            let version: String = facts.next(MAGIC)?;
            if version != "1" && version != "2" {
                let error = Error::unsupported("backup version", &version);
                let is_converted = version.ends_with('\r');
                return Err(if is_converted {
                    error.because(ErrorCause::LineBreaks)
                } else {
                    error
                });
            }
            let cluster: String = facts.next("cluster")?;
            let (incarnation, index) = (facts.next("incarnation")?, facts.next("index")?);
            let (time, mut origin) = (Time::from_nanos(facts.next("time")?), None);
            if version == "2" {
                let (store, lineage) = (facts.store()?, facts.next("lineage")?);
                let times: String = facts.next("joined")?;
                let times: Option<Vec<u64>> = times.split(' ').map(|it| it.parse().ok()).collect();
                let joined: [u64; 8] =
                    times.and_then(|it| it.try_into().ok()).ok_or_else(malformed)?;
                origin = Some(Origin { store, lineage, joined, exposed: facts.next("exposed")? });
            }
            Ok((cluster, (incarnation, index, time), origin))
        })?;
        let identity = stream.inspection.identity.clone();
        if identity.cluster() != cluster {
            return Err(malformed().in_file(path));
        }
        Ok(Self { info: BackupInfo::new(identity, facts, origin).at((fs, path)), origin, stream })
    }

    /// Returns the file's unauthenticated metadata.
    #[must_use]
    pub const fn info(&self) -> &BackupInfo {
        &self.info
    }

    /// Returns a description of the backup's key file, with the version of its unlock key and what else opens it.
    #[must_use]
    pub const fn keys(&self) -> &KeyFileInspection {
        &self.stream.inspection
    }

    /// Decrypts the whole backup with the cluster's unlock key or recovery key, and returns the state. This also
    /// verifies the backup.
    ///
    /// If the backup was locked with a newer record than its state has ([`Backup::lock_record`]), the state adopts that
    /// record in one more command.
    ///
    /// # Errors
    ///
    /// - [`Error::ExpectedLocked`] if the backup is not locked, because anyone could have written it.
    /// - [`Error::WrongKey`] if the key does not open it.
    /// - [`Error::Unauthentic`] or [`Error::Corrupted`] if the key is correct but the file was altered or truncated.
    pub fn unlock(self, key: &(impl Credential + ?Sized)) -> Result<Cluster> {
        Self::state(
            &self.info,
            self.stream.unlock(|locked| locked.unlock(key).map_err(Error::from))?,
        )
    }

    /// Opens a backup that is not locked.
    ///
    /// # Security
    ///
    /// Anyone with write access to the backup's location could have written it.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::KeyRequired`] if the backup is locked, and otherwise like [`Backup::unlock`].
    pub fn read_unlocked(self) -> Result<Cluster> {
        Self::state(&self.info, self.stream.read_unlocked()?)
    }

    fn state(
        info: &BackupInfo,
        (keyring, mut stream): (Keyring, StreamReader<Positioned>),
    ) -> Result<Cluster> {
        let mut state = SecretBytes::new();
        stream.copy_to(&mut state, NonZeroUsize::MIN).map_err(|error| match error {
            Error::Stream(source) => cut_short(source),
            other => other,
        })?;
        let mut cluster = Cluster::decode(state.expose())?;
        let fits = cluster.applied() == info.index && cluster.incarnation() == info.incarnation;
        if !fits {
            return Err(malformed());
        }
        let attached = |name: &str| keyring.attachment(name).map(|bytes| bytes.expose().to_vec());
        Arc::make_mut(&mut cluster.notes).read_leaks(attached);
        // Version 0 is a key for this backup alone.
        if keyring.lock_record().version() > 0 {
            cluster.catch_up_with(&keyring)?;
        }
        Ok(cluster)
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("info", &self.info).finish_non_exhaustive()
    }
}
