//! The in-memory index of entry locations, at 24 bytes per entry.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::format::{Chain, FileHash};
use super::table::Part;
use crate::key::DekId;
use crate::length::wide;
use crate::seal::{Era, LogId};

pub(super) use frame_refs::FrameRefs;

mod frame_refs;

/// The location of an entry's frame. Frames begin at multiples of 8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameRef {
    pub(super) era: u64,
    pub(super) segment: u32,
    /// Offset of the frame, in units of 8 bytes.
    pub(super) place: u32,
    /// Length of the frame, in bytes; 0 for an entry that is lost.
    pub(super) len: u32,
}

impl FrameRef {
    pub(super) fn offset(&self) -> u64 {
        u64::from(self.place) * 8
    }
}

/// One version of a segment, by its number in the index. Re-sealing replaces the file but keeps its
/// name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentVersion {
    pub(super) segment: u32,
    /// The number of times its file was replaced.
    pub(super) version: u32,
}

/// A segment's file.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) path: PathBuf,
    /// The number in its file name.
    pub(super) number: u64,
    pub(super) version: u32,
    /// The number of log entries stored in it, including lost ones.
    pub(super) live: u64,
    /// The length of their frames.
    pub(super) live_bytes: u64,
    /// DEKs that its records name, or named.
    pub(super) deks: BTreeSet<DekId>,
    /// Not all of it can be read.
    pub(super) damaged: bool,
    /// It is being removed.
    pub(super) going: bool,
    /// The table lists it, with these chains; the last segment is in no table.
    pub(super) listed: bool,
    pub(super) chains: Vec<Chain>,
    /// The hash of its file, if it is known, and is what this process read or wrote.
    pub(super) file: Option<FileHash>,
    /// A rotation rewrote it.
    pub(super) copied: bool,
}

impl Segment {
    pub(super) const fn new(path: PathBuf, number: u64) -> Self {
        Self {
            path,
            number,
            version: 0,
            live: 0,
            live_bytes: 0,
            deks: BTreeSet::new(),
            damaged: false,
            going: false,
            listed: false,
            chains: Vec::new(),
            file: None,
            copied: false,
        }
    }

    /// Returns `true` if a power cut cannot bring back a file that the current one replaced.
    pub(super) const fn is_settled(&self) -> bool {
        self.chains.len() < 2
    }

    /// Returns the segment's row in the table.
    pub(super) fn part(&self) -> Part {
        let copied = self.copied && self.is_settled();
        Part { number: self.number, chains: self.chains.clone(), file: self.file, copied }
    }
}

/// The entries of a log and the segments that hold them.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The rows of segments that are missing. They stay in the table until no lost entry is
    /// left, because they explain the gap to the next replay.
    pub(super) missing: Vec<Part>,
    first: u64,
    slots: FrameRefs,
    /// The entry before the first one.
    pub(super) purged: LogId,
    pub(super) segments: BTreeMap<u32, Segment>,
    truncations: Truncations,
}

/// A history of truncations, which lets a reader detect a concurrent one.
#[derive(Debug, Default)]
struct Truncations {
    count: u64,
    /// Each truncation's serial number and first removed index. A truncation is dropped when a
    /// later one cuts deeper, so both values increase.
    lowest: Vec<(u64, u64)>,
}

impl Truncations {
    fn note(&mut self, from: u64) {
        self.count += 1;
        while self.lowest.pop_if(|(_, other)| *other >= from).is_some() {}
        self.lowest.push((self.count, from));
    }

    /// Merges the truncations below `first`, which no reader needs to tell apart.
    fn drop_before(&mut self, first: u64) {
        let below = self.lowest.iter().take_while(|(_, from)| *from < first).count();
        self.lowest.drain(..below.saturating_sub(1));
    }

    fn since(&self, count: u64) -> Option<u64> {
        self.lowest.iter().find(|(number, _)| *number > count).map(|(_, from)| *from)
    }
}

impl Index {
    /// Returns the segment's file as it is now.
    pub(super) fn place(&self, segment: u32) -> Option<SegmentVersion> {
        let version = self.segments.get(&segment)?.version;
        Some(SegmentVersion { segment, version })
    }

    /// Returns `true` unless the file was replaced, or is being removed.
    pub(super) fn stays(&self, place: SegmentVersion) -> bool {
        let entry = self.segments.get(&place.segment);
        entry.is_some_and(|entry| entry.version == place.version && !entry.going)
    }

    /// Returns the number of truncations so far.
    pub(super) const fn truncations(&self) -> u64 {
        self.truncations.count
    }

