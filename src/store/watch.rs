//! Lets a background thread work on a store, and tells it when the caller has dropped the last handle.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{Inner, Store};

/// The ends of the watches' channels, which only the caller's handles share. Nothing is ever sent.
pub(super) type Watchers = Option<Arc<[Sender<()>]>>;

/// A reference that does not keep a store open.
pub(crate) struct Watch {
    inner: Weak<Inner>,
    closed: Receiver<()>,
}

/// Tells any thread whether the caller still has a handle of a store.
#[derive(Clone)]
pub(crate) struct Handles(Option<Weak<[Sender<()>]>>);

impl Handles {
    pub(crate) fn are_held(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.strong_count() > 0)
    }
}

impl Store {
    pub(super) const fn of(inner: Arc<Inner>) -> Self {
        Self { inner, watchers: None }
    }

    /// Returns watches that end with this handle and its later clones.
    pub(crate) fn watches<const N: usize>(&mut self) -> [Watch; N] {
        // A watch may have the last handle for a moment.
        self.closes_late();
        let mut senders = Vec::new();
        let watches = core::array::from_fn(|_| {
            let (sender, closed) = channel();
            senders.push(sender);
            Watch { inner: Arc::downgrade(&self.inner), closed }
        });
        self.watchers = Some(senders.into());
        watches
    }

    /// Returns the handles with which the [watches](Store::watches) end.
    pub(crate) fn handles(&self) -> Handles {
        Handles(self.watchers.as_ref().map(Arc::downgrade))
    }
}

impl Watch {
    /// Waits for `time`, and returns `true`. Returns `false` as soon as the caller has no handle.
    pub(crate) fn sleep(&self, time: Duration) -> bool {
        self.closed.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }

    /// Returns `true` while the caller has a handle.
    pub(crate) fn is_open(&self) -> bool {
        self.closed.try_recv() == Err(TryRecvError::Empty)
    }

    /// Returns a handle for one step. It keeps the store's files, but does not count for [`Watch::is_open`].
    pub(crate) fn store(&self) -> Option<Store> {
        self.is_open().then(|| self.inner.upgrade().map(Store::of))?
    }
}
