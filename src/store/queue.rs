//! Group commit: changes that arrive while others are written or synced are written together, and
//! share a sync.
//!
//! One thread seals and writes what is queued while another waits for the sync of what was written before. Both
//! are shared by all stores that are open with the same keys.

use core::iter::Peekable;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::change::Change;
use super::{Pending, Store};
use crate::error::{Misuse, Result};
use crate::length::wide;
use crate::threads::Pools;

use completion::{Completion, Ticket};
pub use completion::{Queued, Written};
use room::Depth;
pub use room::Room;

mod completion;
mod room;

/// The maximum number of entry bytes in one write, unless a single change is larger.
const GROUP: usize = 1 << 20;

/// Work that is waiting for a thread. Each item has its own handle to the store. A thread holds no
/// handle while it reports a change as durable, because the caller may then close and reopen the
/// store.
pub(super) struct Queue {
    changes: Lane<(Store, Made, Ticket)>,
    written: Lane<(Pending, Ticket)>,
    pub(super) depth: Arc<Depth>,
    pools: Arc<Pools>,
}

enum Made {
    Already(Change),
    Then(Make),
}

type Make = Box<dyn FnOnce(&Store) -> Result<Change> + Send>;

/// A queue of items that are processed in order, by one thread at a time.
struct Lane<T>(Mutex<Waiting<T>>);

struct Waiting<T> {
    things: Vec<T>,
    /// A thread is serving the lane or is scheduled to.
    served: bool,
}

impl<T> Lane<T> {
    const fn new() -> Self {
        Self(Mutex::new(Waiting { things: Vec::new(), served: false }))
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an item and returns `true` if a thread is needed.
    fn add(&self, thing: T) -> bool {
        let mut waiting = self.waiting();
        waiting.things.push(thing);
        !core::mem::replace(&mut waiting.served, true)
    }

    fn take(&self) -> Vec<T> {
        core::mem::take(&mut self.waiting().things)
    }

    /// Returns `true` if there is more to do. If not, the next thing that is added needs a thread.
    fn has_more(&self) -> bool {
        let mut waiting = self.waiting();
        waiting.served = !waiting.things.is_empty();
        waiting.served
    }
}

impl Store {
    /// Queues a change and returns immediately. Changes are written in the order in which they are
    /// queued. Those that arrive while the disk is busy are written together and share one fsync.
    ///
    /// The result reports when the change is readable and when it is durable. If the result is
    /// dropped, the change is still applied, and becomes durable with the next change that a caller
    /// waits for.
    ///
    /// Everything that is queued stays in memory until it is written, and this call accepts a change
    /// even if the queue is full. Wait for [`Store::room`] first, or a stalled disk lets the queue grow
    /// without limit. [`Store::stats`] shows its depth.
    ///
    /// A change that fails does not stop later ones. After queuing a truncation, wait until it is
    /// [written](Queued::written) before you queue entries: if it fails on a full disk, they could
    /// otherwise follow the entries that it was to remove.
    ///
    /// A single caller that waits for each change is faster with [`Store::apply`], which needs no
    /// other thread.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::seal::{Era, LogId};
    /// # use nodeseal::store::{Change, Options};
    /// # use nodeseal::{Identity, Keyring, Protector, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let me = Identity::new("prod", "m1")?;
    /// # let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[])?;
    /// # let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
    /// let mut queued = Vec::new();
    /// for index in 1..=3 {
    ///     let mut change = Change::new();
    ///     change.push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(b"an entry"))?;
    ///     store.room().wait()?;
    ///     queued.push(store.queue(change));
    /// }
    /// // Each is a future too, for any runtime.
    /// queued.into_iter().try_for_each(|change| change.wait())?;
    /// assert_eq!(store.state().last.index, 3);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use = "the change is not known to be durable until this completes"]
    pub fn queue(&self, change: Change) -> Queued {
        self.add(Made::Already(change), |queued| queued)
    }

    /// Like [`Store::queue`], for a change that depends on the store's contents. `make` is called
    /// once all previously queued changes are readable.
    ///
    /// An error or panic in `make` fails only this change, and later changes are still applied.
    /// `make` must not wait for another queued change. Its size is unknown, so it counts toward
    /// [`Store::room`] as a change of no bytes.
    #[must_use = "the change is not known to be durable until this completes"]
    pub fn queue_with(
        &self,
        make: impl FnOnce(&Self) -> Result<Change> + Send + 'static,
    ) -> Queued {
        self.add(Made::Then(Box::new(make)), |queued| queued)
    }

    /// Like [`Store::queue_with`], for a change that needs no sync of its own. Dropping a [`Queued`] may come too late
    /// to prevent one. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn queue_unawaited(
        &self,
        make: impl FnOnce(&Self) -> Result<Change> + Send + 'static,
    ) -> Written {
        self.add(Made::Then(Box::new(make)), |queued| queued.written())
    }

    /// Runs `job` on a thread that, unlike an async runtime's workers, may block on the disk. All
    /// stores that are open with the same keys share four such threads.
    ///
    /// The job receives a handle that keeps the store open. Drop it before signaling completion to
    /// code that may reopen the store. In a forked child, or if no thread can be spawned, the job
    /// runs on the calling thread.
    pub fn run(&self, job: impl FnOnce(Self) + Send + 'static) {
        let store = self.clone();
        self.inner.queue.pools.jobs.run(Box::new(move || job(store)));
    }

