//! Snapshots: a sealed stream in a file, whose header is in the log.
//!
//! Installing, replacing or re-sealing a snapshot is therefore an atomic change to the log, and the
//! file itself is written only once. In place of the header, the file has a marker that names its
//! store, so crash leftovers can be removed without touching another store's files.

use core::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::change::Change;
use super::format::SnapshotHeader;
use super::read::read_exact;
use super::write::Installed;
use super::{Inner, Store, names};
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, File, Fs};
use crate::seal::{
    LogId, STREAM_HEADER_LEN, SealedStream, StreamId, StreamInfo, StreamReader, StreamWriter,
    Streams,
};
use crate::wal;

use choice::Current;
pub(super) use choice::{Doubts, in_snapshot, unless_short};
use file::SnapshotFile;
pub(super) use spare::SnapshotSpare;

mod choice;
mod file;
mod spare;

/// The name of the streams of snapshots.
pub(super) const STREAM: &str = "snapshot";
/// The length of a header, as a file offset.
const HEADER: u64 = 4096;
const _: () = assert!(STREAM_HEADER_LEN == 4096);

/// A writer for a new snapshot, either built locally or received from a peer. It takes plaintext.
///
/// Dropping the writer removes its file.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Store};
/// use std::io::Write;
///
/// use nodeseal::seal::{Era, LogId};
/// use nodeseal::store::{Change, Options};
///
/// # let dir = tempfile::tempdir()?;
/// # let me = Identity::new("prod", "m1")?;
/// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[])?;
/// let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
/// let last = LogId::new(7, Era::term(1));
/// let mut writer = store.write_snapshot()?;
/// writer.write_all(b"the state")?;
///
/// let mut change = Change::new();
/// change.purge(last);
/// store.install(writer.finish(last, b"")?, change)?;
/// assert_eq!(store.snapshot_at(), Some(last));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct SnapshotWriter {
    stream: Option<StreamWriter<SnapshotFile>>,
    file: Arc<dyn File>,
    temp: Temp,
}

/// A snapshot that was written, read back and made durable, but not installed.
///
/// Dropping it removes its file.
#[must_use = "install it"]
pub struct Snapshot {
    info: StreamInfo,
    header: SnapshotHeader,
    sealed: SealedStream,
    temp: Temp,
}

/// A seekable reader of a snapshot's plaintext.
pub type SnapshotReader = StreamReader<SnapshotFile>;

/// A file that is removed on drop unless it is kept.
struct Temp {
    store: Store,
    path: PathBuf,
    keep: bool,
}

impl Store {
    /// Starts writing a snapshot. The last entry that it covers is passed later, to
    /// [`SnapshotWriter::finish`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Io`], [`Error::Random`] or [`Error::Poisoned`].
    pub fn write_snapshot(&self) -> Result<SnapshotWriter> {
        self.inner.writable()?;
        let path = self.inner.temp();
        let file: Arc<dyn File> = names::create(&*self.inner.fs, &path)?.into();
        let temp = Temp { store: self.clone(), path, keep: false };
        let mut out = SnapshotFile::new(Arc::clone(&file), Box::new([0; STREAM_HEADER_LEN]));
        out.store = Arc::downgrade(&self.inner);
        let stream = Some(self.inner.streams.create(STREAM, out)?);
        Ok(SnapshotWriter { stream, file, temp })
    }

    /// Replaces the store's snapshot and applies `change` with it. Both are durable on return,
    /// after one sync of the log. The snapshot is then copied to its
    /// [spare](super::Options::snapshot_spare) if there is space.
    ///
    /// For a received snapshot, `change` purges up to the last entry that it covers, and appends
    /// any entries that already follow it.
    ///
    /// If the snapshot replaces the whole log, a crash or a full disk can leave it installed
    /// without the entries that follow it. No other partial result is possible.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::NotIncreasing`], and changes nothing, if the snapshot covers less than
    /// the previous one or less than was purged. Fails with [`Misuse::State`] if it belongs to
    /// another store. Otherwise fails like [`Store::apply`].
    pub fn install(&self, snapshot: Snapshot, change: Change) -> Result<()> {
        if !Arc::ptr_eq(&self.inner, &snapshot.temp.store.inner) {
            return Err(Misuse::State("the snapshot belongs to another store").into());
        }
        let installed = self.put_in_place(snapshot, change, None);
        installed.inspect_err(|e| self.inner.stats.failed(e))?;
        self.inner.fill_reserve();
        self.inner.make_spare();
        Ok(())
    }

