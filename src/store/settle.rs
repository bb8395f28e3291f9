//! Making the last segment durable when a store opens.
//!
//! A killed process may have left the segment's bytes and name unsynced, and after a failed fsync a
//! second one proves nothing. The segment is therefore copied, and the copy takes its name.
//!
//! If there is no space for a copy, every byte is rewritten in place and the file is renamed away
//! and back. That may not reach the disk: a copy-on-write file system lacks the space, and ext4 may
//! still treat a block whose first write failed as unwritten. So the segment is then read back
//! from the disk. What is missing there was never acknowledged, and the log is replayed without it.
//!
//! Earlier segments were durable before the last one was started. Those that a rotation replaced
//! are not relied on until they are replaced again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file_hash::hash_file;
use super::names;
use super::read::read_exact;
use super::replay::Found;
use super::reserve::lacks_space;
use crate::error::{Error, Result};
use crate::fs::{self, File, Fs};
use crate::length::wide;
use crate::secret::SecretBytes;
use crate::wal::{Appender, SegmentItem, SegmentReader};

/// The number of bytes written at a time.
const BLOCK: u64 = 1 << 20;

/// Settles the last segment, and returns it to be appended to. With `keep`, what is behind the log's
/// end is copied to `<segment>.broken` before it is overwritten.
///
/// Returns `None` if the disk holds other bytes than were replayed. The next replay reads the disk's.
pub(super) fn settle(
    fs: &dyn Fs,
    dir: &Path,
    found: &mut Found,
    keep: bool,
) -> Result<Option<Appender>> {
    let gone = || Error::corrupted("no segment").in_file(dir);
    let path = found.last_path().ok_or_else(gone)?;
    let file: Arc<dyn File> = fs.at(&path).open_write()?.into();
    let len = file.at(&path).len()?;
    if !found.clean && keep {
        keep_broken(fs, dir, &path)?;
    }
    if let Some((copy, path)) = copy(fs, dir, &path, &*file, found)? {
        // This frees its space for the reserve.
        drop(file);
        if let Some(segment) = found.index.segments.get_mut(&found.last) {
            segment.path.clone_from(&path);
        }
        let mut out = Appender::new(copy, path, (found.end, found.end), found.chain);
        out.restore_reserve();
        return Ok(Some(out));
    }
    let rewritten = match write_again(&*file, &path, found, len) {
        Err(error) if !lacks_space(&error) => {
            return Err(error);
        }
        rewritten => rewritten,
    };
    // Before the check, so that the hash is not of pages that were evicted after it.
    let cached = hash_file(fs, &path, None)?;
    is_as_replayed(&*file, &path, found)?;
    file.at(&path).sync()?;
    if !file.at(&path).drop_cache()? {
        // Nothing shows what the disk holds.
        rewritten?;
    } else if hash_file(fs, &path, None)? != cached {
        return Ok(None);
    }
    let path = name_again(fs, path)?;
    fs.at(dir).sync_dir()?;
    if let Some(segment) = found.index.segments.get_mut(&found.last) {
        segment.path.clone_from(&path);
    }
    let allocated = len.max(found.end);
    Ok(Some(Appender::new(file, path, (found.end, allocated), found.chain)))
}

/// Copies each re-sealed segment whose rename is not known to be durable, because a power cut could
/// bring the old file back. Without free space, this is left to a rotation.
pub(super) fn settle_replaced(fs: &dyn Fs, dir: &Path, found: &mut Found) -> Result<()> {
    for segment in found.index.segments.values_mut() {
        if segment.is_settled() || segment.damaged {
            continue;
        }
        match copy_again(fs, dir, &segment.path) {
            Err(Error::Io { source, .. }) if fs::is_full(&source) => {}
            copied => {
                copied?;
                segment.chains.truncate(1);
            }
        }
    }
    Ok(())
}

fn copy_again(fs: &dyn Fs, dir: &Path, path: &Path) -> Result<()> {
    let temp = dir.join(names::SETTLING_COPY);
    fs::remove_if_there(fs, &temp)?;
    if let Err(error) = fs::copy(fs, path, &temp) {
        // Free the space in case the disk is full.
        let _ = fs.remove(&temp);
        return Err(error);
    }
    fs.at(&temp).rename(path)?;
    fs.at(dir).sync_dir()
}

/// Replaces the segment with a copy of its valid part. Returns `None`, and changes nothing, if
/// there is no space.
fn copy(
    fs: &dyn Fs,
    dir: &Path,
    path: &Path,
    file: &dyn File,
    found: &Found,
) -> Result<Option<(Arc<dyn File>, PathBuf)>> {
    let temp = dir.join(names::SETTLING_COPY);
    fs::remove_if_there(fs, &temp)?;
    let renamed = || -> Result<Arc<dyn File>> {
        let copy = names::create(fs, &temp)?;
        fill(file, path, &*copy, &temp, found.end)?;
        is_as_replayed(&*copy, path, found)?;
        fs.at(&temp).rename(path)?;
        Ok(copy.into())
    };
    let copy = match renamed() {
        Ok(copy) => copy,
        Err(error) => {
            // Free the space in case the disk is full.
            let _ = fs.remove(&temp);
            return if lacks_space(&error) { Ok(None) } else { Err(error) };
        }
    };
    // A rename, because a power cut could keep the removal of an interim name and lose the new one.
    let name = names::settled(path).unwrap_or_else(|| path.to_owned());
    if name != path {
        fs.at(path).rename(&name)?;
    }
    fs.at(dir).sync_dir()?;
    Ok(Some((copy, name)))
}

