//! Rotated audit files: `<file>.1`, `<file>.2`, and so on.
//!
//! The first line of each file holds the SHA-256 of its predecessor, so verifying them needs no key.

use std::io::ErrorKind::NotFound;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::AuditAnchor;
use super::line::{self, Line};
use super::read::{ANOTHER, Found, Reader};
use super::tail::sha256;
use crate::error::{Error, Result};
use crate::fs::{self, Fs, with_suffix};

/// The result of verifying the earlier files.
pub(super) struct Earlier {
    /// The number of the first remaining line since the last restart.
    pub(super) first: u64,
    /// The number of oldest files that were deleted.
    pub(super) deleted: u64,
}

/// Returns the name of an earlier file.
pub(super) fn name(path: &Path, number: u64) -> PathBuf {
    with_suffix(path, &format!(".{number}"))
}

/// Returns the numbers of the existing earlier files.
pub(super) fn numbers(fs: &dyn Fs, path: &Path) -> Result<Vec<u64>> {
    let dir = fs::parent_dir(path);
    let names = fs.at(dir).list()?;
    let own = path.file_name().unwrap_or_default().as_encoded_bytes();
    let number = |name: &std::ffi::OsString| {
        let suffix = name.as_encoded_bytes().strip_prefix(own)?.strip_prefix(b".")?;
        core::str::from_utf8(suffix).ok()?.parse::<u32>().ok().map(u64::from)
    };
    Ok(names.iter().filter_map(number).collect())
}

/// Checks the files before the `current` one, from the latest back to number `oldest`.
/// The oldest ones may have been deleted, but none between others.
pub(super) fn check(
    fs: &dyn Fs,
    path: &Path,
    current: &Found,
    oldest: u64,
    anchor: Option<&AuditAnchor>,
    each: &mut dyn FnMut(&Line<'_>),
) -> Result<Earlier> {
    let mut found = Earlier { first: current.first, deleted: 0 };
    let mut before = current.before.clone();
    let mut sought = anchor.filter(|at| at.lines > 0 && at.file < current.tail.at.file);
    while let Some(next) = before.filter(|next| next.file > oldest) {
        let number = next.file - 1;
        let path_of = name(path, number);
        let file = match fs.open_read(&path_of) {
            Err(e) if e.kind() == NotFound => {
                if numbers(fs, path)?.iter().any(|other| *other < number) {
                    return Err(Error::Missing(path_of));
                }
                found.deleted = number;
                break;
            }
            file => file.map_err(|e| Error::io("open", &path_of, e))?,
        };
        let mut reader = Reader::new(&*file, &path_of);
        let (mut digest, mut begins) = (Sha256::new(), true);
        before = None;
        while let Some(text) = reader.line()? {
            digest.update(text);
            let first = core::mem::take(&mut begins);
            let Some(line) = text.strip_suffix(b"\n").and_then(line::read) else { continue };
            each(&line);
            sought =
                sought.filter(|at| (at.file, at.lines, at.chain) != (number, line.n, line.chain));
            if first {
                if found.first > 1 {
                    found.first = line.n;
                }
                // A file that was set aside as corrupted may claim any number.
                before = line.before.filter(|it| it.file <= number);
            }
        }
        if sha256(&digest) != next.sha256 {
            let what = "an earlier audit file was altered, truncated or replaced";
            return Err(Error::corrupted(what).in_file(&path_of));
        }
    }
    // Also if the files claim to begin after the anchor, or to skip it.
    match sought.filter(|at| at.file > found.deleted) {
        Some(at) => Err(Error::corrupted(ANOTHER).in_file(&name(path, at.file))),
        None => Ok(found),
    }
}
