//! File operations relative to directory handles.
//!
//! No name is looked up twice and no symbolic link is followed. Foreign mounts on a directory or file are never
//! entered, read or written.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use subtle::ConstantTimeEq;

use super::mountinfo;
use crate::grant::{Grant, Target};
use crate::secret::SecretBytes;

/// Maximum directory depth: twice that of a target.
const MAX_DEPTH: usize = 64;
/// A block of zeros for overwriting files.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];
/// The mode of a file that is being overwritten. No grant has it, so after a kill the file does not count as delivered.
const WIPING: Mode = Mode::SVTX.union(Mode::WUSR);

/// A file to deliver.
pub(super) struct Item<'a> {
    pub(super) grant: &'a Grant,
    /// The file's user and group on this node.
    pub(super) owner: (u32, u32),
    /// `None` if the node was not given it.
    pub(super) content: Option<&'a [u8]>,
    /// `true` if the file exists and is up to date.
    pub(super) is_there: bool,
}

/// The paths that were removed, and those that could not be.
#[derive(Default)]
pub(super) struct Wiped {
    /// Files.
    pub(super) gone: Vec<String>,
    pub(super) failed: Vec<(String, Errno)>,
}

/// Overwrites and removes all files under a directory except `keep`, and removes emptied directories. Continues after
/// errors.
pub(super) fn wipe(dir: &OwnedFd, keep: &BTreeSet<&str>, wiped: &mut Wiped) {
    Wipe { keep, spare: false, path: String::new(), wiped }.below(dir, 0);
}

/// Removes `name` recursively, like [`wipe`]. With `spare`, files are not overwritten, so open handles can still read
/// them.
pub(super) fn remove(dir: &OwnedFd, name: &CStr, spare: bool, wiped: &mut Wiped) {
    Wipe { keep: &BTreeSet::new(), spare, path: String::new(), wiped }.entry(dir, name, 0);
}

struct Wipe<'a> {
    keep: &'a BTreeSet<&'a str>,
    spare: bool,
    path: String,
    wiped: &'a mut Wiped,
}

impl Wipe<'_> {
    fn below(&mut self, dir: &OwnedFd, depth: usize) {
        match names(dir) {
            Ok(names) => names.iter().for_each(|name| self.entry(dir, name, depth)),
            Err(error) => self.wiped.failed.push((self.path.clone(), error)),
        }
    }

    fn entry(&mut self, dir: &OwnedFd, name: &CStr, depth: usize) {
        let len = self.path.len();
        self.path.push_str(&name.to_string_lossy());
        if let Err(error) = self.take_away(dir, name, depth) {
            self.wiped.failed.push((self.path.clone(), error));
        }
        self.path.truncate(len);
    }

    fn take_away(&mut self, dir: &OwnedFd, name: &CStr, depth: usize) -> Result<(), Errno> {
        let stat = match fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(()),
            stat => stat?,
        };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            if depth == MAX_DEPTH {
                return Err(Errno::NAMETOOLONG);
            }
            let inner = enter(dir, name)?;
            self.path.push('/');
            self.below(&inner, depth + 1);
            self.path.pop();
            return match fs::unlinkat(dir, name, AtFlags::REMOVEDIR) {
                // It contains files that are kept or could not be removed.
                Err(Errno::NOTEMPTY) => Ok(()),
                removed => removed,
            };
        }
        let is_file = is_file(&stat);
        // A name that is not UTF-8 cannot be a target.
        if is_file && name.to_str().is_ok() && self.keep.contains(self.path.as_str()) {
            return Ok(());
        }
        // A file with another hard link is still in use.
        let last = is_file && stat.st_nlink == 1;
        let overwritten = if last && !self.spare { overwrite(dir, name) } else { Ok(()) };
        fs::unlinkat(dir, name, AtFlags::empty())?;
        if is_file {
            self.wiped.gone.push(self.path.clone());
        }
        overwritten
    }
}

