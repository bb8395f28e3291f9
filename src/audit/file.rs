//! Events as lines of a file, each with a code over itself and the line before.

use core::fmt;
use core::time::Duration;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{AuditKey, Event, Sink};
use crate::error::{Error, Result};
use crate::fs::{self, File, Fs, Lock, RealFs};
use crate::process::Process;
use crate::secret::SecretKey;

mod anchor;
mod earlier;
mod end;
mod line;
mod read;
mod record;
mod rekey;
mod rotate;
mod tail;
#[cfg(test)]
mod tests;

pub use anchor::Anchor;
use end::End;
pub(crate) use line::Line;
use tail::Tail;

/// An audit file: one event a line, as JSON, in which a line that was altered, added, moved or
/// removed shows, and a cut.
///
/// # Format
///
/// ```text
/// {"n":1,"time":"2026-11-24T23:26:50Z","action":"secret.create","index":7,"secret":"…", …,"chain":"…"}
/// ```
///
/// `n` counts from 1; then what [`Event::fields`] gives, those that are there, in its order. `chain` is
/// the last field, 64 hexadecimal digits: HMAC-SHA256 under a key derived from the [`AuditKey`], over
/// the `chain` of the line before (32 bytes; zeros for a file's first line) and the line's bytes up to
/// the comma before `"chain"`.
///
/// A line has at most 16 KiB. A text that takes more than 4 KiB in it is shortened, and ends with the number
/// of bytes that are left out: `… (1118576 more bytes)`.
///
/// Beside it is `<file>.end`, which says how far the file had come: two places of 512 bytes,
/// written in turn, each `file 8 · lines 8 · chain 32 · code 32`, numbers little-endian, the code
/// being HMAC-SHA256 under another derived key. It is written after a line is durable and not synced
/// itself, so it costs no fsync and is never ahead; a power cut may leave it some seconds behind.
/// `<file>.lock` is the lock of the process that writes.
///
/// # Rotation
///
/// When the file has 1 MiB ([`FileSink::rotate_at`]) or some age ([`FileSink::rotate_after`]), the next event
/// begins another one of the same name. The one before is kept as `<file>.1`, the next as `<file>.2`, and so
/// on: the greatest number is the latest. Lines are numbered on. [`FileSink::open`] reads the current file
/// alone; [`FileSink::verify`] reads all of them.
///
/// The first line of a file, and the first one under another key ([`FileSink::rekey`]), has three more fields
/// before `chain`, which bind the lines before it without any key:
///
/// - `file`: the file's own number.
/// - `applied`: the greatest `index` until then, and how many events had it.
/// - `sha256`: 64 hexadecimal digits, the SHA-256 of the file up to this line, or, in a file's first line, of
///   the whole file before it.
///
/// Nothing deletes an earlier file. Delete the oldest ones yourself, those with the smallest numbers:
/// [`Verified::deleted`] says how many are gone. If another one is missing, that is an error.
///
/// # Durability
///
/// A line is durable when [`Sink::record`] returns: one fsync an event, or one for all of
/// [`FileSink::record_all`]. After a write that failed everything more is refused until it is opened
/// anew. Opening cuts off a write that did not finish.
///
/// # Security
///
/// A writer on the disk without the key can do two things unseen: delete the oldest files, which looks as if
/// you had, and put back older files together with an older end mark. [`FileSink::anchor`], kept where it
/// cannot be put back with them (among a store's metadata, which its state cell guards), closes the second.
///
/// An attacker with the key, so also root on a running node, can rewrite every line behind the anchor.
/// [`FileSink::rekey`] ends that once the attacker has no access to the new key.
///
/// ```
/// use nodeseal::audit::{Action, AuditKey, Event, FileSink, Sink};
/// use nodeseal::grant::Time;
///
/// # let dir = tempfile::tempdir()?;
/// let path = dir.path().join("audit.log");
/// let key = AuditKey::generate()?;
/// let sink = FileSink::create(&path, &key)?;
/// sink.record(&Event::new(Action::PayloadKeyRotated, Time::now()))?;
/// let anchor = sink.anchor();
/// assert_eq!(FileSink::verify(&path, &key, Some(&anchor))?.lines, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct FileSink {
    fs: Arc<dyn Fs>,
    path: PathBuf,
    /// When the next file is begun, in bytes.
    size: u64,
    age: Option<Duration>,
    inner: Mutex<Inner>,
    /// The process that may write.
    process: Process,
    _lock: Box<dyn Lock>,
}

