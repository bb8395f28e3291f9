//! Log replay: finds the entries in a directory, their locations, and the end of the log.
//!
//! A change takes effect once its state frame is complete. In the last segment, data after the last
//! complete change was never acknowledged, unless a later state frame or the high-water mark shows
//! that it was durable.
//!
//! # Corruption
//!
//! A lost range may have contained a truncation and replacement entries. An entry stored before a
//! gap is therefore valid only if one of these vouches for it:
//!
//! - The entry after the gap, by the previous era that it names: a leader never writes conflicting
//!   entries within one era.
//! - A state before the gap, by its commit index.
//! - The length of the gap: replacing an entry requires rewriting all entries after it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::chain::Heads;
use super::format::{FileHash, SnapshotHeader};
use super::index::{FrameRef, FrameRefs, Index, Segment};
use super::names;
use super::table::{Part, Table};
use crate::error::{Error, ErrorLocation, Result};
use crate::fs::Fs;
use crate::key::DekId;
use crate::keyring::KeyspaceId;
use crate::length::wide;
use crate::seal::{Era, LogId};
use crate::wal;

mod change;
mod trim;

use change::StoredChange;

/// Corruption that was skipped when a log was opened, and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Corruption {
    /// A description of the corruption.
    pub what: &'static str,
    /// The location of the corruption.
    pub location: ErrorLocation,
}

impl Corruption {
    pub(super) fn in_file(what: &'static str, path: &Path) -> Self {
        let location = ErrorLocation { file: Some(path.to_owned()), ..ErrorLocation::default() };
        Self { what, location }
    }
}

/// The minimum size of a stored entry, in bytes. It bounds how many entries a corrupted range can
/// have held. A larger gap has another cause.
const LEAST: u64 = 64;
/// The maximum number of entries attributed to one missing segment, and to all of them together.
const GONE: u64 = 1 << 18;
const ALL_GONE: u64 = 1 << 22;

/// The parameters of a replay.
pub(super) struct Reading<'a> {
    /// The keyspace that the segments must belong to.
    pub(super) keyspace: KeyspaceId,
    /// The sequence up to which changes are known to be durable.
    pub(super) reached: u64,
    /// Gaps are left in the log.
    pub(super) accept: bool,
    /// Another process may be writing, so only data known to be durable counts.
    pub(super) beside: bool,
    /// Index after what was committed, as a sealed state cell has it; 0 if it cannot be opened.
    pub(super) committed: &'a dyn Fn(&[u8]) -> u64,
    /// Returns `true` if a sealed entry is the one that it says it is.
    pub(super) authentic: &'a dyn Fn(LogId, Era, &[u8]) -> bool,
}

/// The contents of a log directory.
#[derive(Default)]
pub(super) struct Found {
    pub(super) index: Index,
    /// The entries so far. Between two runs there is a gap: a purge that went beyond the log's end,
    /// or segments in which everything was replaced and which have gone.
    runs: Vec<Run>,
    /// Entries that do not name the era of the one before them.
    breaks: BTreeMap<u64, Break>,
    /// The last state in the segment of the last entry, if gaps are left in the log: no segment
    /// that is gone comes before it and after that entry.
    entered: Vec<u8>,
    /// Number of entries that may still be lost, and of those in segments that are gone.
    room: u64,
    gone: u64,
    /// Set if data is lost after the last entry: the index after the entries committed before the
    /// loss, and the maximum number of lost entries.
    gap: Option<(u64, u64)>,
    /// After the last entry a whole segment may be missing.
    missed: bool,
    /// The last change: its sequence and its sealed state.
    pub(super) sequence: u64,
    pub(super) state: Vec<u8>,
    pub(super) meta: Option<(u64, Vec<u8>)>,
    pub(super) snapshot: Option<SnapshotHeader>,
    /// The hash of its file that the log has.
    pub(super) snapshot_file: Option<FileHash>,
    /// Only the snapshot's spare has that hash.
    pub(super) only_spare: bool,
    /// The DEKs that the entries in each segment name, replaced ones among them.
    pub(super) under: BTreeMap<u32, BTreeSet<DekId>>,
    /// The last segment: its number here and in its name, where its last whole change ends, and
    /// the chain of CRCs there.
    pub(super) last: u32,
    pub(super) named: u64,
    pub(super) end: u64,
    pub(super) chain: u32,
    /// The chain of the last segment, up to that end.
    pub(super) heads: Heads,
    /// Only zeros follow that end.
    pub(super) clean: bool,
    /// The start of the last segment's torn tail, if any.
    pub(super) torn: Option<Corruption>,
    /// Segments that do not count anymore.
    pub(super) leftovers: Vec<PathBuf>,
    /// Corruption between intact changes.
    pub(super) corruptions: Vec<Corruption>,
}

