//! The signals between a log and its manager: the start, the stop, and a wish to be looked at.

use core::future::poll_fn;
use core::task::Poll;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;

/// The pause before an append beyond its budget, and between two attempts in a shortage.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// The timer of the engine's runtime. A log knows no runtime, and the store's threads are too few to sleep on.
pub(crate) type Sleep = fn(Duration) -> BoxFuture<'static, ()>;

#[derive(Default)]
pub(crate) struct Signals {
    /// It is there once a manager has started.
    sleep: OnceLock<Sleep>,
    has_ended: AtomicBool,
    is_poked: AtomicBool,
    watcher: AtomicWaker,
}

impl Signals {
    /// Lets calls wait, until [`Signals::end`].
    pub(crate) fn begin(&self, sleep: Sleep) {
        self.sleep.get_or_init(|| sleep);
    }

    /// Ends every wait, because the engine is about to stop.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, SeqCst);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    /// Returns `true` while there is a manager that can end a wait.
    pub(super) fn may_wait(&self) -> bool {
        self.sleep.get().is_some() && !self.has_ended()
    }

    /// Waits for [`PAUSE`], if a manager has started.
    pub(super) async fn pause(&self) {
        if let Some(sleep) = self.sleep.get() {
            sleep(PAUSE).await;
        }
    }

    /// Makes the manager look at once.
    pub(crate) fn poke(&self) {
        self.is_poked.store(true, SeqCst);
        self.watcher.wake();
    }

    /// Waits for a [poke](Signals::poke).
    pub(crate) async fn poked(&self) {
        poll_fn(|context| {
            self.watcher.register(context.waker());
            if self.is_poked.swap(false, SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
