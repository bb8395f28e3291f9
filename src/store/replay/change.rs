//! A segment's frames, gathered into changes.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Corruption, LEAST, Reading};
use crate::error::{Error, ErrorCause, ErrorLocation, Result};
use crate::fs::File;
use crate::key::DekId;
use crate::keyring::KeyspaceId;
use crate::seal::{Cells, Era, Log, LogId, Streams};
use crate::store::chain::Heads;
use crate::store::format::{self, Chain, Header, META, RECORD, SNAPSHOT, STATE, TABLE};
use crate::store::index::FrameRef;
use crate::store::table::{self, Part, Table};
use crate::wal::{Check, Record, RecordType, SegmentItem, SegmentReader, Tail};

/// One change as it is stored.
#[derive(Default)]
pub(super) struct StoredChange {
    pub(super) records: Vec<(LogId, Era, FrameRef)>,
    /// The DEKs that its frames name. Nothing has checked them, so there may be as many as frames.
    pub(super) deks: BTreeSet<DekId>,
    /// The DEKs that its entries name.
    pub(super) under: BTreeSet<DekId>,
    pub(super) meta: Option<(u64, Vec<u8>)>,
    pub(super) snapshot: Option<Header>,
    /// Its additions to the table.
    pub(super) table: Option<Vec<Part>>,
    pub(super) sequence: u64,
    /// The sequence up to which changes were durable when this one was written.
    pub(super) durable: u64,
    /// Empty if no state ends the change.
    pub(super) state: Vec<u8>,
    pub(super) end: u64,
    pub(super) chain: u32,
    /// The chain up to its end, in the last segment.
    pub(super) heads: Option<Heads>,
    /// The first corruption since the change before.
    pub(super) damage: Option<Corruption>,
    pub(super) gaps: Vec<Gap>,
}

/// A range of lost data.
pub(super) struct Gap {
    /// The position of the record after the gap, or the number of records if the gap is at the end.
    pub(super) before: usize,
    /// The maximum number of replacement entries that the gap may have held.
    pub(super) room: u64,
}

/// A segment's changes, and what follows them.
pub(super) struct Segment {
    /// The last one has no state if none is behind it.
    pub(super) changes: Vec<StoredChange>,
    /// Only zeros follow the last frame.
    pub(super) clean: bool,
    /// The chain of all of it.
    pub(super) chain: Chain,
}

/// Reads the segment with the number `number` in its name; `last`: no other follows it.
pub(super) fn read(
    file: &dyn File,
    path: &Path,
    (segment, number, last): (u32, u64, bool),
    reading: &Reading<'_>,
) -> Result<Segment> {
    let mut reader = SegmentReader::new(file, path, last, Some(0))?;
    let (mut changes, mut clean, mut owned) = (Vec::new(), false, false);
    let (mut change, mut heads) = (StoredChange::default(), Heads::new(number));
    let note = |change: &mut StoredChange, offset, what| {
        let location =
            ErrorLocation { file: Some(path.to_owned()), offset: Some(offset), index: None };
        change.damage.get_or_insert(Corruption { what, location });
    };
    let lose = |change: &mut StoredChange, offset, end: Option<u64>, what| {
        note(change, offset, what);
        let room = end.map_or(u64::MAX, |end| end.saturating_sub(offset) / LEAST);
        change.gaps.push(Gap { before: change.records.len(), room });
    };
    while let Some(step) = reader.next()? {
        match step {
            SegmentItem::Record(record) => {
                if matches!(record.check, Check::DataAltered | Check::Unfollowed) {
                    // Where nothing follows, more may be gone.
                    let followed = record.check == Check::DataAltered;
                    let end = followed.then(|| reader.position());
                    lose(&mut change, record.offset, end, "an altered frame");
                    continue;
                }
                hold(record, &reader, reading.keyspace).map_err(|e| e.in_file(path))?;
                if !owned && record.kind != RecordType::Crc {
                    owned = true;
                    if record.kind != RecordType::Metadata {
                        note(&mut change, record.offset, "a segment without a valid keyspace id");
                    }
                }
                if record.check != Check::Good || record.odd_word {
                    note(&mut change, record.offset, "an altered frame");
                }
                heads.stored(record.kind, reader.data());
                let taken = change.take(record, &reader, segment, reading);
                match taken.map_err(|e| e.in_file(path).at_offset(record.offset)) {
                    Ok(true) => {
                        change.heads = last.then(|| heads.clone());
                        changes.push(core::mem::take(&mut change));
                    }
                    Ok(false) => {}
                    Err(Error::Corrupted { what, .. }) => {
                        lose(&mut change, record.offset, Some(reader.position()), what);
                    }
                    // No CRC covers a frame's kind, so that this may be corruption too.
                    Err(Error::Unsupported { .. }) if reading.accept => {
                        let end = Some(reader.position());
                        lose(&mut change, record.offset, end, "a frame of another version");
                    }
                    Err(other) => return Err(other),
                }
            }
            SegmentItem::ChainBroken { offset } => {
                lose(&mut change, offset, None, "a broken chain of CRCs");
            }
            SegmentItem::Corruption { offset, end, what, .. } => {
                lose(&mut change, offset, Some(end), what);
            }
            SegmentItem::End { offset, tail } => match tail {
                Tail::Clean => clean = true,
                Tail::Torn(what) | Tail::Corrupted(what) => {
                    lose(&mut change, offset, None, what);
                }
                Tail::Garbage { at, .. } => {
                    lose(&mut change, at, None, "bytes after the last frame");
                }
            },
        }
    }
    changes.push(change);
    Ok(Segment { changes, clean, chain: heads.chain() })
}

