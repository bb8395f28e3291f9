//! The bytes that a log may take before its manager has to look at the disk again.
//!
//! An engine does nothing else while it waits for its log, so it cannot purge then. The manager therefore looks ahead, and
//! [sets](Budget::set) a budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering::SeqCst};

use super::Signals;

/// The manager looks again after each `1 << STEP` bytes.
const STEP: u32 = 19;
/// The bytes by which appends may exceed the budget, so that small ones never hold up a leader.
const GRACE: i64 = 2 << 20;

pub(crate) struct Budget {
    signals: Arc<Signals>,
    /// The bytes that are left.
    left: AtomicI64,
    /// The bytes of the proposals that were admitted, and have no outcome yet.
    proposed: AtomicI64,
    /// The engine was told to purge the entries before this index.
    given_up: AtomicU64,
    /// The number of jobs that apply entries or build a snapshot. They end without the engine.
    working: AtomicUsize,
}

/// A proposal's part of the budget.
pub(crate) struct Admitted<'a>(&'a Budget, i64);

/// A job that may make a purge possible.
pub(crate) struct Work<'a>(&'a Budget);

impl Budget {
    pub(crate) fn new(signals: Arc<Signals>) -> Self {
        let (proposed, given_up, working) = Default::default();
        Self { signals, left: i64::MAX.into(), proposed, given_up, working }
    }

    /// Replaces the budget. One of 0 forgives nothing that was written beyond the last.
    pub(crate) fn set(&self, bytes: u64) {
        match bytes {
            0 => drop(self.left.fetch_min(0, SeqCst)),
            _ => self.left.store(bytes.try_into().unwrap_or(i64::MAX), SeqCst),
        }
    }

    /// Admits a proposal, unless those under way use up the budget.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Admitted<'_>> {
        let left = if self.signals.has_ended() { i64::MAX } else { self.left.load(SeqCst) };
        let bytes = signed(bytes);
        let add = |proposed| (proposed < left).then_some(proposed + bytes);
        self.proposed.fetch_update(SeqCst, SeqCst, add).ok().map(|_| Admitted(self, bytes))
    }

    /// Counts an append. Beyond the budget, it pauses, and lets the work that makes a purge possible end.
    pub(crate) async fn spend(&self, bytes: usize) {
        let before = self.left.fetch_sub(signed(bytes), SeqCst);
        if before >> STEP != (before - signed(bytes)) >> STEP {
            self.signals.poke();
        }
        while self.left.load(SeqCst) < -GRACE && self.signals.may_wait() {
            // In this time, a job that is due can begin.
            self.signals.pause().await;
            // The purge itself needs the engine, which waits for this append.
            if self.working.load(SeqCst) == 0 {
                return;
            }
        }
    }

    /// Counts a job for as long as the result exists.
    pub(crate) fn work(&self) -> Work<'_> {
        self.working.fetch_add(1, SeqCst);
        Work(self)
    }

    pub(crate) fn give_up(&self, before: u64) {
        self.given_up.fetch_max(before, SeqCst);
    }

    /// Returns the index of the first entry that the manager has not given up.
    pub(crate) fn given_up(&self) -> u64 {
        self.given_up.load(SeqCst)
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.proposed.fetch_sub(self.1, SeqCst);
    }
}

impl Drop for Work<'_> {
    fn drop(&mut self) {
        self.0.working.fetch_sub(1, SeqCst);
    }
}

fn signed(bytes: usize) -> i64 {
    u32::try_from(bytes).unwrap_or(u32::MAX).into()
}