/// Returns a target's file name and parent directory. With `create`, creates missing directories.
pub(super) fn parent_of<'a>(
    root: &OwnedFd,
    target: &'a Target,
    create: bool,
) -> Result<(&'a str, OwnedFd), Errno> {
    let mut names = target.components();
    let name = names.next_back().unwrap_or_default();
    let mut dir = open_dir(root, ".")?;
    for part in names {
        dir = match enter(&dir, part) {
            Err(Errno::NOENT) if create => make_dir(&dir, part, Mode::from_raw_mode(0o755))?,
            opened => opened?,
        };
    }
    Ok((name, dir))
}

/// Returns `true` if an item's file is up to date. Compares the contents if they are known.
pub(super) fn is_there(root: &OwnedFd, item: &Item<'_>) -> Result<bool, Errno> {
    let absent = |error| matches!(error, Errno::NOENT | Errno::LOOP | Errno::NOTDIR);
    let (name, dir) = match parent_of(root, &item.grant.target, false) {
        Err(error) if absent(error) => return Ok(false),
        found => found?,
    };
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match fs::openat(&dir, name, flags, Mode::empty()) {
        Err(error) if absent(error) || error == Errno::ACCESS => return Ok(false),
        opened => opened?,
    };
    on_one_mount(&dir, &file)?;
    let stat = fs::fstat(&file)?;
    let same = is_file(&stat)
        && (stat.st_uid, stat.st_gid) == item.owner
        && stat.st_mode & 0o7777 == item.grant.mode.bits();
    let Some(content) = item.content.filter(|_| same) else { return Ok(same) };
    if !usize::try_from(stat.st_size).is_ok_and(|len| len == content.len()) {
        return Ok(false);
    }
    let mut found = SecretBytes::new();
    found.resize(content.len());
    Ok(fill(&file, found.expose_mut())? && found.expose().ct_eq(content).into())
}

/// Reads a file into all of `bytes`; `false` if it is shorter.
fn fill(file: &OwnedFd, mut bytes: &mut [u8]) -> Result<bool, Errno> {
    while !bytes.is_empty() {
        match rustix::io::read(file, &mut *bytes) {
            Ok(0) => return Ok(false),
            Ok(read) => bytes = bytes.get_mut(read..).unwrap_or_default(),
            Err(Errno::INTR) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(true)
}

/// Reads a regular file of at most `limit` bytes. `None` if there is none.
pub(super) fn read(dir: &OwnedFd, name: &str, limit: usize) -> Result<Option<Vec<u8>>, Errno> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match fs::openat(dir, name, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::LOOP) => return Ok(None),
        opened => opened?,
    };
    let stat = fs::fstat(&file)?;
    let len = usize::try_from(stat.st_size).unwrap_or(usize::MAX);
    if !is_file(&stat) || len > limit {
        return Ok(None);
    }
    let mut bytes = vec![0; len];
    Ok(fill(&file, &mut bytes)?.then_some(bytes))
}

/// Creates an item's file, with its content, owner and mode.
pub(super) fn write_item(
    dir: &OwnedFd,
    name: &str,
    item: &Item<'_>,
) -> Result<(), (&'static str, Errno)> {
    // A missing file without content was refused earlier.
    let file = write(dir, name, item.content.ok_or(("create", Errno::NODATA))?)?;
    let (uid, gid) = (fs::Uid::from_raw(item.owner.0), fs::Gid::from_raw(item.owner.1));
    let made = fs::fstat(&file).map_err(|e| ("stat", e))?;
    if (made.st_uid, made.st_gid) != item.owner {
        if !crate::fs::owner::may_chown(made.st_uid, item.owner) {
            return Err(("chown", Errno::PERM));
        }
        fs::fchown(&file, Some(uid), Some(gid)).map_err(|e| ("chown", e))?;
    }
    // Set the mode last, because changing the owner may clear bits.
    fs::fchmod(&file, Mode::from_raw_mode(item.grant.mode.bits())).map_err(|e| ("chmod", e))
}