/// An entry that does not name the era of the one before it.
#[derive(Clone, Copy)]
struct Break {
    /// The era that it names.
    prev: Era,
    /// Index after what was committed before it, if gaps are left in the log.
    committed: u64,
}

/// Entries without a gap.
struct Run {
    first: u64,
    /// The era that the first one names as that of the entry before it.
    prev: Era,
    slots: FrameRefs,
}

impl Run {
    fn end(&self) -> u64 {
        self.first + self.slots.len()
    }

    /// Returns the last entry that is not lost, among the last `count`.
    fn last_intact(&self, count: u64) -> Option<FrameRef> {
        let recent = self.slots.len().saturating_sub(count)..self.slots.len();
        recent.rev().filter_map(|n| self.slots.get(n)).find(|slot| slot.len != 0)
    }

    /// Adds entries that are lost.
    fn lose(&mut self, count: u64, segment: u32) {
        let lost = FrameRef { era: 0, segment, place: 0, len: 0 };
        (0..count).for_each(|_| self.slots.push(lost));
    }
}

/// Returns the segment to which entries lost between two others are attributed. It is the first
/// corrupted one, so that it is kept while they are part of the log.
fn lost_in(index: &Index, before: u32, behind: u32) -> u32 {
    let mut between = index.segments.range(before..=behind.max(before));
    between.find(|(_, segment)| segment.damaged).map_or(behind, |(id, _)| *id)
}

/// Refuses a segment of another keyspace.
pub(super) fn hold_to_keyspace(fs: &dyn Fs, segment: &Path, keyspace: KeyspaceId) -> Result<()> {
    let file = fs.at(segment).open_read()?;
    change::hold_to_keyspace(&*file, segment, keyspace)
}

/// Reads all segments that count. Opens no entry, and changes nothing.
///
/// # Errors
///
/// Fails with [`Error::Corrupted`] for a segment from another keyspace regardless of overrides,
/// because nothing in it opens. Also fails with [`Error::Unsupported`] for another format version,
/// or with an I/O error.
pub(super) fn replay(fs: &dyn Fs, dir: &Path, reading: &Reading<'_>) -> Result<Found> {
    let mut segments = names::segments(fs, dir)?;
    let mut found = Found::default();
    let Some(last) = segments.pop() else { return Ok(found) };
    let id = |n| u32::try_from(n).map_err(|_| Error::corrupted("too many segments").in_file(dir));
    let last_id = id(segments.len())?;
    // The last segment lists the live ones.
    let last_read = found.read(fs, &last, (last_id, true), reading)?;
    let table = last_read.table(reading);
    if table.is_none() && !reading.accept {
        found.corruptions.push(Corruption::in_file("a segment without its table", &last.path));
    }
    for (n, segment) in segments.into_iter().enumerate() {
        let number = segment.name.sequence;
        let listed = table.as_ref().map(|table| table.get(number));
        if listed == Some(None) {
            // A segment from another keyspace must not be removed as a leftover.
            hold_to_keyspace(fs, &segment.path, reading.keyspace)?;
            found.leftovers.push(segment.path);
            continue;
        }
        let listed = listed.flatten();
        if number == found.named {
            found
                .corruptions
                .push(Corruption::in_file("a duplicate segment number", &segment.path));
            continue;
        }
        found.miss(table.as_ref(), number, dir, reading);
        let id = id(n)?;
        let mut read = found.read(fs, &segment, (id, false), reading)?;
        let other = listed.is_some_and(|part| !part.chains.contains(&read.chain));
        let whole = read.changes.iter().all(|change| change.damage.is_none());
        let mut entry = Segment::new(segment.path, number);
        (entry.listed, entry.damaged) = (true, other);
        entry.chains = listed.map_or_else(|| vec![read.chain], |part| part.chains.clone());
        // The chain of the existing file goes first.
        let first = entry.chains.iter().position(|chain| *chain == read.chain);
        entry.chains.swap(0, first.unwrap_or(0));
        if let Some(part) = listed {
            (entry.file, entry.copied) = (part.file, part.copied);
        }
        if other {
            read.is_other();
            // It may have been cut to any length.
            found.make_room(1, reading);
        }
        if entry.copied {
            read.is_copied();
        }
        if other && whole {
            found
                .corruptions
                .push(Corruption::in_file("the segment is not the one written", &entry.path));
        }
        found.index.segments.insert(id, entry);
        found.named = number;
        // A segment was complete before its successor was started.
        read.changes.into_iter().for_each(|change| found.take(id, change, reading));
    }
    let number = last.name.sequence;
    found.miss(table.as_ref(), number, dir, reading);
    found.index.segments.insert(last_id, Segment::new(last.path, number));
    (found.last, found.named, found.heads) = (last_id, number, Heads::new(number));
    found.end_of_log(last_id, last_read, reading);
    Ok(found)
}

