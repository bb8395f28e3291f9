//! Noticing that the leader's disk is much slower than a majority's.

use std::collections::VecDeque;
use std::time::Duration;

use super::Progress;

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
    timed: VecDeque<Timed>,
}

/// An end of the log.
struct Timed {
    end: u64,
    seen_at: Duration,
    majority_took: Option<Duration>,
}

impl Race {
    /// Takes the `end` of the log and a leader's progress at the time `now`, and returns `true` if it should hand over.
    pub(super) fn is_lost(&mut self, now: Duration, end: u64, progress: Option<Progress>) -> bool {
        let Some(Progress { synced, committed }) = progress else {
            *self = Self::default();
            return false;
        };
        if self.end.replace(end).is_some_and(|before| before < end) && self.timed.len() < TIMED {
            self.timed.push_back(Timed { end, seen_at: now, majority_took: None });
        }
        self.timed.retain(|it| synced < it.end);
        let mut is_lost = false;
        // Only the others can have committed what this node has not synced.
        for it in self.timed.iter_mut().filter(|it| committed >= it.end) {
            let waited = now - it.seen_at;
            let majority_took = *it.majority_took.get_or_insert(waited);
            is_lost |= waited > LEAST.max(majority_took * SLOWER);
        }
        is_lost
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
            let progress =
                Progress { synced: synced(*now, own, 0), committed: synced(*now, others, phase) };
            race.is_lost(Duration::from_millis(100 * now), before(*now), Some(progress))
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