    /// Returns the first entry that was removed from the end since there were `count` truncations.
    pub(super) fn truncated_since(&self, count: u64) -> Option<u64> {
        self.truncations.since(count)
    }

    /// Returns the segments before `last` that hold nothing of the log anymore. If the log
    /// spans corruption, all segments inside it stay: even their states and replaced entries decide
    /// which entries the next replay keeps.
    pub(super) fn dead(&self, last: u32) -> Vec<u32> {
        if self.segments.len() < 2 {
            return Vec::new();
        }
        let first = self.get(self.first).map_or(u32::MAX, |slot| slot.segment);
        let is_intact = self.missing.is_empty()
            && self.segments.range(first..).all(|(_, entry)| !entry.damaged);
        let end = if is_intact { last } else { last.min(first) };
        self.segments.range(..end).filter(|(_, entry)| entry.live == 0).map(|(id, _)| *id).collect()
    }

    /// Returns the segments before `last` that count, and are to be listed.
    pub(super) fn listed(&self, last: u32) -> Vec<Part> {
        let dead = self.dead(last);
        let listed = self.segments.range(..last);
        let listed = listed.filter(|(id, entry)| entry.listed && !dead.contains(id));
        listed.map(|(_, entry)| entry.part()).chain(self.missing.iter().cloned()).collect()
    }

    /// Returns the segments before `last` that are still listed but hold no live entries.
    pub(super) fn dead_but_listed(&self, last: u32) -> Vec<u32> {
        let listed = |id: &u32| self.segments.get(id).is_some_and(|entry| entry.listed);
        self.dead(last).into_iter().filter(listed).collect()
    }

    /// Records that the table does not list `segments` anymore.
    pub(super) fn unlist(&mut self, segments: &[u32]) {
        for id in segments {
            self.segments.entry(*id).and_modify(|entry| entry.listed = false);
        }
    }

    /// Returns the range of indices in the log.
    pub(super) fn range(&self) -> Range<u64> {
        self.first..self.first + self.slots.len()
    }

    /// Returns the disk usage of the entries in bytes.
    #[cfg(feature = "cluster")]
    pub(super) fn bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.live_bytes).sum()
    }

    pub(super) fn get(&self, index: u64) -> Option<FrameRef> {
        self.slots.get(index.checked_sub(self.first)?)
    }

    /// Returns the first entry that is stored in `segment` or in a later one: entries are stored in
    /// order.
    pub(super) fn first_in(&self, segment: u32) -> u64 {
        let Range { mut start, mut end } = self.range();
        while start < end {
            let middle = start + (end - start) / 2;
            match self.get(middle) {
                Some(slot) if slot.segment < segment => start = middle + 1,
                _ => end = middle,
            }
        }
        start
    }

    /// Returns the first entry from `index` on that is not lost.
    pub(super) fn skip_lost(&self, mut index: u64) -> u64 {
        while self.is_lost(index) {
            index += 1;
        }
        index
    }

    pub(super) fn is_lost(&self, index: u64) -> bool {
        self.get(index).is_some_and(|slot| slot.len == 0)
    }

    /// Returns `true` if `segment` or a later one is corrupted or missing.
    pub(super) fn has_gap_from(&self, segment: u32) -> bool {
        let number = self.segments.get(&segment).map_or(u64::MAX, |entry| entry.number);
        self.segments.range(segment..).any(|(_, entry)| entry.damaged)
            || self.missing.iter().any(|part| part.number > number)
    }

    pub(super) fn id_at(&self, index: u64) -> Option<LogId> {
        self.get(index).map(|slot| LogId::new(index, Era::term(slot.era)))
    }

    /// Returns `true` if the log holds the entry `id`, or lost what it held at its index.
    pub(super) fn holds(&self, id: LogId) -> bool {
        self.get(id.index).is_some_and(|slot| slot.len == 0 || slot.era == id.era.get())
    }

    /// Returns `true` if the log holds another entry in the place of `id`.
    pub(super) fn contradicts(&self, id: LogId) -> bool {
        id.position().is_some_and(|index| self.id_at(index).is_some()) && !self.holds(id)
    }

    /// Takes the entries from `first` on; there are none yet.
    pub(super) fn adopt(&mut self, first: u64, slots: FrameRefs) {
        for of_one in slots.chunks.iter().flat_map(|chunk| chunk.chunk_by(same_segment)) {
            self.add_live(of_one);
        }
        (self.first, self.slots) = (first, slots);
    }

    /// Adds entries of one segment after the last; the first one of all may have any index.
    pub(super) fn extend(&mut self, first: u64, slots: &[FrameRef]) {
        if self.slots.len() == 0 {
            self.first = first;
        }
        debug_assert_eq!(first, self.range().end, "entries without a gap");
        debug_assert!(slots.is_sorted_by(same_segment), "entries of one segment");
        self.add_live(slots);
        slots.iter().for_each(|slot| self.slots.push(*slot));
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) {
        if self.range().end > index {
            self.truncations.note(index);
        }
        while self.range().end > index
            && let Some(slot) = self.slots.pop()
        {
            self.remove_live(slot);
        }
    }

    /// Removes the entries before `index`.
    pub(super) fn drop_before(&mut self, index: u64) {
        self.truncations.drop_before(index);
        while self.first < index
            && let Some(slot) = self.slots.pop_front()
        {
            self.remove_live(slot);
            self.first += 1;
        }
    }

    /// Updates an entry's location within its segment.
    pub(super) fn replace(&mut self, index: u64, slot: FrameRef) {
        if let Some(place) = index.checked_sub(self.first).and_then(|n| self.slots.get_mut(n)) {
            debug_assert!(same_segment(place, &slot), "an entry stays in its segment");
            let old = core::mem::replace(place, slot);
            self.remove_live(old);
            self.add_live(&[slot]);
        }
    }

    /// Counts entries of one segment.
    fn add_live(&mut self, slots: &[FrameRef]) {
        if let Some(first) = slots.first()
            && let Some(segment) = self.segments.get_mut(&first.segment)
        {
            segment.live += wide(slots.len());
            segment.live_bytes += slots.iter().map(|slot| u64::from(slot.len)).sum::<u64>();
        }
    }

    fn remove_live(&mut self, slot: FrameRef) {
        if let Some(segment) = self.segments.get_mut(&slot.segment) {
            segment.live = segment.live.saturating_sub(1);
            segment.live_bytes = segment.live_bytes.saturating_sub(slot.len.into());
        }
    }
}

