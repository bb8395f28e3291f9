//! Saving a new key. It is public for the command `nodeseal` and the adapter's subcommands.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The subdirectories of a store and of a manager, which may be links to other disks. Then the directory itself.
const PARTS: [&str; 7] = ["keys", "log", "deliveries", "certificates", "raft", "worker", ""];

/// The directory that a key protects.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Home<'a> {
    /// A store's, a node's or a Swarm manager's.
    Dir(&'a Path),
    /// Any store, for a key that is not made for a particular one.
    AnyStore,
}

impl Home<'_> {
    /// Checks the place of a key's file.
    ///
    /// # Errors
    ///
    /// Returns the reason if the file is inside the directory.
    pub fn check(self, file: &Path) -> Result<(), String> {
        let Some(file) = resolved(file) else { return Ok(()) };
        let dir = match self {
            // A node's directory does not exist yet when its first key is made.
            Self::Dir(dir) if !dir.exists() => {
                resolved(dir).is_some_and(|dir| file.starts_with(dir)).then_some(dir)
            }
            Self::Dir(dir) => is_inside(dir, &file).then_some(dir),
            Self::AnyStore => file.ancestors().find(|dir| dir.join("keys/node.keys").exists()),
        };
        dir.map_or(Ok(()), |dir| {
            Err(format!(
                "{} is inside {}, the directory that the key protects, so every copy of that would have the \
                 key: choose a path outside it",
                file.display(),
                dir.display()
            ))
        })
    }
}

/// Creates a file (0600) durably.
///
/// # Errors
///
/// Fails if the file exists. Removes it if the write fails.
pub fn write_new(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let dir = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let written = parts
        .iter()
        .try_for_each(|part| file.write_all(part))
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(dir)?.sync_all());
    written.inspect_err(|_| drop(fs::remove_file(path)))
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
