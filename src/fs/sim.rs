//! A simulated disk with fault injection and power cuts.

use core::fmt;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{File, FileId, Fs, Lock, parent_dir};

mod content;
mod disk;
mod fault;
mod handle;
mod journal;
mod names;
mod prng;
#[cfg(test)]
mod tests;

use disk::{Disk, Node};
use fault::Failure;
pub use fault::Fault;
use handle::{SimFile, SimLock};
use journal::Journal;
use names::NameChange;

/// An in-memory disk that fails and loses power on demand, for testing recovery.
///
/// A clone is another handle to the same disk. Paths begin at its root, with or without a leading
/// `/`; there are no symbolic links and no permissions. The same calls always produce the same
/// results.
///
/// # Durability
///
/// The disk tracks visible and durable state separately. [`File::sync`] makes a file's bytes and
/// length durable, and [`Fs::sync_dir`] the names in a directory. Nothing else makes anything
/// durable.
///
/// [`after_power_cut`](Self::after_power_cut) returns the disk as it is after a reboot. The fate of
/// unsynced data is chosen independently for each file and directory, so a name may survive without
/// the bytes written before it, and vice versa. Renames and writes of one 512-byte sector are
/// atomic, so a rename never loses a durable name. [`after_kill`](Self::after_kill) instead hands
/// the same disk to the next process.
///
/// # Faults
///
/// Operations are numbered from 0. Each call to a method of [`Fs`] or [`File`] is one operation,
/// except that [`Fs::create_dir_all`] counts as the calls that it makes. Drops do not count.
///
/// A write that fails or is interrupted by a power cut may be partial. After a failed sync, the
/// affected data may or may not be lost, and as on Linux a later successful sync does not change
/// that. Nor does rewriting it, if it had made the file longer. [`File::drop_cache`] loses it. Any
/// other failed operation has no effect.
///
/// # Security
///
/// This type is meant for tests and does not wipe its memory.
///
/// # Examples
///
/// This counter must never decrease. Whichever operation fails, and whatever happens to unsynced
/// data, it has either the old or the new value. Once `save` succeeds, it has the new one.
///
/// ```
/// use std::io;
/// use std::path::Path;
/// use nodeseal::fs::{Fault, Fs, SimFs};
///
/// fn save(fs: &dyn Fs, counter: u64) -> io::Result<()> {
///     let temp = Path::new("counter.tmp");
///     match fs.remove(temp) {
///         Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
///         _ => {}
///     }
///     let file = fs.create_new(temp)?;
///     file.write_all_at(&counter.to_le_bytes(), 0)?;
///     file.sync()?; // without this, or
///     fs.rename(temp, Path::new("counter"))?;
///     fs.sync_dir(Path::new(".")) // without this, the loop below fails
/// }
///
/// fn load(fs: &dyn Fs) -> io::Result<u64> {
///     let mut bytes = [0; 8];
///     let read = fs.open_read(Path::new("counter"))?.read_at(&mut bytes, 0)?;
///     assert_eq!(read, bytes.len());
///     Ok(u64::from_le_bytes(bytes))
/// }
///
/// let disk = SimFs::new();
/// save(&disk, 1)?;
/// let operations = disk.operations();
///
/// for (n, fault) in Fault::at_each(0..=operations) {
///     let disk = SimFs::new();
///     disk.write_file(Path::new("counter"), &1_u64.to_le_bytes())?;
///     disk.inject(n, fault);
///     let saved = save(&disk, 2);
///     for (_, disk) in disk.power_cuts(0..16) {
///         let counter = load(&disk)?;
///         assert!(counter == 2 || (counter == 1 && saved.is_err()));
///         save(&disk, 3)?; // saving still works
///     }
/// }
/// # Ok::<(), io::Error>(())
/// ```
#[derive(Clone, Default)]
pub struct SimFs {
    disk: Arc<Mutex<Disk>>,
}

/// The effect of a power cut on unsynced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// All of it is lost.
    Dropped,
    /// All of it survives: the system wrote it back in time.
    Kept,
    /// A prefix survives: each file's first writes, up to a 512-byte sector boundary, and each
    /// directory's first name changes. The seed determines how many.
    Torn,
    /// Each sector, length and name change survives or is lost independently, as determined by the
    /// seed.
    Reordered,
}

