//! Preallocation of the next segment. Its file is created, zero-filled and synced in advance, so
//! the append that rolls a segment does not wait for block allocation.
//!
//! A background thread starts once the current segment is half full. If it is late, the append
//! creates the file itself. When the disk fills up, the file is removed to make space for current
//! appends.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::Inner;
use super::log_writer::LogWriter;
use super::names;
use crate::error::{Error, Misuse, Result};
use crate::fs::{self, File, Fs};
use crate::length::wide;
use crate::process::Process;
use crate::seal::STREAM_HEADER_LEN;
use crate::threads::Threads;
use crate::wal::RESERVE;

/// The number of bytes written and synced at once. An append's sync may have to wait for one piece.
const PIECE: u64 = 128 << 10;
/// The file's temporary name.
const FILE: &str = "store.next.tmp";

/// A file of zeros, under a temporary name.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) file: Arc<dyn File>,
    pub(super) temp: PathBuf,
    pub(super) allocated: u64,
}

pub(super) struct Next {
    place: Arc<Handoff>,
    /// A thread may make the file.
    ahead: bool,
    /// The process that has the threads: a forked child does not.
    process: Process,
}

/// The state shared by the background thread and the writer.
struct Handoff {
    fs: Arc<dyn Fs>,
    temp: PathBuf,
    size: u64,
    shared: Mutex<Shared>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Shared {
    state: Readiness,
    /// The thread is working on the file.
    busy: bool,
    /// The length at which the thread stops.
    enough: u64,
}

#[derive(Debug, Default)]
enum Readiness {
    #[default]
    Unwanted,
    Wanted,
    Ready(Prepared),
    /// The disk was full. There is no retry until the current segment is rolled.
    Refused,
    Closed,
}

impl Next {
    /// Creates the state for segments of `size` bytes in `dir`. `ahead` enables background
    /// preparation.
    pub(super) fn new(fs: Arc<dyn Fs>, dir: &Path, size: u64, ahead: bool) -> Self {
        let (shared, changed) = (Mutex::default(), Condvar::new());
        let place = Arc::new(Handoff { fs, temp: dir.join(FILE), size, shared, changed });
        Self { place, ahead, process: Process::current() }
    }

    /// Requests a file, if there is none and a thread can create it.
    pub(super) fn want(&self, threads: &Threads) {
        let mut shared = self.place.shared();
        if self.ahead && matches!(shared.state, Readiness::Unwanted) {
            shared.state = Readiness::Wanted;
            drop(shared);
            let place = Arc::clone(&self.place);
            threads.run(Box::new(move || place.serve()));
        }
    }

    /// Returns the file, if it is ready.
    pub(super) fn take(&self) -> Option<Prepared> {
        let mut shared = self.place.shared();
        match core::mem::take(&mut shared.state) {
            Readiness::Ready(prepared) => Some(prepared),
            Readiness::Refused => None,
            other => {
                shared.state = other;
                None
            }
        }
    }

    /// Frees the file's space, even if it is still being created. Returns `false` if there was no
    /// file whose space a failed write could have lacked.
    pub(super) fn give_back(&self) -> bool {
        let mut shared = self.place.shared();
        match core::mem::replace(&mut shared.state, Readiness::Refused) {
            Readiness::Ready(prepared) => empty(&*prepared.file),
            // A refused file may have filled the disk until a moment ago, or may still be on its way out.
            Readiness::Wanted | Readiness::Refused => {
                while shared.busy {
                    let waited = self.place.changed.wait(shared);
                    shared = waited.unwrap_or_else(PoisonError::into_inner);
                }
            }
            other => {
                shared.state = other;
                return false;
            }
        }
        // If it fails, the append finds as little space as before. A second caller waits for it at the lock.
        let _ = self.place.fs.remove(&self.place.temp);
        drop(shared);
        true
    }

    /// Makes sure that there is a file, with room for `least` bytes if it has to be made now.
    ///
    /// # Errors
    ///
    /// Returns any I/O error, and leaves no file behind.
    pub(super) fn ready(&self, least: u64) -> Result<()> {
        let mut shared = self.place.shared();
        while shared.busy {
            // The caller holds up all appends, so the thread stops early. The file keeps the space that it has.
            shared.enough = least;
            shared = self.place.changed.wait(shared).unwrap_or_else(PoisonError::into_inner);
        }
        if !matches!(shared.state, Readiness::Ready(_)) {
            shared.state = Readiness::Ready(self.place.make(|| Some(least))?);
        }
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.place.shared().state, Readiness::Ready(_))
    }

    /// Makes the file now, as the thread would.
    #[cfg(test)]
    pub(super) fn prepare(&self) -> Result<()> {
        self.ready(self.place.size)
    }
}

impl Inner {
    pub(super) fn want_next(&self) {
        if let Some(next) = &self.next {
            next.want(&self.keyring.shared().pools().segments);
        }
    }

    /// Makes sure that the next segment can be begun, whatever else fills the disk.
    pub(super) fn make_room_for_next(&self, writer: &LogWriter) -> Result<()> {
        let Some(next) = &self.next else { return Ok(()) };
        next.ready(self.room_for_next(writer))
    }

