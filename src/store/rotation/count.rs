//! Counting a store's DEK references on disk, frame by frame.

use std::path::PathBuf;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::fs::File;
use crate::keyring::Sweep;
use crate::store::Inner;
use crate::store::format::{META, RECORD, RECORD_HEAD, SNAPSHOT, STATE, SnapshotHeader};
use crate::store::high_water::HighWater;
use crate::store::index::SegmentVersion;
use crate::wal::{Record, SegmentItem, SegmentReader, Tail};

/// A segment that is counted: its number and version, its file and name.
type Counted = (SegmentVersion, Arc<dyn File>, PathBuf);

/// The progress of a count.
pub(in crate::store) struct Count {
    /// The segment that is looked at, or is next.
    segment: u32,
    /// The file that `offset` refers to. Another rotation may replace it between two steps.
    file: Option<SegmentVersion>,
    /// The offset in that segment, and the chain at that offset.
    offset: u64,
    chain: u32,
    /// The last segment when the count began, and its end. What is appended later is under the DEK
    /// that was active by then, or a later one.
    last: u32,
    end: u64,
    /// The snapshot's header when the count began, until it is found in the last segment. That
    /// segment may be removed first: then the header is in the next one, perhaps under the same,
    /// exposed DEK.
    header: Option<SnapshotHeader>,
}

impl Count {
    pub(in crate::store) fn new(inner: &Inner) -> Self {
        let writer = inner.writer();
        let (last, end) = (writer.segment, writer.out.end());
        let header = writer.snapshot.clone();
        Self { segment: 0, file: None, offset: 0, chain: 0, last, end, header }
    }

    /// Shows the next `budget` bytes of segments; `false` after the last.
    pub(in crate::store) fn advance(
        &mut self,
        inner: &Inner,
        budget: u64,
        sweep: &mut Sweep,
    ) -> Result<bool> {
        let Some((place, file, path)) = self.at(inner)? else { return Ok(false) };
        let id = place.segment;
        if self.file.replace(place) != Some(place) {
            self.go_to(id);
        }
        let open = id == self.last;
        let reader = SegmentReader::new(&*file, &path, open, Some(self.chain))?;
        let mut reader = reader.from(self.offset, Some(self.chain));
        let stop = self.offset.saturating_add(budget);
        while reader.position() < stop && !(open && reader.position() >= self.end) {
            match reader.next()? {
                Some(SegmentItem::Record(record)) => {
                    see(&reader, record, sweep)
                        .map_err(|e| e.in_file(&path).at_offset(record.offset))?;
                    self.header.take_if(|header| reader.data().starts_with(&header[..]));
                }
                None | Some(SegmentItem::End { tail: Tail::Clean, .. }) => {
                    return Ok(self.go_to(id.saturating_add(1)));
                }
                Some(
                    SegmentItem::End { offset, .. }
                    | SegmentItem::Corruption { offset, .. }
                    | SegmentItem::ChainBroken { offset },
                ) => {
                    let what = "part of the segment is unreadable";
                    return Err(Error::corrupted(what).in_file(&path).at_offset(offset));
                }
            }
        }
        if open && reader.position() >= self.end {
            return Ok(self.go_to(id.saturating_add(1)));
        }
        let lost = || Error::corrupted("a broken chain of CRCs").in_file(&path);
        (self.offset, self.chain) = (reader.position(), reader.chain().ok_or_else(lost)?);
        Ok(true)
    }

    /// Returns the segment to look at, of those that there were when the count began.
    fn at(&self, inner: &Inner) -> Result<Option<Counted>> {
        let mut from = self.segment;
        while from <= self.last {
            let found = {
                let index = inner.index();
                let found = index.segments.range(from..=self.last).next();
                found.and_then(|(id, entry)| Some((index.place(*id)?, entry.path.clone())))
            };
            let Some((place, path)) = found else { return Ok(None) };
            // Asked once the file is missing: it may have gone since.
            let is_going =
                || inner.index().segments.get(&place.segment).is_none_or(|entry| entry.going);
            from = place.segment;
            match inner.open_segment(place, &path) {
                Ok(Some(file)) => return Ok(Some((place, file, path))),
                // Replaced or removed just now.
                Ok(None) => {}
                Err(Error::Missing(_)) if is_going() => from = from.saturating_add(1),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn go_to(&mut self, segment: u32) -> bool {
        (self.segment, self.offset, self.chain) = (segment, 0, 0);
        true
    }

    /// Shows the data stored outside segments.
    pub(in crate::store) fn finish(&self, inner: &Inner, sweep: &mut Sweep) -> Result<()> {
        self.header.iter().try_for_each(|header| sweep.count(&header[..]).map(drop))?;
        let cells = HighWater::sealed(&*inner.fs, &inner.dir)?;
        cells.iter().try_for_each(|cell| sweep.count(cell).map(drop))?;
        if inner.next.is_some() {
            // The copy must not outlast its DEK.
            inner.copy_header()?.map(|header| sweep.count(&header[..])).transpose()?;
            // A file that was counted may be a copy that another rotation has just renamed. That rotation holds the
            // writer's lock until a power cut can no longer bring back the original, which names the retiring DEK.
            drop(inner.writer());
            inner.intact()?;
        }
        Ok(())
    }
}

fn see(reader: &SegmentReader<'_>, record: Record, sweep: &mut Sweep) -> Result<()> {
    let data = reader.data();
    let sealed = match record.kind {
        RECORD => data.get(RECORD_HEAD..),
        STATE => data.get(16..),
        META => data.get(8..),
        SNAPSHOT => Some(data),
        _ => return Ok(()),
    };
    sweep.count(sealed.ok_or_else(|| Error::corrupted("the frame is too short"))?).map(drop)
}
