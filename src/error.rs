//! The errors of the whole crate.
//!
//! Wrong key, corrupted data and misuse are three different errors. A failed authentication reveals nothing more than
//! that it failed.

mod advice;
mod backup;
mod cause;
mod data_keys;
mod misuse;
mod saved;
mod text;

use core::fmt;
use std::io;
use std::path::{Path, PathBuf};

pub use self::backup::BackupRefusal;
pub use self::cause::ErrorCause;
pub use self::data_keys::DataKeysError;
pub use self::misuse::Misuse;
pub use self::saved::SavedFault;
use crate::length::wide;

/// The system error for a path that names a link, a pipe or a device. It has advice of its own.
#[derive(Debug)]
pub(crate) struct NotPlain;

impl std::error::Error for NotPlain {}

/// The result type of this crate's fallible calls.
pub type Result<T, E = Error> = core::result::Result<T, E>;

/// The error type of this crate.
///
/// The text is meant for humans and is not part of the API. Match on the variant, [`Error::kind`] or
/// [`Error::exact_cause`]. [`Error::advice`] returns the next step, to print after it.
///
/// # Examples
///
/// ```
/// use nodeseal::{Error, ErrorKind, UnlockKey};
///
/// let error = UnlockKey::from_text("not a key").unwrap_err();
/// assert!(matches!(error, Error::KeyText(_)));
/// assert_eq!(error.kind(), ErrorKind::Key);
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// The given key does not match. The data is intact as far as can be checked without the key.
    WrongKey,
    /// The data is sealed under a DEK that the keyring or the data keys do not hold (id in hexadecimal).
    UnknownDek(String),
    /// The keyring has no keyspace of this name: the key file predates its registration, or the keyspace was forgotten.
    UnknownKeyspace(String),
    /// A key is needed and none was given.
    KeyRequired,
    /// The text is not an unlock key.
    KeyText(KeyTextFault),
    /// The text is not a recovery key or a share of one, or the shares yield no key.
    Recovery(RecoveryFault),
    /// The key matches, but the data does not authenticate: it was altered, moved or replaced.
    Unauthentic,
    /// The data is malformed.
    Corrupted {
        /// A description of the corruption, without any of the data.
        what: &'static str,
        /// The location of the corruption.
        location: ErrorLocation,
        /// The cause, if it has a remedy of its own.
        cause: Option<ErrorCause>,
    },
    /// The data is authentic, but older than related data shows it must be: an earlier copy was restored.
    RolledBack {
        /// The item that is too old.
        what: &'static str,
        /// The value that it has.
        found: u64,
        /// The minimum value that it must have.
        expected: u64,
        /// The cause, if it has a remedy of its own.
        cause: Option<ErrorCause>,
    },
    /// The file, or the log in the directory, is under a DEK that was exposed, and is not known to be unchanged since
    /// that was declared: an attacker who has the DEK may have written it.
    Exposed(PathBuf),
    /// The data is well formed, but from a version or of a kind that this version does not know.
    Unsupported {
        /// The item that is not supported.
        what: &'static str,
        /// The value that was found, such as a version number.
        found: String,
        /// The cause, if it has a remedy of its own.
        cause: Option<ErrorCause>,
    },
    /// A slot of the key file asks for higher Argon2id costs than the caller's ceiling, and no other slot opened.
    /// Nothing was computed for it.
    TooCostly {
        /// The costs that the slot asks for.
        asked: String,
        /// The maximum costs that the caller allows.
        ceiling: String,
    },
    /// The key file is not locked although the caller expects a locked one.
    ExpectedLocked,
    /// The file or message belongs to another cluster, node or incarnation.
    OtherIdentity {
        /// `cluster`, `node` or `incarnation`.
        what: &'static str,
        /// The value that the caller expects.
        expected: String,
        /// The value in the file or message.
        found: String,
    },
    /// A required file is missing.
    Missing(PathBuf),
    /// A file already exists.
    Exists(PathBuf),
    /// Another handle, perhaps in another process, holds the lock.
    Busy(PathBuf),
    /// A sealed assignment is not the next one in its session: some were lost, or it was repeated. Start a new session.
    OutOfOrder {
        /// The number that was received.
        found: u64,
        /// The number that was expected.
        expected: u64,
    },
    /// The entries up to `upto` were purged: a snapshot covers them.
    Compacted {
        /// The index of the last entry that was purged.
        upto: u64,
    },
    /// The entries from `from` on were replaced or truncated while being read.
    Truncated {
        /// The index of the first entry that was removed.
        from: u64,
    },
    /// Keys are in memory that lacks a protection, although all were [required](crate::secret::require_protection). The
    /// text says which ones the system refuses, and why.
    Unprotected(String),
    /// An earlier write failed. The state on disk is unknown until it is reopened.
    Poisoned,
    /// The keys were changed, but an open store could not record it. Until its next change, or another call that
    /// changes keys, a rollback of the key file goes undetected.
    Unrecorded {
        /// The store's directory.
        store: PathBuf,
        /// The cause of the failure.
        source: Box<Self>,
    },
    /// An anchor did not answer after a change of the keys or during a check. The text gives the reason. Until the
    /// anchor is raised, a rollback of the key file goes undetected.
    Unanchored(String),
    /// The operating system refused a file operation.
    Io {
        /// The name of the operation: `open`, `read`, `write`, `sync`, `lock`, `chown`, `mount`, …
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A reader or writer supplied by the caller failed.
    Stream(io::Error),
    /// The sync that the caller passed to a sweep failed. No DEK was dropped.
    Unsynced(Box<dyn std::error::Error + Send + Sync>),
    /// The system's random generator failed.
    Random,
    /// The required memory could not be allocated.
    OutOfMemory,
    /// The call is invalid, regardless of the stored data.
    Misuse(Misuse),
    /// Keys that live in the caller's database refuse the call.
    DataKeys(DataKeysError),
    /// A file as people save it does not hold the key, share or card that is asked for.
    Saved(SavedFault),
    /// No backup was written, and the file at its path is unchanged.
    BackupRefused {
        /// The path of the backup.
        path: PathBuf,
        /// The reason.
        why: BackupRefusal,
    },
    /// The data is in a format of the first release. Nothing was changed. The `upgrade` module (feature `upgrade`)
    /// converts it.
    EarlierRelease {
        /// The item, such as `the key file`.
        what: &'static str,
        /// Its file or directory, if it has one.
        path: Option<PathBuf>,
    },
    /// The caller's [database](crate::data_keys::Database) failed. This holds its error, which can be downcast.
    Database(Box<dyn std::error::Error + Send + Sync>),
}

