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
    /// A store's or a Swarm manager's.
    Dir(&'a Path),
    /// Any store, because a recovery key is not made for a particular one.
    AnyStore,
}

impl Home<'_> {
    /// Refuses a place for a key that is inside the directory.
    pub(crate) fn check(self, target: Target<'_>) -> Result<()> {
        let Some(file) = target.file().as_deref().and_then(resolved) else { return Ok(()) };
        let dir = match self {
            Self::Dir(dir) => Some(dir).filter(|dir| is_inside(dir, &file)),
            Self::AnyStore => file.ancestors().find(|dir| dir.join("keys/node.keys").exists()),
        };
        dir.map_or(Ok(()), |dir| {
            Err(Failure::Refused(format!(
                "{} is inside {}, the directory that the key protects, so every copy of that would have the \
                 key: choose a path outside it",
                file.display(),
                dir.display()
            )))
        })
    }
}

/// Resolves the links in the path of a file. Neither it nor its directory need exist.
fn resolved(file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(file).ok()?;
    file.ancestors().find_map(|above| {
        Some(above.canonicalize().ok()?.iter().chain(file.strip_prefix(above).ok()?).collect())
    })
}

/// Compares inodes, because a directory can be mounted twice.
fn is_inside(dir: &Path, file: &Path) -> bool {
    let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let mut parts = PARTS.into_iter().filter_map(|part| id(&dir.join(part)));
    parts.any(|part| file.ancestors().skip(1).any(|above| id(above) == Some(part)))
}