impl Found {
    /// Returns the file of the last segment.
    pub(super) fn last_path(&self) -> Option<PathBuf> {
        self.index.segments.get(&self.last).map(|segment| segment.path.clone())
    }

    fn read(
        &mut self,
        fs: &dyn Fs,
        segment: &wal::Segment,
        (id, last): (u32, bool),
        reading: &Reading<'_>,
    ) -> Result<change::Segment> {
        let path = &segment.path;
        let file = fs.at(path).open_read()?;
        self.room += file.at(path).len()? / LEAST;
        change::read(&*file, path, (id, segment.name.sequence, last), reading)
    }

    /// Notes the segments that are missing between the last one that was read and `number`: those that
    /// the table lists, if there is one.
    fn miss(&mut self, table: Option<&Table>, number: u64, dir: &Path, reading: &Reading<'_>) {
        let skipped = (self.named.saturating_add(1)..number).zip(0..ALL_GONE / GONE);
        let missing = match table {
            Some(table) => table.between(self.named, number),
            None => skipped.map(|(number, _)| Part::unknown(number)).collect(),
        };
        self.missed |= !missing.is_empty();
        self.make_room(wide(missing.len()), reading);
        if table.is_some() && !missing.is_empty() {
            self.corruptions.push(Corruption::in_file("a segment is missing", dir));
        }
        self.index.missing.extend(missing);
    }

    /// Allows for the lost entries of segments whose length is unknown.
    fn make_room(&mut self, segments: u64, reading: &Reading<'_>) {
        if reading.accept {
            let more = segments.saturating_mul(GONE).min(ALL_GONE - self.gone);
            (self.room, self.gone) = (self.room + more, self.gone + more);
        }
    }

    /// Applies the last segment's changes, up to the end of the log.
    fn end_of_log(&mut self, segment: u32, read: change::Segment, reading: &Reading<'_>) {
        let count = read.counted(self.sequence, reading);
        let mut changes = read.changes.into_iter();
        for change in changes.by_ref().take(count) {
            (self.end, self.chain) = (change.end, change.chain);
            self.heads = change.heads.clone().unwrap_or_default();
            self.take(segment, change, reading);
        }
        self.clean = read.clean;
        if let Some(mut change) = changes.next() {
            let behind = !change.state.is_empty() && change.damage.is_none();
            self.clean &= change.records.is_empty() && change.damage.is_none() && !behind;
            self.torn = change.damage.take();
        }
    }

    fn take(&mut self, segment: u32, change: StoredChange, reading: &Reading<'_>) {
        self.under.entry(segment).or_default().extend(change.under);
        if let Some(entry) = self.index.segments.get_mut(&segment) {
            entry.deks.extend(change.deks);
            entry.damaged |= change.damage.is_some();
        }
        let mut committed = None;
        let mut gap = |found: &mut Self, room: u64| {
            let committed = *committed.get_or_insert_with(|| (reading.committed)(&found.state));
            let (before, all) = found.gap.unwrap_or((committed, 0));
            found.gap = Some((before.min(committed), all.saturating_add(room)));
        };
        self.corruptions.extend(change.damage);
        let mut gaps = change.gaps.into_iter().peekable();
        for (n, (id, prev, slot)) in change.records.into_iter().enumerate() {
            while let Some(lost) = gaps.next_if(|lost| lost.before <= n) {
                gap(self, lost.room);
            }
            let contradicted = self.entry(id, prev, slot).filter(|_| reading.accept);
            if let Some(found) = contradicted.and_then(|at| self.breaks.get_mut(&at)) {
                found.committed = (reading.committed)(&self.entered);
            }
        }
        gaps.for_each(|lost| gap(self, lost.room));
        let last = self.runs.last().and_then(|run| run.slots.last());
        let same = last.is_some_and(|last| last.segment == segment);
        // A commit index recorded after a gap says nothing about the entries before the gap.
        let sure = same && self.gap.is_none() && self.breaks.is_empty();
        if reading.accept && sure && !change.state.is_empty() {
            self.entered.clone_from(&change.state);
        }
        self.meta = change.meta.or(self.meta.take());
        if let Some((header, file)) = change.snapshot {
            (self.snapshot, self.snapshot_file) = (Some(header), file);
        }
        if !change.state.is_empty() {
            (self.sequence, self.state) = (change.sequence, change.state);
        }
    }

