//! Tracks which copy of a store last delivered to a directory, so that no other copy brings back withdrawn secrets.
//!
//! Positions are not enough: an older copy that receives its own commands can overtake the newer one. So each delivery
//! of a new state leaves a random mark in both the directory and the store. Earlier copies lack that mark. A store
//! whose log was put back drops the marks that are ahead of it.

use std::fs::{self, File};
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use super::Reconciliation;
use super::followed::{Followed, Mark, NO_MARK};
use crate::crypto::random;
use crate::error::{Error, Result};
use crate::fs::owner::may_chown;
use crate::fs::{Fs, RealFs, parent_dir};
use crate::grant::Position;

/// The subdirectory of the data directory that holds an empty file for each delivery directory's mark. The file's name
/// is the mark, a dash, and the index that was delivered.
const MARKS: &str = "deliveries";

/// A store's marks, as they concern one delivery directory.
pub(super) struct Marks {
    dir: PathBuf,
    /// The name of the store's file for the directory's mark, if it has one.
    own: Option<String>,
}

impl Marks {
    pub(super) fn find(data_dir: &Path, mark: Mark) -> Result<Self> {
        let dir = data_dir.join(MARKS);
        let names = if mark == NO_MARK { Vec::new() } else { names(&dir)? };
        Ok(Self { own: names.into_iter().find(|name| name.starts_with(&hex(mark))), dir })
    }

    /// Returns `true` if the last delivery came from this store, or this store was copied from that one afterward.
    pub(super) const fn is_ours(&self) -> bool {
        self.own.is_some()
    }

    /// Records the position that is about to be delivered, first in the store.
    pub(super) fn follow(&self, followed: &mut Followed, to: Position, done: &mut Reconciliation) {
        let is_marked = self.own.as_deref().and_then(index) == Some(to.sequence);
        let mut new = None;
        if !is_marked || followed.seen != Some(to) {
            match self.add(to.sequence) {
                Ok(mark) => new = Some(mark),
                Err(error) => done.unmarked = Some(error),
            }
        }
        // A store that cannot be written to keeps the mark that it has, but does not take another store's.
        let kept = if self.is_ours() { followed.mark } else { NO_MARK };
        match (followed.record(to, new.unwrap_or(kept)), &self.own) {
            // A leftover mark is harmless.
            (Ok(true), Some(old)) if new.is_some() => drop(fs::remove_file(self.dir.join(old))),
            (recorded, _) => done.unrecorded = recorded.err(),
        }
    }

    fn add(&self, index: u64) -> Result<Mark> {
        let mark = random::array()?;
        let create = || -> io::Result<()> {
            if !self.dir.exists() {
                RealFs.create_dir_all(&self.dir)?;
                // Root may be withdrawing with a user's store, whose owner must be able to add marks later.
                let (made, owner) =
                    (fs::metadata(&self.dir)?, fs::metadata(parent_dir(&self.dir))?.uid());
                if made.uid() != owner && may_chown(made.uid(), (owner, made.gid())) {
                    let _ = lchown(&self.dir, Some(owner), None);
                }
            }
            File::create_new(self.dir.join(format!("{}-{index}", hex(mark))))?;
            RealFs.sync_dir(&self.dir)
        };
        create().map(|()| mark).map_err(|error| Error::io("write to", &self.dir, error))
    }
}

/// Removes the marks of deliveries that a log ending at `last` does not know of. A failure to list them must not block
/// revocations, so it is returned as a value.
pub(super) fn forget_after(data_dir: &Path, last: u64) -> Result<Option<Error>> {
    let dir = data_dir.join(MARKS);
    let names = match names(&dir) {
        Ok(names) => names,
        Err(error) => return Ok(Some(error)),
    };
    for name in names.iter().filter(|name| index(name) > Some(last)) {
        let removed = fs::remove_file(dir.join(name)).and_then(|()| RealFs.sync_dir(&dir));
        removed.map_err(|error| Error::io("remove a file in", &dir, error))?;
    }
    Ok(None)
}

fn names(dir: &Path) -> Result<Vec<String>> {
    match RealFs.list(dir) {
        Ok(names) => Ok(names.into_iter().filter_map(|name| name.into_string().ok()).collect()),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        Err(error) => Err(Error::io("list", dir, error)),
    }
}

fn index(name: &str) -> Option<u64> {
    name.split_once('-')?.1.parse().ok()
}

fn hex(mark: Mark) -> String {
    format!("{:032x}", u128::from_be_bytes(mark))
}
