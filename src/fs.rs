//! The file system abstraction.
//!
//! Every disk write in this crate goes through [`Fs`]. [`RealFs`] is the real file system.
//! [`SimFs`] is an in-memory one that loses power and fails on demand, which embedders can also use
//! to test their own recovery.
//!
//! # Durability
//!
//! A file's bytes are durable once [`File::sync`] returns, and its name once [`Fs::sync_dir`]
//! returns for its directory. Neither implies the other.
//!
//! After a failed sync, durability stays unknown: Linux marks the unwritten pages clean, so a
//! second sync succeeds without them. Data that a process finds at startup may not be durable
//! either, because a killed process may have left it unsynced.

use core::fmt;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

mod at;
#[cfg(target_os = "linux")]
mod cache;
mod cause;
mod closing;
#[cfg(all(unix, feature = "cluster"))]
#[doc(hidden)]
pub mod hand_over;
#[cfg(unix)]
#[doc(hidden)]
pub mod key_place;
mod lenient;
mod litter;
#[cfg(unix)]
pub(crate) mod owner;
mod position;
#[cfg_attr(not(unix), path = "fs/unsupported.rs")]
mod real;
mod sim;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod whole_file;

use crate::error::Error;
#[doc(hidden)]
pub use cause::is_full;
pub(crate) use cause::{is_bad_medium, is_exhausted, lacks_descriptor, lacks_means};
pub(crate) use closing::{Closing, outlast};
pub(crate) use lenient::Lenient;
pub use litter::is_litter;
pub(crate) use position::Positioned;
pub use real::RealFs;
#[cfg(feature = "upgrade")]
pub(crate) use real::is_unmapped;
#[cfg(any(feature = "swarm", feature = "upgrade"))]
pub(crate) use real::own_user;
pub use sim::{Fault, Loss, SimFs};
#[cfg(any(feature = "cluster", feature = "delivery", feature = "swarm", feature = "upgrade"))]
pub(crate) use whole_file::create_in_dir;
pub(crate) use whole_file::{
    Unreplaced, copy, read, remove_if_there, remove_stale, replace, try_replace, try_replace_after,
    try_replace_as,
};

/// A file system.
///
/// Paths are used as they are given. Every method but [`create_dir_all`](Self::create_dir_all)
/// maps to one operation of the operating system, whose error it returns. Calls block.
pub trait Fs: fmt::Debug + Send + Sync {
    /// Creates a file that must not exist, readable and writable by its owner only (0600), and
    /// opens it for reading and writing. A symbolic link of that name is not followed.
    ///
    /// # Errors
    ///
    /// Fails with `AlreadyExists` if the name is taken, or any other I/O error.
    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>>;

    /// Opens a file for reading.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `IsADirectory`, or any other I/O error.
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>>;

    /// Opens a file for reading and writing. Refuses a symbolic link.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `IsADirectory`, or any other I/O error.
    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>>;

