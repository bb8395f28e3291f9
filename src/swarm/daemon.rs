//! Detects a running dockerd by the locks on its databases, which are bbolt's (`flock(2)`).

use std::path::{Path, PathBuf};

use super::finding::{FindingKind, Findings, at};
use crate::error::{Error, Result};
use crate::fs::{self, Fs};

/// The state of dockerd with respect to the directory.
pub(crate) enum Daemon {
    Stopped,
    /// dockerd has not opened the directory: it is waiting for the unlock key or could not start the node. Holds the
    /// path of a database that it has locked.
    Waiting(PathBuf),
    /// dockerd has started the node. Holds the path of the node's database.
    Running(PathBuf),
}

impl Daemon {
    /// Tries the locks. Each is held for an instant, which bbolt waits for.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub(crate) fn of(fs: &dyn Fs, dir: &Path) -> Result<Self> {
        let tasks = dir.join("worker/tasks.db");
        if is_held(fs, &tasks)? {
            return Ok(Self::Running(tasks));
        }
        // Beside the directory itself, and beside a link to it.
        for volumes in
            [dir.join("../volumes/metadata.db"), fs::parent_dir(dir).join("volumes/metadata.db")]
        {
            if is_held(fs, &volumes)? {
                return Ok(Self::Waiting(volumes));
            }
        }
        Ok(Self::Stopped)
    }
}

fn is_held(fs: &dyn Fs, path: &Path) -> Result<bool> {
    use std::io::ErrorKind as Kind;
    match fs.try_lock_shared(path) {
        Ok(lock) => Ok(lock.is_none()),
        // No database, none that may be read, or no such locks.
        Err(e)
            if matches!(
                e.kind(),
                Kind::NotFound
                    | Kind::NotADirectory
                    | Kind::PermissionDenied
                    | Kind::InvalidInput
                    | Kind::Unsupported
            ) =>
        {
            Ok(false)
        }
        Err(e) => Err(Error::io("lock", path, e)),
    }
}

/// Reports a running dockerd.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn check(fs: &dyn Fs, dir: &Path, findings: &mut Findings) -> Result<()> {
    let text = match Daemon::of(fs, dir)? {
        Daemon::Stopped => return Ok(()),
        Daemon::Waiting(_) => {
            "dockerd is running and has not opened the directory: it is waiting for `docker swarm \
             unlock`, or could not start the node; stop it before making a change"
        }
        Daemon::Running(_) => {
            "dockerd is running, and its current write may look torn; stop it before making a change"
        }
    };
    findings.note(FindingKind::DaemonRuns, at(dir, None, None), text);
    Ok(())
}
