//! The spare: a second file with the same bytes as the snapshot's.
//!
//! No state refers to it. It is copied after the snapshot is installed, and is given up if anything else needs its
//! space, so it never makes a call fail.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::choice::unless_short;
use crate::error::{Error, Result};
use crate::fs::{self, File, Fs};
use crate::process::Process;
use crate::seal::{STREAM_HEADER_LEN, StreamId};
use crate::store::format::SnapshotHeader;
use crate::store::read::read_exact;
use crate::store::{Inner, names};

/// The number of bytes copied at a time, and between two syncs if no rotation sets that.
const BLOCK: u64 = 64 << 10;
const PIECE: u64 = 16 << 20;

/// The work on a store's spare. Its lock comes after the writer's, and before that of the directory.
pub(in crate::store) struct SnapshotSpare {
    pub(in crate::store) is_wanted: bool,
    work: Mutex<Work>,
}

#[derive(Default)]
struct Work {
    /// The snapshot that lacks its spare.
    due: Option<StreamId>,
    copy: Option<Copying>,
    /// A copy has failed, and may have filled the disk until then.
    has_failed: bool,
}

/// An unfinished copy. Dropping it removes its file.
struct Copying {
    id: StreamId,
    from: Box<dyn File>,
    to: Box<dyn File>,
    temp: PathBuf,
    at: u64,
    len: u64,
    fs: Arc<dyn Fs>,
    process: Process,
}

impl SnapshotSpare {
    pub(in crate::store) fn new(is_wanted: bool) -> Self {
        Self { is_wanted, work: Mutex::default() }
    }

    fn work(&self) -> MutexGuard<'_, Work> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// Notes that the snapshot `id`, whose file is intact, has no spare, unless it was replaced meanwhile.
    pub(super) fn lacks_spare(&self, id: StreamId) {
        let mut work = self.snapshot_spare.work();
        if self.snapshot_spare.is_wanted && self.view.seen().state.snapshot == Some(id) {
            work.due = Some(id);
        }
    }

    /// Checks both files while the store opens, and with `repair` replaces a bad one. A lost snapshot is no error here.
    pub(in crate::store) fn mend_snapshot(&self, repair: bool) -> Result<()> {
        let Ok(Some(current)) = self.current() else { return Ok(()) };
        if !self.snapshot_spare.is_wanted {
            return Ok(());
        }
        let chosen = unless_short(self.choose(&current, self.listed_hash(&current)))?;
        if repair && chosen.is_ok() && self.copy_header().is_err() {
            self.intact()?;
        }
        let (Ok((good, false)), true) = (chosen, repair) else { return Ok(()) };
        let path = self.snapshot_path(current.id);
        if good.path == path {
            // Its space may be needed for the new one.
            let _ = self.fs.remove(&names::spare(&path));
        } else if self.fs.rename(&good.path, &path).is_ok() {
            // Unlike a copy, that works on a full disk.
            self.sync_dir()?;
            self.doubts.set(current.id, false);
        } else {
            return Ok(());
        }
        self.lacks_spare(current.id);
        self.make_spare();
        self.intact()
    }

    /// Copies the snapshot's header out of the log, if there is space, and returns it. Any other copy is durably gone.
    pub(in crate::store) fn copy_header(&self) -> Result<Option<Arc<SnapshotHeader>>> {
        // Taken first, so that an older header never replaces a newer one.
        let _work = self.snapshot_spare.work();
        self.intact()?;
        let header = self.view.seen().header.clone().filter(|_| self.snapshot_spare.is_wanted);
        let path = self.dir.join(names::HEADER);
        let is_current = match unless_short(fs::read(&*self.fs, &path, STREAM_HEADER_LEN))? {
            Ok(found) => header.as_ref().is_some_and(|header| found[..] == header[..]),
            Err(error) => header.is_none() && matches!(error, Error::Missing(_)),
        };
        if is_current {
            return Ok(header);
        }
        fs::remove_if_there(&*self.fs, &path)?;
        if let Some(header) = &header {
            let written = names::create(&*self.fs, &path).and_then(|file| {
                file.at(&path).write_all_at(&header[..], 0)?;
                file.at(&path).sync()
            });
            if let Err(error) = written {
                self.stats.failed(&error);
            }
        }
        self.sync_dir().map(|()| header)
    }

    /// Makes the spare if it is missing, and if there is space.
    pub(super) fn make_spare(&self) {
        if self.begin_spare() {
            while self.advance_spare(PIECE).is_some() {}
        }
    }