/// Checks that the valid part did not change since the replay. After a failed sync, the kernel may
/// evict pages that never reached the disk, and new changes would follow a hole.
fn is_as_replayed(file: &dyn File, path: &Path, found: &Found) -> Result<()> {
    if found.index.segments.get(&found.last).is_some_and(|segment| segment.damaged) {
        return Ok(());
    }
    let mut reader = SegmentReader::new(file, path, true, Some(0))?;
    while reader.position() < found.end {
        if !matches!(reader.next()?, Some(SegmentItem::Record(it)) if it.check.is_sound()) {
            let changed = std::io::Error::other("it changed while it was being opened: try again");
            return Err(Error::io("read", path, changed));
        }
    }
    Ok(())
}

fn fill(file: &dyn File, path: &Path, copy: &dyn File, temp: &Path, end: u64) -> Result<()> {
    let mut block = SecretBytes::new();
    let mut at = 0;
    while at < end {
        block.resize(usize::try_from((end - at).min(BLOCK)).unwrap_or(0));
        read_exact(file, path, at, block.expose_mut())?;
        copy.at(temp).write_all_at(block.expose(), at)?;
        at += wide(block.len());
    }
    copy.at(temp).sync()
}

/// Rewrites the valid part in place and zeros the rest.
fn write_again(file: &dyn File, path: &Path, found: &Found, len: u64) -> Result<()> {
    let mut block = SecretBytes::new();
    let mut at = 0;
    // Also zeros: after a failed write, ext4 cannot read them without its cache until they are written again.
    let end = len.max(found.end);
    while at < end {
        let stop = if at < found.end { found.end } else { end };
        let count = usize::try_from((stop - at).min(BLOCK)).unwrap_or(0);
        block.resize(count);
        if at < found.end {
            read_exact(file, path, at, block.expose_mut())?;
        } else {
            block.expose_mut().fill(0);
        }
        file.at(path).write_all_at(block.expose(), at)?;
        at += wide(count);
    }
    Ok(())
}

/// Renames a segment away and back. After a crash in between, it is found under the interim name.
fn name_again(fs: &dyn Fs, path: PathBuf) -> Result<PathBuf> {
    let (settling, path) = match names::settled(&path) {
        Some(name) => (path, name),
        None => {
            let settling = names::settling(&path);
            match fs.rename(&path, &settling) {
                // There is no space for the other name.
                Err(e) if fs::is_full(&e) => return Ok(path),
                renamed => renamed.map_err(|e| Error::io("rename", &path, e))?,
            }
            (settling, path)
        }
    };
    fs.at(&settling).rename(&path)?;
    Ok(path)
}

/// Saves a copy next to the segment, unless such a copy exists. Never overwrites an earlier copy.
fn keep_broken(fs: &dyn Fs, dir: &Path, path: &Path) -> Result<()> {
    let name = |n: u64| {
        let mut name = path.as_os_str().to_owned();
        name.push(".broken");
        if n > 0 {
            name.push(format!(".{n}"));
        }
        PathBuf::from(name)
    };
    let mut n = 0;
    while let Some(kept) = open_if_there(fs, &name(n))? {
        if same_bytes(fs, path, &*kept, &name(n))? {
            return Ok(());
        }
        n += 1;
    }
    // Under another name until it is whole.
    let temp = dir.join(names::SETTLING_COPY);
    fs::remove_if_there(fs, &temp)?;
    if let Err(error) = fs::copy(fs, path, &temp) {
        // Free the space in case the disk is full.
        let _ = fs.remove(&temp);
        return Err(error);
    }
    fs.at(&temp).rename(&name(n))?;
    fs.at(dir).sync_dir()
}

fn open_if_there(fs: &dyn Fs, path: &Path) -> Result<Option<Box<dyn File>>> {
    match fs.open_read(path) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(|e| Error::io("open", path, e)),
    }
}

fn same_bytes(fs: &dyn Fs, path: &Path, other: &dyn File, other_path: &Path) -> Result<bool> {
    let file = fs.at(path).open_read()?;
    let len = file.at(path).len()?;
    if other.at(other_path).len()? != len {
        return Ok(false);
    }
    let (mut one, mut two) = (SecretBytes::new(), SecretBytes::new());
    let mut at = 0;
    while at < len {
        let count = usize::try_from((len - at).min(BLOCK)).unwrap_or(0);
        one.resize(count);
        two.resize(count);
        read_exact(&*file, path, at, one.expose_mut())?;
        read_exact(other, other_path, at, two.expose_mut())?;
        // A segment's contents are sealed.
        if one.expose() != two.expose() {
            return Ok(false);
        }
        at += wide(count);
    }
    Ok(true)
}