impl Loss {
    /// Every kind of loss.
    pub const ALL: &'static [Self] = &[Self::Dropped, Self::Kept, Self::Torn, Self::Reordered];
}

impl SimFs {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.disk().operations
    }

    /// Makes operation `n` fail with an error of this kind, where 0 is the next operation. Later
    /// operations are unaffected. May be called several times.
    ///
    /// `StorageFull` simulates a full disk (`ENOSPC`), and `Other` a broken one (`EIO`).
    pub fn fail_at(&self, n: u64, kind: io::ErrorKind) {
        let mut disk = self.disk();
        let at = disk.operations.saturating_add(n);
        disk.failures.insert(at, Failure { error: kind.into(), ..Fault::Broken.failure() });
    }

    /// Cuts the power during operation `n`, where 0 is the next operation. It and all later
    /// operations fail.
    pub fn cut_at(&self, n: u64) {
        self.inject(n, Fault::CrashAmid);
    }

    /// Injects a fault into operation `n`, where 0 is the next operation.
    pub fn inject(&self, n: u64, fault: Fault) {
        let mut disk = self.disk();
        let at = disk.operations.saturating_add(n);
        match fault {
            Fault::Crash | Fault::CrashAmid => disk.cut = Some((at, fault)),
            _ => drop(disk.failures.insert(at, fault.failure())),
        }
    }

    /// Returns the disk as it would be after a power cut, either now or at the point set by
    /// [`cut_at`](Self::cut_at).
    ///
    /// The result is a new disk with no locks or faults and an operation count of 0. This disk is
    /// unchanged. The seed matters for [`Loss::Torn`] and [`Loss::Reordered`].
    #[must_use]
    pub fn after_power_cut(&self, loss: Loss, seed: u64) -> Self {
        let survivor = self.disk().survivor(loss, seed);
        Self { disk: Arc::new(Mutex::new(survivor)) }
    }

    /// Returns the disks that a power cut may leave, for every kind of [`Loss`] and every seed.
    ///
    /// Each disk comes with a label for messages. Duplicates, which are common when little is
    /// unsynced, are omitted. The first disk is for [`Loss::Kept`].
    pub fn power_cuts<Seeds: IntoIterator<Item = u64>>(
        &self,
        seeds: Seeds,
    ) -> impl Iterator<Item = (String, Self)> + use<Seeds> {
        let disk = self.disk();
        let mut found: Vec<(String, Disk)> = Vec::new();
        let mut add = |name: String, disk: Disk| {
            if !found.iter().any(|(_, other)| other.shows_the_same(&disk)) {
                found.push((name, disk));
            }
        };
        for loss in [Loss::Kept, Loss::Dropped] {
            add(format!("{loss:?}"), disk.survivor(loss, 0));
        }
        for seed in seeds {
            for loss in [Loss::Torn, Loss::Reordered] {
                add(format!("{loss:?} {seed}"), disk.survivor(loss, seed));
            }
        }
        found.into_iter().map(|(name, disk)| (name, Self { disk: Arc::new(Mutex::new(disk)) }))
    }

    /// Returns the disk as the next process would find it if this process were killed and the
    /// system kept running.
    ///
    /// All data is visible, but unsynced data is still not durable: a process must sync what it
    /// finds before relying on it. As with [`after_power_cut`](Self::after_power_cut), the result
    /// is a new disk.
    #[must_use]
    pub fn after_kill(&self) -> Self {
        let next = self.disk().after_kill();
        Self { disk: Arc::new(Mutex::new(next)) }
    }

    /// Returns a file's visible contents, or `None` if it does not exist. This does not count as an
    /// operation and never fails.
    #[must_use]
    pub fn read_file(&self, path: &Path) -> Option<Vec<u8>> {
        let disk = self.disk();
        let content = disk.file(disk.find(path).ok()?).ok()?.live();
        let mut bytes = vec![0; usize::try_from(content.len()).ok()?];
        content.read_at(&mut bytes, 0);
        Some(bytes)
    }

    /// Creates or overwrites a file, and creates any missing parent directories. All of it is
    /// durable immediately. This does not count as an operation and ignores injected faults.
    ///
    /// # Errors
    ///
    /// Fails with `IsADirectory` or `NotADirectory`, if the path does not allow it.
    pub fn write_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.disk().put(path, bytes)
    }

    /// Returns the sorted absolute paths of all files. This does not count as an operation and
    /// never fails.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        let disk = self.disk();
        let named = disk.walk().into_iter().filter(|(_, inode)| !disk.is_dir(*inode));
        named.map(|(path, _)| path).collect()
    }

    /// Runs `call` once, just before the next file sync returns, to simulate another thread.
    #[cfg(test)]
    pub(crate) fn after_sync(&self, call: impl FnOnce() + Send + 'static) {
        self.disk().after_sync = Some(Box::new(call));
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts an operation and, unless it fails, does it.
    fn operation<T>(&self, work: impl FnOnce(&mut Disk) -> io::Result<T>) -> io::Result<T> {
        let mut disk = self.disk();
        disk.begin().map_err(|fault| fault.error)?;
        work(&mut disk)
    }

    fn open(&self, path: &Path, writable: bool) -> io::Result<Box<dyn File>> {
        let inode = self.operation(|disk| {
            let inode = disk.find(path)?;
            disk.file(inode).map(|_| inode)
        })?;
        Ok(Box::new(SimFile { fs: self.clone(), inode, writable }))
    }
}

