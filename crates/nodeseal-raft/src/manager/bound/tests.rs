use std::time::Instant;

use super::*;
use crate::manager::Terms;

const MIB: u64 = 1 << 20;

/// Returns closed segments of ten entries and 16 MiB, all applied, and 1 MiB in the open one.
fn facts(closed: u64, [snapshot, free]: [u64; 2], covered: u64, everywhere: Option<u64>) -> Facts {
    let closed = Vec::from_iter((1..=closed).map(|n| (10 * n - 1, 16 * MIB)));
    let (snapshot, free) = (snapshot * MIB, Some(free * MIB));
    let disk = DiskUsage { closed, open: MIB, segment: 16 * MIB, snapshot, free };
    let marks = Marks { applied: u64::MAX, covered, everywhere, ..Marks::default() };
    Facts { disk, marks, given_up: 0, is_waiting: false, unfit: None }
}

#[test]
fn a_snapshot_is_due_after_a_segment_or_after_its_own_size() {
    let asks = |closed, snapshot| plan(facts(closed, [snapshot, 9000], 5, None)).asks_for_snapshot;
    assert_eq!([asks(0, 1), asks(1, 1), asks(7, 100), asks(8, 100)], [false, true, false, true]);
}

#[test]
fn one_segment_stays_or_four_bounds_for_a_member_that_lags() {
    let kept = |snapshot, covered, at| plan(facts(9, [snapshot, 9000], covered, at)).keep_from;
    assert_eq!([None, Some(95), Some(65), Some(0)].map(|at| kept(1, 95, at)), [80, 80, 60, 50]);
    assert_eq!([kept(1, 25, None), kept(100, 95, Some(0)), kept(100, 95, None)], [20, 0, 80]);
}

#[test]
fn a_disk_that_runs_short_is_purged_first_whoever_lags() {
    let steps = |it: Plan| (it.keep_from, it.asks_for_purge, it.asks_for_snapshot, it.budget);
    assert_eq!(steps(plan(facts(3, [1, 30], 35, Some(0)))), (10, true, false, 0));
    assert_eq!(steps(plan(facts(3, [100, 0], 15, Some(0)))), (10, true, true, 0));
    assert_eq!(plan(facts(3, [1, 43], 35, Some(0))).budget, 10 * MIB);
    // Nothing can be freed, so nothing is held back.
    assert_eq!(plan(facts(0, [1, 0], 0, None)).budget, LEAST_BUDGET);
}

#[test]
fn a_snapshot_that_did_not_fit_is_tried_again_once_there_is_more_room() {
    let mut unfit = Some(Unfit { at: Instant::now(), least_free: u64::MAX });
    let steps = [20, 10, 18, 19].map(|free| {
        let plan = plan(Facts { unfit, ..facts(1, [1, free], 5, None) });
        unfit = plan.unfit;
        (plan.asks_for_snapshot, plan.budget)
    });
    let put_off = (false, LEAST_BUDGET);
    assert_eq!(steps, [put_off, put_off, put_off, (true, 0)]);

    let mut unknown = facts(1, [1, 0], 5, None);
    (unknown.disk.free, unknown.unfit) = (None, Some(Unfit { at: Instant::now(), least_free: 0 }));
    assert!(!plan(unknown).asks_for_snapshot, "space that cannot be seen is not more room");
}

#[test]
fn free_space_that_cannot_be_seen_holds_no_write_back() {
    let mut facts = facts(3, [1, 0], 35, Some(0));
    facts.disk.free = None;
    let plan = plan(facts);
    assert!(plan.budget > 1000 * MIB && plan.keep_from == 0);
}

#[test]
fn an_engine_that_waits_is_asked_only_for_a_further_purge() {
    let asks = |given_up, is_waiting| {
        let plan = plan(Facts { given_up, is_waiting, ..facts(3, [100, 0], 15, None) });
        [plan.asks_for_purge, plan.asks_for_snapshot]
    };
    assert_eq!(
        [asks(0, true), asks(10, true), asks(10, false)],
        [[true; 2], [false; 2], [true; 2]]
    );
}

#[test]
fn after_a_rejoin_the_leader_builds_a_snapshot_and_then_purges_up_to_it() {
    let steps = |purged, covered, applied, everywhere| {
        let mut facts = facts(0, [1, 9000], 7, everywhere);
        facts.marks.terms = Terms { purged, covered, applied };
        let plan = plan(facts);
        (plan.asks_for_snapshot, plan.keep_from)
    };
    let raised = 3 + AHEAD + 1;
    assert_eq!(steps(0, 3, raised, Some(0)), (true, 0));
    assert_eq!(steps(0, raised, raised, Some(0)), (false, 7));
    for idle in [steps(raised, raised, raised, Some(0)), steps(0, 3, 900, Some(0))] {
        assert_eq!(idle, (false, 0));
    }
    assert_eq!(steps(0, 3, raised, None), (false, 0), "a follower sends no snapshot");
}
