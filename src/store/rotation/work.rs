//! Chooses and does a rotation's next piece of work: the snapshot, the segments, the count, the drop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::others::{Counts, Others};
use super::patience::Awaited;
use super::reseal::Reseal;
use super::rewrite::Rewrite;
use super::{Rotation, RotationStep};
use crate::error::{Error, Misuse, Result};
use crate::key::DekId;
use crate::keyring::{Follower, Sweep};
use crate::store::Inner;

/// The work in progress.
pub(super) enum Work {
    Nothing,
    Rewrite(Box<Rewrite>),
    Spare,
    Reseal(Box<Reseal>),
    Count(Box<Counts>, Sweep),
    /// The sweep has seen everything, and waits for guards.
    Finish(Sweep),
}

impl Rotation {
    pub(super) fn next(&mut self, work: Work) -> Result<RotationStep> {
        let inner = Arc::clone(&self.store.inner);
        inner.writable()?;
        match work {
            Work::Nothing => {}
            Work::Rewrite(rewrite) => return self.rewrite(rewrite),
            Work::Spare => {
                if let Some(step) = self.spare(&inner) {
                    return Ok(step);
                }
            }
            Work::Reseal(reseal) => return self.reseal(&inner, reseal),
            Work::Count(count, sweep) => return self.count(&inner, count, sweep),
            Work::Finish(sweep) => return self.finish(&inner, sweep),
        }
        let retiring = inner.retiring();
        if retiring.is_empty() {
            if !core::mem::replace(&mut self.restocked, true) {
                inner.fill_reserve();
                inner.begin_spare();
            }
            return Ok(self.spare(&inner).unwrap_or(RotationStep::Done));
        }
        self.restocked = false;
        // Before the last segment is left: the next one begins with the header.
        if let Some(rewrite) = Rewrite::begin(&self.store)? {
            return self.rewrite(Box::new(rewrite));
        }
        inner.leave_last_segment(&retiring)?;
        inner.drop_dead()?;
        if let Some(segment) = inner.to_reseal(&retiring).0 {
            return match Reseal::begin(&self.store, segment)? {
                Some(reseal) => self.reseal(&inner, Box::new(reseal)),
                None => {
                    Ok(RotationStep::Resealed { entries: 0, left: inner.to_reseal(&retiring).1 })
                }
            };
        }
        if !self.sweeps {
            return Ok(RotationStep::Done);
        }
        inner.sync_written()?;
        let sweep = match inner.keyring.sweep() {
            Err(Error::Misuse(Misuse::InFlight)) => return Ok(RotationStep::Waiting),
            sweep => sweep?,
        };
        // Only now is it certain that the mark's DEK is none that the sweep may drop.
        inner.sync_high_water()?;
        self.work = Work::Count(Box::new(Counts::new(&inner, self.also.is_some())), sweep);
        Ok(RotationStep::Counted)
    }

    fn rewrite(&mut self, mut rewrite: Box<Rewrite>) -> Result<RotationStep> {
        let bytes = rewrite.advance(self.budget)?;
        let left = rewrite.left();
        if rewrite.is_read_back() {
            rewrite.put_in_place()?;
            if self.store.inner.begin_spare() {
                self.work = Work::Spare;
            }
        } else {
            self.work = Work::Rewrite(rewrite);
        }
        Ok(RotationStep::Rewritten { bytes, left })
    }

    /// Continues to write the snapshot's spare. Returns `None` if none is being written.
    fn spare(&mut self, inner: &Inner) -> Option<RotationStep> {
        let (bytes, left) = inner.advance_spare(self.budget)?;
        self.work = Work::Spare;
        Some(RotationStep::Rewritten { bytes, left })
    }

    fn reseal(&mut self, inner: &Inner, mut reseal: Box<Reseal>) -> Result<RotationStep> {
        let entries = reseal.advance(self.budget)?;
        let copied = if entries == 0 { (0, 0) } else { reseal.copied() };
        if entries == 0 {
            reseal.put_in_place()?;
        } else {
            self.work = Work::Reseal(reseal);
        }
        let (_, left, bytes) = inner.to_reseal(&inner.retiring());
        let (left, bytes) = (left.saturating_sub(copied.0), bytes.saturating_sub(copied.1));
        let mut stats = inner.stats.add();
        (stats.entries_to_reseal, stats.bytes_to_reseal) = (left, bytes);
        Ok(RotationStep::Resealed { entries, left })
    }

