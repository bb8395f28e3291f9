//! Operations on whole files: read, replace atomically, copy and remove.

use std::io;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::{Dir, File, Fs, is_exhausted, is_full, not_plain, parent_dir, with_suffix};
use crate::error::{Error, Result};
use crate::length::wide;

/// The number of bytes copied at a time.
const COPIED: usize = 64 << 10;

/// Reads a whole file of at most `limit` bytes. Allocates no more than the file's length.
///
/// The buffer is wiped on failure, because the file may hold an unencrypted key.
pub(crate) fn read(fs: &dyn Fs, path: &Path, limit: usize) -> Result<Vec<u8>> {
    let file = fs.at(path).open_read()?;
    let len = file.at(path).len()?;
    let len = usize::try_from(len).ok().filter(|len| *len <= limit).ok_or_else(|| {
        Error::corrupted("the file is larger than its format allows").in_file(path)
    })?;
    let mut bytes = Zeroizing::new(vec![0; len]);
    let mut offset = 0;
    let mut rest = bytes.as_mut_slice();
    while !rest.is_empty() {
        match file.read_at(rest, offset) {
            Ok(0) => break,
            Ok(n) => {
                let read = n.min(rest.len());
                offset += wide(read);
                rest = rest.split_at_mut(read).1;
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(Error::io("read", path, e)),
        }
    }
    let filled = len - rest.len();
    bytes.truncate(filled);
    Ok(core::mem::take(&mut *bytes))
}

/// Replaces a file atomically. A crash leaves either the complete old file or the complete new one,
/// and the new one once this returns.
///
/// Writes a temporary file beside it, syncs it, renames it over, syncs the directory. The temporary
/// file has a fixed name, so the caller must hold the lock that guards `path`; one left behind by a
/// crash is removed first.
///
/// # Errors
///
/// Fails with [`Error::Missing`] or [`Error::Io`]. Which of the two files is there is then unknown,
/// whatever a reader sees now; a later call that succeeds settles it.
pub(crate) fn replace(fs: &dyn Fs, path: &Path, bytes: &[u8]) -> Result<()> {
    try_replace(fs, path, bytes).map_err(Unreplaced::into_error)
}

/// The reason a file was not replaced.
#[derive(Debug)]
pub(crate) enum Unreplaced {
    /// There was no space or no descriptor for the new one, or the name is a link. Nothing changed.
    Kept(Error),
    /// Either the old or the new file may be in place.
    Unknown(Error),
}

impl Unreplaced {
    pub(crate) fn into_error(self) -> Error {
        let (Self::Kept(error) | Self::Unknown(error)) = self;
        error
    }
}

/// Like [`replace`], but reports whether the old file is known to be unchanged.
pub(crate) fn try_replace(fs: &dyn Fs, path: &Path, bytes: &[u8]) -> Result<(), Unreplaced> {
    try_replace_after(fs, path, bytes, |_| Ok(()))
}

/// Like [`try_replace`], and calls `before` with the open directory once the new contents are durable, before they get
/// the name.
pub(crate) fn try_replace_after(
    fs: &dyn Fs,
    path: &Path,
    bytes: &[u8],
    before: impl FnOnce(Option<&dyn Dir>) -> Result<()>,
) -> Result<(), Unreplaced> {
    write_over(fs, path, path, bytes, before)
}

/// Like [`try_replace`], and gives the file the owner of `like`.
pub(crate) fn try_replace_as(
    fs: &dyn Fs,
    path: &Path,
    like: &Path,
    bytes: &[u8],
) -> Result<(), Unreplaced> {
    write_over(fs, path, like, bytes, |_| Ok(()))
}

fn write_over(
    fs: &dyn Fs,
    path: &Path,
    like: &Path,
    bytes: &[u8],
    before: impl FnOnce(Option<&dyn Dir>) -> Result<()>,
) -> Result<(), Unreplaced> {
    // The link's target would keep the old contents, and the new ones would be on another device.
    if matches!(fs.is_symlink(path), Ok(true)) {
        return Err(Unreplaced::Kept(Error::io("replace", path, not_plain())));
    }
    let temp = temp_name(path);
    remove_stale(fs, path).map_err(Unreplaced::Unknown)?;
    let written = fs.create_new(&temp).map_err(|e| ("create", e)).and_then(|file| {
        match file.copy_owner_from(like) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => file.copy_owner_from(parent_dir(path)),
            taken => taken,
        }
        .map_err(|e| ("chown", e))?;
        file.write_all_at(bytes, 0).map_err(|e| ("write", e))?;
        file.sync().map_err(|e| ("sync", e))
    });
    // Before anything changes, because another thread may take the last descriptor.
    let dir = parent_dir(path);
    let (open, written) = match fs.open_dir(dir) {
        Err(e) if is_exhausted(&e) => (None, written.and(Err(("create", e)))),
        open => (open.unwrap_or_default(), written),
    };
    let kept = matches!(&written, Err((op, e)) if is_full(e) || *op == "chown"
        || (*op == "create" && is_exhausted(e)));
    let ready =
        written.map_err(|(op, e)| Error::io(op, &temp, e)).and_then(|()| before(open.as_deref()));
    let rename = |()| fs.rename(&temp, path).map_err(|e| Error::io("rename", &temp, e));
    if let Err(error) = ready.and_then(rename) {
        // Free the space in case the disk is full. If this fails too, the next call removes it.
        let _ = fs.remove(&temp);
        return Err(if kept { Unreplaced::Kept(error) } else { Unreplaced::Unknown(error) });
    }
    fs.at(dir).sync_dir_or(open.as_deref()).map_err(Unreplaced::Unknown)
}

