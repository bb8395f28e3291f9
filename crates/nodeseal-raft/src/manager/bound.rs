//! Keeping the log within bounds, in bytes.
//!
//! The unit is a segment, because space returns only in whole ones. The *bound* is one unit, or the snapshot's size if that is
//! greater. A snapshot is due after that much log, so that snapshots cost no more than the log does.

use core::pin::pin;

use futures_util::future::select;
use nodeseal::store::DiskUsage;

use super::{Consensus, Manager, Marks, PAUSE};
use crate::threads::{Admitted, is_full};

/// The least unit, for a store with small segments. Several batches of entries fit into it.
const UNIT: u64 = 4 << 20;
/// The multiple of the bound that a leader keeps for a member that lags. A joiner needs the entries that are written during the
/// transfer of a snapshot, which are less than that snapshot if it can catch up at all, and those since it was built.
const FOR_LAGGARDS: u64 = 4;
/// The bytes that may be written between two looks, if no purge can make room.
const LEAST_GRANT: u64 = 2 << 20;

#[derive(Debug, PartialEq)]
struct Plan {
    /// The entries before this index are to be purged.
    keep_from: u64,
    wants_snapshot: bool,
    /// The bytes that may be written. It is 0 while a purge must come first.
    grant: u64,
}

/// `covered` is the index that follows the snapshot.
fn plan(disk: &DiskUsage, marks: Marks, covered: u64, can_snapshot: bool) -> Plan {
    let unit = disk.segment.max(UNIT);
    let bound = unit.max(disk.snapshot);
    // For the next snapshot, the next segment, and what is written until a purge has ended.
    let margin = disk.snapshot + 2 * unit;
    let free = disk.free.unwrap_or(u64::MAX / 2);
    let mut size = disk.open + disk.closed.iter().map(|(_, bytes)| bytes).sum::<u64>();
    let room = (size + free).saturating_sub(margin);

    let (mut keep_from, mut uncovered, mut first_applied) = (0, 0, false);
    let mut is_purging = true;
    for &(last, bytes) in &disk.closed {
        let is_needed = marks.everywhere.is_some_and(|end| end <= last);
        let keep = if is_needed { FOR_LAGGARDS * bound } else { unit };
        is_purging &= last < covered && (size > room || size - bytes >= keep);
        if is_purging {
            (keep_from, size) = (last + 1, size - bytes);
        } else if last >= covered {
            uncovered += bytes;
            first_applied |= last < marks.applied;
        }
    }
    let wants_snapshot = first_applied && (size > room || uncovered >= bound);
    let can_free = keep_from > 0 || uncovered > 0 && can_snapshot;
    let grant = match free.checked_sub(margin) {
        None if can_free => 0,
        spare => spare.unwrap_or(0).max(LEAST_GRANT),
    };
    Plan { keep_from, wants_snapshot, grant }
}

impl<E: Consensus> Manager<E> {
    /// Waits until the log has room for a proposal. It counts for as long as the result exists.
    pub(super) async fn admit(&self, bytes: usize) -> Admitted<'_> {
        loop {
            match self.replica.space().admit(bytes) {
                Some(admitted) => return admitted,
                None => self.engine.sleep(PAUSE).await,
            }
        }
    }

    /// Begins the snapshot or the purge that is due, and returns `true` if writes wait for it. `least_free` is the least
    /// free space since a snapshot did not fit.
    pub(super) async fn bound_log(&self, least_free: &mut Option<u64>) -> bool {
        let (Some(marks), space) = (self.engine.marks(), self.replica.space()) else {
            return false;
        };
        let found =
            self.replica.on_store(|_, store| Ok((store.disk_usage()?, store.snapshot_at())));
        let Ok((mut disk, snapshot)) = found.await else {
            // As without descriptors. A write that finds no space waits by itself.
            space.grant(LEAST_GRANT);
            return false;
        };
        // A quota does not show in the free space.
        let shortage = space.shortage();
        if shortage.as_ref().is_some_and(is_full) {
            disk.free = Some(0);
        }
        let free = disk.free.unwrap_or(0);
        let least = least_free.map_or(free, |least| least.min(free));
        let puts_off = self.replica.puts_off_snapshots();
        // Once somebody has made room, the log must not take it during the pause.
        let can_snapshot = !puts_off || free - least > disk.segment.max(UNIT) / 2;
        if puts_off && can_snapshot {
            self.replica.put_off_snapshots(false);
        }
        *least_free = (!can_snapshot).then_some(least);
        let covered = snapshot.map_or(0, |at| at.index + 1).min(marks.covered);
        let plan = plan(&disk, marks, covered, can_snapshot);
        space.grant(plan.grant);

        // An engine that waits for its log would only queue the same requests.
        let is_heard = shortage.is_none() || plan.keep_from > space.given_up();
        space.give_up(plan.keep_from);
        let begin = async {
            if is_heard && space.given_up() > marks.purged {
                self.engine.purge(space.given_up() - 1).await;
            }
            if is_heard && plan.wants_snapshot && can_snapshot {
                // The engine's end is reported elsewhere.
                let _ = self.engine.compact(u64::MAX).await;
            }
        };
        // The engine's queue may be full.
        select(pin!(begin), pin!(self.engine.sleep(PAUSE))).await;
        plan.grant == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the plan for closed segments of ten entries and 16 MiB, all applied, and 1 MiB in the open one.
    fn of(closed: u64, [snapshot, free]: [u64; 2], covered: u64, everywhere: Option<u64>) -> Plan {
        let closed = Vec::from_iter((1..=closed).map(|n| (10 * n - 1, 16 * MIB)));
        let (snapshot, free) = (snapshot * MIB, Some(free * MIB));
        let disk = DiskUsage { closed, open: MIB, segment: 16 * MIB, snapshot, free };
        plan(&disk, Marks { applied: u64::MAX, everywhere, ..Marks::default() }, covered, true)
    }

    #[test]
    fn a_snapshot_is_due_after_a_segment_or_after_its_own_size() {
        let wants = |closed, snapshot| of(closed, [snapshot, 9000], 5, None).wants_snapshot;
        assert_eq!(
            [wants(0, 1), wants(1, 1), wants(5, 100), wants(7, 100)],
            [false, true, false, true]
        );
    }

    #[test]
    fn one_segment_stays_or_four_bounds_for_a_member_that_lags() {
        let kept = |snapshot, covered, at| of(9, [snapshot, 9000], covered, at).keep_from;
        assert_eq!([None, Some(95), Some(65), Some(0)].map(|at| kept(1, 95, at)), [80, 80, 60, 50]);
        assert_eq!([kept(1, 25, None), kept(100, 95, Some(0)), kept(100, 95, None)], [20, 0, 80]);
    }

    #[test]
    fn a_disk_that_runs_short_is_purged_first_whoever_lags() {
        assert_eq!(
            of(3, [1, 30], 35, Some(0)),
            Plan { keep_from: 10, wants_snapshot: false, grant: 0 }
        );
        assert_eq!(
            of(3, [100, 0], 15, Some(0)),
            Plan { keep_from: 10, wants_snapshot: true, grant: 0 }
        );
        assert_eq!(of(3, [1, 43], 35, Some(0)).grant, 10 * MIB);
        // Nothing can be freed, so nothing is held back.
        assert_eq!(of(0, [1, 0], 0, None).grant, LEAST_GRANT);
    }
}