impl Fs for SimFs {
    fn available(&self, _: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let inode = self.operation(|disk| disk.create(path, Node::file(b"")))?;
        Ok(Box::new(SimFile { fs: self.clone(), inode, writable: true }))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(path, false)
    }

    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(path, true)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operation(|disk| {
            if parent_dir(from) != parent_dir(to) {
                return Err(io::ErrorKind::CrossesDevices.into());
            }
            disk.rename(from, to)
        })
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.operation(|disk| {
            let (inode, (dir, name)) = (disk.find(from)?, disk.find_name(to)?);
            disk.file(inode)?;
            if disk.find(to).is_ok() {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            disk.dir_mut(dir)?.make(NameChange::Add { name, inode });
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.operation(|disk| {
            let inode = disk.find(path)?;
            disk.file(inode)?;
            let (parent, name) = disk.find_name(path)?;
            disk.dir_mut(parent)?.make(NameChange::Remove { name });
            Ok(())
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut disk = self.disk();
        let begun = disk.begin();
        let names = disk.find(dir).and_then(|inode| disk.dir_mut(inode));
        match begun {
            Ok(()) => names.map(Journal::sync),
            Err(fault) => {
                if let Ok(names) = names
                    && fault.loses
                {
                    names.fail_sync();
                }
                Err(fault.error)
            }
        }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.operation(|disk| disk.create(dir, Node::empty_dir()).map(drop))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.operation(|disk| {
            if !disk.dir(disk.find(dir)?)?.live().is_empty() {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            let (parent, name) = disk.find_name(dir)?;
            disk.dir_mut(parent)?.make(NameChange::Remove { name });
            Ok(())
        })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.operation(|disk| {
            let names = disk.dir(disk.find(dir)?)?.live();
            let files = names.iter().filter(|(_, inode)| !disk.is_dir(*inode));
            Ok(files.map(|(name, _)| name.clone()).collect())
        })
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let locked = self.operation(|disk| {
            let inode = match disk.find(path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    disk.create(path, Node::file(b""))?
                }
                found => found?,
            };
            disk.file(inode)?;
            Ok(disk.lock(inode, false).then_some(inode))
        })?;
        Ok(locked.map(|inode| Box::new(SimLock { fs: self.clone(), inode }) as Box<dyn Lock>))
    }

    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let locked = self.operation(|disk| {
            let inode = disk.find(path)?;
            disk.file(inode)?;
            Ok(disk.lock(inode, true).then_some(inode))
        })?;
        Ok(locked.map(|inode| Box::new(SimLock { fs: self.clone(), inode }) as Box<dyn Lock>))
    }

    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        self.operation(|disk| Ok(Some(FileId::new(0, disk.find(path)?))))
    }

    fn try_lock_open(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let locked = self.operation(|disk| {
            let inode = disk.find(path)?;
            disk.file(inode)?;
            Ok(disk.lock(inode, false).then_some(inode))
        })?;
        Ok(locked.map(|inode| Box::new(SimLock { fs: self.clone(), inode }) as Box<dyn Lock>))
    }
}

/// Shows only counts, because the contents may be secret.
impl fmt::Debug for SimFs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = self.paths().len();
        write!(f, "SimFs({files} files, {} operations)", self.operations())
    }
}
