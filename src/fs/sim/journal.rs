//! Tracking which simulated changes are durable.

use super::Loss;
use super::prng::Prng;

/// The contents of a file or directory.
pub(super) trait Journaled: Clone + Default {
    type Change: Clone;

    /// Returns the maximum number of times that [`apply`](Self::apply) calls `keep`.
    fn units(change: &Self::Change) -> u64;

    /// Applies each atomic unit of a change for which `keep` returns `true`.
    fn apply(&mut self, change: &Self::Change, keep: &mut dyn FnMut() -> bool);
}

/// The durability of a change to the live state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mark {
    /// The next sync makes it durable.
    Dirty,
    /// A sync failed: no later one makes it durable, yet it may have reached the disk.
    Orphaned,
    /// Durable, but an orphaned change comes before it.
    Durable,
}

/// A state as programs see it, and what of it a power cut leaves.
#[derive(Clone)]
pub(super) struct Journal<S: Journaled> {
    live: S,
    /// Durable; the changes in `log`, in order, make it `live`.
    base: S,
    log: Vec<(S::Change, Mark)>,
}

impl<S: Journaled> Journal<S> {
    /// A state that is durable.
    pub(super) fn new(state: S) -> Self {
        Self { live: state.clone(), base: state, log: Vec::new() }
    }

    pub(super) const fn live(&self) -> &S {
        &self.live
    }

    pub(super) fn make(&mut self, change: S::Change) {
        self.live.apply(&change, &mut || true);
        self.log.push((change, Mark::Dirty));
    }

    /// Makes a change that is durable at once, whatever comes of those before it.
    pub(super) fn make_durable(&mut self, change: S::Change) {
        self.make(change);
        if let Some((_, mark)) = self.log.last_mut() {
            *mark = Mark::Durable;
        }
        self.compact();
    }

    /// Makes a change that no sync makes durable.
    pub(super) fn make_orphaned(&mut self, change: S::Change) {
        self.live.apply(&change, &mut || true);
        self.log.push((change, Mark::Orphaned));
    }

    /// Returns the changes from the first one on that a failed sync has given up, each with `true` if it was given up.
    pub(super) fn since_failure(&self) -> impl Iterator<Item = (&S::Change, bool)> {
        let marked = self.log.iter().map(|(change, mark)| (change, *mark == Mark::Orphaned));
        marked.skip_while(|(_, is_orphaned)| !is_orphaned)
    }

    /// Returns the durable state before the first change that is not durable.
    pub(super) const fn base(&self) -> &S {
        &self.base
    }

    /// Forgets the changes that a failed sync has given up.
    pub(super) fn drop_orphaned(&mut self) {
        self.log.retain(|(_, mark)| *mark != Mark::Orphaned);
        self.compact();
        self.live = self.base.clone();
        for (change, _) in &self.log {
            self.live.apply(change, &mut || true);
        }
    }

    pub(super) fn sync(&mut self) {
        for (_, mark) in &mut self.log {
            if *mark == Mark::Dirty {
                *mark = Mark::Durable;
            }
        }
        self.compact();
    }

    fn compact(&mut self) {
        let durable = self.log.iter().take_while(|(_, mark)| *mark == Mark::Durable).count();
        for (change, _) in self.log.drain(..durable) {
            self.base.apply(&change, &mut || true);
        }
    }

    pub(super) fn fail_sync(&mut self) {
        for (_, mark) in &mut self.log {
            if *mark == Mark::Dirty {
                *mark = Mark::Orphaned;
            }
        }
    }

    /// Returns the state that survives a power cut.
    pub(super) fn survivor(&self, loss: Loss, prng: &mut Prng) -> S {
        let unsynced = self.log.iter().filter(|(_, mark)| *mark != Mark::Durable);
        let units = unsynced.map(|(change, _)| S::units(change)).sum();
        let mut left = match loss {
            Loss::Kept => return self.live.clone(),
            Loss::Torn => prng.up_to(units),
            Loss::Dropped | Loss::Reordered => 0,
        };
        let mut keep = || {
            let torn = left > 0;
            left = left.saturating_sub(1);
            torn || (loss == Loss::Reordered && prng.coin())
        };
        let mut state = self.base.clone();
        for (change, mark) in &self.log {
            if *mark == Mark::Durable {
                state.apply(change, &mut || true);
            } else {
                state.apply(change, &mut keep);
            }
        }
        state
    }
}
