//! The depth of the queue, and waiting until it has room.

use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use crate::error::Result;
use crate::store::Store;

/// The number of changes, and their size in bytes, at which the queue is full.
const CHANGES: u64 = 4096;
const BYTES: u64 = 16 << 20;

/// The queued changes that have no result yet, and the callers that wait for room.
#[derive(Debug, Default)]
pub(in crate::store) struct Depth {
    load: Mutex<Load>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Load {
    changes: u64,
    bytes: u64,
    wakers: BTreeMap<u64, Waker>,
    /// The last key in `wakers` that was given out.
    last: u64,
}

/// Counts one change in the depth until it is dropped.
pub(super) struct Counted {
    depth: Arc<Depth>,
    bytes: u64,
}

/// A wait for room in a store's queue, created by [`Store::room`]. As a future, it resolves to the result of
/// [`Room::wait`], and can be dropped at any time.
#[derive(Debug)]
#[must_use = "this does nothing until it is awaited"]
pub struct Room<'a> {
    store: &'a Store,
    key: Option<u64>,
}

impl Store {
    /// Waits until the [queue](Store::queue) holds fewer than 4,096 changes and less than 16 MiB. Await the result, or
    /// call [`Room::wait`].
    ///
    /// This reserves nothing. If every writer waits for room before each change, the queue exceeds those limits by at
    /// most one change per writer, however long the disk stalls. Writers resume in any order.
    ///
    /// Do not wait for room in a callback of [`Store::queue_with`] or [`Queued::then`](super::Queued::then).
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal::store::{Change, Queued};
    /// use nodeseal::{Result, Store};
    ///
    /// async fn submit(store: &Store, change: Change) -> Result<Queued> {
    ///     store.room().await?; // on a thread: `store.room().wait()?`
    ///     Ok(store.queue(change))
    /// }
    /// ```
    pub const fn room(&self) -> Room<'_> {
        Room { store: self, key: None }
    }
}

impl Room<'_> {
    /// Blocks until the queue has room.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Poisoned`](crate::Error::Poisoned) as soon as the store is poisoned, and with
    /// [`Misuse`](crate::Misuse) if it is read-only or this is a forked child.
    pub fn wait(self) -> Result<()> {
        let inner = &self.store.inner;
        inner.writable()?;
        let depth = &inner.queue.depth;
        let waits = |load: &mut Load| load.is_full() && inner.intact().is_ok();
        drop(depth.changed.wait_while(depth.load(), waits));
        inner.intact()
    }
}

impl Future for Room<'_> {
    type Output = Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        let store = self.store;
        store.inner.writable()?;
        let mut load = store.inner.queue.depth.load();
        // Again under the lock, or the wakeup of a failure could be missed.
        store.inner.intact()?;
        if !load.is_full() {
            return Poll::Ready(Ok(()));
        }
        load.last += 1;
        let key = *self.key.get_or_insert(load.last);
        let _replaced = load.wakers.insert(key, context.waker().clone());
        // Dropping a waker may drop a task that has a `Room`.
        drop(load);
        Poll::Pending
    }
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        let inner = &self.store.inner;
        // In a forked child, a parent thread may hold the lock forever.
        if let Some(key) = self.key.filter(|_| inner.process.is_current()) {
            let _removed = inner.queue.depth.load().wakers.remove(&key);
        }
    }
}

impl Load {
    const fn is_full(&self) -> bool {
        self.changes >= CHANGES || self.bytes >= BYTES
    }
}

impl Depth {
    fn load(&self) -> MutexGuard<'_, Load> {
        self.load.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of changes and their size in bytes.
    pub(in crate::store) fn get(&self) -> (u64, u64) {
        let load = self.load();
        (load.changes, load.bytes)
    }

    pub(super) fn count(self: &Arc<Self>, bytes: u64) -> Counted {
        let mut load = self.load();
        load.changes += 1;
        load.bytes += bytes;
        Counted { depth: Arc::clone(self), bytes }
    }

    /// Makes all waiters check again.
    pub(in crate::store) fn wake(&self) {
        let wakers = core::mem::take(&mut self.load().wakers);
        self.changed.notify_all();
        for waker in wakers.into_values() {
            let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut load = self.depth.load();
        let was_full = load.is_full();
        load.changes -= 1;
        load.bytes -= self.bytes;
        if was_full && !load.is_full() {
            drop(load);
            self.depth.wake();
        }
    }
}
