//! Options for creating and opening a store.

use core::fmt;
use core::num::NonZeroUsize;
use core::ops::RangeInclusive;

use super::StoreAnchor;
use super::accept::{Accept, Accepted};
use crate::error::{Misuse, Result};
use crate::key::valid_name;

const SEGMENT: u64 = 16 << 20;
/// The valid segment sizes, in bytes.
const SEGMENTS: RangeInclusive<u64> = 512..=1 << 30;

/// The progress of verification while a store opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifyProgress {
    /// The number of entries verified so far.
    pub entries: u64,
    /// The total number of entries.
    pub of: u64,
}

/// Options for creating or opening a [`Store`](super::Store).
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Store};
/// use nodeseal::store::Options;
///
/// # let dir = tempfile::tempdir()?;
/// # let me = Identity::new("prod", "m1")?;
/// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[])?;
/// let path = dir.path().join("raft");
/// let store = Store::create(&path, &keyring, Options::new("raft").segment_size(1 << 20))?;
/// let anchor = store.anchor();
/// drop(store);
///
/// let store = Store::open(&path, &keyring, Options::new("raft").not_before(anchor))?;
/// assert!(store.accepted().is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Options<'a> {
    pub(super) name: String,
    pub(super) segment_size: u64,
    pub(super) prepare_ahead: bool,
    pub(super) snapshot_spare: bool,
    pub(super) read_only: bool,
    pub(super) ignores_changed_types: bool,
    pub(super) accept: Accepted,
    pub(super) not_before: Option<StoreAnchor>,
    pub(super) first_sequence: u64,
    pub(super) threads: NonZeroUsize,
    pub(super) verify: Option<Box<dyn FnMut(VerifyProgress) + Send + 'a>>,
}

impl<'a> Options<'a> {
    /// Returns the default options for the store whose [keyspace](crate::glossary#keyspace) is
    /// `name`. The name follows the same rules as the names in an [`Identity`](crate::Identity).
    #[must_use]
    pub fn new(name: &str) -> Self {
        let name = name.to_owned();
        Self {
            name,
            segment_size: SEGMENT,
            prepare_ahead: true,
            snapshot_spare: true,
            read_only: false,
            ignores_changed_types: false,
            accept: Accepted::default(),
            not_before: None,
            first_sequence: 1,
            threads: NonZeroUsize::MIN,
            verify: None,
        }
    }

    /// Sets the size in bytes at which a segment is rolled, from 512 bytes to 1 GiB. The default is
    /// 16 MiB. Purges and rotations work one segment at a time.
    #[must_use]
    pub const fn segment_size(mut self, bytes: u64) -> Self {
        self.segment_size = bytes;
        self
    }

    /// Sets whether a background thread prepares the next segment file before the current one is
    /// full, so that appends do not wait for it. Enabled by default. When it is disabled, the store
    /// does work only during calls and for what callers queue.
    #[must_use]
    pub const fn prepare_ahead(mut self, prepare: bool) -> Self {
        self.prepare_ahead = prepare;
        self
    }

    /// Sets whether the store keeps a second copy of its snapshot, the *spare*, and so survives damage to either file.
    /// Enabled by default. A node that can get a snapshot from its peers may do without it.
    ///
    /// Each snapshot is then written twice, and opening reads both files, repairs a bad one and reports that in
    /// [`Store::healed`](super::Store::healed). On a full disk the spare gives its space to other writes. The next
    /// open, snapshot or [rotation](super::Store::rotation) makes it again.
    #[must_use]
    pub const fn snapshot_spare(mut self, keep: bool) -> Self {
        self.snapshot_spare = keep;
        self
    }