    /// Renames a file or directory within its directory, atomically replacing the target (a
    /// directory replaces only an empty directory). One [`sync_dir`](Self::sync_dir) makes it
    /// durable.
    ///
    /// # Errors
    ///
    /// Fails with `CrossesDevices` if the paths do not share a directory, since the rename would
    /// not be durable atomically, or any other I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Gives a file a second name, which must not exist and may be in another directory. A
    /// [`sync_dir`](Self::sync_dir) of that directory makes it durable.
    ///
    /// # Errors
    ///
    /// Fails with `AlreadyExists`, `CrossesDevices`, `Unsupported` where it is not provided, or any
    /// other I/O error.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _ = (from, to);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` or any other I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Creates a directory that must not exist, open to its owner only (0700).
    ///
    /// # Errors
    ///
    /// Fails with `AlreadyExists` if the name is taken, `NotFound` if the directory above is
    /// missing, or any other I/O error.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `DirectoryNotEmpty`, `NotADirectory`, `Unsupported` where it is not
    /// provided, or any other I/O error.
    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let _ = dir;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Creates a directory (0700) and any missing parents, and makes their names durable.
    ///
    /// An existing directory is left unchanged. Its name is still synced, unless its parent is
    /// unreadable or cannot be synced, because a process may have been killed between creating and syncing it.
    ///
    /// # Errors
    ///
    /// Returns any I/O error. A directory whose name could not be made durable is removed again,
    /// since after a failed sync a second one would succeed without it.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let above = parent_dir(dir);
        // A read-only image, such as squashfs, refuses a sync with `EINVAL`.
        let forgiven = [io::ErrorKind::PermissionDenied, io::ErrorKind::InvalidInput];
        let sync_found =
            |found: &Path| match found.parent().map(|_| self.sync_dir(parent_dir(found))) {
                Some(Err(e)) if !forgiven.contains(&e.kind()) => Err(e),
                _ => Ok(()),
            };
        match self.create_dir(dir) {
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound && above != dir => {
                self.create_dir_all(above)?;
                self.create_dir(dir)?;
            }
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                // Fails if what is there is not a directory.
                self.list(dir)?;
                return sync_found(dir);
            }
            Err(e) => return Err(e),
        }
        sync_found(above).and_then(|()| self.sync_dir(above)).inspect_err(|_| {
            // If this fails too, the caller has the first error.
            let _ = self.remove_dir(dir);
        })
    }

    /// Returns the sorted names of the regular files in a directory, excluding directories and
    /// symbolic links.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `NotADirectory`, or any other I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>>;

    /// Returns the sorted names in a directory that are neither regular files nor directories, such
    /// as symbolic links. A file system that wraps another must forward this method.
    ///
    /// # Errors
    ///
    /// Fails like [`Fs::list`].
    fn list_special(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let _ = dir;
        Ok(Vec::new())
    }

    /// Takes the exclusive lock on a lock file, creating the file (0600) if it is missing. Returns
    /// `None` if the lock is already held, by this process or another. A file that root creates goes to the owner of its directory.
    ///
    /// Dropping the guard releases the lock and leaves the file. Only the holder may rename or remove
    /// the file, as its last step. A call that had already opened that file must return `None`, or
    /// the lock could have two holders.
    ///
    /// # Errors
    ///
    /// Fails with `IsADirectory`, with `InvalidInput` for anything else that is not a regular file
    /// (a symbolic link is not followed), or any other I/O error.
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>>;

    /// Takes a shared lock on an existing lock file, which it opens read-only. The lock conflicts
    /// only with [`try_lock`](Self::try_lock). Returns `None` if the exclusive lock is held.
    /// Creates and writes nothing.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `Unsupported` where the file system has no such locks, or any other
    /// I/O error.
    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the id of the file that has this name now, or `None` if files have no ids. With
    /// [`File::id`] it shows whether an open file still has its name.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` or any other I/O error.
    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        let _ = path;
        Ok(None)
    }

    /// Returns the user and group that own a file or directory, or `None` if the file system has no
    /// owners. Does not follow symbolic links.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` or any other I/O error.
    fn owner_of(&self, path: &Path) -> io::Result<Option<(u32, u32)>> {
        let _ = path;
        Ok(None)
    }

    /// Returns `true` if the last component of the path is a symbolic link. A file system that
    /// wraps another must forward this method, or links are followed where they should not be.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` or any other I/O error.
    fn is_symlink(&self, path: &Path) -> io::Result<bool> {
        let _ = path;
        Ok(false)
    }

    /// Returns the bytes that are free on the file system of `dir`, or `None` if that is unknown. A raft manager purges
    /// its log before they run out. [`RealFs`] knows them on Linux, with the feature `cluster`.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn available(&self, dir: &Path) -> io::Result<Option<u64>>;

    /// Opens a directory so that it can be polled for name changes. Returns `None` if the file
    /// system does not support this.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `NotADirectory`, or any other I/O error.
    fn open_dir(&self, dir: &Path) -> io::Result<Option<Box<dyn Dir>>> {
        let _ = dir;
        Ok(None)
    }

    /// Takes an exclusive open file description lock (`F_OFD_SETLK`) on the whole of an existing
    /// file, as etcd does for its log segments.
    ///
    /// The lock does not conflict with [`try_lock`](Self::try_lock). Returns `None` if it is
    /// already held. Dropping the guard releases it.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound`, `Unsupported` where the file system has no such locks, or any other
    /// I/O error.
    fn try_lock_open(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// An id that distinguishes files that exist at the same time. On a real file system, it is the
/// device and inode number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId {
    device: u64,
    number: u64,
}

impl FileId {
    /// Creates the id of file `number` on `device`.
    #[must_use]
    pub const fn new(device: u64, number: u64) -> Self {
        Self { device, number }
    }

    #[cfg(all(feature = "upgrade", feature = "cluster"))]
    pub(crate) const fn device(self) -> u64 {
        self.device
    }
}

/// An open directory.
pub trait Dir: fmt::Debug + Send + Sync {
    /// Returns the time at which a name in the directory, or its own name, last changed. The
    /// resolution is one tick of the file system's clock, so two changes in quick succession may
    /// have the same time.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn changed(&self) -> io::Result<Option<ChangeTime>>;