    fn count(
        &mut self,
        inner: &Inner,
        mut count: Box<Counts>,
        mut sweep: Sweep,
    ) -> Result<RotationStep> {
        if count.advance(inner, self.budget, &mut sweep)? {
            self.work = Work::Count(count, sweep);
            return Ok(RotationStep::Counted);
        }
        if let Some(also) = &mut self.also {
            also(&mut sweep)?;
        }
        self.finish(inner, sweep)
    }

    fn finish(&mut self, inner: &Inner, mut sweep: Sweep) -> Result<RotationStep> {
        sweep.is_callers = self.also.is_some();
        let has_callers = sweep.saw_retiring;
        self.patience.awaited = match sweep.drop_unseen(Duration::ZERO) {
            Ok(left) if left.is_empty() => return Ok(RotationStep::Dropped),
            Ok(left) => Awaited::References {
                count: left.iter().map(|(_, count)| count).sum(),
                has_callers,
            },
            Err(Error::Misuse(Misuse::NotShown(mut names))) => {
                let left = Others::of(inner).left;
                names.retain(|name| left.contains(name));
                if !names.is_empty() {
                    return Err(Misuse::NotShown(names).into());
                }
                // The others were re-sealed during this count, so the next one includes them.
                Awaited::References { count: 1, has_callers }
            }
            Err(Error::Misuse(Misuse::InFlight)) => {
                // A store whose sync has failed never releases its guards.
                inner.intact()?;
                self.work = Work::Finish(sweep);
                Awaited::LastGuards
            }
            Err(error) => return Err(error),
        };
        Ok(RotationStep::Waiting)
    }
}

impl Inner {
    pub(super) fn retiring(&self) -> BTreeSet<DekId> {
        let deks = self.keyring.status().deks;
        deks.iter().filter(|dek| !dek.active).map(|dek| dek.id).collect()
    }

    /// Rolls the last segment if it names a retiring DEK.
    pub(super) fn leave_last_segment(&self, retiring: &BTreeSet<DekId>) -> Result<()> {
        let mut synced = self.synced();
        let mut writer = self.writer();
        self.intact()?;
        let named = {
            let index = self.index();
            let segment = index.segments.get(&writer.segment);
            segment.is_some_and(|segment| segment.deks.iter().any(|dek| retiring.contains(dek)))
        };
        if named { self.roll(&mut synced, &mut writer) } else { Ok(()) }
    }

    /// Removes segments that hold no entry anymore.
    pub(super) fn drop_dead(&self) -> Result<()> {
        let (dead, sequence) = {
            let mut writer = self.writer();
            (self.unlist_dead(&mut writer)?, writer.state.sequence)
        };
        if dead.is_empty() {
            return Ok(());
        }
        // The state in which they are free of entries must be durable.
        self.sync(sequence)?;
        self.remove_segments(&dead)
    }

    /// Returns the first segment that names a retiring DEK, or might after a power cut, with the
    /// number and size of the entries in all such segments.
    pub(super) fn to_reseal(&self, retiring: &BTreeSet<DekId>) -> (Option<u32>, u64, u64) {
        let last = self.writer().segment;
        let index = self.index();
        let left = index.segments.range(..last).filter(|(_, entry)| !entry.going);
        let left = left.filter(|(_, entry)| {
            !entry.is_settled() || entry.deks.iter().any(|dek| retiring.contains(dek))
        });
        left.fold((None, 0, 0), |(first, entries, bytes), (id, entry)| {
            (first.or(Some(*id)), entries + entry.live, bytes + entry.live_bytes)
        })
    }

    /// Rewrites the high-water mark and makes it and all in-flight data durable.
    pub(super) fn sync_high_water(&self) -> Result<()> {
        if self.next.is_some() {
            self.process.check()?;
        }
        self.sync_written()?;
        let mut synced = self.synced();
        let sequence = synced.sequence;
        self.intact()?;
        let Some(high_water) = &mut synced.high_water else { return Ok(()) };
        let written = high_water.write_both(&self.cells, sequence);
        self.or_poison(written)
    }
}
