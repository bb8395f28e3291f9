//! The file system of a platform on which durability is untested.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use super::{File, Fs, Lock};

#[cfg(any(feature = "swarm", feature = "upgrade"))]
compile_error!("the features `swarm` and `upgrade` need a Unix system");

/// The operating system's file system. On this system, it refuses to open, list or change anything, with
/// [`io::ErrorKind::Unsupported`].
#[derive(Debug, Default, Clone, Copy)]
#[non_exhaustive]
pub struct RealFs;

fn refuse<T>() -> io::Result<T> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        "nodeseal keeps files only on Unix systems: keep keys in a database with `SharedKeys`, and give audit \
         events to a `Sink` of your own",
    ))
}

impl Fs for RealFs {
    fn available(&self, _: &Path) -> io::Result<Option<u64>> {
        refuse()
    }

    fn create_new(&self, _: &Path) -> io::Result<Box<dyn File>> {
        refuse()
    }

    fn open_read(&self, _: &Path) -> io::Result<Box<dyn File>> {
        refuse()
    }

    fn open_write(&self, _: &Path) -> io::Result<Box<dyn File>> {
        refuse()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn list(&self, _: &Path) -> io::Result<Vec<OsString>> {
        refuse()
    }

    fn try_lock(&self, _: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        refuse()
    }
}
