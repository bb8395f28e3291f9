//! Anchors, which detect a key file that was rolled back together with everything stored next to it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, TryLockError};
use std::time::Duration;

use super::ways::within;
use super::{Keyring, WayError};
use crate::error::{Error, Result};
use crate::fs::{self, Fs, RealFs};

/// An [anchor](crate::glossary#anchor): a record of a key file's latest epoch, kept where an attacker who rolls back
/// the node's disk cannot change it, such as another device or a TPM counter.
///
/// The [epoch](Keyring::epoch) of a key file counts its changes. The keyring calls these methods from
/// [`Keyring::set_anchor`] onward, and they may block. They must not use that keyring or its stores: the keyring holds
/// its locks while it waits for them.
#[doc(alias("rollback protection", "monotonic counter"))]
pub trait Anchor: Send + Sync {
    /// Returns the highest epoch that it was given, or 0.
    ///
    /// # Errors
    ///
    /// Returns an error if the epoch cannot be read.
    fn epoch(&self) -> Result<u64, WayError>;

    /// Records `epoch`, unless a higher one is recorded. The value is durable when this returns.
    ///
    /// # Errors
    ///
    /// Returns an error if the epoch was not recorded.
    fn raise(&self, epoch: u64) -> Result<(), WayError>;

    /// Returns `true` if the device lasts for only so many raises, as a TPM's flash memory does. A start then
    /// [puts off its raise](Keyring::set_anchor) until something is stored. An anchor that wraps another must forward
    /// this method, which must not block.
    ///
    /// An anchor that returns `false` is raised at every start, so
    /// [`Keyring::set_anchor`] fails if it can be read but not written.
    fn wears_out(&self) -> bool {
        false
    }
}

/// The anchor that the keyring raises after each write of the key file.
#[derive(Clone)]
pub(super) struct Held {
    anchor: Arc<dyn Anchor>,
    time: Duration,
    /// Held by the thread that waits for a call.
    turn: Arc<Mutex<()>>,
    /// Held during a call, which can outlast its timeout.
    calling: Arc<Mutex<()>>,
}

impl Held {
    fn new(anchor: Arc<dyn Anchor>, time: Duration) -> Self {
        Self { anchor, time, turn: Arc::default(), calling: Arc::default() }
    }

    pub(super) fn raise(&self, epoch: u64) -> Result<()> {
        self.call(move |anchor| anchor.raise(epoch))
    }

    fn call<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&dyn Anchor) -> Result<T, WayError> + Send + 'static,
    ) -> Result<T> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(self.calling.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(Error::Unanchored("an earlier call has not returned".to_owned()));
        }
        let Self { anchor, calling, .. } = self.clone();
        let call = move || {
            let _calling = calling.lock().unwrap_or_else(PoisonError::into_inner);
            ask(&*anchor)
        };
        within(self.time, call).map_err(|error| Error::Unanchored(error.to_string()))
    }
}

impl Keyring {
    /// Rejects a key file that is older than the epoch in `anchor`, and raises the anchor from now on: after each
    /// change of the keys, before the call that makes it returns. A crash in between leaves the file ahead, which the
    /// next opening accepts. A previously set anchor is no longer raised.
    ///
    /// Call this right after unlocking: every write before it brings an older file closer to the anchor, except those
    /// by which unlocking renews a slot.
    ///
    /// Each raise also records the position of each open store, so keys, log and high-water mark that are rolled back
    /// together to before it are rejected too.
    ///
    /// A start makes one [checkpoint](Keyring::checkpoint), which outdates all earlier copies of the disk. This call
    /// makes it, unless the anchor [wears out](Anchor::wears_out) or the disk is full.
    ///
    /// In those cases, this call makes it only if the file is ahead of the anchor, a store is open, or the file has
    /// a [keyspace](Keyring::keyspace) for your own storage. Otherwise it waits until a store opens that changed in the
    /// previous run, or until just before the first change of the keys or of a store. That call can then fail like this
    /// one, except for a purge. So a restart loop that stores nothing does not raise the anchor.
    ///
    /// **This call's checkpoint precedes the opening of your stores.** An anchor that was replaced accepts an old key
    /// file, and each start that a store then refuses brings that file one epoch closer to passing.
    /// [`NodeDir::open`](crate::NodeDir::open) makes no checkpoint before the log has opened.
    ///
    /// The write that reserves more uses of the DEK raises the anchor too, and the seal that needs it waits, along with
    /// every other write to its store. If the anchor fails then, sealing continues, and the next write tries again.
    /// Reservations grow from 2²⁰ uses until one lasts for 15 minutes.
    ///
    /// `time` is the timeout for each call to the anchor.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::time::Duration;
    /// use nodeseal::keyring::{Anchor, FileAnchor};
    /// # use nodeseal::{Identity, Keyring, Protector, UnlockKey};
    /// # let (dir, other_device) = (tempfile::tempdir()?, tempfile::tempdir()?);
    /// # let me = Identity::new("prod", "m1")?;
    /// # let keyring = Keyring::create(dir.path(), &me, Protector::unlock_key(&UnlockKey::generate()?), &[])?;
    /// let anchor = Arc::new(FileAnchor::create(other_device.path().join("m1.anchor"))?);
    /// keyring.set_anchor(anchor.clone(), Duration::from_secs(5))?;
    /// assert_eq!(anchor.epoch()?, keyring.epoch());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Error::RolledBack`] if the file is older.
    /// - [`Error::Unanchored`] if the anchor does not answer.
    /// - Any error of [`Keyring::checkpoint`].
    pub fn set_anchor(&self, anchor: Arc<dyn Anchor>, time: Duration) -> Result<()> {
        let wears_out = anchor.wears_out();
        let anchored = self.hold_anchor(anchor, time)?;
        anchored.map_or(Ok(()), |anchored| self.shared().begin_anchored(anchored, wears_out))
    }