/// Creates a file (0600) with its content.
pub(super) fn write(
    dir: &OwnedFd,
    name: &str,
    mut content: &[u8],
) -> Result<OwnedFd, (&'static str, Errno)> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::openat(dir, name, flags, Mode::RUSR | Mode::WUSR).map_err(|e| ("create", e))?;
    while !content.is_empty() {
        match rustix::io::write(&file, content) {
            Ok(written) => content = content.get(written..).unwrap_or_default(),
            Err(Errno::INTR) => {}
            Err(e) => return Err(("write", e)),
        }
    }
    Ok(file)
}

/// Clears the permission bits of a target's file that are not in `mode`.
pub(super) fn narrow(root: &OwnedFd, target: &Target, mode: u32) -> Result<(), Errno> {
    let (name, dir) = parent_of(root, target, false)?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = fs::openat(&dir, name, flags, Mode::empty())?;
    on_one_mount(&dir, &file)?;
    let stat = fs::fstat(&file)?;
    let has = stat.st_mode & 0o7777;
    if is_file(&stat) && has & !mode != 0 {
        fs::chmod(own_path(&file), Mode::from_raw_mode(has & mode))?;
    }
    Ok(())
}

/// Creates a new directory with exactly this mode, or leaves nothing behind.
pub(super) fn make_dir(dir: &OwnedFd, name: &str, mode: Mode) -> Result<OwnedFd, Errno> {
    fs::mkdirat(dir, name, mode)?;
    let made = open_dir(dir, name).and_then(|made| fs::fchmod(&made, mode).map(|()| made));
    if made.is_err() {
        // Return the original error.
        let _ = fs::unlinkat(dir, name, AtFlags::REMOVEDIR);
    }
    made
}

/// Opens a directory without following a symbolic link.
pub(super) fn open_dir(dir: impl AsFd, name: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(dir, name, flags, Mode::empty())
}

/// Like [`open_dir`], but does not cross mount points.
pub(super) fn enter(dir: &OwnedFd, name: impl rustix::path::Arg) -> Result<OwnedFd, Errno> {
    let inner = open_dir(dir, name)?;
    on_one_mount(dir, &inner)?;
    Ok(inner)
}

/// Fails if `inner` is on a different mount than its parent directory.
fn on_one_mount(dir: &OwnedFd, inner: &OwnedFd) -> Result<(), Errno> {
    let id = |file| mountinfo::id(file).map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO));
    if id(dir)? == id(inner)? { Ok(()) } else { Err(Errno::BUSY) }
}

/// Returns the names in a directory.
pub(super) fn names(dir: &OwnedFd) -> Result<Vec<CString>, Errno> {
    let mut names = Vec::new();
    for entry in fs::Dir::read_from(dir)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(entry.file_name().to_owned());
        }
    }
    Ok(names)
}

/// Overwrites a file with zeros, unless it has gained another hard link.
fn overwrite(dir: &OwnedFd, name: &CStr) -> Result<(), Errno> {
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match fs::openat(dir, name, flags, Mode::empty()) {
        Err(Errno::ACCESS) => {
            // The mode denies write access even to the owner.
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let path = fs::openat(dir, name, flags, Mode::empty())?;
            on_one_mount(dir, &path)?;
            fs::chmod(own_path(&path), WIPING)?;
            let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
            fs::open(own_path(&path), flags, Mode::empty())?
        }
        opened => opened?,
    };
    on_one_mount(dir, &file)?;
    let stat = fs::fstat(&file)?;
    if !is_file(&stat) || stat.st_nlink > 1 {
        return Ok(());
    }
    // The secret is overwritten even if this fails.
    let _ = fs::fchmod(&file, WIPING);
    let len = u64::try_from(stat.st_size).unwrap_or(0);
    let mut at = 0;
    while at < len {
        let left = usize::try_from(len - at).unwrap_or(usize::MAX).min(ZEROS.len());
        match rustix::io::pwrite(&file, ZEROS.get(..left).unwrap_or_default(), at) {
            Ok(written) => at += u64::try_from(written).unwrap_or(0),
            Err(Errno::INTR) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Returns a path that reopens a handle, regardless of what its name now refers to.
fn own_path(file: &OwnedFd) -> String {
    format!("/proc/thread-self/fd/{}", file.as_raw_fd())
}

fn is_file(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
}

#[cfg(test)]
mod tests;