impl Segment {
    /// Records that this is not the segment that was written, which may have been longer.
    pub(super) fn is_other(&mut self) {
        if let Some(last) = self.changes.last_mut() {
            last.gaps.push(Gap { before: last.records.len(), room: u64::MAX });
        }
    }

    /// Records that a rotation rewrote the segment, so its lost data cannot have replaced its
    /// earlier entries.
    pub(super) fn is_copied(&mut self) {
        let gaps = self.changes.iter_mut().flat_map(|change| &mut change.gaps);
        gaps.filter(|gap| gap.before != 0).for_each(|gap| gap.room = 0);
    }

    /// Returns the number of valid changes in the last segment. `sequence` belongs to the change
    /// before them.
    pub(super) fn counted(&self, mut sequence: u64, reading: &Reading<'_>) -> usize {
        let durable = self.changes.iter().map(|change| change.durable);
        let durable = durable.fold(reading.reached, u64::max);
        let counts = |change: &&StoredChange| {
            let damaged = change.damage.is_some() && sequence >= durable;
            let behind = reading.beside && change.sequence > durable;
            sequence = change.sequence;
            !damaged && !behind && !change.state.is_empty()
        };
        self.changes.iter().take_while(counts).count()
    }

    /// Returns the table as of the last change that counts, or `None` if the segment does not begin
    /// with it.
    pub(super) fn table(&self, reading: &Reading<'_>) -> Option<Table> {
        let first = self.changes.first().filter(|change| change.damage.is_none())?;
        first.table.as_ref()?;
        let mut table = Table::default();
        let counted = self.changes.iter().take(self.counted(0, reading));
        counted.filter_map(|change| change.table.clone()).for_each(|parts| table.add(parts));
        Some(table)
    }
}

/// Refuses a segment that begins with the id of another keyspace.
pub(super) fn hold_to_keyspace(file: &dyn File, path: &Path, keyspace: KeyspaceId) -> Result<()> {
    let mut reader = SegmentReader::new(file, path, true, Some(0))?;
    while let Some(SegmentItem::Record(record)) = reader.next()? {
        match record.kind {
            RecordType::Crc => {}
            _ => return hold(record, &reader, keyspace).map_err(|e| e.in_file(path)),
        }
    }
    Ok(())
}

/// Refuses an owner frame that names another keyspace.
fn hold(record: Record, reader: &SegmentReader<'_>, keyspace: KeyspaceId) -> Result<()> {
    if record.kind == RecordType::Metadata
        && record.check == Check::Good
        && format::parse_owner(reader.data()).is_ok_and(|owner| owner != keyspace)
    {
        return Err(Error::corrupted("a segment of another keyspace")
            .because(ErrorCause::OtherKeyspace)
            .at_offset(record.offset));
    }
    Ok(())
}

impl StoredChange {
    /// Adds a frame, and returns `true` if it ends the change.
    fn take(
        &mut self,
        record: Record,
        reader: &SegmentReader<'_>,
        segment: u32,
        reading: &Reading<'_>,
    ) -> Result<bool> {
        let data = reader.data();
        let short = || Error::corrupted("the frame is too short");
        match record.kind {
            RecordType::Crc => {}
            RecordType::Metadata => drop(format::parse_owner(data)?),
            RECORD => {
                let (id, prev, sealed) = format::parse_record(data)?;
                let dek = Log::dek_of(sealed)?;
                // Nearly all changes have one DEK, and a comparison is faster than an insertion.
                if self.under.first() != Some(&dek) {
                    self.deks.insert(dek);
                    self.under.insert(dek);
                }
                // After a gap, no CRC verifies this entry, yet it must vouch for others.
                let unverified = reading.accept && record.check == Check::Unverified;
                if unverified && !(reading.authentic)(id, prev, sealed) {
                    return Err(Error::corrupted("an altered frame"));
                }
                let out_of_range = || Error::corrupted("a frame out of range");
                let slot = FrameRef {
                    era: id.era.get(),
                    segment,
                    place: u32::try_from(record.offset / 8).map_err(|_| out_of_range())?,
                    len: u32::try_from(reader.position().saturating_sub(record.offset))
                        .map_err(|_| out_of_range())?,
                };
                self.records.push((id, prev, slot));
            }
            META => {
                let (sequence, sealed) = format::number(data).ok_or_else(short)?;
                self.deks.insert(Cells::dek_of(sealed)?);
                self.meta = Some((sequence, sealed.to_vec()));
            }
            SNAPSHOT => {
                self.deks.insert(Streams::dek_of(data)?);
                self.snapshot = Some(format::parse_snapshot(data)?);
            }
            TABLE => self.table.get_or_insert_default().extend(table::decode(data)?),
            STATE => {
                let (sequence, rest) = format::number(data).ok_or_else(short)?;
                let (durable, sealed) = format::number(rest).ok_or_else(short)?;
                self.deks.insert(Cells::dek_of(sealed)?);
                (self.sequence, self.durable, self.state) = (sequence, durable, sealed.to_vec());
                self.end = reader.position();
                self.chain = reader.chain().unwrap_or_default();
                return Ok(true);
            }
            other => return Err(Error::unsupported("frame", format_args!("{other:?}"))),
        }
        Ok(false)
    }
}
