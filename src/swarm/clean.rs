//! Removing what crashes, repairs and upgrades left behind.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::{self, Fs};
use crate::key::UnlockKey;
use crate::length::wide;
use crate::swarm::finding::{Finding, FindingKind};
use crate::swarm::inspect::{ManagerInspection, inspect};
use crate::swarm::layout::{Layout, UNFINISHED, is_linked, names};
use crate::swarm::log::Entry;
use crate::wal::{Record, RecordType, SegmentItem, SegmentReader};

/// The number of bytes overwritten at a time.
const BLOCK: usize = 64 << 10;

/// A file left behind by a crash, a repair or an upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Leftover {
    /// The path of the file.
    #[cfg_attr(feature = "serde", serde(serialize_with = "super::finding::path_text"))]
    pub path: PathBuf,
    /// Length, in bytes.
    pub size: u64,
    /// The reason why the file is kept, or `None` if it is removed.
    pub kept: Option<&'static str>,
}

/// Lists the files in `dir` that crashes, repairs and upgrades left behind, without changing anything.
///
/// See [`Directory::clean`](super::Directory::clean) for the rules and errors.
pub(crate) fn leftovers(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Vec<Leftover>> {
    let (layout, found) = (Layout::new(dir), inspect(fs, dir, key)?);
    if let Some(error) = found.key_error {
        return Err(error);
    }
    let may_be_missed = (!is_whole(&found))
        .then_some("the state is incomplete, and this file may hold the missing data");
    let (segments, base) = in_use(&found, &layout);
    let mut left = Vec::new();
    for finding in &found.findings {
        let Some(path) = &finding.location.file else { continue };
        let name = path.file_name().unwrap_or_default();
        let kept = match finding.kind {
            FindingKind::LegacyDirectory => may_be_missed,
            FindingKind::StaleKeyFile | FindingKind::Leftover => {
                if is_scrap(path) {
                    None
                } else if is_half_written(name) {
                    may_be_missed
                } else if path.extension().is_some_and(|end| end == "broken") {
                    match may_be_missed {
                        None if has_more(fs, path, &segments, base)? => {
                            Some("it has entries that the log lacks")
                        }
                        kept => kept,
                    }
                } else {
                    Some("Swarm may need it at startup")
                }
            }
            _ => continue,
        };
        let linked = is_linked(fs, dir, path)?;
        let kept = if linked { Some("it is reached through a symbolic link") } else { kept };
        // A directory, or a file.
        let files = match names(fs, path) {
            Ok(names) => {
                names.unwrap_or_default().into_iter().map(|name| path.join(name)).collect()
            }
            Err(_) => vec![path.clone()],
        };
        for path in files {
            let file = fs.at(&path).open_read()?;
            let size = file.at(&path).len()?;
            left.push(Leftover { path, size, kept });
        }
    }
    Ok(left)
}

/// Returns `true` if the state lacks nothing. Without a log that is in use, what was left behind may be the log.
pub(crate) fn is_whole(found: &ManagerInspection) -> bool {
    !found.raft.segments.is_empty() && !found.findings.iter().any(Finding::is_damage)
}

/// Returns the log's segments, and the last index in the snapshot that is used.
pub(crate) fn in_use(found: &ManagerInspection, layout: &Layout) -> (Vec<PathBuf>, u64) {
    let base = found.raft.snapshots.iter().filter(|one| one.used).filter_map(|one| one.index).max();
    let segments = found.raft.segments.iter().map(|segment| layout.log().join(&segment.name));
    (segments.collect(), base.unwrap_or(0))
}

/// Returns `true` if `aside` is a segment that was set aside, with entries that are neither in `segments` nor in the
/// snapshot at `base`.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn has_more(fs: &dyn Fs, aside: &Path, segments: &[PathBuf], base: u64) -> Result<bool> {
    let is_beside = segments.first().is_some_and(|first| first.parent() == aside.parent());
    if !is_beside || aside.extension().is_none_or(|end| end != "broken") {
        return Ok(false);
    }
    let mut known = BTreeSet::new();
    for segment in segments {
        known.extend(entries(fs, segment)?);
    }
    Ok(entries(fs, aside)?.iter().any(|entry| entry.0 > base && !known.contains(entry)))
}

