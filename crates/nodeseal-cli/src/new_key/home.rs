//! Keeps a key apart from the directory that it protects.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::Target;
use crate::fail::{Failure, Result};

/// The subdirectories of a store and of a manager, which may be links to other disks. Then the directory itself.
const PARTS: [&str; 7] = ["keys", "log", "deliveries", "certificates", "raft", "worker", ""];

/// The directory that a key protects.
#[derive(Clone, Copy)]
pub(crate) enum Home<'a> {
    Store(&'a Path),
    /// A store that `init` is about to clear and create.
    NewStore(&'a Path),
    Manager(&'a Path),
    /// Any store, because a recovery key is not made for a particular one.
    AnyStore,
}

impl Home<'_> {
    /// Refuses one of the directory's own files as the place for a key, and warns of any other file inside it.
    pub(crate) fn check(self, target: Target<'_>) -> Result<()> {
        if let Some(dir) = self.around(target)? {
            tell!(
                "warning: the key's file is inside {}, the directory that it protects, so every \
                 copy of that directory has the key, and the key is lost with it: move the file \
                 elsewhere",
                dir.display()
            );
        }
        Ok(())
    }

    /// Returns the directory if the target is inside it. Fails if the target is one of its own files.
    pub(crate) fn around(self, target: Target<'_>) -> Result<Option<PathBuf>> {
        let Some(file) = target.file().as_deref().and_then(resolved) else { return Ok(None) };
        let dir = match self {
            Self::Store(dir) | Self::NewStore(dir) | Self::Manager(dir) => Some(dir),
            Self::AnyStore => file.ancestors().find(|dir| dir.join("keys/node.keys").exists()),
        };
        let Some((dir, name)) = dir.and_then(|dir| Some((dir, name_in(dir, &file)?))) else {
            return Ok(None);
        };
        if self.owns(&name.to_string_lossy()) {
            return Err(Failure::Refused(format!(
                "{} is reserved for the files inside {}, which would overwrite or remove a key: \
                 choose a path outside that directory",
                file.display(),
                dir.display()
            )));
        }
        Ok(Some(dir.to_owned()))
    }

    /// Returns `true` if this relative path is, or may become, one of the directory's own files.
    fn owns(self, name: &str) -> bool {
        let begins = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
        let ends = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
        let is = |names: &[&str]| names.contains(&name);
        match self {
            Self::Manager(_) => {
                is(&["certificates", "raft", "worker", "state.json", "docker-state.json"])
                    || begins(&["certificates/swarm-node.", "certificates/swarm-root-ca."])
                    || begins(&["raft/wal", "raft/snap", "worker/tasks.db"])
                    || name.split('/').any(|it| it.starts_with(".tmp-") || it.ends_with(".tmp"))
            }
            Self::NewStore(_) if begins(&["keys/", "log/"]) => true,
            _ => {
                is(&["keys", "log", "deliveries", "init.lock", "init.unfinished"])
                    || is(&["unlock-key.unfinished", "leak.unfinished", "unlock-failures"])
                    || begins(&["audit.log", "keys/node.keys", "log/store.", "deliveries/"])
                    || begins(&["log/"]) && ends(&[".wal", ".snap", ".spare", ".tmp", ".broken"])
            }
        }
    }
}

/// Resolves the links in the path of a file that need not exist.
fn resolved(file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(file).ok()?;
    let new = || Some(file.parent()?.canonicalize().ok()?.join(file.file_name()?));
    file.canonicalize().ok().or_else(new)
}

/// Returns the path of `file` relative to `dir`. Compares inodes, because a directory can be mounted twice.
fn name_in(dir: &Path, file: &Path) -> Option<PathBuf> {
    let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    PARTS.into_iter().find_map(|part| {
        let wanted = id(&dir.join(part))?;
        let above = file.ancestors().skip(1).find(|above| id(above) == Some(wanted))?;
        Some(Path::new(part).join(file.strip_prefix(above).ok()?))
    })
}