const fn same_segment(one: &FrameRef, other: &FrameRef) -> bool {
    one.segment == other.segment
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    mod bookkeeping;

    fn slot(era: u64) -> FrameRef {
        FrameRef { era, segment: 0, place: 0, len: 8 }
    }

    #[test]
    fn an_entry_takes_24_bytes() {
        assert_eq!(size_of::<FrameRef>(), 24);
        let mut index = Index::default();
        (1..=100_000).for_each(|n| index.extend(n, &[slot(n)]));
        let held: usize = index.slots.chunks.iter().map(|chunk| chunk.capacity() * 24).sum();
        assert!(held <= 26 * 100_000, "{held}");
    }

    /// A forged log can make a replay start a sequence with every entry.
    #[test]
    fn a_single_slot_takes_no_whole_chunk() {
        let mut slots = FrameRefs::default();
        slots.push(slot(1));
        assert!(slots.chunks[0].capacity() <= 4);
    }

    proptest! {
        #[test]
        fn it_behaves_as_a_deque(steps in prop::collection::vec((0..4, 0..3000_u64), 1..40)) {
            let mut index = Index::default();
            let mut model: VecDeque<(u64, u64)> = VecDeque::new();
            let mut era = 0;
            for (step, n) in steps {
                let next = model.back().map_or(n, |(index, _)| index + 1);
                let first = model.front().map_or(0, |(index, _)| *index);
                match step {
                    0 | 1 => {
                        let slots: Vec<FrameRef> = (era + 1..=era + n).map(slot).collect();
                        index.extend(next, &slots);
                        for at in next..next + n {
                            era += 1;
                            model.push_back((at, era));
                        }
                    }
                    2 => {
                        index.truncate(next.saturating_sub(n));
                        model.retain(|(at, _)| *at < next.saturating_sub(n));
                    }
                    _ => {
                        index.drop_before(first + n);
                        model.retain(|(at, _)| *at >= first + n);
                    }
                }
                prop_assert_eq!(index.slots.len(), u64::try_from(model.len()).unwrap());
                for (at, era) in model.iter().step_by(97).chain(model.back()) {
                    prop_assert_eq!(index.get(*at), Some(slot(*era)));
                }
                prop_assert!(model.front().is_none_or(|(at, _)| *at == 0 || index.get(at - 1).is_none()));
                prop_assert!(index.get(next + n + 1).is_none() || step < 2);
            }
        }
    }
}
