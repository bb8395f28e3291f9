//! Backups: the whole state in one file, which opens with the cluster's unlock key.
//!
//! ```text
//! nodeseal-backup 1
//! cluster <id>
//! incarnation <number>-<16 bytes in hexadecimal>
//! index <u64>               of the last command
//! time <u64>                nanoseconds since 1970
//! keys <u64>                length of what follows, in bytes
//! nodeseal-keys 1           a key file: cluster, node, slots, …
//! …
//! check <SHA-256>
//! <stream>                  `state`, in the keyspace `backup` of these keys
//! ```
//!
//! The stream's plaintext is [`Cluster::encode`], and its metadata is the SHA-256 of all preceding bytes. Its header is
//! written last, so a file without one is recognizably unfinished.

use core::fmt;
use core::num::NonZeroUsize;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Cluster;
use crate::crypto::{random, sha256};
use crate::error::{Error, Result};
use crate::fs::{self, Fs, Positioned, RealFs, with_suffix};
use crate::grant::Incarnation;
use crate::key::{Credential, Identity, LockRecord};
use crate::keyring::{
    KeyFileInspection, Keyring, LockedKeyring, MAX_FILE, Opened, Protector, UnlockError,
};
use crate::seal::{Era, LogId};
use crate::secret::SecretBytes;
use crate::time::Time;

#[cfg(test)]
mod tests;

const MAGIC: &str = "nodeseal-backup";
const VERSION: &str = "1";
/// The keyspace and the stream.
const KEYSPACE: &str = "backup";
const STREAM: &str = "state";
/// Maximum length of a header line, in bytes.
const MAX_LINE: usize = 256;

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
}

