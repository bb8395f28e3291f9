//! What a node lacks disk space or descriptors for: the calls that wait, and the work that is put off.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use nodeseal::Store;
use nodeseal::fs::is_full;

use super::signals::{PAUSE, Signals};

/// The pause after a snapshot that did not fit. Each attempt fills the disk for a moment, in which other writes fail.
const BACK_OFF: Duration = Duration::from_secs(60);

pub(crate) struct Shortages {
    signals: Arc<Signals>,
    /// A manager bounds the log. Otherwise a wait for space could be one for a purge that it blocks.
    is_bounded: AtomicBool,
    waiting: Mutex<Waiting>,
    unfit: Mutex<Option<Unfit>>,
    /// The free bytes that a rebuild of the rows waits for, each with a directory on that disk.
    rebuild_needs: Mutex<Vec<(u64, PathBuf)>>,
}

/// The calls that wait out a shortage.
#[derive(Default)]
struct Waiting {
    count: usize,
    latest: Option<(io::ErrorKind, String)>,
}

/// A snapshot that did not fit on the disk. No other is tried while this is remembered.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Unfit {
    pub(crate) at: Instant,
    /// The least free space that the manager has seen since.
    pub(crate) least_free: u64,
}

/// One call's wait for the end of a shortage.
pub(crate) struct Patience<'a> {
    shortages: &'a Shortages,
    store: &'a Store,
    is_counted: bool,
}

impl Shortages {
    pub(super) fn new(signals: Arc<Signals>) -> Self {
        let (is_bounded, waiting, unfit, rebuild_needs) = Default::default();
        Self { signals, is_bounded, waiting, unfit, rebuild_needs }
    }

    /// Lets calls wait for space, and not only for descriptors.
    pub(crate) fn note_bounded(&self) {
        self.is_bounded.store(true, SeqCst);
    }

    /// Returns the cause for which a call waits.
    pub(crate) fn cause(&self) -> Option<io::Error> {
        let waiting = lock(&self.waiting);
        let (kind, why) = waiting.latest.clone().filter(|_| waiting.count > 0)?;
        Some(io::Error::new(kind, why))
    }

    pub(crate) const fn patience<'a>(&'a self, store: &'a Store) -> Patience<'a> {
        Patience { shortages: self, store, is_counted: false }
    }

    /// Returns `true` if the call that has failed with `error` is made again.
    pub(crate) fn repeats(&self, store: &Store, error: &io::Error) -> bool {
        let can_end = !is_full(error) || self.is_bounded.load(SeqCst);
        can_end && self.signals.may_wait() && store.is_shortage(error)
    }

    /// Records that a snapshot did not fit.
    pub(crate) fn put_off_snapshots(&self) {
        *self.unfit() = Some(Unfit { at: Instant::now(), least_free: u64::MAX });
        self.signals.poke();
    }

    pub(crate) fn puts_off_snapshots(&self) -> bool {
        self.unfit().is_some()
    }

    /// Returns the snapshot that did not fit, unless that was [`BACK_OFF`] ago.
    pub(crate) fn unfit(&self) -> MutexGuard<'_, Option<Unfit>> {
        let mut unfit = lock(&self.unfit);
        unfit.take_if(|it| it.at.elapsed() >= BACK_OFF);
        unfit
    }

    pub(crate) fn rebuild_needs(&self) -> MutexGuard<'_, Vec<(u64, PathBuf)>> {
        lock(&self.rebuild_needs)
    }
}

impl Patience<'_> {
    /// Pauses before the next attempt, or returns `error` if there must be none.
    pub(crate) async fn after(&mut self, error: io::Error) -> io::Result<()> {
        if !self.note(&error) {
            return Err(error);
        }
        self.shortages.signals.pause().await;
        Ok(())
    }

    /// Repeats `step` on a thread that may block.
    pub(crate) fn blocking<T>(
        mut self,
        mut step: impl FnMut() -> nodeseal::Result<T>,
    ) -> nodeseal::Result<T> {
        loop {
            match step().map_err(io::Error::from) {
                Err(error) if self.note(&error) => thread::sleep(PAUSE),
                done => return done.map_err(nodeseal::Error::Stream),
            }
        }
    }

    /// Returns `true` if the call waits after `error`, and then tells the manager.
    fn note(&mut self, error: &io::Error) -> bool {
        if !self.shortages.repeats(self.store, error) {
            return false;
        }
        let mut waiting = lock(&self.shortages.waiting);
        waiting.count += usize::from(!self.is_counted);
        waiting.latest = Some((error.kind(), error.to_string()));
        self.is_counted = true;
        self.shortages.signals.poke();
        true
    }
}

impl Drop for Patience<'_> {
    fn drop(&mut self) {
        if self.is_counted {
            lock(&self.shortages.waiting).count -= 1;
            self.shortages.signals.poke();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
