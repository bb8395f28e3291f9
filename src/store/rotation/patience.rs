//! What a run does while it waits for something outside its own store.

use std::time::Duration;

use super::others::Others;
use crate::error::{Misuse, Result};
use crate::keyring::Sweep;

/// The first pause. Each later one is as long as all before it.
const PAUSE: Duration = Duration::from_millis(5);
/// The longest time between two checks of the guards.
const GUARD_PAUSE: Duration = Duration::from_millis(100);
/// The longest time between two counts.
const COUNT_PAUSE: Duration = Duration::from_secs(1);
/// The time after which a store that takes no step is thought to have no rotation running.
const IDLE: Duration = Duration::from_secs(2);

/// The reason why a step has to wait.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Awaited {
    /// Guards from before the sweep.
    #[default]
    Guards,
    /// The sweep was shown every keyspace that lags, and has found references to retiring DEKs.
    References { count: u64, has_callers: bool },
    /// Guards after the scan. The calling thread may hold them itself.
    LastGuards,
}

pub(super) enum Next {
    Sleep(Duration),
    /// Discard the paused copies that need not be waited for, and then sleep.
    Discard(Duration),
    /// Re-seal the stores that lag.
    Reseal,
}

#[derive(Default)]
pub(super) struct Patience {
    pub(super) awaited: Awaited,
    /// That reason and the steps of other stores, at the last pause. A change is progress.
    before: (Awaited, u64),
    waited: Duration,
}

impl Patience {
    /// Returns what to do before the next step, or fails if waiting is unlikely to help.
    pub(super) fn next(&mut self, others: &Others, has_also: bool) -> Result<Next> {
        let now = (self.awaited, others.steps);
        if core::mem::replace(&mut self.before, now) != now {
            self.waited = Duration::ZERO;
        }
        let mut waited = core::mem::take(&mut self.waited);
        if self.awaited == Awaited::LastGuards && others.is_copying {
            // Otherwise the limit would be over just when that rotation releases its guards.
            waited = waited.min(IDLE);
        }
        let is_over = |limit| waited >= limit && !others.is_working;
        let is_idle = !others.lagging.is_empty() && is_over(IDLE);
        let not_shown = || Err(Misuse::NotShown(others.left.clone()).into());
        let longest = match self.awaited {
            // A poisoned store never releases its guards.
            _ if is_idle && (others.has_poisoned || !has_also) => return not_shown(),
            Awaited::References { .. } if is_idle => return Ok(Next::Reseal),
            Awaited::References { has_callers: false, .. }
                if others.has_closed && is_over(Sweep::PATIENCE) =>
            {
                return not_shown();
            }
            Awaited::LastGuards if is_over(Sweep::PATIENCE) => {
                return Err(Misuse::InFlight.into());
            }
            Awaited::References { .. } => COUNT_PAUSE,
            Awaited::Guards | Awaited::LastGuards => GUARD_PAUSE,
        };
        let pause = waited.clamp(PAUSE, longest);
        self.waited = waited + pause;
        let is_stuck =
            matches!(self.awaited, Awaited::Guards | Awaited::LastGuards) && is_over(IDLE);
        Ok(if is_stuck { Next::Discard(pause) } else { Next::Sleep(pause) })
    }
}