struct Inner {
    file: Box<dyn File>,
    key: SecretKey,
    end: End,
    tail: Tail,
    poisoned: bool,
}

/// What [`FileSink::verify`] found.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// Lines in all files that are there, all of them whole and in their places; after a
    /// [restart](FileSink::restart) those since then.
    pub lines: u64,
    /// Bytes behind them that are no whole line: a write that is not finished, or never was.
    pub unfinished: u64,
    /// How many of the oldest files were deleted.
    pub deleted: u64,
}

impl FileSink {
    /// Makes a new audit file in a folder that is there.
    ///
    /// # Errors
    ///
    /// [`Error::Exists`] if it is there, or if its end mark or an earlier file says that it was;
    /// [`Error::Busy`]; [`Error::Io`].
    pub fn create(path: impl Into<PathBuf>, key: &AuditKey) -> Result<Self> {
        Self::create_on(Arc::new(RealFs), path.into(), key)
    }

    /// Opens an audit file to go on writing, and checks it; of the earlier files only those since the anchor.
    ///
    /// # Errors
    ///
    /// As [`FileSink::verify`]; [`Error::Busy`]; [`Error::Io`].
    pub fn open(path: impl Into<PathBuf>, key: &AuditKey, anchor: Option<&Anchor>) -> Result<Self> {
        Self::open_on(Arc::new(RealFs), path.into(), key, anchor)
    }

    /// Checks an audit file with all earlier ones, which may be in use, and changes nothing.
    ///
    /// # Errors
    ///
    /// - [`Error::Damaged`] if a line is not what it was, or is missing. The place's index is the number of
    ///   the first such line, or 1 if all that is known is that it comes before the present key. The error
    ///   is the same for a wrong key, which nothing tells from an altered end mark. Of an earlier file it
    ///   names the file alone.
    /// - [`Error::RolledBack`] if the file is older than the anchor.
    /// - [`Error::Missing`], also for an earlier file if an even earlier one is there; [`Error::Io`].
    pub fn verify(
        path: impl AsRef<Path>,
        key: &AuditKey,
        anchor: Option<&Anchor>,
    ) -> Result<Verified> {
        Self::verify_on(&RealFs, path.as_ref(), key, anchor)
    }

    /// Checks an audit file as [`FileSink::open`] does, beside a process that may write it, and changes
    /// nothing. Returns what [`FileSink::last_index`] would.
    ///
    /// # Errors
    ///
    /// Like [`FileSink::verify`].
    pub fn peek(
        path: impl AsRef<Path>,
        key: &AuditKey,
        anchor: Option<&Anchor>,
    ) -> Result<Option<u64>> {
        let (fs, path) = (&RealFs, path.as_ref());
        let marked = End::read(fs, path, &key.for_end()?)?;
        let found = read::check(fs, path, &key.for_lines()?, &marked, anchor, &mut |_| ())?;
        if let Some(anchor) = anchor {
            earlier::check(fs, path, &found, anchor.file, Some(anchor), &mut |_| ())?;
        }
        Ok(found.tail.applied.last_index())
    }

    pub(crate) fn verify_on(
        fs: &dyn Fs,
        path: &Path,
        key: &AuditKey,
        anchor: Option<&Anchor>,
    ) -> Result<Verified> {
        Self::read_on(fs, path, key, anchor, &mut |_| ())
    }