impl BackupInfo {
    fn encode(&self, keys: usize) -> String {
        let Self { identity, incarnation, index, time } = self;
        format!(
            "{MAGIC} {VERSION}\ncluster {}\nincarnation {incarnation}\nindex {index}\ntime {}\nkeys {keys}\n",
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
    /// SHA-256 of everything before the stream.
    hash: [u8; 32],
    keys: Opened,
    inspection: KeyFileInspection,
    /// At the stream's first byte.
    file: Positioned,
}

impl Backup {
    /// Writes a backup of `cluster` to `path`, replacing any existing file. The backup is durable when this returns.
    /// `identity` identifies the writing node.
    ///
    /// The data is first written to `<path>.<8 digits>.tmp`. A killed process leaves that file behind for you to
    /// delete.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Io`] or [`Error::Random`].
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
        cluster.payload_key().map(|key| key.check()).transpose()?;
        // The backup gets its own key file, so the same slots and credentials work for it.
        let (keyring, keys) = Keyring::create_detached(identity, protector, KEYSPACE)?;
        let streams = keyring.existing_keyspace(KEYSPACE)?.streams();
        let info = BackupInfo {
            identity: identity.clone(),
            incarnation: cluster.incarnation(),
            index: cluster.applied(),
            time: Time::now(),
        };
        let head = info.encode(keys.len());

        let temp = own_temp_name(path)?;
        let write = || -> Result<()> {
            let file = fs.create_new(&temp).map_err(|e| Error::io("create", path, e))?;
            let in_file = |error| match error {
                Error::Stream(source) => Error::io("write", &temp, source),
                other => other,
            };
            let mut file = Positioned::new(file);
            file.write_all(head.as_bytes()).map_err(|e| Error::io("write", &temp, e))?;
            file.write_all(keys.expose()).map_err(|e| Error::io("write", &temp, e))?;
            let mut stream = streams.create(STREAM, file).map_err(in_file)?;
            stream.put(cluster.encode().expose()).map_err(in_file)?;
            let hash = sha256::digest(&[head.as_bytes(), keys.expose()]);
            let at = LogId::new(cluster.applied(), Era::NONE);
            let (file, sealed) = stream.finish(at, &hash).map_err(in_file)?;
            file.sync().map_err(|e| Error::io("sync", &temp, e))?;
            fs.at(&temp).rename(path)?;
            let dir = fs::parent_dir(path);
            fs.at(dir).sync_dir()?;
            sealed.durable();
            Ok(())
        };
        write().inspect_err(|_| {
            // Return the original error.
            let _ = fs.remove(&temp);
        })?;
        Ok(info)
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
        let file = fs.at(path).open_read()?;
        Self::read(Positioned::new(file)).map_err(|error| match error {
            Error::Stream(source) => Error::io("read", path, source),
            other => other.in_file(path),
        })
    }

    fn read(mut file: Positioned) -> Result<Self> {
        let mut head = String::new();
        let mut fact = |name| fact(&mut file, &mut head, name);
        let version = fact(MAGIC)?;
        if version != VERSION {
            return Err(Error::unsupported("backup version", version));
        }
        let cluster = fact("cluster")?;
        let incarnation = fact("incarnation")?.parse().map_err(|()| malformed())?;
        let (index, time) = (number(&fact("index")?)?, Time::from_nanos(number(&fact("time")?)?));
        let len = usize::try_from(number(&fact("keys")?)?).ok();
        let len = len.filter(|len| *len <= MAX_FILE).ok_or_else(malformed)?;
        let mut bytes = SecretBytes::from_vec(vec![0; len]);
        file.read_exact(bytes.expose_mut()).map_err(cut_short)?;

        let (keys, inspection) = Keyring::open_detached(&bytes)?;
        let identity = inspection.identity.clone();
        if identity.cluster() != cluster {
            return Err(malformed());
        }
        let hash = sha256::digest(&[head.as_bytes(), bytes.expose()]);
        let info = BackupInfo { identity, incarnation, index, time };
        Ok(Self { info, hash, keys, inspection, file })
    }

    /// Returns the file's unauthenticated metadata.
    #[must_use]
    pub const fn info(&self) -> &BackupInfo {
        &self.info
    }

    /// Returns a description of the backup's key file, whose slots show which credentials open it.
    #[must_use]
    pub const fn keys(&self) -> &KeyFileInspection {
        &self.inspection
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
        if matches!(self.keys, Opened::Unlocked(_)) {
            return Err(Error::ExpectedLocked);
        }
        self.unlock_with(|locked| locked.unlock(key))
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
        self.unlock_with(|locked| Err(UnlockError { error: Error::KeyRequired, locked }))
    }

    fn unlock_with(
        self,
        unlock: impl FnOnce(LockedKeyring) -> Result<Keyring, UnlockError>,
    ) -> Result<Cluster> {
        let Self { info, hash, keys, file, .. } = self;
        let keyring = match keys {
            Opened::Unlocked(keyring) => keyring,
            Opened::Locked(locked) => unlock(locked)?,
        };
        let streams = keyring.keyspace(KEYSPACE)?.streams();
        let mut stream = streams.open(STREAM, file)?;
        if stream.info().meta != hash {
            return Err(Error::corrupted("the backup's metadata was altered"));
        }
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
        // Version 0 is a key for this backup alone.
        if keyring.lock_record().version() > 0 {
            cluster.catch_up_with(&keyring)?;
        }
        Ok(cluster)
    }
}

/// Returns a temporary name next to `path` that concurrent backups do not share.
fn own_temp_name(path: &Path) -> Result<PathBuf> {
    Ok(with_suffix(path, &format!(".{:08x}.tmp", u32::from_le_bytes(random::array()?))))
}

/// Reads the line `name value`, adds it to `head`, and returns the value.
fn fact(file: &mut Positioned, head: &mut String, name: &str) -> Result<String> {
    let start = head.len();
    let mut byte = [0];
    while byte != *b"\n" {
        file.read_exact(&mut byte).map_err(cut_short)?;
        if !byte.is_ascii() || head.len() - start == MAX_LINE {
            return Err(malformed());
        }
        head.push(char::from(byte[0]));
    }
    let line = head.get(start..).and_then(|line| line.strip_prefix(name));
    let value = line.and_then(|line| line.strip_prefix(' ')?.strip_suffix('\n'));
    value.map(str::to_owned).ok_or_else(malformed)
}

fn number(text: &str) -> Result<u64> {
    text.parse().map_err(|_| malformed())
}

fn malformed() -> Error {
    Error::corrupted("not a valid backup")
}

fn cut_short(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Error::corrupted("the backup is truncated"),
        _ => Error::Stream(error),
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("info", &self.info).finish_non_exhaustive()
    }
}
