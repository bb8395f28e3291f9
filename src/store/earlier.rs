//! Recognizes a store of the first release, so that nothing takes it for a damaged one or for none.

use std::path::{Path, PathBuf};

use super::format::MAGIC;
use super::read::read_exact;
use super::{high_water, names};
use crate::error::{Error, Result};
use crate::fs::{File, Fs};
use crate::seal::STREAM_HEADER_LEN;
use crate::wal::{self, RecordType, SegmentItem, SegmentReader};

/// The first release's high-water mark.
pub(crate) const WITNESS: &str = "store.witness";

/// The file that exists while a conversion puts its files in place. It is a segment of no version that sorts last, so
/// no release opens a store beside it or creates one.
pub(crate) const GUARD: &str = "ffffffffffffffff-ffffffffffffffff.wal";

/// The stage of a directory's conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Old,
    Switching,
    /// Nothing in it is of the first release.
    Current,
}

/// Fails with [`Error::EarlierRelease`] unless the directory is current or missing. Changes nothing.
pub(crate) fn refuse(fs: &dyn Fs, dir: &Path) -> Result<()> {
    match stage(fs, dir) {
        Ok(Stage::Old) => Err(Error::earlier("the store").in_file(dir)),
        Ok(Stage::Switching) => Err(Error::earlier("the half-converted store").in_file(dir)),
        Ok(Stage::Current) | Err(Error::Missing(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Judges by whatever is left of a store. An intact current one costs a listing.
pub(crate) fn stage(fs: &dyn Fs, dir: &Path) -> Result<Stage> {
    let (segments, others) = wal::list(fs, dir)?;
    if segments.last().is_some_and(|last| last.path.ends_with(GUARD)) {
        return Ok(Stage::Switching);
    }
    let has = |name| others.iter().any(|path| path.ends_with(name));
    if has(high_water::FILE) && !has(WITNESS) {
        return Ok(Stage::Current);
    }
    let is_unmarked = |path: &PathBuf| {
        let mut start = [0; STREAM_HEADER_LEN];
        let read = |file: Box<dyn File>| read_exact(&*file, path, 0, &mut start).is_ok();
        names::is_snapshot(path)
            && fs.open_read(path).is_ok_and(read)
            && start.iter().all(|b| *b == 0)
    };
    let is_old = segments.iter().find_map(|it| is_old_segment(fs, &it.path)).unwrap_or_else(|| {
        ![high_water::FILE, names::HEADER, names::RESERVE].into_iter().any(has)
            && (has(WITNESS) || others.iter().any(is_unmarked))
    });
    Ok(if is_old { Stage::Old } else { Stage::Current })
}

/// Returns `None` if the segment's opening record cannot be read.
fn is_old_segment(fs: &dyn Fs, path: &Path) -> Option<bool> {
    let file = fs.open_read(path).ok()?;
    let mut reader = SegmentReader::new(&*file, path, true, Some(0)).ok()?;
    reader.next().ok()?;
    let SegmentItem::Record(record) = reader.next().ok()?? else { return None };
    (record.kind == RecordType::Metadata && record.check.is_sound()).then(|| reader.data() == MAGIC)
}

#[cfg(feature = "upgrade")]
impl super::Options<'_> {
    /// Returns the store's name, and its anchor.
    pub(crate) fn expectation(&self) -> Result<(&str, super::StoreAnchor)> {
        self.check()?;
        Ok((&self.name, self.not_before.unwrap_or_default()))
    }

    /// Returns the options for building a store that continues at `sequence`, so that anchors stay valid.
    pub(crate) fn continuing(&self, sequence: u64) -> super::Options<'static> {
        let options = super::Options::new(&self.name).segment_size(self.segment_size);
        let options = options.snapshot_spare(self.snapshot_spare).prepare_ahead(false);
        super::Options { first_sequence: sequence, ..options }
    }
}