/// Returns the index and term of each entry that can be read in a segment.
fn entries(fs: &dyn Fs, path: &Path) -> Result<Vec<(u64, u64)>> {
    let file = fs.at(path).open_read()?;
    let mut reader = SegmentReader::new(&*file, path, true, None)?;
    let mut entries = Vec::new();
    while let Some(step) = reader.next()? {
        if let SegmentItem::Record(Record { kind: RecordType::Entry, .. }) = step
            && let Ok(entry) = Entry::parse(reader.data())
        {
            entries.push((entry.index, entry.term));
        }
    }
    Ok(entries)
}

/// Zeroes and unlinks the files that [`leftovers`] marks for removal, and returns the full list.
///
/// See [`Directory::clean`](super::Directory::clean) for the errors and the limits of overwriting.
pub(crate) fn clean(fs: &dyn Fs, dir: &Path, key: Option<&UnlockKey>) -> Result<Vec<Leftover>> {
    let _locks = Layout::new(dir).lock(fs)?;
    let left = leftovers(fs, dir, key)?;
    for Leftover { path, .. } in left.iter().filter(|one| one.kept.is_none()) {
        wipe(fs, path)?;
    }
    Ok(left)
}

/// Returns the files that a crash left half-written, except those behind a symbolic link.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn half_written(fs: &dyn Fs, layout: &Layout) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for dir in [layout.certificates.clone(), layout.log(), layout.snapshots()] {
        if is_linked(fs, layout.path(), &dir)? {
            continue;
        }
        let names = names(fs, &dir)?.unwrap_or_default();
        found.extend(names.iter().filter(|name| is_half_written(name)).map(|name| dir.join(name)));
    }
    Ok(found)
}

/// Returns `true` for a half-written file that is never needed. A key file may be complete, and hold the only DEK that
/// opens the log, and a directory may hold the only log.
pub(crate) fn is_scrap(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    is_half_written(name)
        && !name.to_string_lossy().contains(".key")
        && !UNFINISHED.iter().any(|dir| name == *dir)
}

fn is_half_written(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.starts_with(".tmp-") || name.ends_with(".tmp")
}

/// Removes a file, after overwriting it unless it has another name.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn wipe(fs: &dyn Fs, path: &Path) -> Result<()> {
    overwrite(fs, path)?;
    fs::remove_if_there(fs, path)?;
    let dir = fs::parent_dir(path);
    fs.at(dir).sync_dir()
}

/// Writes zeros over all that is not zero, without filling the holes of a sparse file.
fn overwrite(fs: &dyn Fs, path: &Path) -> Result<()> {
    let file = match fs.at(path).open_write() {
        // Already removed with the replaced files.
        Err(Error::Missing(_)) => return Ok(()),
        opened => opened?,
    };
    // The other name may be a backup, or a file that is in use.
    if file.link_count().map_err(|e| Error::io("stat", path, e))? > 1 {
        return Ok(());
    }
    let len = file.at(path).len()?;
    let (mut block, zeros) = (vec![0; BLOCK], vec![0; BLOCK]);
    let mut at = 0;
    while at < len {
        let read = match file.read_at(&mut block, at) {
            Ok(0) => break,
            Ok(read) => read.min(BLOCK),
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(Error::io("read", path, e)),
        };
        let (held, zeros) = (block.get(..read), zeros.get(..read).unwrap_or_default());
        if held != Some(zeros) {
            file.at(path).write_all_at(zeros, at)?;
        }
        at = at.saturating_add(wide(read));
    }
    file.at(path).sync()
}
