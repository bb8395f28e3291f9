//! Builds a new directory under a temporary name and renames it into place once all of it is durable.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::{self, Fs, Lock};
use crate::secret::SecretBytes;
use crate::swarm::layout::{Layout, is_linked};
use crate::swarm::log::{Entry, EntryKind, HardState, Members, SnapshotPoint};
use crate::swarm::record::{self, Sealer};
use crate::swarm::snapshot;
use crate::wal::etcd::{EtcdWriter, SEGMENT_SIZE};

/// The subdirectories of a manager's directory, parents first.
const MANAGER: &[&str] = &["", "certificates", "raft", "raft/snap-v3-encrypted", "worker"];
/// The subdirectories of a native keyring and store.
const NATIVE: &[&str] = &["", "raft"];
/// All subdirectories that a crash may leave, children first.
const ALL: [&str; 7] = [
    "certificates",
    "raft/wal-v3-encrypted",
    "raft/wal-v3-encrypted.tmp",
    "raft/snap-v3-encrypted",
    "raft",
    "worker",
    "",
];

/// The file whose lock keeps a second run from taking the directory for the remains of a crash. It is removed only
/// after the rename.
pub(crate) const LOCK: &str = ".nodeseal-lock";

/// The size of log segments, in bytes: etcd's own, except in tests.
pub(crate) const SIZE: u64 = if cfg!(test) { 64 << 10 } else { SEGMENT_SIZE };

/// A directory under its temporary name. Dropping it removes it.
pub(crate) struct Staging<'a> {
    fs: &'a dyn Fs,
    to: PathBuf,
    temp: PathBuf,
    dirs: &'static [&'static str],
    finished: bool,
    _lock: Box<dyn Lock>,
}

impl<'a> Staging<'a> {
    /// Starts a manager's directory that will become `to`, which must be empty or not exist. Removes the remains of an
    /// earlier attempt, unless they belong to another user or contain a symbolic link.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exists`], with [`Error::Busy`] if another run is building it, or with an I/O error.
    pub(crate) fn begin(fs: &'a dyn Fs, to: &Path) -> Result<Self> {
        Self::with(fs, to, MANAGER)
    }

    /// Starts a directory like [`Staging::begin`], for a native keyring and store.
    ///
    /// # Errors
    ///
    /// Fails like [`Staging::begin`].
    pub(crate) fn begin_native(fs: &'a dyn Fs, to: &Path) -> Result<Self> {
        Self::with(fs, to, NATIVE)
    }

    fn with(fs: &'a dyn Fs, to: &Path, dirs: &'static [&'static str]) -> Result<Self> {
        check_free(fs, to)?;
        let name = to.file_name().ok_or_else(|| Error::Exists(to.to_owned()))?;
        let mut temp = OsString::from(".");
        temp.push(name);
        temp.push(".nodeseal-tmp");
        let temp = fs::parent_dir(to).join(temp);
        match fs.create_dir(&temp) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
            created => created.map_err(|e| Error::io("create", &temp, e))?,
        }
        check_own(fs, &temp)?;
        check_unlinked(fs, &temp)?;
        // This removes only an empty directory, which no other run holds.
        let lock = fs.at(&temp.join(LOCK)).lock().inspect_err(|_| drop(fs.remove_dir(&temp)))?;
        let new = Self { fs, to: to.to_owned(), temp, dirs, finished: false, _lock: lock };
        clear(fs, &new.temp)?;
        for dir in dirs.iter().filter(|dir| !dir.is_empty()) {
            let dir = new.temp.join(dir);
            fs.at(&dir).create_dir()?;
        }
        Ok(new)
    }

    /// Returns the temporary path.
    pub(crate) fn path(&self) -> &Path {
        &self.temp
    }

    pub(crate) fn layout(&self) -> Layout {
        Layout::new(&self.temp)
    }