/// Creates a file that must not exist, with the owner of its directory.
pub(crate) fn create_in_dir(fs: &dyn Fs, path: &Path) -> Result<Box<dyn File>> {
    let file = fs.at(path).create_new()?;
    if let Err(error) = file.copy_owner_from(parent_dir(path)) {
        // If this fails too, the caller removes the file on its next attempt.
        let _ = fs.remove(path);
        return Err(Error::io("chown", path, error));
    }
    Ok(file)
}

/// Copies a file to a name that must not exist, and syncs the contents but not the name. Blocks of
/// zeros are not written, so that a segment's preallocated end takes no space.
pub(crate) fn copy(fs: &dyn Fs, from: &Path, to: &Path) -> Result<()> {
    let source = fs.at(from).open_read()?;
    // Through a link, the owner of the directory could make root copy any file.
    let ids = source.id().and_then(|opened| Ok(opened.zip(fs.id_of(from)?)));
    if ids.map_err(|e| Error::io("open", from, e))?.is_some_and(|(opened, named)| opened != named) {
        return Err(Error::io("open", from, not_plain()));
    }
    let len = source.at(from).len()?;
    let copy = create_in_dir(fs, to)?;
    if parent_dir(from) == parent_dir(to) {
        // In a shared directory, root leaves it to the original's owner. Any other user keeps it.
        let _ = copy.copy_owner_from(from);
    }
    let mut block = Zeroizing::new(vec![0; COPIED]);
    let mut at = 0;
    while at < len {
        let read = match source.read_at(&mut block, at) {
            Ok(0) => break,
            Ok(read) => read.min(COPIED),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(Error::io("read", from, e)),
        };
        let held = block.get(..read).unwrap_or_default();
        if held.iter().any(|byte| *byte != 0) {
            copy.at(to).write_all_at(held, at)?;
        }
        at = at.saturating_add(wide(read));
    }
    copy.at(to).set_len(at)?;
    copy.at(to).sync()
}

/// Removes the temporary file that a crash within [`replace`] left behind.
pub(crate) fn remove_stale(fs: &dyn Fs, path: &Path) -> Result<()> {
    remove_if_there(fs, &temp_name(path))
}

/// Removes a file that may be gone already.
pub(crate) fn remove_if_there(fs: &dyn Fs, path: &Path) -> Result<()> {
    match fs.remove(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", path, e)),
        _ => Ok(()),
    }
}

pub(super) fn temp_name(path: &Path) -> PathBuf {
    with_suffix(path, ".tmp")
}
