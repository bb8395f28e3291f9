//! Handing the lead over when this node's disk holds the cluster up. Its heartbeats continue, so nobody else would notice.

use std::time::{Duration, Instant};

use nodeseal::{Alert, NodeDir};

use super::slow_disk::Race;
use super::standstill::Standstill;
use super::timer::Alerted;
use super::{Consensus, Manager};

/// The time between two looks, and the pause after the leader has tried to hand over.
const LOOK: Duration = Duration::from_millis(250);
const HANDED_OVER: Duration = Duration::from_secs(10);
/// The time for which committed entries may wait for the end of a shortage.
const SHORTAGE: Duration = Duration::from_secs(3);

impl<E: Consensus> Manager<E> {
    /// Hands the lead over whenever this node's disk is much slower than a majority's, or a shortage holds up its applying.
    pub(super) async fn watch_lead(&self, dir: &NodeDir) {
        let (begun, mut alerted) = (Instant::now(), Alerted::default());
        let (mut race, mut standstill) = (Race::default(), Standstill::default());
        // Once for each shortage, or nodes that all have one would pass the lead around.
        let mut has_yielded = false;
        while let Some(marks) = self.engine.marks() {
            let is_short = self.replica.shortages().cause().is_some();
            has_yielded &= is_short;
            let has_work = marks.progress.is_some_and(|it| marks.applied < it.committed);
            let awaited = (is_short && has_work && !has_yielded).then_some(marks.applied);
            let is_held_up = standstill.lasted(begun.elapsed(), awaited) >= SHORTAGE;
            let is_slow = race.is_lost(begun.elapsed(), marks.end, marks.progress);
            if (is_slow || is_held_up) && self.engine.hand_over().await {
                // A shortage has an alert of its own.
                alerted.raise(dir, is_slow.then_some(Alert::DiskSlow));
                race = Race::default();
                // The request may have been lost.
                has_yielded = is_short && self.engine.marks().is_some_and(|it| !it.leads());
                self.engine.sleep(HANDED_OVER).await;
            }
            self.engine.sleep(LOOK).await;
        }
    }
}
