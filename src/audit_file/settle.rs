//! Making the lines after the end mark durable when an audit file opens.
//!
//! A sync after a failed one proves nothing, and on ext4 neither does rewriting a block whose first write failed. The
//! file is therefore replaced by a copy, and rewritten in place only if the disk is full. As in a store, it is then
//! read back from the disk.

use std::path::Path;

use super::AuditAnchor;
use super::read::{Found, Reader};
use crate::error::{Error, Result};
use crate::fs::{self, File, Fs};
use crate::length::wide;

/// Returns the file, durable and without an unfinished write, or `None` if the disk lacks lines that were found.
pub(super) fn settle(
    fs: &dyn Fs,
    path: &Path,
    marked: &AuditAnchor,
    found: &Found,
) -> Result<Option<Box<dyn File>>> {
    let Found { tail, behind, .. } = found;
    let (file, from) = (fs.at(path).open_write()?, tail.len - wide(behind.len()));
    if !behind.is_empty() {
        let (mut reader, mut text) = (Reader::new(&*file, path), Vec::new());
        while wide(text.len()) < from {
            let short = || Error::corrupted("the audit file was truncated").in_file(path);
            text.extend_from_slice(reader.line()?.ok_or_else(short)?);
        }
        text.extend_from_slice(behind);
        match fs::try_replace(fs, path, &text) {
            Ok(()) => return fs.at(path).open_write().map(Some),
            // The name of a new file may not be durable, and only a copy settles that.
            Err(fs::Unreplaced::Kept(_)) if marked.file == tail.at.file => {}
            Err(fs::Unreplaced::Kept(error) | fs::Unreplaced::Unknown(error)) => return Err(error),
        }
    }
    if found.unfinished > 0 {
        file.at(path).set_len(tail.len)?;
    }
    file.at(path).write_all_at(behind, from)?;
    file.at(path).sync()?;
    let is_lost = !behind.is_empty()
        && file.at(path).drop_cache()?
        && !fs::read(fs, path, usize::MAX)?.ends_with(behind);
    Ok((!is_lost).then_some(file))
}
