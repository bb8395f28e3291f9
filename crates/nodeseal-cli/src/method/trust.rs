//! Files that decide which code this process runs. Only root and this user may be able to change them.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

/// Opens a file in `dir`. The owner of a parent can swap names at any time, so the open files are checked.
pub(super) fn open(dir: &Path, name: &str) -> io::Result<File> {
    let parent =
        File::from(rustix::fs::open(dir, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?);
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::openat(&parent, name, flags, Mode::empty())?);
    check(dir, &parent.metadata()?)?;
    check(&dir.join(name), &file.metadata()?)?;
    Ok(file)
}

/// Resolves the path of a library, which is loaded by name, so every directory on the way counts.
pub(super) fn library(path: &Path) -> io::Result<PathBuf> {
    let named = |error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
    let resolved = fs::canonicalize(path).map_err(named)?;
    for part in path.ancestors().chain(resolved.ancestors()) {
        check(part, &fs::symlink_metadata(part).map_err(named)?)?;
    }
    Ok(resolved)
}

fn check(path: &Path, found: &Metadata) -> io::Result<()> {
    // In a sticky directory, nobody replaces another user's entry.
    let ignores_mode = found.is_symlink() || found.is_dir() && found.mode() & 0o1000 != 0;
    let why = if ![0, rustix::process::geteuid().as_raw()].contains(&found.uid()) {
        format!("it belongs to user {}", found.uid())
    } else if found.mode() & 0o022 != 0 && !ignores_mode {
        "other users can write to it".to_owned()
    } else {
        return Ok(());
    };
    Err(io::Error::other(format!("{} is not trusted: {why}", path.display())))
}
