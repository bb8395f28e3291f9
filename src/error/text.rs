//! What an error says, for people.

use core::fmt;

use super::{Error, KeyTextFault, Misuse, Place, RecoveryFault};

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WrongKey => f.write_str("wrong key"),
            Self::UnknownDek(id) => write!(f, "sealed under DEK {id}, which is not in the keyring"),
            Self::UnknownKeyspace(name) => write!(
                f,
                "the key file has no keyspace {name}: it is one from before {name} was made, or {name} was \
                 forgotten"
            ),
            Self::KeyRequired => f.write_str("a key is needed and none was given"),
            Self::KeyText(fault) => write!(f, "not an unlock key: {fault}"),
            Self::Recovery(fault) => fault.fmt(f),
            Self::Unauthentic => f.write_str("the data does not authenticate"),
            Self::Damaged { what, place } => write!(f, "corrupted: {what}{place}"),
            Self::RolledBack { what, found, expected } => {
                write!(f, "rolled back: the {what} is at {found}, it was at {expected}")
            }
            Self::Exposed(path) => write!(
                f,
                "{} may be forged: the DEK that it is under was exposed, and it is not as it was when that \
                 was declared",
                path.display()
            ),
            Self::Unsupported { what, found } => write!(f, "unsupported {what}: {found}"),
            Self::TooCostly { asked, ceiling } => write!(
                f,
                "a passphrase of the key file asks for Argon2id with {asked}, more than the ceiling of \
                 {ceiling}: raise it if the file is known to be one of yours"
            ),
            Self::ExpectedLocked => {
                f.write_str("the key file is not locked, although a locked one is expected")
            }
            Self::OtherIdentity { what, expected, found } => {
                write!(f, "it belongs to {what} {found:?}, expected {expected:?}")
            }
            Self::Missing(path) => write!(f, "{} is missing", path.display()),
            Self::Exists(path) => write!(f, "{} exists already", path.display()),
            Self::Busy(path) => write!(f, "{} is locked by another", path.display()),
            Self::NotGranted { task, secret } => {
                write!(f, "task {task} not authorized to access secret {secret}")
            }
            Self::NotAssigned { task, secret } => {
                write!(f, "secret {secret} of task {task} is not on this node")
            }
            Self::Gap { at: Some(at), from } => {
                write!(f, "changes since {from}, but what there is has the sequence {at}")
            }
            Self::Gap { at: None, from } => write!(f, "changes since {from}, but there is nothing"),
            Self::Stale { found, at } => {
                write!(
                    f,
                    "an assignment of sequence {found}, but what there is has the sequence {at}"
                )
            }
            Self::OutOfOrder { found, expected } => write!(
                f,
                "sealed assignment {found} came instead of {expected}: begin a new session"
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
            Self::NotInMemory(path) => write!(f, "{} is not memory-backed", path.display()),
            Self::Unprotected(report) => write!(f, "keys are not fully protected: {report}"),
            Self::Poisoned => f.write_str("an earlier write failed: open anew before going on"),
            Self::Unrecorded { store, source } => write!(
                f,
                "the keys were changed, but the store in {} could not record it: {source}",
                store.display()
            ),
            Self::Unanchored(why) => write!(f, "the key file's anchor does not answer: {why}"),
            Self::Io { op, path, source } => write!(f, "{op} {}: {source}", path.display()),
            Self::Stream(source) => write!(f, "stream: {source}"),
            Self::Random => f.write_str("the system's random generator failed"),
            Self::OutOfMemory => f.write_str("not enough memory"),
            Self::Misuse(misuse) => write!(f, "misuse: {misuse}"),
        }
    }
}

impl fmt::Display for Place {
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
            Self::Length => "it does not stand for 32 bytes",
            Self::Alphabet => "a character is outside the standard base64 alphabet",
            Self::Padding => "it has padding, or unused bits that are not zero",
        })
    }
}

impl fmt::Display for RecoveryFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Name => "the text begins with another name: it is not of the kind that is needed",
            Self::Digit => "the text has a character that is not a hexadecimal digit",
            Self::Length => "the text has too few or too many digits",
            Self::Misread => "the text's checksum is wrong: compare it with the original",
            Self::TooFew { given, needed } => {
                return write!(f, "{needed} shares are needed, {given} were given");
            }
            Self::OtherSet => "the shares are not all of one set: compare their fingerprints",
            Self::Twice => "a share was given twice",
            Self::Altered => "the shares do not give their key: one was altered",
        })
    }
}

impl fmt::Display for Misuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(what) => write!(
                f,
                "the {what} is not 1 to 64 of [A-Za-z0-9._-] that begin with a letter or digit"
            ),
            Self::Grant(fault) => f.write_str(fault),
            Self::NotIncreasing { index, after } => {
                write!(f, "index {index} does not come after {after}")
            }
            Self::TooLarge { what, actual, limit } => {
                write!(f, "{what} of {actual}, at most {limit}")
            }
            Self::OutOfBounds(what) => write!(f, "{what} out of bounds"),
            Self::TooWeak { what, least } => write!(f, "{what} too weak: at least {least}"),
            Self::Buffer => f.write_str("the buffer is too short"),
            Self::ConflictingLockRecord { version } => {
                write!(f, "another unlock key under the same version {version}")
            }
            Self::Forked => {
                f.write_str("opened before this process was forked: open it again in this process")
            }
            Self::FullOfDeks { limit } => write!(
                f,
                "the key file holds {limit} DEKs, as many as it can: run Store::rotation, or re-seal \
                 what is stored and finish a Keyring::sweep, and try again"
            ),
            Self::ReadOnly => f.write_str("the key file was written by a later version"),
            Self::State(what) => f.write_str(what),
            Self::InFlight => f.write_str("sealed data is not yet said to be durable"),
            Self::ExposedStream => f.write_str(
                "the DEK of the stream's header was exposed, and its content key with it: copy the \
                 stream with Streams::rewrite",
            ),
            Self::KeyspaceOpen(name) => {
                write!(f, "the keyspace {name} is open in this process already")
            }
            Self::KeyspaceRegistered(name) => write!(
                f,
                "a store {name} was created earlier: open it, or give up what it holds with \
                 Keyring::forget"
            ),
            Self::TooManyKeyspaces(names) => write!(
                f,
                "{} keyspaces are as many as fit, forget one with Keyring::forget: {}",
                names.len(),
                Few(names)
            ),
            Self::NotShown(names) => write!(
                f,
                "no DEK was dropped, for not all keyspaces were shown: {}; re-seal what they hold and show \
                 it with Rotation::also, Store::show or Sweep::shown, or forget them with Keyring::forget",
                Few(names)
            ),
            Self::Unfenced(names) => write!(
                f,
                "a DEK is to count as exposed while these stores are not open: {}; open them first, name \
                 them with Keyring::allow_unfenced, or forget those that are gone with Keyring::forget",
                Few(names)
            ),
        }
    }
}

/// How many names an error shows.
const SHOWN: usize = 8;

/// The first of many names, and how many there are beside them.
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