/// The location of corruption. Unknown parts are `None`.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorLocation {
    /// The file.
    pub file: Option<PathBuf>,
    /// The offset in the file, in bytes.
    pub offset: Option<u64>,
    /// The index of the log entry.
    pub index: Option<u64>,
}

/// The reason why an unlock key's text is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyTextFault {
    /// The text does not begin with `SWMKEY-1-`.
    Prefix,
    /// The text does not encode exactly 32 bytes.
    Length,
    /// A character is not in the standard base64 alphabet.
    Alphabet,
    /// The text has `=` padding, or unused bits that are not zero.
    Padding,
}

/// The reason why a recovery key's text or its shares are refused. It never reveals whether a particular share is
/// authentic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecoveryFault {
    /// The text does not begin with the expected prefix.
    Name,
    /// A character is not a hexadecimal digit, white space or a hyphen.
    Digit,
    /// Digits are missing, or there are too many.
    Length,
    /// The checksum is wrong: a digit was misread or mistyped.
    Misread,
    /// More shares are needed.
    TooFew {
        /// The number of shares that were given.
        given: usize,
        /// The number that is needed.
        needed: usize,
    },
    /// The shares are from different sets: they come from different keys, or from two splits of one.
    OtherSet,
    /// A share was given twice.
    Twice,
    /// The shares do not reconstruct their key: at least one was altered.
    Altered,
}

/// The category of an [`Error`], for exit codes and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Wrong, unknown or absent key.
    Key,
    /// Corrupted, altered, moved or replaced data.
    Corrupted,
    /// A version or kind that is not known.
    Unsupported,
    /// Not the state or identity that the caller expects.
    Expectation,
    /// Something is missing.
    Missing,
    /// Another handle holds the lock.
    Busy,
    /// The handle is unusable after an earlier failure.
    Poisoned,
    /// The system failed.
    Io,
    /// A mistake by the caller.
    Misuse,
}

