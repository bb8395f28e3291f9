//! Claims the delivery directory for a node, and takes over what the first release, ad94381, delivered there.
//!
//! That release left the lock file empty, and wrote plain files with neither markers nor lists of grants. Its tasks
//! are marked before the owner is recorded, so a killed takeover starts over. Release 964e6d2f recorded the owner and
//! overlooked them, and the first release can run again after a downgrade, so a claimed directory is examined too.

use std::os::fd::OwnedFd;

use rustix::fs::{self, AtFlags, FileType};
use rustix::io::Errno;

use super::{LOCK, RESERVED, Root, TASKS, failed};
use crate::delivery::mountinfo::Mount;
use crate::delivery::{mount, set, tree};
use crate::error::{Error, Result};
use crate::fs::{self as files, File, Fs, RealFs, is_litter};
use crate::key::{Identity, valid_name};

/// Longest [`LOCK`] that is read, in bytes.
const MAX_LOCK: usize = 256;
/// The most components that a target had.
const MAX_DEPTH: usize = 32;

pub(super) const DOUBTFUL: &str = "an earlier release may have delivered this directory: move it \
     away if it is unrelated, or else create a directory of the same name in nodeseal.tasks";

/// The maker of an unmarked directory.
enum Origin {
    FirstRelease,
    /// It is left alone, but each recovery reports it.
    Doubtful,
    Other,
}

impl Root {
    /// Checks the owner recorded in the lock file, or records it.
    pub(super) fn claim(&mut self, me: &Identity) -> Result<()> {
        let (lock, mine) = (self.path.join(LOCK), format!("{}/{}\n", me.cluster(), me.node()));
        let found = files::read(&RealFs, &lock, MAX_LOCK)?;
        let found = String::from_utf8_lossy(&found);
        if found == mine {
            return self.take_over(true);
        }
        if found.ends_with('\n') {
            let (expected, found) = (mine.trim_end().to_owned(), found.trim_end().to_owned());
            return Err(Error::OtherIdentity { what: "node", expected, found });
        }
        // The file is new or the first release's, or a crash truncated it.
        self.take_over(false)?;
        let write = |file: Box<dyn File>| {
            file.set_len(0)?;
            file.write_all_at(mine.as_bytes(), 0)?;
            file.sync()
        };
        RealFs.open_write(&lock).and_then(write).map_err(|e| Error::io("write", &lock, e))
    }

    /// Marks the first release's tasks. Recovery then treats them like any other.
    fn take_over(&mut self, is_claimed: bool) -> Result<()> {
        let lock = fs::statat(&self.base, LOCK, AtFlags::empty());
        let lock = lock.map_err(failed("stat", &self.path.join(LOCK)))?;
        for entry in tree::names(&self.base).map_err(failed("list", &self.path))? {
            let is_task = |name: &&str| {
                valid_name("task", name).is_ok() && !name.starts_with(RESERVED) && !is_litter(name)
            };
            let Some(name) = entry.to_str().ok().filter(is_task) else { continue };
            let marked = self.origin(name, is_claimed.then_some(&lock)).and_then(|origin| {
                if matches!(origin, Origin::FirstRelease) {
                    self.mark(name)?;
                    fs::fsync(tree::open_dir(&self.base, TASKS)?)?;
                    fs::fsync(&self.base)?;
                }
                Ok(origin)
            });
            match marked {
                Ok(Origin::FirstRelease | Origin::Other) => {}
                Err(error) if !is_claimed => {
                    return Err(failed("take over", &self.path.join(name))(error));
                }
                // An error must not hold up the withdrawals from other tasks.
                Ok(Origin::Doubtful) | Err(_) => self.doubtful.extend([name.to_owned()]),
            }
        }
        Ok(())
    }

    /// Marks a doubtful directory that turns out to have a running task's name.
    pub(in crate::delivery) fn adopt(&self, name: &str) -> Result<()> {
        let error = || failed("take over", &self.path);
        if self.doubtful.contains(name)
            && !matches!(self.origin(name, None).map_err(error())?, Origin::Other)
        {
            self.mark(name).map_err(error())?;
        }
        Ok(())
    }

    /// Examines the entry `name`. `claim` is the lock file, if it records an owner.
    fn origin(&self, name: &str, claim: Option<&fs::Stat>) -> Result<Origin, Errno> {
        let stat = fs::statat(&self.base, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let (changed, mode) = ((stat.st_ctime, stat.st_ctime_nsec), stat.st_mode & 0o777);
        let is_newer = claim.is_some_and(|lock| changed >= (lock.st_mtime, lock.st_mtime_nsec));
        let is_generated =
            name.len() == 25 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z'));
        if is_newer && !is_generated && mode != 0o755
            || !FileType::from_raw_mode(stat.st_mode).is_dir()
            || stat.st_uid != rustix::process::geteuid().as_raw()
            || self.mark_of(name)?.is_some()
        {
            return Ok(Origin::Other);
        }
        let errno = |error| Errno::from_io_error(&error).unwrap_or(Errno::IO);
        let dir = tree::open_dir(&self.base, name)?;
        let names = tree::names(&dir)?;
        if names.iter().any(|name| set::is_own(name)) {
            return Ok(Origin::Other);
        }
        if self.is_mount(&dir).map_err(errno)? {
            let is_ours = Mount::of(&dir).map_err(errno)?.is_whole("tmpfs", mount::SOURCE);
            return Ok(if is_ours { Origin::FirstRelease } else { Origin::Other });
        }
        Ok(match mode {
            // A mount point whose tmpfs is gone.
            0o700 if names.is_empty() && (is_generated || claim.is_none()) => Origin::FirstRelease,
            0o755 if is_generated || claim.is_none() && holds_secrets(&dir, 0)? => {
                Origin::FirstRelease
            }
            // What has changed since the claim is more likely unrelated, so it must look like a delivery.
            0o755 if !is_newer || !names.is_empty() && holds_secrets(&dir, 0)? => Origin::Doubtful,
            _ => Origin::Other,
        })
    }
}

/// Returns `true` if there are only regular files below `dir`, and none with a mode that a usual umask gives.
fn holds_secrets(dir: &OwnedFd, depth: usize) -> Result<bool, Errno> {
    for name in tree::names(dir)? {
        let mode = fs::statat(dir, &name, AtFlags::SYMLINK_NOFOLLOW)?.st_mode;
        let fits = match FileType::from_raw_mode(mode) {
            FileType::RegularFile => mode & 0o204 != 0o204,
            // One that cannot be entered is no reason to stop the takeover.
            FileType::Directory if depth < MAX_DEPTH => match tree::enter(dir, &name) {
                Err(Errno::BUSY | Errno::ACCESS) => false,
                inner => holds_secrets(&inner?, depth + 1)?,
            },
            _ => false,
        };
        if !fits {
            return Ok(false);
        }
    }
    Ok(true)
}