    /// Overrides a check that would keep the store from opening, for an operator who accepts the
    /// risk. May be called several times. An override that is not needed has no effect, and
    /// [`Store::accepted`](super::Store::accepted) returns those that were needed.
    ///
    /// Opening a store this way removes nothing and can be repeated. The same data is skipped each
    /// time, unless the files have been restored in between.
    ///
    /// The store records the time of a loss, so that no earlier backup is overwritten. If the damage differs from what it
    /// recorded last, or the high-water mark is bad again, it needs room to update that record or for an empty file.
    /// Otherwise opening fails with an I/O error. Free some space, or use [`Options::read_only`].
    #[must_use]
    pub const fn accept(mut self, what: Accept) -> Self {
        self.accept.add(what);
        self
    }

    /// Opens the store without creating, writing or syncing anything, which works even on a full
    /// disk or a read-only mount. Every call that would write fails.
    ///
    /// If the file system supports it, a shared lock keeps writers out. Without that lock, only
    /// data known to be durable is read. An incomplete write at the end of the log is skipped and
    /// left on disk.
    ///
    /// If a writer already has the store open, the reader sees its durable state at one point in
    /// time. Opening fails with [`Error::Busy`](crate::Error::Busy) if files change during each of
    /// three attempts. A later read fails the same way if the writer has replaced the data or
    /// sealed it under a newer DEK. In either case, reopen the keyring and the store.
    #[must_use]
    pub const fn read_only(mut self) -> Self {
        self.read_only = true;
        self
    }

    /// Refuses a log, or a key file, that is older than this [`Store::anchor`](super::Store::anchor).
    #[must_use]
    pub const fn not_before(mut self, anchor: StoreAnchor) -> Self {
        self.not_before = Some(anchor);
        self
    }

    /// Verifies every entry and the snapshot when the store opens, and calls `progress`
    /// periodically.
    ///
    /// Without this option, a bad entry is detected only when it is read. With [`Accept::Corruption`],
    /// a bad entry is listed in [`Store::corruptions`](super::Store::corruptions) and still fails when it
    /// is read.
    #[must_use]
    pub fn verify(mut self, progress: impl FnMut(VerifyProgress) + Send + 'a) -> Self {
        self.verify = Some(Box::new(progress));
        self
    }

    /// Sets the number of threads that [`Options::verify`] uses, including the caller's. The
    /// default is one. The threads have exited when `open` returns.
    #[must_use]
    pub const fn threads(mut self, threads: NonZeroUsize) -> Self {
        self.threads = threads;
        self
    }

    /// Lets a raft adapter read entries although a variant or a field has another name, position or type than when they
    /// were written. **An entry can then be read as another command**, so use this only if the bytes keep their meaning, as
    /// after a dependency has renamed a field.
    ///
    /// Remove it once those entries are purged, as they are by a rotation of the unlock key. A restore has
    /// [its own switch](super::VerifiedBackup::ignore_changed_types).
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::{Identity, NodeDir, store::Options};
    ///
    /// let dir = NodeDir::new("/var/lib/m1", Identity::new("prod", "m1")?, |alert| eprintln!("{alert}"))
    ///     .log("raft", || Options::new("raft").ignore_changed_types());
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    #[must_use]
    pub const fn ignore_changed_types(mut self) -> Self {
        self.ignores_changed_types = true;
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        valid_name("store", &self.name)?;
        if self.accept.has(Accept::OlderKeyFile) && !self.read_only {
            return Err(Misuse::State("an older key file is accepted only for reading").into());
        }
        if self.accept.has(Accept::Log) && !self.read_only {
            return Err(Misuse::State("a lost log is accepted only for reading").into());
        }
        if !SEGMENTS.contains(&self.segment_size) {
            return Err(
                Misuse::OutOfBounds("a segment's size must be from 512 bytes to 1 GiB").into()
            );
        }
        Ok(())
    }
}

impl fmt::Debug for Options<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("name", &self.name)
            .field("segment_size", &self.segment_size)
            .field("prepare_ahead", &self.prepare_ahead)
            .field("snapshot_spare", &self.snapshot_spare)
            .field("read_only", &self.read_only)
            .field("accept", &self.accept)
            .field("not_before", &self.not_before)
            .finish_non_exhaustive()
    }
}
