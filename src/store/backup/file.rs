//! The file that every kind of backup is: lines of facts, a key file of its own, and one stream under those keys.
//!
//! The stream's metadata is the SHA-256 of all preceding bytes. Its header is written last, so a file without one is
//! recognizably unfinished.

use core::str::FromStr;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use super::previous::{self, Previous, Turn};
use crate::crypto::sha256;
use crate::error::{Error, ErrorCause, Result};
use crate::fs::{self, File, Fs, Positioned};
use crate::keyring::{KeyFileInspection, Keyring, KeyspaceId, LockedKeyring, MAX_FILE, Opened};
use crate::seal::{LogId, StreamReader, StreamWriter};
use crate::secret::SecretBytes;

/// The keyspace and the stream.
pub(crate) const KEYSPACE: &str = "backup";
const STREAM: &str = "state";
/// Maximum length of a line of facts, in bytes.
const MAX_LINE: usize = 256;

/// Writes a backup durably under a temporary name, and renames it to `path` if `guard` still agrees by then.
/// [`Error::Stream`] from `contents` is taken for a failed write. `home` is a directory of the store.
pub(crate) fn write(
    (fs, path): (&dyn Fs, &Path),
    home: Option<&Path>,
    facts: &str,
    (keyring, keys): (Keyring, SecretBytes),
    contents: impl FnOnce(&mut StreamWriter<Positioned>) -> Result<LogId>,
    guard: impl FnOnce() -> Result<Previous>,
) -> Result<()> {
    let streams = keyring.existing_keyspace(KEYSPACE)?.streams();
    let head = format!("{facts}keys {}\n", keys.len());
    let temp = previous::temp_name(path)?;
    let write = || -> Result<()> {
        let file = fs.create_new(&temp).map_err(|e| Error::io("create", path, e))?;
        if let Some(home) = home {
            hand_over((fs, path), (&*file, &temp), home);
        }
        let mut file = Positioned::new(file);
        file.write_all(head.as_bytes()).map_err(Error::Stream)?;
        file.write_all(keys.expose()).map_err(Error::Stream)?;
        let mut stream = streams.create(STREAM, file)?;
        let at = contents(&mut stream)?;
        let (file, sealed) =
            stream.finish(at, &sha256::digest(&[head.as_bytes(), keys.expose()]))?;
        file.sync().map_err(|e| Error::io("sync", &temp, e))?;
        let _turn = Turn::take(fs, path)?;
        if guard()? == Previous::Kept {
            previous::keep(fs, path)?;
        }
        fs.at(&temp).rename(path)?;
        fs.at(fs::parent_dir(path)).sync_dir()?;
        sealed.durable();
        Ok(())
    };
    write().map_err(|error| {
        // Return the original error.
        let _ = fs.remove(&temp);
        named("write", &temp, error)
    })
}

/// Gives root's backup to the owner of `home`, if the file at `path` or its directory is that user's, whose next backup
/// must read it. Nobody else may get it, and root's own backups must stay out of that user's reach.
fn hand_over((fs, path): (&dyn Fs, &Path), (file, temp): (&dyn File, &Path), home: &Path) {
    let user = |path: &Path| Some(fs.owner_of(path).ok()??.0);
    // The dot follows a link to a directory.
    let [owner, of_dir] = [home, fs::parent_dir(path)].map(|dir| user(&dir.join(".")));
    if owner.is_some() && user(temp) != owner && [user(path), of_dir].contains(&owner) {
        // A backup with the wrong owner is better than none.
        let _ = file.copy_owner_from(home);
    }
}

/// The lines at the start of a backup that is being opened.
pub(crate) struct Facts {
    file: Positioned,
    read: String,
}

