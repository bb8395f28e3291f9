//! Noticing that the leader's disk is much slower than a majority's. Its heartbeats continue, so nobody else would.

use std::collections::VecDeque;
use std::time::Duration;

/// A leader hands over once it has waited this long for its own sync, and [`SLOWER`] times as long as a majority took.
const LEAST: Duration = Duration::from_secs(3);
/// Equal disks differ by a factor of two, because an entry may just miss a sync.
const SLOWER: u32 = 4;
/// The most entries that are timed at once.
const TIMED: usize = 64;

/// The entries that the leader has not synced.
#[derive(Default)]
pub(super) struct Race {
    /// The end of the log at the last look. An entry from before the first may have been on its way for any time.
    end: Option<u64>,
    /// An end of the log, when it was first seen, and the time that a majority took for it.
    timed: VecDeque<(u64, Duration, Option<Duration>)>,
}

impl Race {
    /// Takes [`Marks::leader`](super::Marks::leader) at the time `now`, and returns `true` if the leader should hand over.
    pub(super) fn is_lost(&mut self, now: Duration, marks: Option<[u64; 3]>) -> bool {
        let Some([end, synced, committed]) = marks else {
            *self = Self::default();
            return false;
        };
        if self.end.replace(end).is_some_and(|before| before < end) && self.timed.len() < TIMED {
            self.timed.push_back((end, now, None));
        }
        self.timed.retain(|(end, ..)| synced < *end);
        // Only the others can have committed what this node has not synced.
        self.timed.iter_mut().filter(|(end, ..)| committed >= *end).fold(false, |is_lost, it| {
            let waited = now - it.1;
            is_lost | (waited > LEAST.max(*it.2.get_or_insert(waited) * SLOWER))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tenth of a second at which the leader hands over, with one entry for each of `writes`. Each disk syncs
    /// without a pause, in its own time and phase, and a sync covers what came before it began.
    fn handed_over(writes: &[u64], own: u64, others: u64, phase: u64) -> Option<u64> {
        let mut race = Race::default();
        let before = |time: u64| writes.iter().filter(|at| **at < time).count() as u64;
        let synced = |now: u64, takes: u64, phase: u64| {
            before(((now + phase) / takes * takes).saturating_sub(phase + takes))
        };
        (0..3000).step_by(2).find(|now| {
            let marks = [before(*now), synced(*now, own, 0), synced(*now, others, phase)];
            race.is_lost(Duration::from_millis(100 * now), Some(marks))
        })
    }

    #[test]
    fn a_slow_or_hung_leader_hands_over_also_after_a_single_write() {
        for writes in [vec![5], Vec::from_iter(5..2000)] {
            for own in [50, 200, 1_000_000] {
                assert!(handed_over(&writes, own, 1, 0).is_some_and(|at| (35..45).contains(&at)));
            }
        }
    }

    #[test]
    fn disks_that_are_equally_slow_or_only_a_little_slower_keep_their_leader() {
        let writes = Vec::from_iter((5..2000).step_by(3));
        for phase in 0..40 {
            assert_eq!(handed_over(&writes, 40, 40, phase), None);
        }
        assert_eq!([handed_over(&writes, 10, 1, 0), handed_over(&writes, 1, 900, 0)], [None; 2]);
    }
}