    /// Like [`FileSink::verify`], and passes every line to `each`, the newest file first. They are authentic only if
    /// this succeeds.
    pub(crate) fn read_on(
        fs: &dyn Fs,
        path: &Path,
        key: &AuditKey,
        anchor: Option<&Anchor>,
        each: &mut dyn FnMut(&Line<'_>),
    ) -> Result<Verified> {
        // First the mark: what is written meanwhile is behind it.
        let marked = End::read(fs, path, &key.for_end()?)?;
        let found = read::check(fs, path, &key.for_lines()?, &marked, anchor, each)?;
        let earlier = earlier::check(fs, path, &found, 1, anchor, each)?;
        let lines = (found.tail.at.lines + 1).saturating_sub(earlier.first);
        Ok(Verified { lines, unfinished: found.unfinished, deleted: earlier.deleted })
    }

    pub(crate) fn create_on(fs: Arc<dyn Fs>, path: PathBuf, key: &AuditKey) -> Result<Self> {
        let lock = lock(&*fs, &path)?;
        match fs.open_read(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(e) => return Err(Error::io("open", &path, e)),
            Ok(_) => return Err(Error::Exists(path)),
        }
        if let Some(number) = earlier::numbers(&*fs, &path)?.first() {
            return Err(Error::Exists(earlier::name(&path, *number)));
        }
        // Before the file: one without an end mark was tampered with. One that a crash left alone says
        // that nothing was written.
        match End::read(&*fs, &path, &key.for_end()?) {
            Ok(marked) if marked.lines > 0 => return Err(Error::Exists(end::path(&path))),
            Err(error @ Error::Io { .. }) => return Err(error),
            _ => {}
        }
        let end = End::create(&*fs, &path, key.for_end()?, &Anchor::START)?;
        let file = fs.create_new(&path).map_err(|e| Error::io("create", &path, e))?;
        file.sync().map_err(|e| Error::io("sync", &path, e))?;
        let dir = fs::folder(&path);
        fs.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        Self::new(fs, path, lock, key, file, end, Tail::start())
    }

    pub(crate) fn open_on(
        fs: Arc<dyn Fs>,
        path: PathBuf,
        key: &AuditKey,
        anchor: Option<&Anchor>,
    ) -> Result<Self> {
        let lock = lock(&*fs, &path)?;
        let marked = End::read(&*fs, &path, &key.for_end()?)?;
        let found = read::check(&*fs, &path, &key.for_lines()?, &marked, anchor, &mut |_| ())?;
        if let Some(anchor) = anchor {
            earlier::check(&*fs, &path, &found, anchor.file, Some(anchor), &mut |_| ())?;
        }
        let tail = found.tail;
        // What is behind the mark may not be durable, and a sync after one that failed proves nothing:
        // it is written once more. So is the whole file, if its name may not be durable either.
        if marked.file < tail.at.file {
            fs::replace(&*fs, &path, &found.behind)?;
        }
        let file = fs.open_write(&path).map_err(|e| Error::io("open", &path, e))?;
        if marked.file == tail.at.file {
            if found.unfinished > 0 {
                file.set_len(tail.len).map_err(|e| Error::io("cut", &path, e))?;
            }
            let from = tail.len - u64::try_from(found.behind.len()).unwrap_or(0);
            file.write_all_at(&found.behind, from).map_err(|e| Error::io("write", &path, e))?;
            file.sync().map_err(|e| Error::io("sync", &path, e))?;
        }
        let end = End::create(&*fs, &path, key.for_end()?, &tail.at)?;
        Self::new(fs, path, lock, key, file, end, tail)
    }

    fn new(
        fs: Arc<dyn Fs>,
        path: PathBuf,
        lock: Box<dyn Lock>,
        key: &AuditKey,
        file: Box<dyn File>,
        end: End,
        tail: Tail,
    ) -> Result<Self> {
        let inner = Mutex::new(Inner { file, key: key.for_lines()?, end, tail, poisoned: false });
        let process = Process::current();
        Ok(Self { fs, path, size: rotate::SIZE, age: None, inner, process, _lock: lock })
    }

    /// The path of the end mark.
    #[cfg(feature = "cluster")]
    pub(crate) fn end_path(path: &Path) -> PathBuf {
        end::path(path)
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what writes, unless this process or an earlier failure forbids it.
    fn writer(&self) -> Result<MutexGuard<'_, Inner>> {
        self.process.check()?;
        let inner = self.inner();
        if inner.poisoned { Err(Error::Poisoned) } else { Ok(inner) }
    }

    /// Where the file ends: for [`FileSink::open`], which then refuses an older file.
    #[must_use]
    pub fn anchor(&self) -> Anchor {
        self.inner().tail.at.clone()
    }

    /// The greatest [`Event::index`] that was recorded. Events are recorded after their command is durable, so
    /// that a log which ends before it is an older one.
    #[must_use]
    pub fn last_index(&self) -> Option<u64> {
        self.inner().tail.applied.last_index()
    }
}

impl Sink for FileSink {
    fn record(&self, event: &Event) -> Result<()> {
        self.record_all([event])
    }

    fn record_all(&self, events: &[Event]) -> Result<()> {
        Self::record_all(self, events)
    }
}

impl fmt::Debug for FileSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSink").field("path", &self.path).finish_non_exhaustive()
    }
}

fn lock(fs: &dyn Fs, path: &Path) -> Result<Box<dyn Lock>> {
    let lock = beside(path, ".lock");
    match fs.try_lock(&lock) {
        Ok(Some(held)) => Ok(held),
        Ok(None) => Err(Error::Busy(lock)),
        Err(e) => Err(Error::io("lock", &lock, e)),
    }
}

/// The file whose name is longer by `suffix`.
fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
