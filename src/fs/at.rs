//! File operations whose errors name the operation and the path: `fs.at(dir).sync_dir()?`, `file.at(path).sync()?`.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use super::closing::{is_closing, outlast};
use super::{File, Fs, Lock};
use crate::error::{Error, Result};

/// A path in a file system, or an open file with its path. The methods are those of [`Fs`] and [`File`].
pub(crate) struct At<'a, T: ?Sized> {
    inner: &'a T,
    path: &'a Path,
}

impl dyn Fs + '_ {
    pub(crate) const fn at<'a>(&'a self, path: &'a Path) -> At<'a, Self> {
        At { inner: self, path }
    }
}

impl dyn File + '_ {
    pub(crate) const fn at<'a>(&'a self, path: &'a Path) -> At<'a, Self> {
        At { inner: self, path }
    }
}

impl<T: ?Sized> At<'_, T> {
    fn context<U>(&self, op: &'static str, result: io::Result<U>) -> Result<U> {
        result.map_err(|error| Error::io(op, self.path, error))
    }
}

impl At<'_, dyn Fs + '_> {
    #[cfg(feature = "swarm")]
    pub(crate) fn create_dir(self) -> Result<()> {
        self.context("create", self.inner.create_dir(self.path))
    }

    pub(crate) fn create_dir_all(self) -> Result<()> {
        self.context("create", self.inner.create_dir_all(self.path))
    }

    pub(crate) fn create_new(self) -> Result<Box<dyn File>> {
        self.context("create", self.inner.create_new(self.path))
    }

    pub(crate) fn list(self) -> Result<Vec<OsString>> {
        self.context("list", self.inner.list(self.path))
    }

    pub(crate) fn open_read(self) -> Result<Box<dyn File>> {
        self.context("open", self.inner.open_read(self.path))
    }

    pub(crate) fn open_write(self) -> Result<Box<dyn File>> {
        self.context("open", self.inner.open_write(self.path))
    }

    pub(crate) fn sync_dir(self) -> Result<()> {
        self.context("sync", self.inner.sync_dir(self.path))
    }

    /// Syncs the directory through `open` if no descriptor is left. The path comes first: that notices a moved
    /// directory, and is the call that a wrapping `Fs` sees.
    pub(crate) fn sync_dir_or(self, open: Option<&dyn super::Dir>) -> Result<()> {
        match (self.inner.sync_dir(self.path), open) {
            (Err(e), Some(dir)) if super::lacks_descriptor(&e) => self.context("sync", dir.sync()),
            (synced, _) => self.context("sync", synced),
        }
    }

    pub(crate) fn rename(self, to: &Path) -> Result<()> {
        self.context("rename", self.inner.rename(self.path, to))
    }

    /// Takes the lock, or fails with [`Error::Busy`]. It waits briefly for one that this process is closing.
    pub(crate) fn lock(self) -> Result<Box<dyn Lock>> {
        outlast(|| is_closing(self.inner, self.path), || self.held(self.inner.try_lock(self.path)))
    }

    /// Like [`At::lock`], with the kind of lock that etcd takes.
    #[cfg(feature = "swarm")]
    pub(crate) fn lock_open(self) -> Result<Box<dyn Lock>> {
        self.held(self.inner.try_lock_open(self.path))
    }

    fn held(&self, attempt: io::Result<Option<Box<dyn Lock>>>) -> Result<Box<dyn Lock>> {
        self.context("lock", attempt)?.ok_or_else(|| Error::Busy(self.path.to_owned()))
    }
}

impl At<'_, dyn File + '_> {
    pub(crate) fn len(self) -> Result<u64> {
        self.context("stat", self.inner.len())
    }

    pub(crate) fn set_len(self, len: u64) -> Result<()> {
        self.context("truncate", self.inner.set_len(len))
    }

    pub(crate) fn sync(self) -> Result<()> {
        self.context("sync", self.inner.sync())
    }

    /// Returns `false` if the file cannot drop its cache.
    pub(crate) fn drop_cache(self) -> Result<bool> {
        match self.inner.drop_cache() {
            Err(e) if e.kind() == io::ErrorKind::Unsupported => Ok(false),
            dropped => self.context("read", dropped.map(|()| true)),
        }
    }

    pub(crate) fn sync_data(self) -> Result<()> {
        self.context("sync", self.inner.sync_data())
    }

    pub(crate) fn write_all_at(self, bytes: &[u8], offset: u64) -> Result<()> {
        self.context("write", self.inner.write_all_at(bytes, offset))
    }

    pub(crate) fn allocate(self, len: u64) -> Result<()> {
        self.context("allocate", self.inner.allocate(len))
    }
}
