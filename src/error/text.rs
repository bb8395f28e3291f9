//! Human-readable error messages.

use core::fmt;

use super::{Error, ErrorCause, ErrorLocation, KeyTextFault, Misuse, NotPlain, RecoveryFault};

const UNDECODED_CAUSES: &str = ", and the disk is not at fault: if a later release of nodeseal wrote it, run \
     that release on this node; otherwise a program has proposed it unchecked, as through `client_write`, so \
     close that route, and on every node let `Application::cluster_command` return `None` for exactly its \
     bytes, or else restore a backup";

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WrongKey => f.write_str("wrong key"),
            Self::UnknownDek(id) => {
                write!(f, "sealed under DEK {id}, which is not in the keyring or the data keys")
            }
            Self::UnknownKeyspace(name) => write!(
                f,
                "the key file has no keyspace {name}: either the file predates {name}, or {name} was \
                 forgotten"
            ),
            Self::KeyRequired => f.write_str("a key is needed and none was given"),
            Self::KeyText(fault) => write!(f, "not an unlock key: {fault}"),
            Self::Recovery(fault) => fault.fmt(f),
            Self::Saved(fault) => fault.fmt(f),
            Self::Unauthentic => f.write_str("the data does not authenticate"),
            Self::Corrupted {
                what,
                location,
                cause: Some(ErrorCause::EmptyFile | ErrorCause::OtherFormat),
            } => {
                write!(f, "{what}{location}")
            }
            Self::Corrupted { what, location, cause: Some(ErrorCause::KeyCommand) } => {
                write!(f, "{what}{location} does not decode{UNDECODED_CAUSES}")
            }
            Self::Unsupported { what, found, cause: Some(ErrorCause::KeyCommand) } => {
                write!(f, "{what} has the unknown version {found}{UNDECODED_CAUSES}")
            }
            Self::Corrupted { what, location, .. } => write!(f, "corrupted: {what}{location}"),
            Self::RolledBack { found, expected, cause: Some(ErrorCause::OlderKeyFile), .. } => {
                write!(
                    f,
                    "rolled back: the key file is at {found}, it was at {expected}; give the node a new anchor \
                 only if it was just created, or restored from a nodeseal backup; otherwise the key \
                 file's spare, node.keys.spare, may be newer"
                )
            }
            Self::RolledBack { what, found, expected, .. } => {
                write!(f, "rolled back: the {what} is at {found}, it was at {expected}")
            }
            Self::Exposed(path) => write!(
                f,
                "{} may be forged: its DEK was exposed, and it is not known to be unchanged since the \
                 exposure was declared",
                path.display()
            ),
            Self::Unsupported { what, found, .. } => write!(f, "unsupported {what}: {found}"),
            Self::EarlierRelease { what, path } => {
                let path = path.as_ref().map(|path| format!(" {}", path.display()));
                write!(f, "{what}{} was written by an earlier release", path.unwrap_or_default())
            }
            Self::TooCostly { asked, ceiling } => write!(
                f,
                "a passphrase of the key file asks for Argon2id with {asked}, more than the ceiling of \
                 {ceiling}: raise it if the file is known to be one of yours"
            ),
            Self::ExpectedLocked => {
                f.write_str("the key file is not locked, although a locked one is expected")
            }
            Self::OtherIdentity { what, expected, found } => {
                write!(f, "the file or message belongs to {what} {found:?}, expected {expected:?}")
            }
            Self::Missing(path) => write!(f, "{} is missing", path.display()),
            Self::Exists(path) => write!(f, "{} already exists", path.display()),
            Self::BackupRefused { path, why } => write!(f, "{} {why}", path.display()),
            Self::Busy(path) => {
                write!(f, "{} is locked by another process or handle", path.display())
            }
            Self::OutOfOrder { found, expected } => write!(
                f,
                "sealed assignment {found} arrived instead of {expected}: start a new session"
            ),
            Self::Compacted { upto } => {
                write!(f, "the entries up to {upto} were purged: read the snapshot")
            }
            Self::Truncated { from } => {
                write!(
                    f,
                    "the entries from {from} on were replaced while they were read: read again"
                )
            }
            Self::Unprotected(report) => {
                write!(f, "keys are not fully protected: {}", report.replace('\n', "; "))
            }
            Self::Poisoned => f.write_str("an earlier write failed: reopen before continuing"),
            Self::Unrecorded { store, source } => write!(
                f,
                "the keys were changed, but the store in {} could not record it: {source}",
                store.display()
            ),
            Self::Unanchored(why) => write!(f, "the key file's anchor does not answer: {why}"),
            Self::Io { op, path, source } => write!(f, "{op} {}: {source}", path.display()),
            Self::Stream(source) => write!(f, "cannot read or write the stream: {source}"),
            Self::Unsynced(source) => {
                write!(f, "no DEK was dropped because the sync failed: {source}")
            }
            Self::Database(source) => write!(f, "the database failed: {source}"),
            Self::Random => f.write_str("the system's random generator failed"),
            Self::OutOfMemory => f.write_str("not enough memory"),
            Self::Misuse(misuse) => misuse.fmt(f),
            Self::DataKeys(refusal) => refusal.fmt(f),
        }
    }
}

impl fmt::Display for NotPlain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a plain file, but a link, a pipe or a device")
    }
}

