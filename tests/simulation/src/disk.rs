//! A node's disk: a `SimFs` with a size, a latency and faults.

mod files;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

use node::Id;
use nodeseal::fs::{Fault, Fs, Loss, SimFs};

use crate::life::{self, End};
use crate::report::{self, Trace, count};
use crate::runtime::{FOREVER, below, choose, lock, micros, millis, now, up_to, work_up_to};
use crate::settings::{Break, is_broken, settings};

const BLOCK: u64 = 4096;
/// The free space of a disk without a limit.
const PLENTY: u64 = 1 << 40;
const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;

/// One process's view of a disk. The next process gets another `fs`, and the same state.
#[derive(Debug, Clone)]
pub struct Disk {
    id: Id,
    pub fs: SimFs,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
pub struct State {
    pub faults: Faults,
    /// What the current process has met.
    pub suffered: Suffered,

    has_no_power: bool,
}

#[derive(Debug, Default)]
pub struct Faults {
    pub space: Space,
    pub sync_delay: Duration,
    pub lacks_descriptors_until: Duration,
    /// Every operation waits, as on a frozen file system.
    pub hangs: bool,
    /// The number of changes before one fails with `EIO`.
    pub io_error_after: Option<u64>,
    pub power_cut: Option<PlannedCut>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub enum Space {
    #[default]
    Plenty,
    /// The disk has this size.
    Limited(u64),
    /// Another program takes whatever is freed.
    Hogged,
}

/// A power cut just before a change on the disk.
#[derive(Debug, Clone, Copy)]
pub struct PlannedCut {
    /// Only changes of this kind and of the later kinds count.
    pub counts: Change,
    pub after: u64,
    pub down: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub enum Change {
    Bytes,
    Name,
    /// A name in the directory of the keys.
    KeyName,
}

#[derive(Debug, Default, Clone, Copy)]
pub struct Suffered {
    pub io_error: bool,
    pub no_space: bool,
    pub no_descriptor: bool,
    /// One of those shortages has hit the audit file or the key file, which a rekeying writes.
    pub shortage_in_keys_or_audit: bool,
}

impl Suffered {
    pub fn any(self) -> bool {
        self.io_error || self.no_space || self.no_descriptor
    }
}

impl Disk {
    pub fn new(id: Id) -> Self {
        Self { id, fs: SimFs::new(), state: Arc::default() }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn suffered(&self) -> Suffered {
        self.state().suffered
    }

    /// Returns the disk as the next process finds it.
    pub fn after(&self, end: End) -> Self {
        let fs = match end {
            End::PowerCut(loss) => self.fs.after_power_cut(loss, below(1 << 30) as u64),
            End::Kill | End::Stop => self.fs.after_kill(),
        };
        let mut state = self.state();
        (state.suffered, state.has_no_power) = (Suffered::default(), false);
        Self { fs, ..self.clone() }
    }

    /// Returns what is durable at this moment.
    pub fn durable_image(&self) -> SimFs {
        self.fs.after_power_cut(Loss::Dropped, 0)
    }

    pub fn is_healthy(&self) -> bool {
        let State { faults, suffered, .. } = &*self.state();
        faults.space == Space::Plenty
            && faults.sync_delay.is_zero()
            && faults.lacks_descriptors_until <= now()
            && !faults.hangs
            && !suffered.io_error
    }

    /// Makes the disk so small that only `room` bytes are free.
    pub fn leave_room(&self, room: u64) {
        let size = self.used() + room;
        self.state().faults.space = Space::Limited(size);
    }

    /// Returns the log's files, with their lengths.
    pub fn segments(&self) -> BTreeMap<PathBuf, u64> {
        let paths = self.fs.paths().into_iter().filter(|path| is_segment(path));
        paths.map(|path| (path.clone(), self.len_of(&path))).collect()
    }

    pub fn log_size(&self) -> u64 {
        self.segments().values().sum()
    }

    pub fn snapshot_size(&self) -> u64 {
        let paths = self.fs.paths();
        let snapshots = paths.iter().filter(|path| path.extension().is_some_and(|it| it == "snap"));
        snapshots.map(|path| self.len_of(path)).max().unwrap_or(0)
    }

    fn used(&self) -> u64 {
        self.fs.paths().iter().map(|path| in_blocks(self.len_of(path))).sum()
    }

    fn len_of(&self, path: &Path) -> u64 {
        self.fs.open_read(path).and_then(|file| file.len()).unwrap_or(0)
    }

    fn free(&self) -> u64 {
        let space = self.state().faults.space;
        match space {
            Space::Plenty => PLENTY,
            Space::Limited(size) => size.saturating_sub(self.used()),
            Space::Hogged => 0,
        }
    }

    fn reported_free(&self) -> u64 {
        if settings().has_quota { PLENTY } else { self.free() }
    }

    /// Comes before each operation.
    fn respond(&self) {
        while self.state().faults.hangs {
            sleep(millis(100));
        }
    }

    /// Comes before each change, and lets the planned faults happen.
    fn before(&self, change: Change, what: &str, path: &Path) {
        self.respond();
        if self.is_power_cut_due(change) {
            trace!("m{} loses power before: {what} {}", self.id, path.display());
        }
        if self.state().has_no_power {
            sleep(FOREVER);
        }
        if change > Change::Bytes {
            report::trace(Trace::Files, format_args!("m{} {what} {}", self.id, path.display()));
            work_up_to(micros(200));
        }
    }

    fn is_power_cut_due(&self, change: Change) -> bool {
        let mut state = self.state();
        let Some(cut) = state.faults.power_cut.filter(|cut| change >= cut.counts) else {
            return false;
        };
        state.faults.power_cut = cut.after.checked_sub(1).map(|after| PlannedCut { after, ..cut });
        state.has_no_power |= cut.after == 0;
        drop(state);
        if cut.after == 0 {
            life::order(self.id, End::PowerCut(choose(Loss::ALL)), cut.down);
        }
        cut.after == 0
    }

    /// Makes a change, unless `EIO` is due. `SimFs` decides what that error leaves behind.
    fn change<T>(&self, path: &Path, change: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state();
        let left = state.faults.io_error_after;
        state.faults.io_error_after = left.and_then(|left| left.checked_sub(1));
        state.suffered.io_error |= left == Some(0);
        drop(state);
        if left == Some(0) {
            trace!("m{} gets EIO at {}", self.id, path.display());
            count("I/O errors");
            self.fs.inject(0, Fault::Broken);
        }
        change()
    }

    fn change_name<T>(
        &self,
        what: &str,
        path: &Path,
        change: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        self.before(if is_among_keys(path) { Change::KeyName } else { Change::Name }, what, path);
        self.change(path, change)
    }

    fn sync(&self, path: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let time = micros(200) + up_to(millis(3)) + self.state().faults.sync_delay;
        sleep(time / 2);
        self.before(Change::Bytes, "sync", path);
        let result =
            if is_broken(Break::DiskSkipsSyncs) { Ok(()) } else { self.change(path, sync) };
        sleep(time / 2);
        result
    }

    fn take_descriptor(&self, path: &Path) -> io::Result<()> {
        self.respond();
        if self.state().faults.lacks_descriptors_until > now() {
            return Err(self.shortage(EMFILE, path));
        }
        Ok(())
    }

    fn shortage(&self, code: i32, path: &Path) -> io::Error {
        let error = io::Error::from_raw_os_error(code);
        report::trace(Trace::Files, format_args!("m{} {}: {error}", self.id, path.display()));
        let suffered = &mut self.state().suffered;
        suffered.no_space |= code == ENOSPC;
        suffered.no_descriptor |= code == EMFILE;
        suffered.shortage_in_keys_or_audit |=
            is_among_keys(path) || path.to_string_lossy().contains("audit");
        error
    }
}

fn in_blocks(len: u64) -> u64 {
    len.next_multiple_of(BLOCK)
}

pub fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "wal")
}

pub fn is_among_keys(path: &Path) -> bool {
    path.iter().any(|name| name == "keys")
}
