//! Keeping the log within bounds, in bytes.
//!
//! The unit is a segment, because space returns only in whole ones. The *bound* is one unit, or the snapshot's size if that is
//! greater. A snapshot is due after that much log, so that snapshots cost no more than the log does.

use core::pin::pin;

use futures_util::future::select;
use nodeseal::fs::is_full;
use nodeseal::store::DiskUsage;

use super::{Consensus, Manager, Marks, PAUSE};
use crate::rejoin::AHEAD;
use crate::threads::{Admitted, Unfit};

/// The least unit, for a store with small segments. Several batches of entries fit into it.
const UNIT: u64 = 4 << 20;
/// The multiple of the bound that a leader keeps for a member that lags. A joiner needs the entries that are written during the
/// transfer of a snapshot, which are less than that snapshot if it can catch up at all, and those since it was built.
const FOR_LAGGARDS: u64 = 4;
/// The bytes that may be written between two looks, if no purge can make room.
const LEAST_BUDGET: u64 = 2 << 20;

/// What a plan is made from.
struct Facts {
    disk: DiskUsage,
    /// Its `covered` counts only a snapshot that the store has.
    marks: Marks,
    /// The engine was told to purge the entries before this index.
    given_up: u64,
    /// A call waits out a shortage.
    is_waiting: bool,
    unfit: Option<Unfit>,
}

#[derive(Debug, PartialEq)]
struct Plan {
    /// The entries before this index are to be purged.
    keep_from: u64,
    asks_for_purge: bool,
    asks_for_snapshot: bool,
    /// The bytes that may be written. It is 0 while a purge must come first.
    budget: u64,
    /// What is still to be remembered of a snapshot that did not fit.
    unfit: Option<Unfit>,
}

fn plan(Facts { disk, marks, given_up, is_waiting, unfit }: Facts) -> Plan {
    let unit = disk.segment.max(UNIT);
    let bound = unit.max(disk.snapshot);
    // For the next snapshot, the next segment, and what is written until a purge has ended.
    let margin = disk.snapshot + 2 * unit;
    let free = disk.free.unwrap_or(u64::MAX / 2);
    let mut size = disk.open + disk.closed.iter().map(|(_, bytes)| bytes).sum::<u64>();
    let room = (size + free).saturating_sub(margin);

    // Once somebody has made room, the log must not take it before the next attempt.
    let seen_free = disk.free.unwrap_or(0);
    let unfit = unfit.map(|it| Unfit { least_free: it.least_free.min(seen_free), ..it });
    let unfit = unfit.filter(|it| seen_free - it.least_free <= unit / 2);

    let (mut keep_from, mut uncovered, mut first_applied) = (0, 0, false);
    let mut is_purging = true;
    // It leaves out the first closed segment with an uncovered entry, which may be almost all covered.
    let mut since_snapshot = disk.open;
    for &(last, bytes) in &disk.closed {
        let is_needed = marks.everywhere.is_some_and(|end| end <= last);
        let keep = if is_needed { FOR_LAGGARDS * bound } else { unit };
        is_purging &= last < marks.covered && (size > room || size - bytes >= keep);
        if is_purging {
            (keep_from, size) = (last + 1, size - bytes);
        } else if last >= marks.covered {
            since_snapshot += if uncovered > 0 { bytes } else { 0 };
            uncovered += bytes;
            first_applied |= last < marks.applied;
        }
    }
    let can_free = keep_from > 0 || uncovered > 0 && unfit.is_none();
    let budget = match free.checked_sub(margin) {
        None if can_free => 0,
        spare => spare.unwrap_or(0).max(LEAST_BUDGET),
    };
    let has_grown = uncovered >= unit && since_snapshot >= disk.snapshot;
    let mut wants_snapshot = first_applied && (size > room || has_grown);

    // Only a node that rejoins raises the term so far. It needs a snapshot from after that, in place of the log.
    let precedes_rejoin =
        |term: u64| marks.leads() && marks.terms.applied.saturating_sub(term) > AHEAD / 2;
    if precedes_rejoin(marks.terms.covered) {
        wants_snapshot = true;
    } else if precedes_rejoin(marks.terms.purged) {
        keep_from = marks.covered;
    }

    // An engine that waits for its log would only queue the same requests.
    let is_heard = !is_waiting || keep_from > given_up;
    let keep_from = keep_from.max(given_up);
    Plan {
        keep_from,
        asks_for_purge: is_heard && keep_from > marks.purged,
        asks_for_snapshot: is_heard && wants_snapshot && unfit.is_none(),
        budget,
        unfit,
    }
}

impl<E: Consensus> Manager<E> {
    /// Waits until the log has room for a proposal. It counts for as long as the result exists.
    pub(super) async fn admit(&self, bytes: usize) -> Admitted<'_> {
        loop {
            match self.replica.budget().admit(bytes) {
                Some(admitted) => return admitted,
                None => self.engine.sleep(PAUSE).await,
            }
        }
    }

    /// Begins the snapshot or the purge that is due, and returns `true` if writes wait for it.
    pub(super) async fn bound_log(&self) -> bool {
        let Some(mut marks) = self.engine.marks() else { return false };
        let (budget, shortages) = (self.replica.budget(), self.replica.shortages());
        let found =
            self.replica.on_store(|_, store| Ok((store.disk_usage()?, store.snapshot_at())));
        let Ok((mut disk, snapshot)) = found.await else {
            // As without descriptors. A write that finds no space waits by itself.
            budget.set(LEAST_BUDGET);
            return false;
        };
        // A quota does not show in the free space.
        let shortage = shortages.cause();
        if shortage.as_ref().is_some_and(is_full) {
            disk.free = Some(0);
        }
        marks.covered = marks.covered.min(snapshot.map_or(0, |at| at.index + 1));
        let plan = {
            let (given_up, mut unfit) = (budget.given_up(), shortages.unfit());
            let plan = plan(Facts {
                disk,
                marks,
                given_up,
                is_waiting: shortage.is_some(),
                unfit: *unfit,
            });
            *unfit = plan.unfit;
            plan
        };
        budget.set(plan.budget);
        budget.give_up(plan.keep_from);
        let begin = async {
            if plan.asks_for_purge {
                self.engine.purge(plan.keep_from - 1).await;
            }
            if plan.asks_for_snapshot {
                // The engine's end is reported elsewhere.
                let _ = self.engine.compact(u64::MAX).await;
            }
        };
        // The engine's queue may be full.
        select(pin!(begin), pin!(self.engine.sleep(PAUSE))).await;
        plan.budget == 0
    }
}

#[cfg(test)]
mod tests;