    /// Begins to copy the snapshot if it lacks its spare. Returns `true` if a copy is under way.
    pub(in crate::store) fn begin_spare(&self) -> bool {
        let mut work = self.snapshot_spare.work();
        let installed = self.view.seen().state.snapshot;
        let Some(id) = work.due.filter(|id| installed == Some(*id)) else { return false };
        if work.copy.as_ref().is_none_or(|copy| copy.id != id) {
            work.copy = self.open_copy(id).inspect_err(|error| self.stats.failed(error)).ok();
        }
        work.copy.is_some()
    }

    fn open_copy(&self, id: StreamId) -> Result<Copying> {
        let (path, temp) = (self.snapshot_path(id), self.temp());
        let from = self.fs.at(&path).open_read()?;
        // Through a link, the owner of the directory could make root copy any file.
        let ids = from.id().and_then(|opened| Ok(opened.zip(self.fs.id_of(&path)?)));
        if ids.map_err(|e| Error::io("open", &path, e))?.is_some_and(|(one, other)| one != other) {
            return Err(Error::io("open", &path, io::ErrorKind::InvalidInput.into()));
        }
        let len = from.at(&path).len()?;
        let to = names::create(&*self.fs, &temp)?;
        let (fs, process) = (Arc::clone(&self.fs), Process::current());
        Ok(Copying { id, from, to, temp, at: 0, len, fs, process })
    }

    /// Copies `budget` bytes, or one block if that is more. Returns how many it copied and how many are left, or `None`
    /// if the copy has ended or failed.
    pub(in crate::store) fn advance_spare(&self, budget: u64) -> Option<(u64, u64)> {
        let mut work = self.snapshot_spare.work();
        let mut copy = work.copy.take()?;
        let from = copy.at;
        let copied = self.copy_more(&mut copy, budget).inspect_err(|e| self.stats.failed(e));
        work.has_failed = copied.is_err();
        copied.ok()?;
        let progress = (copy.at - from, copy.len - copy.at);
        if copy.at < copy.len {
            work.copy = Some(copy);
        } else {
            work.due.take_if(|id| *id == copy.id);
        }
        Some(progress)
    }

    fn copy_more(&self, copy: &mut Copying, budget: u64) -> Result<()> {
        let path = self.snapshot_path(copy.id);
        let end = copy.len.min(copy.at.saturating_add(budget.max(BLOCK)));
        let mut block = Vec::new();
        while copy.at < end {
            let count = (end - copy.at).min(BLOCK);
            block.resize(usize::try_from(count).unwrap_or(0), 0);
            read_exact(&*copy.from, &path, copy.at, &mut block)?;
            copy.to.at(&copy.temp).write_all_at(&block, copy.at)?;
            copy.at += count;
        }
        copy.to.at(&copy.temp).sync()?;
        if copy.at < copy.len {
            return Ok(());
        }
        self.fs.at(&copy.temp).rename(&names::spare(&path))?;
        self.sync_dir()
    }

    /// Frees the spare's space, unless it is the only intact file. Returns `true` if a write that found the disk full
    /// is worth repeating.
    pub(in crate::store) fn give_up_spare(&self) -> bool {
        let mut work = self.snapshot_spare.work();
        if work.copy.take().is_some() || core::mem::take(&mut work.has_failed) {
            return true;
        }
        let Ok(Some(current)) = self.current() else { return false };
        let (id, path) = (current.id, self.snapshot_path(current.id));
        if !self.snapshot_spare.is_wanted || work.due == Some(id) || self.doubts.has(id) {
            return false;
        }
        if self.check(&current, &path, None).is_err() {
            self.doubts.set(id, true);
            return false;
        }
        work.due = Some(id);
        self.fs.remove(&names::spare(&path)).is_ok()
    }

    /// Removes the files of a snapshot that was replaced.
    pub(in crate::store) fn remove_snapshot(&self, id: StreamId) -> Result<()> {
        let mut work = self.snapshot_spare.work();
        work.copy.take_if(|copy| copy.id == id);
        let path = self.snapshot_path(id);
        // In this order, a reader in another process does not take the first file for lost.
        let spare = fs::remove_if_there(&*self.fs, &names::spare(&path));
        fs::remove_if_there(&*self.fs, &path).and(spare)
    }
}

impl Drop for Copying {
    fn drop(&mut self) {
        // In a forked child the file is the parent's.
        if self.process.is_current() {
            // It may have become the spare. If this fails otherwise, the next open removes it.
            let _ = self.fs.remove(&self.temp);
        }
    }
}
