//! A read-only view of a failing disk, for a salvage. A bad block reads as zeros, and a file that the device cannot open
//! is missing. The readers' own checks then find what is lost.

use core::fmt::Debug;
use core::ops::Deref;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::io::ErrorKind::{NotFound, ReadOnlyFilesystem, Unsupported};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{File, FileId, Fs, Lock, is_bad_medium, lacks_means};
use crate::error::Error;
use crate::length::wide;

/// The unit in which the page cache reads a device, in bytes.
const BLOCK: u64 = 4096;

#[derive(Debug)]
pub(crate) struct Lenient<F> {
    fs: F,
    failures: Failures,
}

#[derive(Debug, Clone, Default)]
struct Failures(Arc<Mutex<Noted>>);

#[derive(Debug, Default)]
struct Noted {
    unreadable: BTreeSet<PathBuf>,
    obstacle: Option<Error>,
}

impl Failures {
    fn noted(&self) -> MutexGuard<'_, Noted> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes an error, and returns `true` if it is the medium's.
    fn note(&self, path: &Path, error: &io::Error) -> bool {
        if is_bad_medium(error) {
            self.noted().unreadable.insert(path.to_owned());
        } else if lacks_means(error) {
            let copy =
                error.raw_os_error().map_or(error.kind().into(), io::Error::from_raw_os_error);
            self.noted().obstacle.get_or_insert(Error::io("read", path, copy));
        }
        is_bad_medium(error)
    }
}

impl<F> Lenient<F> {
    pub(crate) fn new(fs: F) -> Self {
        Self { fs, failures: Failures::default() }
    }

    /// Returns the files of which some part could not be read.
    pub(crate) fn unreadable(&self) -> BTreeSet<PathBuf> {
        self.failures.noted().unreadable.clone()
    }

    /// Returns the first lack of permission or resources, which a reader may have taken for a loss.
    pub(crate) fn obstacle(&self) -> Option<Error> {
        self.failures.noted().obstacle.take()
    }
}

impl<F: Deref<Target: Fs> + Debug + Send + Sync> Fs for Lenient<F> {
    fn available(&self, dir: &Path) -> io::Result<Option<u64>> {
        self.fs.available(dir)
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let failures = self.failures.clone();
        match self.fs.open_read(path) {
            Err(error) if failures.note(path, &error) => Err(NotFound.into()),
            file => Ok(Box::new(LenientFile { file: file?, path: path.to_owned(), failures })),
        }
    }

    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.fs
            .try_lock_shared(path)
            .map_err(|e| if is_bad_medium(&e) { Unsupported.into() } else { e })
    }

    fn try_lock_open(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        match self.fs.try_lock_open(path) {
            Err(error) if is_bad_medium(&error) => Ok(Some(Box::new(Unopenable))),
            locked => locked,
        }
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.fs.try_lock(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.fs.list(path)
    }

    fn list_special(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.fs.list_special(path)
    }

    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        self.fs.id_of(path)
    }

    fn owner_of(&self, path: &Path) -> io::Result<Option<(u32, u32)>> {
        self.fs.owner_of(path)
    }

    fn is_symlink(&self, path: &Path) -> io::Result<bool> {
        self.fs.is_symlink(path)
    }

    fn create_new(&self, _: &Path) -> io::Result<Box<dyn File>> {
        Err(ReadOnlyFilesystem.into())
    }

    fn open_write(&self, _: &Path) -> io::Result<Box<dyn File>> {
        Err(ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }
}

/// The lock on a file that no process can open.
#[derive(Debug)]
struct Unopenable;

impl Lock for Unopenable {}

#[derive(Debug)]
struct LenientFile {
    file: Box<dyn File>,
    path: PathBuf,
    failures: Failures,
}

impl File for LenientFile {
    fn drop_cache(&self) -> io::Result<()> {
        self.file.drop_cache()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = self.file.read_at(buf, offset);
        let mut block = buf;
        if read.as_ref().is_err_and(is_bad_medium) {
            // The bad block may be a later one, and a second attempt may succeed.
            let len = (BLOCK - offset % BLOCK).min(self.len()?.saturating_sub(offset));
            let len = usize::try_from(len.min(wide(block.len()))).unwrap_or_default();
            block = block.split_at_mut(len).0;
            read = self.file.read_at(block, offset);
        }
        match read {
            Err(error) if self.failures.note(&self.path, &error) => {
                block.fill(0);
                Ok(block.len())
            }
            read => read,
        }
    }

    fn id(&self) -> io::Result<Option<FileId>> {
        self.file.id()
    }

    fn link_count(&self) -> io::Result<u64> {
        self.file.link_count()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(ReadOnlyFilesystem.into())
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    /// Three blocks of sevens, of which the device cannot read the second.
    #[derive(Debug)]
    struct Scratched;

    impl File for Scratched {
        fn drop_cache(&self) -> io::Result<()> {
            Err(Unsupported.into())
        }

        fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
            if offset < 2 * BLOCK && offset + wide(buf.len()) > BLOCK {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            buf.fill(7);
            Ok(buf.len())
        }

        fn id(&self) -> io::Result<Option<FileId>> {
            Ok(None)
        }

        fn len(&self) -> io::Result<u64> {
            Ok(3 * BLOCK)
        }

        fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            Err(Unsupported.into())
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(Unsupported.into())
        }

        fn sync(&self) -> io::Result<()> {
            Err(Unsupported.into())
        }
    }

    #[test]
    fn a_bad_block_costs_no_byte_of_its_neighbors() {
        let file = LenientFile {
            file: Box::new(Scratched),
            path: PathBuf::new(),
            failures: Failures::default(),
        };
        let (mut bytes, mut at) = ([7; 3 * 4096], 100);
        while at < bytes.len() {
            at += file.read_at(&mut bytes[at..], wide(at)).unwrap();
        }
        assert!(bytes[..] == [[7; 4096], [0; 4096], [7; 4096]].concat());
    }
}
