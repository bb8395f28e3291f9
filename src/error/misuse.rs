//! The mistakes that a caller can make.

/// A mistake by the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Misuse {
    /// A name or id is empty, too long, begins with neither a letter nor a digit, or has a character
    /// outside `[A-Za-z0-9._-]`.
    Name(&'static str),
    /// A reference to a secret has an invalid target, owner or mode.
    Grant(&'static str),
    /// An index does not come after the one before it.
    NotIncreasing {
        /// The index that was given.
        index: u64,
        /// The index it must exceed.
        after: u64,
    },
    /// Something is larger than the format allows.
    TooLarge {
        /// The item that is too large.
        what: &'static str,
        /// Its size, in the unit of `limit`.
        actual: u64,
        /// The maximum size.
        limit: u64,
    },
    /// A parameter or a counter is outside its bounds, which the text states.
    OutOfBounds(&'static str),
    /// The passphrase or the costs of a new slot are too weak.
    TooWeak {
        /// The item that is too weak.
        what: &'static str,
        /// The required minimum.
        least: &'static str,
    },
    /// The buffer is too short for the output.
    Buffer,
    /// The lock record has this file's version but names another key.
    ConflictingLockRecord {
        /// The version that both carry.
        version: u64,
    },
    /// Another process opened the handle or made the key, and this one was forked from it: it has none of
    /// its parent's keys, and both would write the same files.
    Forked,
    /// The key file holds the maximum number of DEKs, and the request cannot wait.
    FullOfDeks {
        /// The number that it holds.
        limit: usize,
    },
    /// The file has parts that only a later version may rewrite.
    ReadOnly,
    /// The call is not valid in the object's current state.
    State(&'static str),
    /// Sealed data that references the DEK, or may have replaced such data, was not yet acknowledged as durable.
    InFlight,
    /// The DEK of a stream's header was exposed, and with it the content key, which a new header would
    /// keep: copy the stream with [`Streams::rewrite`](crate::seal::Streams::rewrite).
    ExposedStream,
    /// The keyspace of this name is already open in this process.
    KeyspaceOpen(String),
    /// A store of this name was created earlier.
    KeyspaceRegistered(String),
    /// The key file has no room for another keyspace. The list names the existing ones.
    TooManyKeyspaces(Vec<String>),
    /// These keyspaces were not shown to the sweep, or are not yet re-sealed.
    NotShown(Vec<String>),
    /// A DEK would become exposed while these stores are closed or poisoned.
    Unfenced(Vec<String>),
    /// A sweep was shown items that name DEKs which the keyring does not hold.
    Orphans {
        /// The number of such items.
        count: u64,
        /// The DEK id of the first, in hexadecimal.
        first: String,
    },
    /// The uses that [`Keyspace::reserve`](crate::Keyspace::reserve) reserved are consumed. Nothing was sealed.
    Unreserved,
    /// The first release's key file has a passphrase that was neither given nor given up.
    PassphraseLeft,
    /// A file system that the delivery did not mount is on a task's directory.
    ForeignMount,
    /// The Swarm manager is not locked, so there is no lock to turn off.
    ManagerNotLocked,
    /// The Swarm manager's new unlock key is its current one.
    SameUnlockKey,
    /// The Swarm manager is already the only one of its cluster.
    OnlyManager,
    /// The Swarm manager was removed from its cluster, and cannot begin a new one.
    RemovedManager,
    /// Other nodes could not reach the Swarm manager at its new address.
    UnreachableAddress,
}

impl Misuse {
    /// Builds the error lazily on the sealing path: other variants own text, so an unused value would need a drop.
    pub(crate) const fn buffer() -> Self {
        Self::Buffer
    }
}