    /// Adds an entry, in place of those from its index on. Returns where something contradicts what is
    /// stored before it.
    fn entry(&mut self, id: LogId, prev: Era, slot: FrameRef) -> Option<u64> {
        while self.runs.pop_if(|run| run.first >= id.index).is_some() {}
        if let Some(run) = self.runs.last_mut() {
            run.slots.truncate(id.index.saturating_sub(run.first));
        }
        self.breaks.split_off(&self.runs.last().map_or(0, Run::end));
        let explained = self.vouch(LogId::new(id.index, prev));
        // Even if entries are missing in between.
        let before = self.runs.last().filter(|_| !explained);
        let count = if self.missed { u64::MAX } else { 1 };
        let before = before.and_then(|run| Some((run.end(), run.last_intact(count)?)));
        self.missed = false;
        let contradicted = before.filter(|(_, last)| last.era != prev.get()).map(|(end, _)| end);
        match self.runs.last_mut() {
            Some(run) if run.end() >= id.index => {}
            Some(run) if !self.corruptions.is_empty() && id.index - run.end() <= self.room => {
                self.room -= id.index - run.end();
                let before = run.slots.last().map_or(0, |slot| slot.segment);
                run.lose(id.index - run.end(), lost_in(&self.index, before, slot.segment));
            }
            _ => self.runs.push(Run { first: id.index, prev, slots: FrameRefs::default() }),
        }
        let run = self.runs.last_mut()?;
        if let Some(at) = contradicted {
            self.breaks.insert(at, Break { prev, committed: 0 });
        }
        run.slots.push(slot);
        contradicted
    }

    /// Checks the entries before a gap against the entry after it, which is at `next.index` and
    /// names `next.era` as its previous era. An earlier entry is kept if it is from that era, if it
    /// was committed, or if the gap is too small to hold it and all its successors. Returns `true`
    /// if `next.era` can be the era of an entry in the gap.
    fn vouch(&mut self, next: LogId) -> bool {
        let Some((committed, room)) = self.gap.take() else { return false };
        let Some(run) = self.runs.last() else { return false };
        let room = if self.missed { u64::MAX } else { room };
        if run.last_intact(room.max(1)).is_some_and(|last| last.era == next.era.get()) {
            return false;
        }
        let lost_between = run.end() < next.index && !self.missed;
        let first = committed.max(next.index.saturating_sub(room));
        let mut lost = None;
        for run in self.runs.iter_mut().rev().take_while(|run| first < run.end()) {
            let from = first.max(run.first);
            run.slots.lose(from - run.first, u64::MAX);
            lost = Some(from);
        }
        if let Some(from) = lost {
            // What was contradicted there was so for the entries before it too.
            let contradicted = self.breaks.split_off(&from).into_values();
            if let Some(committed) = contradicted.map(|one| one.committed).min() {
                self.breaks.insert(from, Break { prev: next.era, committed });
            }
            self.may_be_replaced(from);
        }
        lost_between
    }

    fn may_be_replaced(&mut self, first: u64) {
        let location = ErrorLocation { file: None, offset: None, index: Some(first) };
        self.corruptions.push(Corruption { what: "entries that may have been replaced", location });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    mod histories;

    /// Otherwise a record that names a far index would make it allocate for all that might be
    /// between.
    #[test]
    fn no_more_is_taken_for_lost_than_there_was_room_for() {
        let location = ErrorLocation { file: None, offset: None, index: None };
        let corruptions = vec![Corruption { what: "a test", location }];
        let mut found = Found { room: 10, corruptions, ..Found::default() };
        let era = Era::term(1);
        let mut ends = Vec::new();
        for index in [1, 5, 13, 15, 1 << 40] {
            let slot = FrameRef { era: 1, segment: 0, place: 0, len: 80 };
            found.entry(LogId::new(index, era), era, slot);
            ends.push((found.runs.len(), found.runs.last().unwrap().end(), found.room));
        }
        assert_eq!(ends, [(1, 2, 10), (1, 6, 7), (1, 14, 0), (2, 16, 0), (3, (1 << 40) + 1, 0)]);
    }
}