    /// `keep` selects what the caller gets, before any thread sees the change.
    fn add<T>(&self, made: Made, keep: fn(Queued) -> T) -> T {
        let progress = Arc::new(Completion::new(self.inner.process));
        let queued = keep(Queued(Arc::clone(&progress)));
        if let Err(error) = self.inner.writable() {
            // A forked child has no worker threads.
            progress.end(Err(error));
            return queued;
        }
        let bytes = match &made {
            Made::Already(change) => change.size(),
            Made::Then(_) => 0,
        };
        let ticket = Ticket(progress, Some(self.inner.queue.depth.count(wide(bytes))));
        if self.inner.queue.changes.add((self.clone(), made, ticket)) {
            let queue = Arc::clone(&self.inner.queue);
            self.inner.queue.pools.log.run(Box::new(move || queue.write()));
        }
        queued
    }
}

impl Queue {
    pub(super) fn new(pools: Arc<Pools>) -> Self {
        Self { changes: Lane::new(), written: Lane::new(), depth: Arc::default(), pools }
    }

    /// Writes the changes queued so far. Later ones wait until other stores have had a turn.
    fn write(self: Arc<Self>) {
        // A panic in the file system fails only the changes that it affects.
        let _ = catch_unwind(AssertUnwindSafe(|| self.write_all(self.changes.take())));
        if self.changes.has_more() {
            let pools = Arc::clone(&self.pools);
            pools.log.run_next(Box::new(move || self.write()));
        }
    }

    fn write_all(self: &Arc<Self>, changes: Vec<(Store, Made, Ticket)>) {
        let mut changes = changes.into_iter().peekable();
        while let Some((store, made, ticket)) = changes.next() {
            match made {
                Made::Already(change) => {
                    let mut group = vec![(change, ticket)];
                    let joined = join(&store, &mut group, &mut changes);
                    self.write_group(store, group, joined);
                }
                Made::Then(make) => {
                    let made = catch_unwind(AssertUnwindSafe(|| make(&store)));
                    let panicked = |_| Err(Misuse::State("making the change panicked").into());
                    let made = made.unwrap_or_else(panicked);
                    let written = made.and_then(|change| store.write(change));
                    drop(store);
                    self.written(written, ticket);
                }
            }
        }
    }

    /// Writes changes that were joined, or each alone if they do not fit the log together.
    fn write_group(
        self: &Arc<Self>,
        store: Store,
        group: Vec<(Change, Ticket)>,
        joined: Option<Change>,
    ) {
        let (all, mut why) = match joined.map(|joined| store.try_write(joined)) {
            Some(Ok(pending)) => (Some(pending), None),
            // Nothing more will be written. The first change receives the cause.
            Some(Err(error)) if store.inner.intact().is_err() => (None, Some(error)),
            _ => (None, None),
        };
        let write = |(change, ticket)| match (&all, why.take()) {
            (Some(pending), _) => (Ok(pending.again()), ticket),
            (None, Some(error)) => (Err(error), ticket),
            (None, None) => (store.write(change), ticket),
        };
        let written: Vec<_> = group.into_iter().map(write).collect();
        drop((all, store));
        written.into_iter().for_each(|(written, ticket)| self.written(written, ticket));
    }

    fn written(self: &Arc<Self>, written: Result<Pending>, ticket: Ticket) {
        match written {
            Ok(pending) => {
                ticket.0.tell(|told| told.written = true);
                let is_awaited = ticket.0.lock().awaited();
                if is_awaited && self.written.add((pending, ticket)) {
                    let queue = Arc::clone(self);
                    self.pools.log.run(Box::new(move || queue.sync()));
                }
            }
            Err(error) => ticket.end(Err(error)),
        }
    }

    /// Syncs everything written so far and notifies the waiters.
    fn sync(self: Arc<Self>) {
        let _ = catch_unwind(AssertUnwindSafe(|| sync_all(self.written.take())));
        if self.written.has_more() {
            let pools = Arc::clone(&self.pools);
            pools.log.run_next(Box::new(move || self.sync()));
        }
    }
}

fn sync_all(written: Vec<(Pending, Ticket)>) {
    // The sync of the last one covers the others. A change without a waiter needs no sync.
    let (awaited, _) =
        written.into_iter().partition::<Vec<_>, _>(|(_, ticket)| ticket.0.lock().awaited());
    let backwards = awaited.into_iter().rev();
    let synced: Vec<_> = backwards.map(|(pending, ticket)| (ticket, pending.wait_here())).collect();
    synced.into_iter().rev().for_each(|(ticket, result)| ticket.end(result));
}

/// Adds what fits to a group of one. Returns all of them as one change if there are several.
fn join(
    store: &Store,
    group: &mut Vec<(Change, Ticket)>,
    changes: &mut Peekable<impl Iterator<Item = (Store, Made, Ticket)>>,
) -> Option<Change> {
    let first = &group.first()?.0;
    let small = |next: &Change, before: usize| before.saturating_add(next.len()) <= GROUP;
    let begins = |next: &Made| matches!(next, Made::Already(next) if small(next, first.len()) && first.joins(next));
    changes.peek().filter(|(_, next, _)| begins(next))?;
    let mut all = store.change();
    all.join(first);
    let mut fits = |(_, next, _): &(Store, Made, Ticket)| match next {
        Made::Already(next) => small(next, all.len()) && all.join(next),
        Made::Then(_) => false,
    };
    while let Some((_, Made::Already(next), ticket)) = changes.next_if(&mut fits) {
        group.push((next, ticket));
    }
    Some(all)
}
