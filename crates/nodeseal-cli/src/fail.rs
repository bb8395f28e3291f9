//! Command failures, their messages and their exit codes.

mod advice;

use core::fmt;
use core::time::Duration;
use std::fs::DirEntry;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use nodeseal::cluster::{ObjectKind, Refusal};
#[cfg(target_os = "linux")]
use nodeseal::delivery::DeliveryError;
use nodeseal::{Error, ErrorKind, Misuse};

pub(crate) const USAGE: u8 = 2;
pub(crate) const KEY: u8 = 3;
pub(crate) const CORRUPTED: u8 = 4;

pub(crate) type Result<T> = core::result::Result<T, Failure>;

/// The reason a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    Library(Error),
    /// Reading a file or writing the result failed.
    Io(PathBuf, io::Error),
    /// No key could be read from the file, for the given reason.
    UnlockKey(PathBuf, String),
    /// The key file has no slot for this kind of key.
    NoSlot(&'static str),
    /// The operator interrupted the prompt for a key.
    Canceled,
    NoSuchSecret(String),
    /// The request was refused.
    Refused(String),
    /// An argument is malformed.
    Usage(String),
    /// The log in this data directory is corrupted, or a part of it is gone.
    Log(Error, PathBuf),
    /// The log does not open even with its corruption accepted.
    Unsalvageable(Error),
    /// The audit file is corrupted, truncated or missing.
    Audit(Error),
    /// An earlier audit file is corrupted, truncated or missing.
    EarlierAudit(Error),
    /// The audit file refers to an entry beyond the end of the log.
    OlderLog {
        log: u64,
        audit: u64,
    },
    /// The files of an earlier release are not intact, with the step to take.
    NotUpgraded(Error, &'static str),
    /// The directory is another program's, whose log has this name.
    OtherProgram(PathBuf, String),
    /// `init` or `restore` did not finish in this directory.
    Unfinished(PathBuf, &'static str),
    /// Other commands held the store until the timeout.
    InUse {
        path: PathBuf,
        waited: Duration,
    },
}

impl Failure {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        |error| Self::Io(path.to_owned(), error)
    }

    /// Returns the failure for an object that the store does not have.
    pub(crate) fn not_found(kind: ObjectKind, word: &str) -> Self {
        // Other tools take a payload as `NAME=VALUE`.
        let id =
            word.split_once('=').map_or_else(|| word.to_owned(), |(name, _)| format!("{name}=…"));
        Refusal::NotFound { kind, id }.into()
    }

    /// Returns `true` if a concurrent writer could have caused this failure in a reader.
    pub(crate) const fn may_pass(&self) -> bool {
        use Error as E;
        match self {
            Self::Log(..) | Self::Audit(_) => true,
            Self::Library(error) => matches!(
                error,
                E::Busy(_)
                    | E::Missing(_)
                    | E::Corrupted { .. }
                    | E::RolledBack { .. }
                    | E::Exposed(_)
                    | E::Unauthentic
                    | E::UnknownDek(_)
                    | E::UnknownKeyspace(_)
                    | E::Compacted { .. }
                    | E::Truncated { .. }
            ),
            _ => false,
        }
    }

    pub(crate) fn code(&self) -> ExitCode {
        match self {
            Self::Library(error) => ExitCode::from(match error.kind() {
                ErrorKind::Key => KEY,
                ErrorKind::Corrupted => CORRUPTED,
                _ if matches!(error, Error::Misuse(Misuse::Name(_) | Misuse::Grant(_))) => USAGE,
                _ => 1,
            }),
            Self::Log(..)
            | Self::Unsalvageable(_)
            | Self::Audit(_)
            | Self::EarlierAudit(_)
            | Self::NotUpgraded(..)
            | Self::OlderLog { .. } => ExitCode::from(CORRUPTED),
            Self::Usage(_) => ExitCode::from(USAGE),
            Self::UnlockKey(..) | Self::NoSlot(_) | Self::Canceled => ExitCode::from(KEY),
            Self::Io(..)
            | Self::NoSuchSecret(_)
            | Self::Refused(_)
            | Self::OtherProgram(..)
            | Self::Unfinished(..)
            | Self::InUse { .. } => ExitCode::FAILURE,
        }
    }
}

/// Returns the message of a library error. The library calls a directory missing if it has no log, and a file if its
/// directory is gone.
pub(crate) fn cause(error: &Error) -> String {
    let Error::Missing(path) = error else { return error.to_string() };
    let is_segment = |entry: DirEntry| {
        entry.path().extension().is_some_and(|it| it == "wal")
            && entry.file_type().is_ok_and(|it| it.is_file())
    };
    let name = path.display();
    match (path.read_dir().map(|entries| entries.flatten().any(is_segment)), path.parent()) {
        (Ok(_), _) if path.join("store.restoring").exists() => {
            format!("the restore into {name} did not finish")
        }
        (Ok(false), _) => format!("{name} has no segment of a log (a regular file *.wal)"),
        (_, Some(dir)) if path.ends_with("store.lock") && !dir.exists() => {
            Error::Missing(dir.to_owned()).to_string()
        }
        _ => error.to_string(),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Library(error)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(format!("{refusal}{}", advice::after_refusal(&refusal)))
    }
}

#[cfg(target_os = "linux")]
impl From<DeliveryError> for Failure {
    fn from(error: DeliveryError) -> Self {
        match error {
            DeliveryError::Other(error) => Self::Library(error),
            refused => Self::Refused(refused.to_string()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Library(Error::KeyRequired) => f.write_str(
                "the key file is locked: pass the unlock key with --unlock-key-file FILE, or \
                 `-` to type it",
            ),
            Self::Library(Error::WrongKey) => f.write_str(
                "wrong key: use this cluster's current key or passphrase, or for a backup, the key \
                 that was current when it was made",
            ),
            Self::Library(Error::ExpectedLocked) => write!(
                f,
                "the key file is not locked, but a key was given: if its lock was removed \
                 on purpose, omit the unlock key (--unlock-key-file, NODESEAL_UNLOCK_KEY_FILE)"
            ),
            Self::Library(Error::Poisoned) => {
                f.write_str("an earlier write failed: check the disk, then run the command again")
            }
            Self::Library(error) => write!(f, "{}{}", cause(error), advice::after_error(error)),
            Self::Io(path, error) => {
                write!(f, "{}: {error}{}", path.display(), advice::after_io(error))
            }
            Self::UnlockKey(path, why) => {
                write!(f, "{}: {why}; check the path and the file's contents", path.display())
            }
            Self::NoSlot(kind) => write!(f, "the store has no {kind}: pass its unlock key"),
            Self::Canceled => f.write_str("interrupted at the prompt"),
            Self::Refused(why) | Self::Usage(why) => f.write_str(why),
            Self::Log(error, dir) => {
                let (error, dir) = (cause(error), dir.display());
                write!(
                    f,
                    "{error}; run `store repair --dir {dir}/log --keys {dir}/keys --name \
                     cluster --dry-run` to see the options, or `backup --salvage FILE` to \
                     save what is intact"
                )
            }
            Self::Unsalvageable(error) => write!(
                f,
                "{}; try again if another command was changing the store, or else `restore` a backup",
                cause(error)
            ),
            Self::Audit(error) => {
                write!(
                    f,
                    "cannot use the audit file: {error}; if it was moved, move it back, or else run \
                     `audit restart` to start a new one"
                )
            }
            Self::EarlierAudit(error) => {
                write!(
                    f,
                    "cannot verify the audit file: {error}; later files are intact, so to \
                     skip this one from now on, move it and all earlier ones away"
                )
            }
            Self::OlderLog { log, audit } => write!(
                f,
                "rolled back: the log ends with entry {log}, but entry {audit} is in the \
                 audit file, so the log was replaced with an older copy, or cut off: to accept \
                 that, run `audit restart`"
            ),
            Self::NotUpgraded(error, advice) => {
                write!(f, "{}; nothing was upgraded: {advice}", cause(error))
            }
            Self::OtherProgram(dir, name) => write!(
                f,
                "{} was not created by `init`, but by a program whose store is named {name:?}: use \
                 that program's commands, or check --data-dir",
                dir.display()
            ),
            Self::Unfinished(dir, command) => {
                write!(f, "{}: `{command}` did not finish: run it again", dir.display())
            }
            Self::InUse { path, waited } => write!(
                f,
                "{} was in use by other commands for {waited:?}: try again, or increase --wait",
                path.display()
            ),
            Self::NoSuchSecret(name) => {
                write!(
                    f,
                    "there is no secret named {name:?}, or with that whole ID: run `swarm secrets` to list them"
                )
            }
        }
    }
}