    /// Like [`Store::install`], but leaves the spare to the caller. A copy replaces only the snapshot that it was made
    /// from.
    pub(super) fn put_in_place(
        &self,
        mut snapshot: Snapshot,
        mut change: Change,
        copy_of: Option<StreamId>,
    ) -> Result<()> {
        let inner = &*self.inner;
        inner.writable()?;
        let StreamInfo { id, at, .. } = snapshot.info;
        snapshot.temp.rename(inner.snapshot_path(id))?;
        inner.sync_dir()?;
        // Where the log ends before them, they need a state of their own.
        let replaced = {
            let committed = inner.view.seen().state.committed;
            let index = inner.index();
            (!index.holds(at) || change.heals(at, committed, &index)) && index.purged != at
        };
        let behind = if replaced { change.split_behind(at)? } else { None };
        let installed = Installed { id, at, header: snapshot.header.clone(), copy_of };
        let written = inner.write(change, Some(installed));
        // The log may reference the file even if the write fails.
        snapshot.temp.keep = written.is_ok() || inner.intact().is_err();
        let written = written?;
        inner.lacks_spare(id);
        let behind = behind.map_or(Ok(written), |entries| inner.write(entries, None));
        if behind.is_err() && inner.intact().is_err() {
            // The sync would only say that there was an error.
            return behind.map(drop);
        }
        inner.sync(*behind.as_ref().unwrap_or(&written))?;
        snapshot.sealed.durable();
        if let Err(error) = inner.copy_header() {
            inner.stats.failed(&error);
        }
        behind.map(drop)
    }

    /// Returns a reader for the installed snapshot, or `None` if there is none. The reader stays
    /// valid if the snapshot is replaced.
    ///
    /// It reads the [spare](super::Options::snapshot_spare) if the first file is missing or known to be damaged. A
    /// damaged chunk fails when it is read. If that damage came after the store was opened, reopen the store.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Missing`], [`Error::Corrupted`], [`Error::Unauthentic`],
    /// [`Error::UnknownDek`], [`Error::Exposed`] or [`Error::Io`], or with [`Error::Busy`] as described for
    /// [`Cursor::read`](super::Cursor::read).
    pub fn snapshot(&self) -> Result<Option<SnapshotReader>> {
        self.inner.snapshot().map_err(|error| self.inner.read_failed(error))
    }

    /// Names the file in an error from the reader of the snapshot `id`.
    pub(crate) fn in_snapshot(&self, id: StreamId, error: Error) -> Error {
        in_snapshot(error, &self.inner.snapshot_path(id))
    }

    pub(super) fn check_snapshot(&self, whole: bool) -> Result<()> {
        let inner = &self.inner;
        // Otherwise, damaged chunks do not keep a store from opening.
        if !whole && matches!(inner.current(), Ok(Some(it)) if inner.open_first(&it).is_ok()) {
            return Ok(());
        }
        let Some(mut reader) = self.snapshot()?.filter(|_| whole) else { return Ok(()) };
        let id = reader.info().id;
        reader.verify().map_err(|error| self.in_snapshot(id, error))
    }
}

impl SnapshotWriter {
    /// Finishes the snapshot, reads it back, and makes its file durable. `at` is the last entry
    /// that it covers, and `meta` is up to 3985 bytes of caller-defined data.
    ///
    /// # Errors
    ///
    /// Fails like [`StreamWriter::finish`], with [`Error::Unauthentic`] if the snapshot does not
    /// read back, or with [`Error::Io`].
    pub fn finish(self, at: LogId, meta: &[u8]) -> Result<Snapshot> {
        let (snapshot, mut reader) = self.end(at, meta)?;
        reader.verify()?;
        Ok(snapshot)
    }

    /// Ends the snapshot and makes its file durable. It must be read back before it is installed.
    pub(super) fn end(mut self, at: LogId, meta: &[u8]) -> Result<(Snapshot, SnapshotReader)> {
        let inner = Arc::clone(&self.temp.store.inner);
        inner.process.check()?;
        let stream = self.stream.take().ok_or(Misuse::State("the snapshot is finished"))?;
        let (file, sealed) = stream.finish(at, meta)?;
        file.write_at(&mark(&inner.name), 0).map_err(|e| Error::io("write", &self.temp.path, e))?;
        let SnapshotFile { file, header, .. } = file;
        file.at(&self.temp.path).sync()?;
        let reader = inner.open_snapshot(file, header.clone())?;
        let info = reader.info().clone();
        Ok((Snapshot { info, header, sealed, temp: self.temp }, reader))
    }