    /// Writes a file, `name` being relative to the directory.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn file(&self, name: impl AsRef<Path>, bytes: &[u8]) -> Result<()> {
        let path = self.temp.join(name);
        let file = self.fs.at(&path).create_new()?;
        file.at(&path).write_all_at(bytes, 0)?;
        file.at(&path).sync()
    }

    /// Copies a file, `name` being relative to the directory.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn copy(&self, name: impl AsRef<Path>, from: &Path) -> Result<()> {
        fs::copy(self.fs, from, &self.temp.join(name))
    }

    /// Writes a snapshot and a log that continues from it. A single manager's log gets one empty entry, as after a
    /// [change](crate::swarm::ManagerChange).
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn state(
        &self,
        metadata: &[u8],
        point: &SnapshotPoint,
        mut hard_state: HardState,
        with: Sealer<'_>,
        content: SecretBytes,
    ) -> Result<()> {
        let mut log = EtcdWriter::create(self.fs, &self.layout().log(), metadata, SIZE)?;
        log.snapshot(point.index, &point.encode_record(Members::Voters))?;
        if point.voters.len() == 1 {
            let index = point.index.saturating_add(1);
            let sealed = record::seal(Some(with), SecretBytes::new())?;
            let empty = Entry { kind: EntryKind::Normal, term: point.term, index, data: &[] };
            let mut bytes = empty.head(sealed.len());
            bytes.extend_from_slice(sealed.expose());
            log.entry(index, &bytes)?;
            hard_state.commit = index;
        }
        log.state(&hard_state.encode())?;
        log.finish()?;
        self.snapshot(point, with, content)
    }

    /// Writes a snapshot.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn snapshot(
        &self,
        point: &SnapshotPoint,
        with: Sealer<'_>,
        content: SecretBytes,
    ) -> Result<()> {
        let dir = self.layout().snapshots();
        let draft = snapshot::Draft::write(self.fs, &dir, point, Members::Voters, with, content)?;
        draft.publish(self.fs).map(drop)
    }

    /// Syncs the directory and renames it into place.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Exists`] if there is a directory of that name by now, or an I/O error.
    pub(crate) fn finish(mut self) -> Result<()> {
        for dir in self.dirs.iter().rev() {
            let dir = self.temp.join(dir);
            self.fs.at(&dir).sync_dir()?;
        }
        for name in litter_in_free(self.fs, &self.to)? {
            fs::remove_if_there(self.fs, &self.to.join(name))?;
        }
        self.fs.rename(&self.temp, &self.to).map_err(|e| match e.kind() {
            io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::NotADirectory => {
                Error::Exists(self.to.clone())
            }
            _ => Error::io("rename", &self.temp, e),
        })?;
        self.finished = true;
        let above = fs::parent_dir(&self.to);
        self.fs.at(above).sync_dir()?;
        fs::remove_if_there(self.fs, &self.to.join(LOCK))?;
        self.fs.at(&self.to).sync_dir()
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if !self.finished {
            // If this fails, the next one removes it.
            let cleared = clear(self.fs, &self.temp);
            if cleared.and_then(|()| fs::remove_if_there(self.fs, &self.temp.join(LOCK))).is_ok() {
                let _ = self.fs.remove_dir(&self.temp);
            }
        }
    }
}

/// Checks that `to` does not exist or is an empty directory.
///
/// # Errors
///
/// Fails with [`Error::Exists`], or an I/O error.
pub(crate) fn check_free(fs: &dyn Fs, to: &Path) -> Result<()> {
    litter_in_free(fs, to).map(drop)
}

/// Like [`check_free`]. Returns the files that a desktop left there, which would make the rename fail.
fn litter_in_free(fs: &dyn Fs, to: &Path) -> Result<Vec<OsString>> {
    let mut dirs = MANAGER.iter().filter(|name| !name.is_empty());
    match fs.list(to) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) if e.kind() != io::ErrorKind::NotADirectory => Err(Error::io("list", to, e)),
        Ok(names)
            if names.iter().all(fs::is_litter)
                && !dirs.any(|name| fs.list(&to.join(name)).is_ok()) =>
        {
            Ok(names)
        }
        _ => Err(Error::Exists(to.to_owned())),
    }
}

/// Checks that no other user owns `temp`. That user could replace its contents with links while it is being removed.
fn check_own(fs: &dyn Fs, temp: &Path) -> Result<()> {
    let failed = |e| Error::io("stat", temp, e);
    match fs.owner_of(temp).map_err(failed) {
        Ok(Some((user, _))) if user != fs::own_user().map_err(failed)? => {
            Err(Error::Exists(temp.to_owned()))
        }
        owner => owner.map(drop),
    }
}

/// Checks that none of the directories is a symbolic link.
fn check_unlinked(fs: &dyn Fs, temp: &Path) -> Result<()> {
    for dir in ALL {
        // A trailing slash would make the system follow the link.
        let dir = if dir.is_empty() { temp.to_owned() } else { temp.join(dir) };
        if is_linked(fs, fs::parent_dir(temp), &dir)? {
            return Err(Error::Exists(temp.to_owned()));
        }
    }
    Ok(())
}

/// Empties a partly built directory, except for its lock.
fn clear(fs: &dyn Fs, temp: &Path) -> Result<()> {
    check_unlinked(fs, temp)?;
    for part in ALL {
        let dir = temp.join(part);
        match fs.list(&dir) {
            Ok(names) => {
                for name in names.into_iter().filter(|name| name != LOCK) {
                    fs::remove_if_there(fs, &dir.join(name))?;
                }
                if !part.is_empty() {
                    fs.remove_dir(&dir).map_err(|e| Error::io("remove", &dir, e))?;
                }
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(Error::io("list", &dir, e)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