impl Facts {
    /// Reads the line `name value`, and returns the value.
    pub(crate) fn next<T: FromStr>(&mut self, name: &str) -> Result<T> {
        let start = self.read.len();
        // Nothing shows yet that the file is a backup at all.
        let wrong = || {
            if start == 0 {
                Error::corrupted("there is nothing that begins like a backup")
                    .because(ErrorCause::OtherFormat)
            } else {
                malformed()
            }
        };
        let mut byte = [0];
        while byte != *b"\n" {
            self.file.read_exact(&mut byte).map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof if self.read.is_empty() => {
                    Error::corrupted("there is no data, only an empty file,")
                        .because(ErrorCause::EmptyFile)
                }
                ErrorKind::UnexpectedEof if start == 0 => wrong(),
                _ => cut_short(error),
            })?;
            if !byte.is_ascii() || self.read.len() - start == MAX_LINE {
                return Err(wrong());
            }
            self.read.push(char::from(byte[0]));
        }
        let line = self.read.get(start..).and_then(|line| line.strip_prefix(name));
        let value = line.and_then(|line| line.strip_prefix(' ')?.strip_suffix('\n'));
        value.and_then(|value| value.parse().ok()).ok_or_else(wrong)
    }

    /// Reads the line with the store's id.
    pub(crate) fn store(&mut self) -> Result<KeyspaceId> {
        let (text, mut id) = (self.next::<String>("store")?, [0; 16]);
        let len = base16ct::lower::decode(text, &mut id).map_err(|_| malformed())?.len();
        if len == id.len() { Ok(KeyspaceId::from_bytes(id)) } else { Err(malformed()) }
    }
}

/// A backup's key file and stream, still locked.
pub(crate) struct LockedStream {
    pub(crate) inspection: KeyFileInspection,
    path: PathBuf,
    /// SHA-256 of everything before the stream.
    hash: [u8; 32],
    keys: Opened,
    /// At the stream's first byte.
    file: Positioned,
}

impl LockedStream {
    /// Opens a backup. `parse` reads the lines before `keys`.
    pub(crate) fn open<T>(
        (fs, path): (&dyn Fs, &Path),
        parse: impl FnOnce(&mut Facts) -> Result<T>,
    ) -> Result<(T, Self)> {
        let file = Positioned::new(fs.at(path).open_read()?);
        let read = || {
            let mut facts = Facts { file, read: String::new() };
            let parsed = parse(&mut facts)?;
            let len: usize = facts.next("keys")?;
            if len > MAX_FILE {
                return Err(malformed());
            }
            let Facts { mut file, read } = facts;
            let mut bytes = SecretBytes::from_vec(vec![0; len]);
            file.read_exact(bytes.expose_mut()).map_err(cut_short)?;
            let (keys, inspection) = Keyring::open_detached(&bytes)?;
            let hash = sha256::digest(&[read.as_bytes(), bytes.expose()]);
            Ok((parsed, Self { inspection, path: path.to_owned(), hash, keys, file }))
        };
        read().map_err(|error| named("read", path, error).in_file(path))
    }

    /// Opens a locked backup, and authenticates its facts.
    pub(crate) fn unlock<E: From<Error>>(
        self,
        unlock: impl FnOnce(LockedKeyring) -> Result<Keyring, E>,
    ) -> Result<(Keyring, StreamReader<Positioned>), E> {
        self.open_stream(|keys| match keys {
            Opened::Locked(locked) => unlock(locked),
            Opened::Unlocked(_) => Err(Error::ExpectedLocked.into()),
        })
    }

    /// Opens a backup that is not locked.
    pub(crate) fn read_unlocked(self) -> Result<(Keyring, StreamReader<Positioned>)> {
        self.open_stream(|keys| match keys {
            Opened::Locked(_) => Err(Error::KeyRequired),
            Opened::Unlocked(keyring) => Ok(keyring),
        })
    }

    fn open_stream<E: From<Error>>(
        self,
        unlock: impl FnOnce(Opened) -> Result<Keyring, E>,
    ) -> Result<(Keyring, StreamReader<Positioned>), E> {
        let Self { path, hash, keys, file, .. } = self;
        let keyring = unlock(keys)?;
        let stream = keyring.existing_keyspace(KEYSPACE)?.streams().open(STREAM, file);
        let stream = stream.map_err(|error| named("read", &path, error).in_file(&path))?;
        if stream.info().meta != hash {
            return Err(Error::corrupted("the backup's metadata was altered")
                .in_file(&path)
                .into());
        }
        Ok((keyring, stream))
    }
}

/// Names the file whose reader or writer failed.
pub(crate) fn named(op: &'static str, path: &Path, error: Error) -> Error {
    match error {
        Error::Stream(source) => Error::io(op, path, source),
        other => other,
    }
}

pub(crate) fn malformed() -> Error {
    Error::corrupted("not a valid backup")
}

pub(crate) fn cut_short(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::UnexpectedEof => Error::corrupted("the backup is truncated"),
        _ => error.downcast().unwrap_or_else(Error::Stream),
    }
}
