//! Trims the replayed entries to the state of the log, and accounts for lost ones.

use super::{Break, Corruption, Found, Reading, Run, lost_in};
use crate::error::{Error, ErrorLocation, Result};
use crate::seal::{Era, LogId, LogState};
use crate::store::index::FrameRefs;

impl Found {
    /// Treats the final state as one more entry: it comes last and names the last entry's era.
    fn end_with(&mut self, last: LogId, committed: &dyn Fn(&[u8]) -> u64) {
        if let Some(run) = self.runs.last_mut() {
            run.slots.truncate(last.index.saturating_add(1).saturating_sub(run.first));
        }
        let explained = self.vouch(LogId::new(last.index.saturating_add(1), last.era));
        if let Some(run) = self.runs.last().filter(|_| !explained)
            && run.slots.last().is_some_and(|slot| slot.len != 0 && slot.era != last.era.get())
        {
            let committed = committed(&self.entered);
            self.breaks.insert(run.end(), Break { prev: last.era, committed });
        }
    }

    /// Marks entries as lost if later data contradicts them. Their replacements were in a missing
    /// segment, which no frame reveals.
    fn lose_contradicted(&mut self, start: u64, last: LogId) {
        let Some(run) = self.runs.last_mut() else { return };
        let breaks = self.breaks.split_off(&start.saturating_add(1));
        let mut lost = Vec::new();
        for (index, Break { committed, .. }) in breaks {
            let from = committed.max(start).max(run.first);
            if from < index && index <= last.index.saturating_add(1) {
                run.slots.lose(from - run.first, index - run.first);
                lost.push(from);
            }
        }
        lost.into_iter().for_each(|from| self.may_be_replaced(from));
    }

    /// Keeps the entries that `state` declares. With `accept`, some of them may be lost.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if they are not all there, or do not follow each other.
    pub(in crate::store) fn trim_to(
        &mut self,
        state: &LogState,
        reading: &Reading<'_>,
    ) -> Result<()> {
        let accept = reading.accept;
        let (last, purged) = (state.last, state.purged);
        self.index.purged = purged;
        if last == purged {
            return Ok(());
        }
        while self.runs.pop_if(|run| run.first > last.index).is_some() {}
        let start = purged
            .position()
            .map_or_else(|| self.first_index(last, accept), |at| at.saturating_add(1));
        let gap = self.first_missing(start);
        if accept {
            self.end_with(last, reading.committed);
            self.close_gaps(start, last);
            self.lose_contradicted(start, last);
        }
        let missing = || Err(Error::corrupted("entries are missing").at_index(gap));
        let Some(run) = self.runs.pop() else { return missing() };
        let (first, prev, end) = (run.first, run.prev, run.end());
        self.index.adopt(first, run.slots);
        self.index.truncate(last.index.saturating_add(1));
        if first > start || end <= last.index {
            return missing();
        }
        let prev = match (self.breaks.get(&start), self.index.get(purged.index)) {
            _ if self.index.is_lost(start) => purged.era,
            // The purge point need not match a stored entry: the log may have continued after an
            // entry that it did not hold.
            (Some(found), _) => found.prev,
            (None, Some(slot)) if first < start && slot.len != 0 => Era::term(slot.era),
            (None, Some(_)) if first < start => purged.era,
            _ => prev,
        };
        let end_lost = self.index.is_lost(last.index);
        self.index.drop_before(start);
        if prev != purged.era || (!end_lost && self.index.id_at(last.index) != Some(last)) {
            let index = if prev != purged.era { start } else { last.index };
            return Err(Error::corrupted("an entry of another history").at_index(index));
        }
        match self.breaks.range(start.saturating_add(1)..).next() {
            Some((index, _)) if *index <= last.index => {
                Err(Error::corrupted("an entry of another history").at_index(*index))
            }
            _ => Ok(()),
        }
    }

    /// Returns the index at which a log begins that was never purged: 0 or 1.
    fn first_index(&self, last: LogId, accept: bool) -> u64 {
        let run = if accept { self.runs.first() } else { self.runs.last() };
        // Entry 1 decides, by the era that it names as its predecessor's: entry 0 may be lost or truncated.
        let has_zero = match run.map(|run| (run.first, run.prev)) {
            _ if last.index == 0 => true,
            Some((0, _)) => self.breaks.get(&1).is_none_or(|found| found.prev != Era::NONE),
            Some((1, prev)) => prev != Era::NONE,
            _ => false,
        };
        u64::from(!has_zero)
    }

    /// Returns the first index from `start` on that no run holds.
    fn first_missing(&self, start: u64) -> u64 {
        let past =
            |next: u64, run: &Run| if run.first <= next { next.max(run.end()) } else { next };
        self.runs.iter().fold(start, past)
    }

    /// Makes one run of what is left between `start` and `last`, with lost entries where the log has
    /// none. Without corruption, and where more is missing than was stored, it stays as it is.
    fn close_gaps(&mut self, start: u64, last: LogId) {
        let whole =
            self.runs.last().is_some_and(|run| run.first <= start && run.end() > last.index);
        if whole {
            return;
        }
        let mut joined = Run { first: start, prev: Era::NONE, slots: FrameRefs::default() };
        let mut lost = Vec::new();
        for run in core::mem::take(&mut self.runs) {
            if run.end() <= start {
                continue;
            }
            let behind = run.slots.get(0).map_or(self.last, |slot| slot.segment);
            if run.first > joined.end() {
                let gap = run.first - joined.end();
                lost.push((joined.end(), gap));
                if gap > self.room {
                    self.runs.push(run);
                    return;
                }
                self.room -= gap;
                let before = joined.slots.last().map_or(0, |slot| slot.segment);
                joined.lose(gap, lost_in(&self.index, before, behind));
            }
            if joined.slots.len() == 0 {
                (joined.first, joined.prev) = (run.first, run.prev);
            }
            joined.slots.append(run.slots);
        }
        if let Some(gap) = last.index.checked_add(1).and_then(|end| end.checked_sub(joined.end()))
            && gap > 0
            && gap <= self.room
        {
            lost.push((joined.end(), gap));
            let before = joined.slots.last().map_or(0, |slot| slot.segment);
            joined.lose(gap, lost_in(&self.index, before, self.last));
        }
        for (index, _) in lost {
            let location = ErrorLocation { file: None, offset: None, index: Some(index) };
            self.corruptions.push(Corruption { what: "entries are missing", location });
        }
        self.runs.push(joined);
    }
}
