//! A simulated disk that has a size, and can lack descriptors or hold up its syncs.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nodeseal::fs::{File, FileId, Fs, Lock, SimFs};
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Alert, NodeDir};

pub const MIB: u64 = 1 << 20;
/// The directory of the database, which takes no space here.
pub const DATABASE: &str = "/database";

#[derive(Debug, Default)]
pub struct State {
    pub files: SimFs,
    pub size: AtomicU64,
    /// The free space for the database, if that has a disk of its own.
    pub database_free: Mutex<Option<u64>>,
    /// The number of writes that have found no space.
    pub refused: AtomicU64,
    pub lacks_descriptors: AtomicBool,
    /// No key file can be written, as if those had a full disk of their own.
    pub refuses_key_file: AtomicBool,
    /// No file can be created beside the log, as under a quota.
    pub refuses_snapshots: AtomicBool,
    pub holds_syncs: AtomicBool,
    /// Each sync fails for lack of space, as on a file system that allocates late.
    pub fails_syncs: AtomicBool,
}

#[derive(Debug, Clone)]
pub struct Disk(pub Arc<State>);

#[derive(Debug)]
struct Open(Box<dyn File>, Disk);

impl Disk {
    pub fn of(files: &SimFs, size: u64) -> Self {
        Self(Arc::new(State { files: files.clone(), size: size.into(), ..State::default() }))
    }

    /// Describes the node `id` on this disk, with segments of 1 MiB.
    pub fn dir(&self, id: u64, on_alert: impl Fn(Alert) + Send + Sync + 'static) -> NodeDir {
        let at = Location::on(Arc::new(self.clone()), "/");
        let options = || Options::new("raft").segment_size(MIB);
        NodeDir::new(at, super::identity(id), on_alert).log("raft", options)
    }

    pub fn used(&self) -> u64 {
        let files = &self.0.files;
        files.paths().iter().filter_map(|path| files.open_read(path).ok()?.len().ok()).sum()
    }

    fn open(
        &self,
        open: impl FnOnce(&SimFs) -> io::Result<Box<dyn File>>,
    ) -> io::Result<Box<dyn File>> {
        if self.0.lacks_descriptors.load(SeqCst) {
            return Err(io::Error::from_raw_os_error(24));
        }
        Ok(Box::new(Open(open(&self.0.files)?, self.clone())))
    }
}

impl Fs for Disk {
    fn available(&self, dir: &Path) -> io::Result<Option<u64>> {
        if !dir.starts_with("/") {
            return Err(io::ErrorKind::NotFound.into());
        }
        let own = self.0.database_free.lock().unwrap().filter(|_| dir == Path::new(DATABASE));
        Ok(own.or_else(|| Some(self.0.size.load(SeqCst).saturating_sub(self.used()))))
    }
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        if path.starts_with("/keys") && self.0.refuses_key_file.load(SeqCst)
            || path.starts_with("/raft") && self.0.refuses_snapshots.load(SeqCst)
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.open(|files| files.create_new(path))
    }
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(|files| files.open_read(path))
    }
    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(|files| files.open_write(path))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.files.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.files.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.files.sync_dir(dir)
    }
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.files.create_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.0.files.list(dir)
    }
    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        self.0.files.id_of(path)
    }
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.0.files.try_lock(path)
    }
}

impl Open {
    fn grow_to(&self, len: u64) -> io::Result<()> {
        let more @ 1.. = len.saturating_sub(self.0.len()?) else { return Ok(()) };
        let (disk, used) = (&self.1.0, self.1.used() + more);
        if used > disk.size.load(SeqCst) {
            disk.refused.fetch_add(1, SeqCst);
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl File for Open {
    fn drop_cache(&self) -> io::Result<()> {
        self.0.drop_cache()
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.grow_to(offset + buf.len() as u64)?;
        self.0.write_all_at(buf, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.grow_to(len)?;
        self.0.set_len(len)
    }
    fn sync(&self) -> io::Result<()> {
        while self.1.0.holds_syncs.load(SeqCst) {
            std::thread::sleep(Duration::from_millis(20));
        }
        if self.1.0.fails_syncs.load(SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.0.sync()
    }
}
