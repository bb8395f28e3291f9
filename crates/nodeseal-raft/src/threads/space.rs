//! What the log and its manager tell each other about disk space and descriptors.
//!
//! An engine does nothing else while it waits for its log, so it cannot purge then. The manager therefore looks ahead, and
//! [grants](Space::grant) the bytes that may be written before it has to look again.

use core::future::poll_fn;
use core::task::Poll;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use futures_channel::oneshot;
use futures_util::task::AtomicWaker;
use nodeseal::Store;

/// The manager looks again after each `1 << STEP` bytes.
const STEP: u32 = 19;
/// The bytes by which appends may exceed their grant, so that small ones never hold up a leader.
const GRACE: i64 = 2 << 20;
/// The pause before an append beyond that, and between two attempts in a shortage.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Space {
    /// The bytes that are left of the grant.
    left: AtomicI64,
    /// The bytes of the proposals that were admitted, and have no outcome yet.
    proposed: AtomicI64,
    /// The engine was told to purge the entries before this index.
    given_up: AtomicU64,
    /// A clone exists while entries are applied or a snapshot is built, which ends without the engine.
    work: Arc<()>,
    /// The number of calls that wait out a shortage, and the latest cause.
    waiting: Mutex<(usize, io::ErrorKind, String)>,
    /// A manager can end a wait.
    has_manager: AtomicBool,
    /// A manager bounds the log. Otherwise a wait for space could be one for a purge that it blocks.
    is_watched: AtomicBool,
    has_ended: AtomicBool,
    is_poked: AtomicBool,
    watcher: AtomicWaker,
}

/// A proposal's part of the grant.
pub(crate) struct Admitted<'a>(&'a Space, i64);

/// One call's wait for the end of a shortage.
pub(crate) struct Patience<'a> {
    space: &'a Space,
    store: &'a Store,
    is_counted: bool,
}

impl Space {
    pub(crate) fn new() -> Self {
        Self {
            left: i64::MAX.into(),
            proposed: 0.into(),
            given_up: 0.into(),
            work: Arc::default(),
            waiting: Mutex::new((0, io::ErrorKind::Other, String::new())),
            has_manager: false.into(),
            is_watched: false.into(),
            has_ended: false.into(),
            is_poked: false.into(),
            watcher: AtomicWaker::new(),
        }
    }

    /// Lets calls wait for descriptors, until [`Space::end`].
    pub(crate) fn begin(&self) {
        self.has_manager.store(true, SeqCst);
    }

    /// Lets calls wait for space too.
    pub(crate) fn watch(&self) {
        self.is_watched.store(true, SeqCst);
    }

    /// Ends every wait, because the engine is about to stop.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, SeqCst);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    /// Replaces the grant. One of 0 forgives nothing that was written beyond the last.
    pub(crate) fn grant(&self, bytes: u64) {
        match bytes {
            0 => drop(self.left.fetch_min(0, SeqCst)),
            _ => self.left.store(bytes.try_into().unwrap_or(i64::MAX), SeqCst),
        }
    }

    /// Admits a proposal, unless those under way use up the grant.
    pub(crate) fn admit(&self, bytes: usize) -> Option<Admitted<'_>> {
        let left = if self.has_ended() { i64::MAX } else { self.left.load(SeqCst) };
        let bytes = signed(bytes);
        let add = |proposed| (proposed < left).then_some(proposed + bytes);
        self.proposed.fetch_update(SeqCst, SeqCst, add).ok().map(|_| Admitted(self, bytes))
    }

    /// Counts an append. Beyond the grant, it first lets the work that makes a purge possible end. It then returns, because
    /// the purge itself needs the engine.
    pub(crate) async fn spend(&self, bytes: usize) {
        let before = self.left.fetch_sub(signed(bytes), SeqCst);
        if before >> STEP != (before - signed(bytes)) >> STEP {
            self.poke();
        }
        while self.left.load(SeqCst) < -GRACE
            && !self.has_ended()
            && pause().await
            && Arc::strong_count(&self.work) > 1
        {}
    }

    /// Returns the token for applying entries or building a snapshot.
    pub(crate) fn work(&self) -> Arc<()> {
        Arc::clone(&self.work)
    }

    pub(crate) fn give_up(&self, before: u64) {
        self.given_up.fetch_max(before, SeqCst);
    }

    /// Returns the index of the first entry that the manager has not given up.
    pub(crate) fn given_up(&self) -> u64 {
        self.given_up.load(SeqCst)
    }

    /// Returns the cause for which a call waits.
    pub(crate) fn shortage(&self) -> Option<io::Error> {
        let (count, kind, why) = &*self.waiting();
        (*count > 0).then(|| io::Error::new(*kind, why.clone()))
    }

    /// Makes the manager look at once.
    pub(crate) fn poke(&self) {
        self.is_poked.store(true, SeqCst);
        self.watcher.wake();
    }

    /// Waits for a [poke](Space::poke).
    pub(crate) async fn poked(&self) {
        poll_fn(|context| {
            self.watcher.register(context.waker());
            if self.is_poked.swap(false, SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    pub(crate) const fn patience<'a>(&'a self, store: &'a Store) -> Patience<'a> {
        Patience { space: self, store, is_counted: false }
    }

    /// Returns `true` if the call that has failed with `error` is made again.
    pub(crate) fn repeats(&self, store: &Store, error: &io::Error) -> bool {
        let may_wait = if is_full(error) { &self.is_watched } else { &self.has_manager };
        may_wait.load(SeqCst) && !self.has_ended() && store.is_shortage(error)
    }

    fn waiting(&self) -> MutexGuard<'_, (usize, io::ErrorKind, String)> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Patience<'_> {
    /// Pauses before the next attempt, or returns `error` if there must be none.
    pub(crate) async fn after(&mut self, error: io::Error) -> io::Result<()> {
        if self.note(&error) && pause().await { Ok(()) } else { Err(error) }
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

    fn note(&mut self, error: &io::Error) -> bool {
        if !self.space.repeats(self.store, error) {
            return false;
        }
        let mut waiting = self.space.waiting();
        *waiting = (waiting.0 + usize::from(!self.is_counted), error.kind(), error.to_string());
        self.is_counted = true;
        self.space.poke();
        true
    }
}

impl Drop for Patience<'_> {
    fn drop(&mut self) {
        if self.is_counted {
            self.space.waiting().0 -= 1;
            self.space.poke();
        }
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.proposed.fetch_sub(self.1, SeqCst);
    }
}

/// Returns `true` if `error` is for lack of disk space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

fn signed(bytes: usize) -> i64 {
    u32::try_from(bytes).unwrap_or(u32::MAX).into()
}

/// Sleeps on a new thread, because a log knows no runtime, and the store's threads are few. Returns `false` if there is none.
async fn pause() -> bool {
    let (sender, ended) = oneshot::channel();
    let sleep = move || {
        thread::sleep(PAUSE);
        sender.send(())
    };
    thread::Builder::new().spawn(sleep).is_ok() && ended.await.is_ok()
}