impl fmt::Display for ErrorLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, " in {}", file.display())?;
        }
        if let Some(offset) = self.offset {
            write!(f, " at offset {offset}")?;
        }
        if let Some(index) = self.index {
            write!(f, " (entry {index})")?;
        }
        Ok(())
    }
}

impl fmt::Display for KeyTextFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Prefix => "it does not begin with SWMKEY-1-",
            Self::Length => "it does not encode 32 bytes",
            Self::Alphabet => "a character is outside the standard base64 alphabet",
            Self::Padding => "it has padding, or unused bits that are not zero",
        })
    }
}

impl fmt::Display for RecoveryFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Name => {
                "the text has the wrong prefix: it is not the expected kind of key or share"
            }
            Self::Digit => "the text has a character that is not a hexadecimal digit",
            Self::Length => "the text has too few or too many digits",
            Self::Misread => "the text's checksum is wrong: compare it with the original",
            Self::TooFew { given, needed } => {
                return write!(f, "{needed} shares are needed, {given} were given");
            }
            Self::OtherSet => "the shares are from different sets: compare their fingerprints",
            Self::Twice => "a share was given twice",
            Self::Altered => "the shares do not reconstruct the key: one was altered",
        })
    }
}

impl fmt::Display for Misuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(what) => write!(
                f,
                "the {what} must be 1 to 64 characters of [A-Za-z0-9._-] and begin with a letter or digit"
            ),
            Self::NotIncreasing { index, after } => {
                write!(f, "index {index} does not come after {after}")
            }
            Self::TooLarge { what, actual, limit } => {
                write!(f, "limit exceeded for {what}: {actual}, at most {limit}")
            }
            Self::TooWeak { what, least } => write!(f, "{what} too weak: at least {least}"),
            Self::Buffer => {
                f.write_str("the buffer is too short for the output: pass a longer one")
            }
            Self::ConflictingLockRecord { version } => {
                write!(f, "lock record version {version} was already applied with different keys")
            }
            Self::Forked => {
                f.write_str("opened before this process was forked: open it again in this process")
            }
            Self::FullOfDeks { limit } => write!(
                f,
                "the key file holds {limit} DEKs, the maximum: run Store::rotation, or re-seal the stored \
                 data and finish a Keyring::sweep, then try again"
            ),
            Self::ReadOnly => f.write_str("the key file was written by a later version"),
            Self::Grant(text) | Self::OutOfBounds(text) | Self::State(text) => f.write_str(text),
            Self::InFlight => f.write_str(
                "sealed data is not yet acknowledged as durable: try again later; a guard that is \
                 dropped without durable or abandon keeps its DEK for ten minutes",
            ),
            Self::ExposedStream => f.write_str(
                "the DEK of the stream's header was exposed, and its content key with it: copy the \
                 stream with Streams::rewrite",
            ),
            Self::KeyspaceOpen(name) => {
                write!(f, "the keyspace {name} is already open in this process")
            }
            Self::KeyspaceRegistered(name) => write!(
                f,
                "a store {name} was created earlier: open it, or abandon its data with \
                 Keyring::forget"
            ),
            Self::TooManyKeyspaces(names) => write!(
                f,
                "the limit of {} keyspaces is reached, remove one with Keyring::forget: {}",
                names.len(),
                Few(names)
            ),
            Self::NotShown(names) => write!(
                f,
                "no DEK was dropped because these keyspaces may still need it: {}; open each store among \
                 them and run its rotation, and re-seal your own data and show it with Rotation::also \
                 or Sweep::shown; a sweep of your own also needs Store::show; Keyring::forget \
                 gives a keyspace up, with all of its data",
                Few(names)
            ),
            Self::Orphans { count, first } => write!(
                f,
                "no DEK was dropped because {count} of the items shown name a DEK that is not in the \
                 keyring, such as {first}; show the sealed bytes without any prefix, or give up data \
                 that is lost with Sweep::allow_orphans"
            ),
            Self::Unreserved => f.write_str(
                "the DEK's reserved uses are consumed: call Keyspace::reserve, then seal again",
            ),
            Self::PassphraseLeft => f.write_str(
                "the key file has a passphrase that was not given: pass it to KeyFileUpgrade::passphrase, or \
                 give it up with KeyFileUpgrade::drop_other_passphrases",
            ),
            Self::ForeignMount => f.write_str("a foreign file system is mounted on the task's directory"),
            Self::ManagerNotLocked => f.write_str("the manager is not locked"),
            Self::SameUnlockKey => f.write_str("the new unlock key is the same as the current one"),
            Self::OnlyManager => f.write_str("this node is already the only manager"),
            Self::RemovedManager => f.write_str("this node was removed from the cluster, and cannot begin a new one"),
            Self::UnreachableAddress => f.write_str("other nodes cannot reach this address"),
            Self::Unfenced(names) => write!(
                f,
                "cannot mark a DEK as exposed while these stores are not open: {}; open them first, name \
                 them with Keyring::allow_unfenced, or forget those that are gone with Keyring::forget",
                Few(names)
            ),
        }
    }
}

/// The maximum number of names that an error shows.
const SHOWN: usize = 8;

/// Displays the first few names, and the number of remaining ones.
struct Few<'a>(&'a [String]);

impl fmt::Display for Few<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.0.iter().take(SHOWN).map(String::as_str).collect::<Vec<_>>().join(", ");
        f.write_str(&shown)?;
        match self.0.len().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}
