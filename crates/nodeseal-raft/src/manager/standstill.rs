//! Noticing that a leader applies nothing, although it has entries to apply.

use std::io;
use std::time::Duration;

use nodeseal::Alert;

use super::{Consensus, Manager, Marks, REBUILDING};

/// The time after which a leader reports that its cluster takes no write.
const STUCK: Duration = Duration::from_secs(30);

/// The entry that is to be applied next, and the time since which it is.
#[derive(Default)]
pub(super) struct Standstill(Option<(u64, Duration)>);

impl Standstill {
    /// Takes the index of the entry that is `awaited` at the time `now`, and returns for how long it has been.
    pub(super) fn lasted(&mut self, now: Duration, awaited: Option<u64>) -> Duration {
        if self.0.map(|(index, _)| index) != awaited {
            self.0 = awaited.map(|index| (index, now));
        }
        self.0.map_or(Duration::ZERO, |(_, since)| now - since)
    }
}

impl<E: Consensus> Manager<E> {
    /// Returns the alert of a leader that has applied none of its open entries for [`STUCK`].
    pub(super) fn stuck_writes(
        &self,
        standstill: &mut Standstill,
        now: Duration,
        marks: Marks,
    ) -> Option<Alert> {
        let awaited = (marks.leads() && marks.applied < marks.end).then_some(marks.applied);
        let is_stuck = standstill.lasted(now, awaited) >= STUCK;
        is_stuck.then(|| Alert::WritesStuck(io::Error::other(self.why_stuck(marks))))
    }

    fn why_stuck(&self, marks: Marks) -> String {
        if self.replica.is_rebuilding() {
            return REBUILDING.to_owned();
        }
        if marks.progress.is_some_and(|it| marks.applied < it.committed) {
            return "they are committed, so check this node's state machine and its disk"
                .to_owned();
        }
        let (_, members) = self.engine.members().unwrap_or_default();
        let failures = self.replica.network.failures();
        let told =
            members.iter().filter_map(|id| Some(format!("; node {id}: {}", failures.get(id)?)));
        let advice = "check the other nodes, and that the network carries large requests";
        told.fold(advice.to_owned(), |text, failure| text + &failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wait_for_one_entry_counts() {
        let mut standstill = Standstill::default();
        let awaited = [None, Some(4), Some(4), Some(4), Some(5), Some(5), None, Some(5), Some(5)];
        let times = (0..).map(Duration::from_secs).zip(awaited);
        let lasted = times.map(|(now, awaited)| standstill.lasted(now, awaited).as_secs());
        assert_eq!(Vec::from_iter(lasted), [0, 0, 1, 2, 0, 1, 0, 0, 1]);
    }
}
