//! Tracks which copy of a store last delivered to a directory, so that no other copy brings back withdrawn secrets.
//!
//! Positions are not enough: an older copy that receives its own commands can overtake the newer one. So each delivery
//! of a new state leaves a random mark in both the directory and the store. Earlier copies lack that mark. A store
//! whose log was put back drops the marks that are ahead of it.

use std::fs::{self, File};
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use nodeseal::cluster::Cluster;
use nodeseal::fs::{Fs, RealFs};
use nodeseal::grant::{NodeProgress, Position};

use crate::fail::{Failure, Result};

/// The file in the delivery directory that holds the mark and the last delivered position.
const PROGRESS: &str = "nodeseal.progress";
/// The subdirectory of the data directory that holds an empty file for each delivery directory's mark. The
/// file's name is the mark, a dash, and the index that was delivered.
const MARKS: &str = "deliveries";

type Mark = [u8; 16];
/// Stands for the mark of a store that could not make one.
const NO_MARK: Mark = [0; 16];

/// Removes the marks of deliveries that a log ending at `last` does not know of.
pub(super) fn forget_after(data_dir: &Path, last: u64) -> Result<()> {
    let dir = data_dir.join(MARKS);
    let index = |name: &str| name.split_once('-')?.1.parse::<u64>().ok();
    // This failure must not block revocations.
    let names = names(&dir).unwrap_or_else(|error| {
        tell!("{}: {error}: a log that was put back might deliver old secrets", dir.display());
        Vec::new()
    });
    for name in names.iter().filter(|name| index(name) > Some(last)) {
        let removed = fs::remove_file(dir.join(name));
        removed.and_then(|()| RealFs::default().sync_dir(&dir)).map_err(Failure::io(&dir))?;
    }
    Ok(())
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    match RealFs::default().list(dir) {
        Ok(names) => Ok(names.into_iter().filter_map(|name| name.into_string().ok()).collect()),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn hex(mark: Mark) -> String {
    format!("{:032x}", u128::from_be_bytes(mark))
}

pub(super) struct Followed {
    file: PathBuf,
    marks: PathBuf,
    mark: Option<Mark>,
    /// The store's file for that mark, if it has one.
    mark_file: Option<PathBuf>,
    progress: NodeProgress,
    /// An error hides the progress, which may be that of a newer copy of the store.
    pub(super) is_unknown: bool,
}

impl Followed {
    /// Reads a directory's progress. An error must not block withdrawals, so it only causes a warning.
    pub(super) fn read(dir: &Path, data_dir: &Path) -> Self {
        let (file, marks) = (dir.join(PROGRESS), data_dir.join(MARKS));
        let found = read(&file).inspect_err(|failure| tell!("{failure}"));
        let is_read = found.is_ok();
        let (mark, progress) = found.unwrap_or_default();
        let found = mark.map_or(Ok(None), |mark| find(&marks, mark));
        let found = found.inspect_err(|failure| tell!("{failure}"));
        let is_unknown = !is_read || found.is_err();
        let mark_file = found.unwrap_or_default();
        Self { file, marks, mark, mark_file, progress, is_unknown }
    }

    pub(super) const fn progress(&self) -> &NodeProgress {
        &self.progress
    }

    /// Returns `true` if the last delivery came from this store, or this store was copied from that one afterward.
    pub(super) const fn is_ours(&self) -> bool {
        self.mark_file.is_some()
    }

    /// Refuses a store if another copy of it has delivered here since. A restored store may follow any other.
    pub(super) fn check(&self, cluster: &Cluster) -> Result<()> {
        let same = self.progress.seen.map(|seen| seen.incarnation) == Some(cluster.incarnation());
        if same && self.mark.is_some() && !self.is_ours() && !self.is_unknown {
            return Err(Failure::Refused(
                "another copy of this store delivered here last, or its log was put back; nothing \
                 was changed or withdrawn: deliver from the newer copy"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Records the position that is about to be delivered. Returns `false` if an older copy of the store could still
    /// deliver here, which must not block withdrawals.
    pub(super) fn follow(&self, position: Position) -> bool {
        let (old, index) = (self.mark_file.as_ref(), format!("-{}", position.sequence));
        let is_marked = old.is_some_and(|file| file.to_string_lossy().ends_with(&index));
        if self.is_unknown || self.progress.seen == Some(position) && is_marked {
            return !self.is_unknown;
        }
        let mut now = NodeProgress::default();
        now.seen = Some(position);
        // A store that cannot be written to keeps the mark that it has, but does not take another store's.
        let new = self.add_mark(position.sequence).ok();
        let mark = new.unwrap_or_else(|| {
            let marks = self.marks.display();
            tell!("{marks} cannot be written: another copy of the store would not be noticed");
            self.mark.filter(|_| old.is_some()).unwrap_or(NO_MARK)
        });
        let bytes = [&mark[..], &now.encode()].concat();
        if let Err(error) = replace(&self.file, &bytes) {
            // A full file system has no room for a second file.
            let overwritten = File::options().write(true).open(&self.file);
            if overwritten.and_then(|file| write(file, &bytes)).is_err() {
                let path = self.file.display();
                tell!("{path}: {error}: another copy of the store would not be noticed");
                return false;
            }
        } else {
            // A leftover mark is harmless.
            let _ = old.filter(|_| new.is_some()).map(fs::remove_file);
        }
        true
    }

    fn add_mark(&self, index: u64) -> io::Result<Mark> {
        let mut mark = [0; 16];
        getrandom::fill(&mut mark)?;
        if !self.marks.exists() {
            RealFs::default().create_dir_all(&self.marks)?;
            // Root may be withdrawing with a user's store, whose owner must be able to add marks later.
            let owner = fs::metadata(self.marks.parent().unwrap_or(&self.marks))?.uid();
            let _ = lchown(&self.marks, Some(owner), None);
        }
        File::create_new(self.marks.join(format!("{}-{index}", hex(mark))))?;
        RealFs::default().sync_dir(&self.marks)?;
        Ok(mark)
    }

    /// The file that the operator removes to let another copy deliver.
    pub(super) fn file(&self) -> &Path {
        &self.file
    }
}

/// Returns the file for `mark` in a store's directory of marks, if it has one.
fn find(marks: &Path, mark: Mark) -> Result<Option<PathBuf>> {
    let names = names(marks).map_err(Failure::io(marks))?;
    Ok(names.into_iter().find(|name| name.starts_with(&hex(mark))).map(|name| marks.join(name)))
}

fn read(path: &Path) -> Result<(Option<Mark>, NodeProgress)> {
    let bytes = match crate::stdio::bounded(path, 4096) {
        Err(error) if error.kind() == NotFound => return Ok(Default::default()),
        read => read.map_err(Failure::io(path))?,
    };
    let form = || Failure::Refused(format!("{}: not a valid progress file", path.display()));
    let (mark, progress) = bytes.split_first_chunk().ok_or_else(form)?;
    Ok(((*mark != NO_MARK).then_some(*mark), NodeProgress::decode(progress).map_err(|_| form())?))
}

fn write(mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_extension("tmp");
    write(File::create(&new)?, bytes)?;
    RealFs::default().rename(&new, path)?;
    RealFs::default().sync_dir(path.parent().unwrap_or(path))
}
