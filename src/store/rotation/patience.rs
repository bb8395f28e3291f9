//! The limit on how long a rotation waits for what it cannot do itself.

use std::time::Duration;

use super::others::Others;
use crate::error::{Misuse, Result};
use crate::keyring::Sweep;

/// The time between two checks of the guards.
const PAUSE: Duration = Duration::from_millis(5);
/// The longest time between two counts.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The time after which a store that takes no step is thought to have no rotation running.
const IDLE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Patience {
    /// The references to retiring DEKs that the last step has found.
    pub(super) references: u64,
    /// Those references and the steps of other stores, at the last pause. A change is progress.
    before: (u64, Option<u64>),
    waited: Duration,
}

impl Patience {
    /// Returns the time to wait before the next step, or fails if nothing has changed for too long.
    pub(super) fn pause(&mut self, others: Others) -> Result<Duration> {
        let now = (self.references, others.lagging);
        if core::mem::replace(&mut self.before, now) != now {
            self.waited = Duration::ZERO;
        }
        let is_needed = self.references != 0;
        if !others.is_working && self.waited >= others.lagging.map_or(Sweep::PATIENCE, |_| IDLE) {
            self.waited = Duration::ZERO;
            let why = match (is_needed || others.lagging.is_some(), others.left.is_empty()) {
                // The calling thread may hold the guard itself.
                (false, _) => Misuse::InFlight,
                (true, false) => Misuse::NotShown(others.left),
                (true, true) => Misuse::State(
                    "the sweep keeps seeing data under a retiring DEK: re-seal that data",
                ),
            };
            return Err(why.into());
        }
        let pause = if is_needed { self.waited.clamp(PAUSE, MAX_PAUSE) } else { PAUSE };
        self.waited += pause;
        Ok(pause)
    }
}