    /// Like [`Keyring::set_anchor`], but makes no checkpoint before `open` has compared the key file with a log.
    pub(crate) fn open_anchored<T>(
        &self,
        anchor: Arc<dyn Anchor>,
        time: Duration,
        open: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let wears_out = anchor.wears_out();
        match self.hold_anchor(anchor, time)? {
            Some(anchored) => self.shared().open_anchored(anchored, wears_out, open),
            None => open(),
        }
    }

    /// Rejects a key file that is older than the epoch in `anchor`.
    pub(crate) fn check_anchor(&self, anchor: Arc<dyn Anchor>, time: Duration) -> Result<()> {
        self.compare(&Held::new(anchor, time)).map(drop)
    }

    pub(crate) fn has_anchor(&self) -> bool {
        self.shared().followers().anchor().is_some()
    }

    /// Returns the anchor's epoch, or `None` if the key file cannot be written, and so needs no anchor.
    fn hold_anchor(&self, anchor: Arc<dyn Anchor>, time: Duration) -> Result<Option<u64>> {
        let held = Held::new(anchor, time);
        let anchored = self.compare(&held)?;
        self.shared().check_process()?;
        if !self.shared().is_writable() {
            return Ok(None);
        }
        *self.shared().followers().anchor() = Some(held);
        Ok(Some(anchored))
    }

    fn compare(&self, held: &Held) -> Result<u64> {
        // Read the anchor first, so that it is never ahead.
        let (expected, found) = (held.call(|anchor| anchor.epoch())?, self.epoch());
        if found < expected {
            return Err(Error::older_key_file(found, expected));
        }
        Ok(expected)
    }

    /// Rewrites the key file, so that it and its anchors record the current position of the open stores. Returns the
    /// file's new epoch, which is unique to this write.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::rotate_dek`], except for the errors about DEKs.
    pub fn checkpoint(&self) -> Result<u64> {
        self.shared().checkpoint()
    }
}

/// An [`Anchor`] stored in a file. Keep it on a device that an attacker cannot roll back together with the key file.
///
/// Use one handle for the life of the process: a call that timed out may still be running, and would overwrite a
/// higher epoch that another handle has written.
///
/// # Format
///
/// `nodeseal-anchor 1 EPOCH`, EPOCH in decimal, and a line ending.
#[derive(Debug)]
pub struct FileAnchor {
    fs: Arc<dyn Fs>,
    path: PathBuf,
    /// Held between reading and writing.
    raising: Mutex<()>,
}

const FORMAT: &str = "nodeseal-anchor 1 ";
/// Longest file, in bytes.
const MAX: usize = FORMAT.len() + 21;

impl FileAnchor {
    /// Creates the file, for a key file that had no anchor yet. A restored node has such a key file, so give it a new path.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exists`] if the file exists, or with [`Error::Io`] or a similar error.
    pub fn create(path: impl Into<PathBuf>) -> Result<Self> {
        let anchor = Self::open(path);
        match anchor.fs.open_read(&anchor.path) {
            Ok(_) => Err(Error::Exists(anchor.path)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                anchor.write(0)?;
                Ok(anchor)
            }
            Err(error) => Err(Error::io("open", &anchor.path, error)),
        }
    }

    /// Returns the anchor in a file that was created before. A missing file is an error when it is read: its device may
    /// not be mounted.
    #[must_use]
    pub fn open(path: impl Into<PathBuf>) -> Self {
        Self { fs: Arc::new(RealFs), path: path.into(), raising: Mutex::default() }
    }

    fn write(&self, epoch: u64) -> Result<()> {
        fs::replace(&*self.fs, &self.path, format!("{FORMAT}{epoch}\n").as_bytes())
    }

    fn read(&self) -> Result<u64> {
        let bytes = fs::read(&*self.fs, &self.path, MAX)?;
        let epoch = core::str::from_utf8(&bytes).ok().and_then(|text| {
            let epoch: u64 = text.strip_prefix(FORMAT)?.strip_suffix('\n')?.parse().ok()?;
            (format!("{FORMAT}{epoch}\n") == text).then_some(epoch)
        });
        epoch.ok_or_else(|| Error::corrupted("not an anchor").in_file(&self.path))
    }
}

impl Anchor for FileAnchor {
    fn epoch(&self) -> Result<u64, WayError> {
        Ok(self.read()?)
    }

    fn raise(&self, epoch: u64) -> Result<(), WayError> {
        let _raising = self.raising.lock().unwrap_or_else(PoisonError::into_inner);
        if self.read()? < epoch {
            self.write(epoch)?;
        }
        Ok(())
    }
}
