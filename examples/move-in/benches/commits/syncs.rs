//! The real file system, whose fsyncs are counted, and can be replaced with a pause of 2 ms.

use std::ffi::OsString;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

use nodeseal::fs::{Dir, File, FileId, Fs, Lock, RealFs};
use redb::StorageBackend;
use redb::backends::FileBackend;

static COUNT: AtomicU64 = AtomicU64::new(0);
static IS_MODELED: AtomicBool = AtomicBool::new(false);

pub fn count() -> u64 {
    COUNT.load(Ordering::Relaxed)
}

pub fn model(is_modeled: bool) {
    IS_MODELED.store(is_modeled, Ordering::Relaxed);
}

pub fn sync(real: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    COUNT.fetch_add(1, Ordering::Relaxed);
    if !IS_MODELED.load(Ordering::Relaxed) {
        return real();
    }
    thread::sleep(Duration::from_millis(2));
    Ok(())
}

#[derive(Debug)]
pub struct Counted<T>(pub T);

/// Passes methods on, including those with a default, which would spare the store some system calls.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> io::Result<$result> {
            self.0.$name($($argument),*)
        })*
    };
}

impl Fs for Counted<RealFs> {
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Counted(self.0.create_new(path)?)))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Counted(self.0.open_read(path)?)))
    }

    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Counted(self.0.open_write(path)?)))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        sync(|| self.0.sync_dir(dir))
    }

    forward! {
        rename(from: &Path, to: &Path) -> ();
        hard_link(from: &Path, to: &Path) -> ();
        remove(path: &Path) -> ();
        create_dir(dir: &Path) -> ();
        remove_dir(dir: &Path) -> ();
        list(dir: &Path) -> Vec<OsString>;
        list_special(dir: &Path) -> Vec<OsString>;
        try_lock(path: &Path) -> Option<Box<dyn Lock>>;
        try_lock_shared(path: &Path) -> Option<Box<dyn Lock>>;
        try_lock_open(path: &Path) -> Option<Box<dyn Lock>>;
        id_of(path: &Path) -> Option<FileId>;
        owner_of(path: &Path) -> Option<(u32, u32)>;
        is_symlink(path: &Path) -> bool;
        open_dir(dir: &Path) -> Option<Box<dyn Dir>>;
    }
}

impl File for Counted<Box<dyn File>> {
    fn sync(&self) -> io::Result<()> {
        sync(|| self.0.sync())
    }

    fn sync_data(&self) -> io::Result<()> {
        sync(|| self.0.sync_data())
    }

    forward! {
        id() -> Option<FileId>;
        link_count() -> u64;
        len() -> u64;
        read_at(bytes: &mut [u8], at: u64) -> usize;
        write_all_at(bytes: &[u8], at: u64) -> ();
        set_len(len: u64) -> ();
        allocate(len: u64) -> ();
        copy_owner_from(other: &Path) -> ();
    }
}

impl StorageBackend for Counted<FileBackend> {
    fn sync_data(&self) -> io::Result<()> {
        sync(|| self.0.sync_data())
    }

    forward! {
        len() -> u64;
        read(at: u64, bytes: &mut [u8]) -> ();
        write(at: u64, bytes: &[u8]) -> ();
        set_len(len: u64) -> ();
        close() -> ();
    }
}
