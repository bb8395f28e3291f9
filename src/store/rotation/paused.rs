//! The copies of rotations that are amid a file. Each holds guards, also between two steps.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, ThreadId};

use super::Work;

/// A rotation's copy, where a run that waits for its guards can reach it.
pub(super) struct Paused {
    /// The thread that took the last step.
    by: ThreadId,
    /// It is empty during a step, and once it was discarded.
    work: Mutex<Work>,
}

impl Paused {
    pub(super) fn take(&self) -> Work {
        let mut work = self.work.lock().unwrap_or_else(PoisonError::into_inner);
        core::mem::replace(&mut work, Work::Nothing)
    }
}

/// The copies of one store's rotations.
#[derive(Default)]
pub(super) struct Copies(Mutex<Vec<Weak<Paused>>>);

impl Copies {
    fn all(&self) -> MutexGuard<'_, Vec<Weak<Paused>>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|copy| copy.strong_count() > 0);
        all
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().is_empty()
    }

    /// Lists `work` until the result is dropped.
    pub(super) fn pause(&self, work: Work) -> Arc<Paused> {
        let paused = Arc::new(Paused { by: thread::current().id(), work: Mutex::new(work) });
        self.all().push(Arc::downgrade(&paused));
        paused
    }

    /// Discards the copies that the calling thread has paused, or all if they `are_obsolete`.
    pub(super) fn discard(&self, are_obsolete: bool) {
        let me = thread::current().id();
        let mut discarded = Vec::new();
        self.all().retain(|copy| {
            let copy = copy.upgrade().filter(|copy| are_obsolete || copy.by == me);
            copy.map(|copy| discarded.push(copy)).is_none()
        });
        // Outside the lock, because this removes files.
        discarded.iter().for_each(|copy| drop(copy.take()));
    }
}