    /// Adds plaintext.
    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<()> {
        let ended = Misuse::State("the snapshot is finished");
        self.stream.as_mut().ok_or(ended)?.put(bytes).map_err(|error| match error {
            Error::Stream(source) => Error::io("write", &self.temp.path, source),
            other => other,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.temp.path
    }

    /// Makes what was written durable, so that the end has less to do.
    pub(super) fn sync(&self) -> Result<()> {
        self.file.at(&self.temp.path).sync_data()
    }

    fn stream(&mut self) -> io::Result<&mut StreamWriter<SnapshotFile>> {
        self.stream.as_mut().ok_or_else(|| io::Error::other("the snapshot is finished"))
    }
}

impl Snapshot {
    /// Returns the information in the snapshot's header.
    #[must_use]
    pub const fn info(&self) -> &StreamInfo {
        &self.info
    }

    /// Opens the snapshot for reading before it is installed.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::snapshot`].
    pub fn reader(&self) -> Result<SnapshotReader> {
        let inner = &self.temp.store.inner;
        let path = &self.temp.path;
        let file = inner.fs.at(path).open_read()?;
        inner.open_snapshot(file.into(), self.header.clone())
    }
}

impl Inner {
    pub(super) fn snapshot_path(&self, id: StreamId) -> PathBuf {
        self.dir.join(format!("{id}.snap"))
    }

    /// Opens the snapshot that is installed. The caller must not hold the writer's lock.
    pub(super) fn snapshot(&self) -> Result<Option<SnapshotReader>> {
        loop {
            let Some(current) = self.current()? else { return Ok(None) };
            let first = (!self.doubts.has(current.id)).then(|| self.open_first(&current));
            let opened = first.and_then(Result::ok).map_or_else(|| self.open_best(&current), Ok);
            let same = |now: &Arc<SnapshotHeader>| Arc::ptr_eq(now, &current.header);
            match opened {
                // Replaced or re-sealed meanwhile, the old file or DEK is gone.
                Err(Error::Missing(_) | Error::UnknownDek(_))
                    if !self.view.seen().header.as_ref().is_some_and(same) => {}
                opened => return opened.map(Some),
            }
        }
    }

    fn open_first(&self, current: &Current) -> Result<SnapshotReader> {
        self.open_installed(current, &self.snapshot_path(current.id))
    }

    fn open_installed(&self, current: &Current, path: &Path) -> Result<SnapshotReader> {
        let (id, at, header) = (current.id, current.at, SnapshotHeader::clone(&current.header));
        let file = self.fs.at(path).open_read()?;
        let reader = self.open_snapshot(file.into(), header).map_err(|e| e.in_file(path))?;
        let found = reader.info();
        if found.id != id {
            let (found, expected) = (found.at.index, at.index);
            return Err(Error::rolled_back("snapshot", found, expected));
        }
        if found.at != at {
            // The state may be under a better DEK than the header.
            return Err(Error::corrupted("the snapshot does not match the log").in_file(path));
        }
        Ok(reader)
    }

    /// Removes files of snapshots that were replaced, and those of snapshots that were never installed.
    pub(super) fn remove_old_snapshots(&self) -> Result<()> {
        let current = self.view.seen().state.snapshot.map(|id| self.snapshot_path(id));
        for file in wal::list(&*self.fs, &self.dir)?.1 {
            if names::is_snapshot(&file)
                && current.as_ref().is_none_or(|path| *path != file && names::spare(path) != file)
                && is_marked(&*self.fs, &file, &self.name, false)?
            {
                fs::remove_if_there(&*self.fs, &file)?;
            }
        }
        Ok(())
    }

    fn open_snapshot(&self, file: Arc<dyn File>, header: SnapshotHeader) -> Result<SnapshotReader> {
        open_stream(&self.streams, file, header)
    }
}

/// Opens a snapshot's file, of which the header comes from the log.
pub(super) fn open_stream(
    streams: &Streams,
    file: Arc<dyn File>,
    header: SnapshotHeader,
) -> Result<SnapshotReader> {
    streams.open(STREAM, SnapshotFile::new(file, header))
}

/// Returns the marker that begins each snapshot file of the log `name`.
fn mark(name: &str) -> Vec<u8> {
    format!("nodeseal snapshot 1\n{name}\n").into_bytes()
}

/// Returns `true` if a file is a snapshot of the log `name`. With `padded`, the zeros after the marker count too.
pub(super) fn is_marked(fs: &dyn Fs, path: &Path, name: &str, padded: bool) -> Result<bool> {
    let file = fs.at(path).open_read()?;
    let mut expected = mark(name);
    if padded {
        expected.resize(STREAM_HEADER_LEN, 0);
    }
    let mut found = vec![0; expected.len()];
    match read_exact(&*file, path, 0, &mut found) {
        Ok(()) => Ok(found == expected),
        Err(Error::Corrupted { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream()?.flush()
    }
}

impl Temp {
    fn rename(&mut self, path: PathBuf) -> Result<()> {
        self.store.inner.fs.rename(&self.path, &path).map_err(|e| Error::io("rename", &path, e))?;
        self.path = path;
        Ok(())
    }
}

impl Drop for Temp {
    fn drop(&mut self) {
        // In a forked child the file is the parent's.
        if !self.keep && self.store.inner.process.is_current() {
            // If this fails, the next open removes it.
            let _ = self.store.inner.fs.remove(&self.path);
        }
    }
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").field("file", &self.temp.path).finish_non_exhaustive()
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("info", &self.info).finish_non_exhaustive()
    }
}