impl Error {
    /// Returns the category of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::WrongKey
            | Self::UnknownDek(_)
            | Self::UnknownKeyspace(_)
            | Self::KeyRequired
            | Self::KeyText(_)
            | Self::Saved(_)
            | Self::Recovery(_) => ErrorKind::Key,
            Self::Unauthentic
            | Self::Corrupted { .. }
            | Self::RolledBack { .. }
            | Self::Exposed(_) => ErrorKind::Corrupted,
            Self::Unsupported { .. } | Self::EarlierRelease { .. } => ErrorKind::Unsupported,
            Self::ExpectedLocked
            | Self::TooCostly { .. }
            | Self::OtherIdentity { .. }
            | Self::Exists(_)
            | Self::BackupRefused { .. }
            | Self::OutOfOrder { .. }
            | Self::Compacted { .. }
            | Self::Truncated { .. } => ErrorKind::Expectation,
            Self::Missing(_) => ErrorKind::Missing,
            Self::Busy(_) => ErrorKind::Busy,
            Self::Poisoned => ErrorKind::Poisoned,
            Self::Unprotected(_) => ErrorKind::Io,
            Self::Unrecorded { source, .. } => source.kind(),
            Self::Unanchored(_)
            | Self::Io { .. }
            | Self::Stream(_)
            | Self::Unsynced(_)
            | Self::Database(_)
            | Self::Random
            | Self::OutOfMemory => ErrorKind::Io,
            Self::Misuse(_) => ErrorKind::Misuse,
            Self::DataKeys(refusal) => refusal.kind(),
        }
    }

    pub(crate) fn corrupted(what: &'static str) -> Self {
        Self::Corrupted { what, location: ErrorLocation::default(), cause: None }
    }

    pub(crate) const fn rolled_back(what: &'static str, found: u64, expected: u64) -> Self {
        Self::RolledBack { what, found, expected, cause: None }
    }

    pub(crate) const fn older_key_file(found: u64, expected: u64) -> Self {
        Self::rolled_back("key file", found, expected).because(ErrorCause::OlderKeyFile)
    }

    pub(crate) fn unsupported(what: &'static str, found: impl fmt::Display) -> Self {
        Self::Unsupported { what, found: found.to_string(), cause: None }
    }

    pub(crate) const fn earlier(what: &'static str) -> Self {
        Self::EarlierRelease { what, path: None }
    }

    pub(crate) fn io(op: &'static str, path: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::NotFound => Self::Missing(path.to_owned()),
            _ => Self::Io { op, path: path.to_owned(), source },
        }
    }

    pub(crate) fn too_large(what: &'static str, actual: usize, limit: usize) -> Self {
        Self::Misuse(Misuse::TooLarge { what, actual: wide(actual), limit: wide(limit) })
    }

    /// Adds the file to corruption or an earlier release's data. Leaves other errors and a known file alone.
    pub(crate) fn in_file(mut self, path: &Path) -> Self {
        if let Self::Corrupted { location: ErrorLocation { file, .. }, .. }
        | Self::EarlierRelease { path: file, .. } = &mut self
        {
            file.get_or_insert_with(|| path.to_owned());
        }
        self
    }

    /// Adds the log entry's index to the location of corruption. Leaves other errors and a known index alone.
    pub(crate) fn at_index(mut self, index: u64) -> Self {
        if let Self::Corrupted { location, .. } = &mut self {
            location.index.get_or_insert(index);
        }
        self
    }

    /// Adds the offset to the location of corruption. Leaves other errors and a known offset alone.
    pub(crate) fn at_offset(mut self, offset: u64) -> Self {
        if let Self::Corrupted { location, .. } = &mut self {
            location.offset.get_or_insert(offset);
        }
        self
    }
}

impl From<Misuse> for Error {
    fn from(misuse: Misuse) -> Self {
        Self::Misuse(misuse)
    }
}

/// Keeps the kind of an I/O error, for traits that return [`std::io::Error`], such as a raft engine's.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Stream(error) => error,
            Error::Io { ref source, .. } => Self::new(source.kind(), error),
            error => Self::other(error),
        }
    }
}

impl From<DataKeysError> for Error {
    fn from(refusal: DataKeysError) -> Self {
        Self::DataKeys(refusal)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } | Self::Stream(source) => Some(source),
            Self::Unrecorded { source, .. } => Some(source),
            Self::Unsynced(source) | Self::Database(source) => Some(&**source),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_and_the_place_are_kept() {
        let denied = io::Error::from(io::ErrorKind::PermissionDenied);
        let error = Error::io("open", Path::new("k"), denied);
        assert!(std::error::Error::source(&error).is_some());
        assert_eq!(error.kind(), ErrorKind::Io);

        let error = Error::corrupted("no end").in_file(Path::new("a")).in_file(Path::new("b"));
        assert_eq!(error.to_string(), "corrupted: no end in a");
    }
}
