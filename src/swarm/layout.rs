//! The layout of a manager's directory, its locks, and the leftovers of crashes, repairs and upgrades.

use std::io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::{self, Fs, Lock};
use crate::swarm::daemon::Daemon;
use crate::swarm::finding::{DataLoss, FindingKind, Findings, at};
use crate::wal;

/// The directories of older formats, whose content is not sealed.
pub(super) const LEGACY: [&str; 4] = ["wal-v3", "snap-v3", "wal", "snap"];
/// Directories in which a conversion was being made.
pub(super) const UNFINISHED: [&str; 2] = ["wal-v3-encrypted.tmp", "snap-v3-encrypted.tmp"];

/// The kind of a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeKind {
    Manager,
    /// A manager whose log has an older format.
    Plaintext,
    Worker,
}

impl NodeKind {
    /// Returns why it has no store that can be read here, or `None` if it should have one.
    pub(crate) const fn without_store(self) -> Option<&'static str> {
        match self {
            Self::Manager => None,
            Self::Plaintext => Some(
                "its log has the plaintext format of an older Docker, which is not supported here: dockerd encrypts it at its next start",
            ),
            Self::Worker => {
                Some("the directory belongs to a worker, which has neither log nor secrets")
            }
        }
    }
}

/// The parts of a manager's directory.
pub(crate) struct Layout {
    pub(crate) certificates: PathBuf,
    pub(crate) raft: PathBuf,
    /// `true` if snapshots that Swarm set aside as corrupted are read too.
    pub(crate) set_aside: bool,
}

impl Layout {
    pub(crate) fn new(dir: &Path) -> Self {
        let (certificates, raft) = (dir.join("certificates"), dir.join("raft"));
        Self { certificates, raft, set_aside: false }
    }

    /// Returns the directory itself.
    pub(crate) fn path(&self) -> &Path {
        fs::parent_dir(&self.raft)
    }

    pub(crate) fn key_file(&self) -> PathBuf {
        self.certificates.join("swarm-node.key")
    }

    pub(crate) fn certificate(&self) -> PathBuf {
        self.certificates.join("swarm-node.crt")
    }

    pub(crate) fn root_certificate(&self) -> PathBuf {
        self.certificates.join("swarm-root-ca.crt")
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.raft.join("wal-v3-encrypted")
    }

    pub(crate) fn snapshots(&self) -> PathBuf {
        self.raft.join("snap-v3-encrypted")
    }

    /// Takes the locks on all segments, which a running dockerd holds. Returns no locks if there is no log.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Busy`], or an I/O error.
    pub(crate) fn lock(&self, fs: &dyn Fs) -> Result<Vec<Box<dyn Lock>>> {
        let segments = match wal::list(fs, &self.log()) {
            Ok((segments, _)) => segments,
            Err(Error::Missing(_)) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let locks: Result<_> =
            segments.iter().map(|segment| fs.at(&segment.path).lock_open()).collect();
        // A dockerd that is starting, or waiting for the unlock key, has not locked the log yet.
        match Daemon::of(fs, self.path())? {
            Daemon::Waiting(path) => Err(Error::Busy(path)),
            Daemon::Running(path) => locks.and(Err(Error::Busy(path))),
            Daemon::Stopped => locks,
        }
    }

    /// Locks like [`Layout::lock`], for reading. No dockerd runs on an unwritable directory, so that is not locked.
    ///
    /// # Errors
    ///
    /// Fails like [`Layout::lock`].
    pub(crate) fn lock_to_read(&self, fs: &dyn Fs) -> Result<Vec<Box<dyn Lock>>> {
        match self.lock(fs) {
            Err(Error::Io { source, .. })
                if matches!(source.kind(), PermissionDenied | ReadOnlyFilesystem) =>
            {
                Ok(Vec::new())
            }
            locked => locked,
        }
    }

    /// Reports stray files outside the log and snapshot directories, and links inside them.
    pub(crate) fn look_around(&self, fs: &dyn Fs, findings: &mut Findings) -> Result<()> {
        for dir in [self.log(), self.snapshots()] {
            let special = match fs.list_special(&dir).map_err(|e| Error::io("list", &dir, e)) {
                Err(Error::Missing(_)) => continue,
                special => special?,
            };
            for name in special {
                let text =
                    "a link or special file, which dockerd may read but which is not read here";
                let place = at(&dir.join(name), None, None);
                findings.error(FindingKind::UnknownFile, place, text, Some(DataLoss::Unknown));
            }
        }
        for name in names(fs, &self.certificates)?.unwrap_or_default() {
            let path = self.certificates.join(&name);
            let name = name.to_string_lossy();
            if name.starts_with(".tmp-") && name.contains(".key")
                || name == ".swarm-node.key"
                || name == "swarm-node.key.tmp"
            {
                let text = "a key file that a crash left behind; Swarm never removes it";
                findings.warn(FindingKind::StaleKeyFile, at(&path, None, None), text);
            } else if name.starts_with('.') && !fs::is_litter(&*name) {
                let text = "a certificate that a crash left behind";
                findings.note(FindingKind::Leftover, at(&path, None, None), text);
            }
        }
        for name in LEGACY {
            let path = self.raft.join(name);
            if names(fs, &path)?.is_some_and(|names| !names.is_empty()) {
                let text = "a directory in an older format, with its content in plaintext; Swarm \
                            never removes it";
                findings.warn(FindingKind::LegacyDirectory, at(&path, None, None), text);
            }
        }
        for name in UNFINISHED {
            let path = self.raft.join(name);
            if names(fs, &path)?.is_some() {
                let text = "a directory left by an unfinished conversion from an older format";
                findings.note(FindingKind::Leftover, at(&path, None, None), text);
            }
        }
        Ok(())
    }
}

/// Reports stray files in the log or snapshot directory.
pub(crate) fn report_others(others: &[PathBuf], findings: &mut Findings) {
    for path in others {
        let place = at(path, None, None);
        let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
        if fs::is_litter(&*name) {
            continue;
        }
        if name.ends_with(".broken") {
            let text = "a corrupted file that was set aside with all its contents; Swarm never \
                        removes it";
            findings.warn(FindingKind::Leftover, place, text);
        } else if name.ends_with(".tmp") {
            let text = "a temporary file of a manager that did not stop cleanly";
            findings.note(FindingKind::Leftover, place, text);
        } else {
            findings.warn(FindingKind::UnknownFile, place, "a file that Swarm did not create");
        }
    }
}

/// Returns the names in a directory, or `None` if there is no such directory.
pub(crate) fn names(fs: &dyn Fs, dir: &Path) -> Result<Option<Vec<std::ffi::OsString>>> {
    match fs.at(dir).list() {
        Ok(names) => Ok(Some(names)),
        Err(Error::Missing(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns `true` if `path`, or a directory between it and `dir`, is a symbolic link. `dir` itself may be one.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn is_linked(fs: &dyn Fs, dir: &Path, path: &Path) -> Result<bool> {
    for part in path.ancestors().take_while(|part| *part != dir) {
        match fs.is_symlink(part).map_err(|e| Error::io("stat", part, e)) {
            Ok(true) => return Ok(true),
            Ok(false) | Err(Error::Missing(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}
