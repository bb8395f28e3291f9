//! Simulates intermittent shortages of disk space or file descriptors.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use nodeseal::Error;
use nodeseal_testkit::tmpfs::Tmpfs;
use nodeseal_testkit::workload::Draw;
use tempfile::TempDir;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lacks {
    Nothing,
    Room,
    Descriptors,
}

impl Lacks {
    pub(crate) fn named(name: &str) -> Self {
        let all = [Self::Nothing, Self::Room, Self::Descriptors];
        all.into_iter().find(|one| format!("{one:?}") == name).unwrap()
    }

    /// The number of files that the process may have open.
    pub(crate) const fn descriptors(self) -> &'static str {
        if matches!(self, Self::Descriptors) { "100" } else { "1000" }
    }

    /// Takes it, and gives it back, until the process ends.
    pub(crate) fn take(self, dir: &Path, draw: Draw) {
        match self {
            Self::Nothing => {}
            Self::Room => fill(dir, draw),
            Self::Descriptors => open_all(draw),
        }
    }
}

/// Reports whether an error says that there was no room or no descriptor, and that nothing was changed.
pub(crate) fn is_short(error: &Error) -> bool {
    match error {
        Error::Io { source, .. } | Error::Stream(source) => {
            let full = source.kind() == std::io::ErrorKind::StorageFull;
            full || source.raw_os_error() == Some(libc::EMFILE)
        }
        Error::Unrecorded { source, .. } => is_short(source),
        _ => false,
    }
}

pub(crate) fn pause(draw: &mut Draw, most: u64) {
    thread::sleep(Duration::from_micros(draw.below(most * 1000)));
}

/// The separate locations of the stores and the keys.
pub(crate) enum Disk {
    Usual(TempDir),
    Small { stores: Tmpfs, _keys: Tmpfs },
}

impl Disk {
    pub(crate) fn new(lacks: Lacks) -> Self {
        if lacks != Lacks::Room {
            return Self::Usual(tempfile::tempdir().unwrap());
        }
        let (stores, keys) = (Tmpfs::with_size(8), Tmpfs::with_size(1));
        std::os::unix::fs::symlink(keys.path(), stores.path().join("keys")).unwrap();
        Self::Small { stores, _keys: keys }
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Usual(dir) => dir.path(),
            Self::Small { stores, .. } => stores.path(),
        }
    }
}

fn fillers(dir: &Path) -> [PathBuf; 2] {
    [dir.join("filler"), dir.join("keys").join("filler")]
}

/// Removes what a process that was killed had filled the disk with.
pub(crate) fn make_room(dir: &Path) {
    fillers(dir).iter().for_each(|filler| drop(fs::remove_file(filler)));
}

/// Takes all room of the stores, or of the keys.
fn fill(dir: &Path, mut draw: Draw) {
    let [stores, keys] = fillers(dir);
    loop {
        pause(&mut draw, 40);
        let filler = if draw.below(3) == 0 { &keys } else { &stores };
        let Ok(mut file) = File::create(filler) else { continue };
        let block = vec![1; 1 << (8 + draw.below(9))];
        while file.write_all(&block).is_ok() {}
        pause(&mut draw, 40);
        make_room(dir);
    }
}

/// Opens all files that the process may have open, but for a few.
fn open_all(mut draw: Draw) {
    let mut files = Vec::new();
    loop {
        pause(&mut draw, 30);
        while let Ok(file) = File::open("/dev/null") {
            files.push(file);
        }
        let few = usize::try_from(draw.below(4)).unwrap();
        files.truncate(files.len().saturating_sub(few));
        pause(&mut draw, 4);
        files.clear();
    }
}