    /// Returns the bytes that it takes to begin the next segment.
    pub(super) fn room_for_next(&self, writer: &LogWriter) -> u64 {
        let meta = writer.meta.iter().map(|(name, value)| name.len() + value.len() + 8);
        let listed = self.index().segments.len() * 128;
        let head = meta.sum::<usize>() + listed + 2 * STREAM_HEADER_LEN;
        wide(head).saturating_add(2 * RESERVE)
    }

    pub(super) fn take_next(&self) -> Option<Prepared> {
        self.next.as_ref()?.take()
    }

    /// Like [`Next::give_back`], and gives up the snapshot's spare too.
    pub(super) fn give_back(&self) -> bool {
        self.next.as_ref().is_some_and(|next| next.give_back() | self.give_up_spare())
    }

    /// Runs `seal`, and once more with the next segment's space if the keyring had none to reserve uses of its DEK.
    pub(super) fn with_room<T>(&self, mut seal: impl FnMut() -> Result<T>) -> Result<T> {
        match seal() {
            Err(Error::Io { source, .. }) if fs::is_full(&source) && self.give_back() => seal(),
            sealed => sealed,
        }
    }
}

impl Handoff {
    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the file, if it is still wanted.
    fn serve(&self) {
        let mut shared = self.shared();
        // An earlier job may still be working on it.
        if shared.busy || !matches!(shared.state, Readiness::Wanted) {
            return;
        }
        (shared.busy, shared.enough) = (true, self.size);
        drop(shared);
        let wanted = || {
            let shared = self.shared();
            matches!(shared.state, Readiness::Wanted).then_some(shared.enough)
        };
        // A panic in the file system must not keep the store from closing.
        let made = catch_unwind(AssertUnwindSafe(|| self.make(wanted)));
        let made = made.unwrap_or(Err(Error::Poisoned));
        shared = self.shared();
        shared.busy = false;
        match (made, &shared.state) {
            (Ok(prepared), Readiness::Wanted) => shared.state = Readiness::Ready(prepared),
            // The append that needs the file will hit the same error and report it.
            (Err(_), Readiness::Wanted) => shared.state = Readiness::Refused,
            (Ok(unwanted), _) => empty(&*unwanted.file),
            _ => {}
        }
        self.changed.notify_all();
    }

    /// Makes a file of the length that `wanted` returns before each piece, and gives up if it returns `None`.
    fn make(&self, wanted: impl Fn() -> Option<u64>) -> Result<Prepared> {
        let filled = self.fill(wanted);
        if filled.is_err() {
            // Free the space in case the disk is full.
            let _ = self.fs.remove(&self.temp);
        }
        filled
    }

    fn fill(&self, wanted: impl Fn() -> Option<u64>) -> Result<Prepared> {
        let (fs, temp) = (&*self.fs, &self.temp);
        fs::remove_if_there(fs, temp)?;
        let file: Arc<dyn File> = names::create(fs, temp)?.into();
        let allocated = self.grow(&*file, wanted).inspect_err(|_| empty(&*file))?;
        Ok(Prepared { file, temp: temp.clone(), allocated })
    }

    fn grow(&self, file: &dyn File, wanted: impl Fn() -> Option<u64>) -> Result<u64> {
        let (temp, mut allocated) = (&self.temp, 0);
        loop {
            let size = wanted().ok_or(Misuse::State("the prepared segment is no longer needed"))?;
            if allocated >= size {
                return Ok(allocated);
            }
            allocated = size.min(allocated + PIECE);
            file.at(temp).allocate(allocated)?;
            file.at(temp).sync()?;
        }
    }
}

/// Frees a file's space before its removal. That alone frees nothing while a child process, which another thread is just
/// starting, has the file open too.
fn empty(file: &dyn File) {
    let _ = file.set_len(0);
}

impl Drop for Next {
    fn drop(&mut self) {
        // In a forked child the file is the parent's, and the state may be locked for good.
        if !self.process.is_current() {
            return;
        }
        let mut shared = self.place.shared();
        let before = core::mem::replace(&mut shared.state, Readiness::Closed);
        // The directory's lock is released after this: nothing is written without it.
        while shared.busy {
            shared = self.place.changed.wait(shared).unwrap_or_else(PoisonError::into_inner);
        }
        drop(shared);
        // If this fails, the next open removes it.
        if !matches!(before, Readiness::Unwanted | Readiness::Refused) {
            let _ = self.place.fs.remove(&self.place.temp);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::SimFs;

    #[test]
    fn a_job_that_runs_after_the_store_was_closed_leaves_the_directory_alone() {
        let disk = SimFs::new();
        let place = Arc::clone(&Next::new(Arc::new(disk.clone()), Path::new("/"), 64, true).place);
        disk.write_file(&place.temp, b"the next opener's").unwrap();
        place.serve();
        assert_eq!(disk.read_file(&place.temp).unwrap(), b"the next opener's");
    }
}
