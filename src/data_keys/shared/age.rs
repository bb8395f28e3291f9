//! The rotation that the maintenance makes because of the DEK's age.

use super::SharedKeys;
use super::database::Database;
use crate::data_keys::{DekState, KeyChange};
use crate::error::Result;
use crate::time::Time;

/// The number of DEKs whose times are compared. Each of so many clocks that disagree rotates once per age.
const CLOCKS: usize = 4;
/// The number of DEKs at which none is added for its age, which leaves room for the operator's changes.
const CROWDED: usize = 4096;
/// The start of 2026. An earlier clock is not set, and its DEK would cut the week before a destruction short.
const UNSET_BEFORE: u64 = 1_767_225_600;

impl<D: Database> SharedKeys<D> {
    /// Rotates if that is due, and no operator is amid a procedure.
    pub(super) async fn rotate_if_old(&self) -> Result<()> {
        let Some(age) = self.node.options.rotate_after else { return Ok(()) };
        self.check_parent()?;
        let parent = self.parent().await?;
        let made: Vec<_> = parent.keys.set.iter().map(|(dek, _)| dek.made_at).collect();
        if is_due(&made, Time::now().seconds(), age.as_secs().max(1))
            && parent.keys.deks(DekState::Staged).is_empty()
            && parent.keys.slots()?.count_exposed() == 0
        {
            // One attempt, or every node would rotate. If the keys have changed, the next call judges them again.
            let new = parent.changed(&parent, KeyChange::Rotate)?;
            self.replace(&parent, vec![(&parent, new)]).await?;
        }
        Ok(())
    }
}

/// Returns `true` if none of the newest DEKs is dated within `age` of `now`. The oldest comes first in `made`.
fn is_due(made: &[u64], now: u64, age: u64) -> bool {
    now >= UNSET_BEFORE
        && made.len() < CROWDED
        && made.iter().rev().take(CLOCKS).all(|at| now.abs_diff(*at) >= age)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600;
    const START: u64 = UNSET_BEFORE + 400 * DAY;

    /// Returns the number of rotations in 900 days, if each day every node looks at the times that `clocks` returns.
    fn rotations(clocks: impl Fn(u64, u64) -> Vec<u64>) -> usize {
        let mut made = vec![START];
        for now in (1..=900).flat_map(|day| clocks(day, START + day * DAY)) {
            if is_due(&made, now, 30 * DAY) {
                made.push(now);
            }
        }
        made.len() - 1
    }

    #[test]
    fn wrong_clocks_neither_stop_nor_multiply_the_rotations() {
        assert_eq!(rotations(|_, now| vec![now, now, now]), 30);
        assert_eq!(rotations(|day, now| vec![if day == 45 { now + 365 * DAY } else { now }]), 31);
        assert_eq!(rotations(|_, now| vec![0, now]), 30);
        assert_eq!(rotations(|_, now| vec![now, now + 365 * DAY]), 60);
    }

    #[test]
    fn room_is_left_for_the_operator() {
        assert!(is_due(&[START; 4095], START + DAY, DAY));
        assert!(!is_due(&[START; 4096], START + DAY, DAY));
    }
}
