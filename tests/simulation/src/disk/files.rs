//! The disk as the library sees it. Each method that `SimFs` implements must be forwarded, or the
//! library would silently take another path than on a real disk.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use nodeseal::fs::{ChangeTime, Dir, File, FileId, Fs, Lock};

use super::{BLOCK, Change, Disk, ENOSPC, in_blocks, is_among_keys};
use crate::settings::{Break, is_broken};

#[derive(Debug)]
struct OpenFile {
    file: Box<dyn File>,
    path: PathBuf,

    disk: Disk,
}

/// A directory that can be synced without a further descriptor.
#[derive(Debug)]
struct OpenDir {
    path: PathBuf,
    disk: Disk,
}

impl Dir for OpenDir {
    fn changed(&self) -> io::Result<Option<ChangeTime>> {
        Ok(None)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync_names(&self.path)
    }
}

impl Disk {
    fn sync_names(&self, dir: &Path) -> io::Result<()> {
        let change = if is_among_keys(dir) { Change::KeyName } else { Change::Name };
        self.before(change, "sync", dir);
        self.sync(dir, || self.fs.sync_dir(dir))
    }

    fn open(
        &self,
        path: &Path,
        open: impl FnOnce() -> io::Result<Box<dyn File>>,
    ) -> io::Result<Box<dyn File>> {
        self.take_descriptor(path)?;

        Ok(Box::new(OpenFile { file: open()?, path: path.to_owned(), disk: self.clone() }))
    }

    /// Copies the first key file that is replaced, for [`Break::OldKeyFileStays`].
    fn keep_old_key_file(&self, path: &Path) -> io::Result<()> {
        let copy = path.with_file_name("copy");
        match self.fs.read_file(path) {
            Some(old) if is_among_keys(path) && self.fs.read_file(&copy).is_none() => {
                self.fs.write_file(&copy, &old)
            }
            _ => Ok(()),
        }
    }
}

impl Fs for Disk {
    fn available(&self, _: &Path) -> io::Result<Option<u64>> {
        self.respond();
        Ok(Some(self.reported_free()))
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(path, || self.change_name("create", path, || self.fs.create_new(path)))
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(path, || self.fs.open_read(path))
    }

    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.open(path, || self.fs.open_write(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if is_broken(Break::OldKeyFileStays) {
            self.keep_old_key_file(to)?;
        }
        self.change_name("rename to", to, || self.fs.rename(from, to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change_name("link", to, || self.fs.hard_link(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change_name("remove", path, || self.fs.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.take_descriptor(dir)?;
        self.sync_names(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<Option<Box<dyn Dir>>> {
        self.take_descriptor(dir)?;
        Ok(Some(Box::new(OpenDir { path: dir.to_owned(), disk: self.clone() })))
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(Change::Name, "create", dir);
        self.fs.create_dir(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        self.before(Change::Name, "remove", dir);
        self.fs.remove_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.take_descriptor(dir)?;
        self.fs.list(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.take_descriptor(path)?;
        self.fs.try_lock(path)
    }

    fn try_lock_shared(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.take_descriptor(path)?;
        self.fs.try_lock_shared(path)
    }

    fn try_lock_open(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.take_descriptor(path)?;
        self.fs.try_lock_open(path)
    }

    fn id_of(&self, path: &Path) -> io::Result<Option<FileId>> {
        self.respond();
        self.fs.id_of(path)
    }
}

impl OpenFile {
    /// Returns the greatest length that the file can have.
    fn most(&self) -> io::Result<u64> {
        Ok(in_blocks(self.file.len()?) + self.disk.free() / BLOCK * BLOCK)
    }

    fn fits(&self, len: u64) -> io::Result<bool> {
        Ok(len <= in_blocks(self.file.len()?) || len <= self.most()?)
    }
}

impl File for OpenFile {
    fn id(&self) -> io::Result<Option<FileId>> {
        self.disk.respond();
        self.file.id()
    }

    fn link_count(&self) -> io::Result<u64> {
        self.disk.respond();
        self.file.link_count()
    }

    fn len(&self) -> io::Result<u64> {
        self.disk.respond();
        self.file.len()
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.respond();
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.disk.before(Change::Bytes, "write", &self.path);
        if !self.fits(offset + buf.len() as u64)? {
            let room = self.most()?.saturating_sub(offset) as usize;
            if room > 0 {
                self.file.write_all_at(&buf[..room], offset)?;
            }
            return Err(self.disk.shortage(ENOSPC, &self.path));
        }

        self.disk.change(&self.path, || self.file.write_all_at(buf, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.before(Change::Bytes, "resize", &self.path);
        if !self.fits(len)? {
            return Err(self.disk.shortage(ENOSPC, &self.path));
        }
        self.disk.change(&self.path, || self.file.set_len(len))
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.disk.respond();
        self.file.drop_cache()
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync(&self.path, || self.file.sync())
    }
}
