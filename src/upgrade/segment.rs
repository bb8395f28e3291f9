//! Replays the first release's segments.
//!
//! A change counts once its state frame is whole. What follows the last whole change of the last segment was never
//! acknowledged, unless a later state frame or the witness says that it was durable. Any other damage is refused.

use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::seal::{LogId, LogState};
use crate::store::format::{MAGIC, META, RECORD, SNAPSHOT, STATE, number, parse_record};
use crate::wal::{self, Check, RecordType, SegmentItem, SegmentReader, Tail};

/// Consecutive entries that follow each other in one segment, perhaps with frames of other kinds between them.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) path: PathBuf,
    /// The offset of the entry `first`.
    pub(super) offset: u64,
    pub(super) first: u64,
    /// The index after the last entry.
    pub(super) end: u64,
}

/// The frames of a change, or what is in effect after many.
#[derive(Default)]
pub(super) struct Found {
    pub(super) runs: Vec<Run>,
    /// The sequence and the sealed state cell.
    pub(super) state: Option<(u64, Vec<u8>)>,
    pub(super) meta: Option<(u64, Vec<u8>)>,
    pub(super) header: Option<Vec<u8>>,
    /// The index after the entry that was read last, unless a new segment has begun.
    next: Option<u64>,
}

/// Reads all segments, and opens nothing that is sealed. `witness` is a sequence that is known to have been durable.
pub(super) fn replay(fs: &dyn Fs, dir: &Path, witness: u64) -> Result<Found> {
    let (segments, mut found) = (wal::list(fs, dir)?.0, Found::default());
    for (n, segment) in segments.iter().enumerate() {
        let last = n + 1 == segments.len();
        let (damage, durable) = found.read(fs, &segment.path, last)?;
        let is_whole = found.state.as_ref().is_some_and(|(at, _)| *at >= durable.max(witness));
        if let Some(damage) = damage.filter(|_| !last || !is_whole) {
            return Err(damage);
        }
    }
    Ok(found)
}

impl Found {
    /// Takes a segment's changes up to its first damage. Returns that, and the last sequence that any state frame calls
    /// durable.
    fn read(&mut self, fs: &dyn Fs, path: &Path, last: bool) -> Result<(Option<Error>, u64)> {
        let file = fs.at(path).open_read()?;
        let mut reader = SegmentReader::new(&*file, path, last, Some(0))?;
        let (mut change, mut damage, mut durable) = (Self::default(), None, 0);
        self.next = None;
        while let Some(item) = reader.next()? {
            let (offset, error) = match item {
                SegmentItem::Record(record) => {
                    let read = match record.check {
                        Check::DataAltered | Check::Unfollowed => Ok(0),
                        _ => change.add(record.kind, reader.data(), path, record.offset),
                    };
                    let known = match read {
                        Err(Error::Corrupted { .. }) => None,
                        read => Some(read.map_err(|error| error.in_file(path))?),
                    };
                    durable = durable.max(known.unwrap_or(0));
                    if known.is_some() && record.check == Check::Good && !record.odd_word {
                        if change.state.is_some() && damage.is_none() {
                            self.take(core::mem::take(&mut change));
                        }
                        continue;
                    }
                    (record.offset, "an altered frame")
                }
                SegmentItem::ChainBroken { offset } => (offset, "a broken chain of CRCs"),
                SegmentItem::Corruption { offset, what, .. } => (offset, what),
                SegmentItem::End { offset, tail } => match tail {
                    Tail::Clean => continue,
                    Tail::Torn(what) | Tail::Corrupted(what) => (offset, what),
                    Tail::Garbage { at, .. } => (at, "bytes after the last frame"),
                },
            };
            damage.get_or_insert_with(|| Error::corrupted(error).in_file(path).at_offset(offset));
        }
        if !last {
            // A re-sealed segment has entries and no state.
            self.take(change);
        }
        Ok((damage, durable))
    }

    /// Adds a frame to a change. Returns the sequence that the frame calls durable, or 0.
    fn add(&mut self, kind: RecordType, data: &[u8], path: &Path, offset: u64) -> Result<u64> {
        let split = |data| number(data).ok_or_else(|| Error::corrupted("the frame is too short"));
        match kind {
            RecordType::Crc => {}
            RecordType::Metadata if data == MAGIC => {}
            RecordType::Metadata => {
                return Err(Error::unsupported("segment", "of another version"));
            }
            RECORD => {
                let first = parse_record(data)?.0.index;
                self.push(Run { path: path.to_owned(), offset, first, end: first + 1 });
            }
            META => self.meta = Some(split(data).map(|(at, sealed)| (at, sealed.to_vec()))?),
            SNAPSHOT => self.header = Some(data.to_vec()),
            STATE => {
                let (sequence, rest) = split(data)?;
                let (durable, sealed) = split(rest)?;
                self.state = Some((sequence, sealed.to_vec()));
                return Ok(durable);
            }
            other => return Err(Error::unsupported("frame", format_args!("{other:?}"))),
        }
        Ok(0)
    }

    fn take(&mut self, change: Self) {
        change.runs.into_iter().for_each(|run| self.push(run));
        self.state = change.state.or(self.state.take());
        self.meta = change.meta.or(self.meta.take());
        self.header = change.header.or(self.header.take());
    }

    /// Adds entries in place of those from their first index on.
    fn push(&mut self, run: Run) {
        let follows = self.next.replace(run.end) == Some(run.first);
        match self.runs.last_mut() {
            Some(last) if follows => last.end = run.end,
            _ => {
                self.truncate(run.first);
                self.runs.push(run);
            }
        }
    }

    fn truncate(&mut self, from: u64) {
        while self.runs.pop_if(|run| run.first >= from).is_some() {}
        if let Some(last) = self.runs.last_mut() {
            last.end = last.end.min(from);
        }
    }

    /// Leaves the runs that hold the entries of `state`, and returns the first index. The first run may begin earlier.
    pub(super) fn trim_to(&mut self, state: &LogState) -> Result<u64> {
        let end = state.last.index.saturating_add(1);
        if state.last == state.purged {
            self.runs.clear();
            return Ok(end);
        }
        self.truncate(end);
        let start = match state.purged {
            // Such a log begins with entry 0 or 1.
            LogId::START => u64::from(self.runs.first().is_none_or(|run| run.first > 0)),
            purged => purged.index.saturating_add(1),
        };
        self.runs.retain(|run| run.end > start);
        let mut next = start;
        for run in &self.runs {
            if run.first > next {
                break;
            }
            next = run.end;
        }
        if next != end || self.runs.is_empty() {
            return Err(Error::corrupted("entries are missing").at_index(next));
        }
        Ok(start)
    }
}
