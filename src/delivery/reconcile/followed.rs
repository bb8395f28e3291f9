//! The files in which a delivery directory records the last assignment that it followed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::{self as files, Fs, RealFs};
use crate::grant::{NodeProgress, Position};

/// Holds a mark and the last delivered position.
const PROGRESS: &str = "nodeseal.progress";
/// Longest [`PROGRESS`] that is read, in bytes.
const MAX_PROGRESS: usize = 4096;
/// An empty file, present if the last run succeeded. Any other may have left files that are overwritten with zeros, or
/// that are from an earlier incarnation.
const COMPLETE: &str = "nodeseal.complete";

/// Identifies the copy of a store that delivered.
pub(super) type Mark = [u8; 16];
/// Stands for the mark of a sender that has none.
pub(super) const NO_MARK: Mark = [0; 16];

#[derive(Debug)]
pub(super) struct Followed {
    dir: PathBuf,
    pub(super) mark: Mark,
    pub(super) seen: Option<Position>,
    pub(super) is_complete: bool,
}

impl Followed {
    /// Returns the record of a directory that has followed nothing.
    pub(super) fn blank(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), mark: NO_MARK, seen: None, is_complete: false }
    }

    pub(super) fn read(dir: &Path) -> Result<Self> {
        let path = dir.join(PROGRESS);
        let bytes = match files::read(&RealFs, &path, MAX_PROGRESS) {
            Err(Error::Missing(_)) => return Ok(Self::blank(dir)),
            read => read?,
        };
        let form = || Error::corrupted("not a valid progress file").in_file(&path);
        let (mark, progress) = bytes.split_first_chunk().ok_or_else(form)?;
        let seen = NodeProgress::decode(progress).map_err(|_| form())?.seen;
        let is_complete = dir.join(COMPLETE).exists();
        Ok(Self { dir: dir.to_owned(), mark: *mark, seen, is_complete })
    }

    pub(super) fn is_in_incarnation_of(&self, position: Position) -> bool {
        self.seen.is_some_and(|seen| seen.incarnation == position.incarnation)
    }

    /// Records the position that is about to be delivered. Returns `false` if the file was overwritten in place, so
    /// that a crash may bring back the previous mark.
    pub(super) fn record(&mut self, position: Position, mark: Mark) -> Result<bool> {
        self.is_complete = false;
        let complete = self.dir.join(COMPLETE);
        // Beside the new position, it would vouch for the files of another incarnation.
        if let Err(error) = fs::remove_file(&complete)
            && error.kind() != io::ErrorKind::NotFound
            && !self.is_in_incarnation_of(position)
        {
            return Err(Error::io("remove", &complete, error));
        }
        if (self.seen, self.mark) == (Some(position), mark) {
            return Ok(true);
        }
        let progress = NodeProgress { seen: Some(position), ..NodeProgress::default() };
        let (path, bytes) = (self.dir.join(PROGRESS), [&mark[..], &progress.encode()].concat());
        let replaced = replace(&path, &bytes);
        let is_replaced = replaced.is_ok();
        // A full file system has no room for a second file.
        let overwrite = || write(File::options().write(true).open(&path)?, &bytes);
        let written = replaced.or_else(|error| overwrite().map_err(|_| error));
        written.map_err(|error| Error::io("write", &path, error))?;
        (self.seen, self.mark) = (Some(position), mark);
        Ok(is_replaced)
    }

    /// Records that every file is as the last position has it.
    pub(super) fn complete(&mut self) {
        if !self.is_complete {
            // Without it, the next run only needs more payloads than it has to.
            let _ = File::create_new(self.dir.join(COMPLETE));
            self.is_complete = true;
        }
    }
}

fn write(mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_extension("tmp");
    write(File::create(&new)?, bytes)?;
    RealFs.rename(&new, path)?;
    RealFs.sync_dir(files::parent_dir(path))
}