    /// Like [`Fs::sync_dir`], without a new descriptor. It is called when the process has none left.
    ///
    /// # Errors
    ///
    /// Fails with `Unsupported` where it is not provided, or any other I/O error.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::fs::{Fs, RealFs};
    /// # let dir = tempfile::tempdir()?;
    /// if let Some(open) = RealFs::default().open_dir(dir.path())? {
    ///     open.sync()?;
    /// }
    /// # Ok::<(), std::io::Error>(())
    /// ```
    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The time of a directory's last change, by its file system's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeTime {
    seconds: i64,
    nanoseconds: i64,
}

impl ChangeTime {
    /// Creates a time from seconds and nanoseconds since the Unix epoch.
    #[must_use]
    pub const fn new(seconds: i64, nanoseconds: i64) -> Self {
        Self { seconds, nanoseconds }
    }
}

/// An open file.
pub trait File: fmt::Debug + Send + Sync {
    /// Returns the file's id, or `None` if files have no ids.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn id(&self) -> io::Result<Option<FileId>> {
        Ok(None)
    }

    /// Returns the number of names (hard links) that the file has.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn link_count(&self) -> io::Result<u64> {
        Ok(1)
    }

    /// Returns the file's length in bytes.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn len(&self) -> io::Result<u64>;

    /// Returns `true` if the file is empty.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads at most `buf.len()` bytes from `offset`, and returns the number read, or 0 at the end
    /// of the file.
    ///
    /// # Errors
    ///
    /// Fails with `Interrupted`, after which the call may be retried, or any other I/O error.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `buf` at `offset`, growing the file where needed; a gap reads as zeros.
    ///
    /// # Errors
    ///
    /// Returns any I/O error. The number of bytes written is then unknown.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;

    /// Sets the length in bytes, truncating the file or extending it with zeros.
    ///
    /// # Errors
    ///
    /// Returns any I/O error.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Extends the file to at least `len` bytes and reserves the disk space for later writes in
    /// that range. The added bytes read as zeros.
    ///
    /// # Errors
    ///
    /// Returns any I/O error. The file's length is then unknown.
    fn allocate(&self, len: u64) -> io::Result<()> {
        if self.len()? < len { self.set_len(len) } else { Ok(()) }
    }

    /// Like [`sync`](Self::sync), but skips metadata that is not needed to read the data, such as
    /// the modification time.
    ///
    /// # Errors
    ///
    /// Fails like [`sync`](Self::sync).
    fn sync_data(&self) -> io::Result<()> {
        self.sync()
    }

    /// Drops what the system has cached of a synced file, so that reads show what the disk holds. After a failed sync,
    /// the two may differ. Where this is not supported, a store does not open on a disk that is too full to overwrite a
    /// block. It also trusts a rewrite on a full disk, which ext4 may not have stored.
    ///
    /// # Errors
    ///
    /// Fails with `Unsupported` where it is not provided, as outside Linux, or any other I/O error.
    fn drop_cache(&self) -> io::Result<()>;

    /// Copies the owner of `other` to this file, and also the mode if `other` is a file. This lets
    /// root replace a file that another user's process reads. If the group cannot be set, it gets no rights.
    ///
    /// A process that may not give the file away does not try to. It keeps the file if `other` is a
    /// directory, or if the file gets the group of `other`, and that group may read and write.
    ///
    /// # Errors
    ///
    /// Fails with `PermissionDenied` if it can neither give nor keep the file, `NotFound` or any other I/O error.
    fn copy_owner_from(&self, other: &Path) -> io::Result<()> {
        let _ = other;
        Ok(())
    }

    /// Makes the file's bytes and length durable, but not its name.
    ///
    /// # Errors
    ///
    /// Returns any I/O error. Durability is then unknown, even if a later sync succeeds.
    fn sync(&self) -> io::Result<()>;
}

/// A guard that holds a lock until it is dropped.
pub trait Lock: fmt::Debug + Send + Sync {}

/// The number of times that a file is opened again because the disk held other bytes than its cache.
pub(crate) const READ_BACKS: usize = 3;

/// Returns the error for a file that differs from its cache every time.
pub(crate) fn unsettled(path: &Path) -> Error {
    let why = "the disk returns other bytes at each read: check the disk";
    Error::io("read", path, io::Error::other(why))
}

pub(crate) fn not_plain() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, crate::error::NotPlain)
}

/// Returns the directory that holds `path`.
pub(crate) fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    }
}

/// Appends `suffix` to the file name, keeping any extension.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
