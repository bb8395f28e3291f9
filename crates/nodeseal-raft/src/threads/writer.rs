//! Changes in the order in which an engine makes them.
//!
//! An engine may purge the log up to a received snapshot before that snapshot is installed; openraft
//! 0.9 does. Such a purge waits here for the snapshot: a crash in between must not leave a log without
//! its beginning.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot;
use nodeseal::seal::LogId;
use nodeseal::store::Written;
use nodeseal::{Error, Store};

use super::turns::{Turn, Turns};
use super::{Job, Made, Make};
use crate::io_error;

/// Called once a change is durable, or was not written.
pub(crate) type Done = Box<dyn FnOnce(io::Result<()>) + Send>;
/// Receives the readability future once the change is queued.
type Queued = oneshot::Sender<io::Result<Written>>;

/// Queues an engine's changes in its store.
pub(super) struct Writer {
    store: Store,
    hold: Arc<Mutex<Hold>>,
    /// One caller at a time waits for room.
    turns: Turns,
}

/// An incoming snapshot, which may still cover a deferred purge.
pub(crate) struct Coming {
    store: Store,
    hold: Arc<Mutex<Hold>>,
}

/// Changes that wait for a snapshot.
#[derive(Default)]
struct Hold {
    /// The number of incoming snapshots.
    coming: usize,
    purge: Option<(LogId, Make)>,
    /// The reason the awaited snapshot will not arrive.
    lost: Option<String>,
    /// Changes that wait for that purge.
    held: VecDeque<(Job, Queued)>,
}

impl Writer {
    pub(super) fn new(store: Store) -> Self {
        Self { store, hold: Arc::default(), turns: Turns::new(1) }
    }

    /// Waits for room in the store's queue. The next caller waits until the result is dropped, which keeps their order.
    async fn room(&self) -> io::Result<Turn> {
        let turn = self.turns.next().await?;
        // The change fails with the same error, which then also reaches its callback.
        let _ = self.store.room().await;
        Ok(turn)
    }

    /// Writes a change; it can be read when this returns.
    pub(super) async fn write(&self, job: Job) -> io::Result<()> {
        let (queued, told) = oneshot::channel();
        {
            let _turn = self.room().await?;
            let mut hold = lock(&self.hold);
            if hold.must_wait(&self.store, &job) {
                hold.held.push_back((job, queued));
                hold.resume(&self.store);
            } else {
                queue(&self.store, job, queued);
            }
        }
        written(told).await
    }

    /// Purges up to `to` if a snapshot covers it, or notes the purge for later.
    pub(super) async fn purge(&self, to: LogId, make: Make, done: Done) -> io::Result<()> {
        let (queued, told) = oneshot::channel();
        {
            let _turn = self.room().await?;
            let mut hold = lock(&self.hold);
            if !covered(&self.store, to) {
                (hold.purge, hold.lost) = (Some((to, make)), None);
                drop(hold);
                done(Ok(()));
                return Ok(());
            }
            hold.purge.take_if(|(deferred, _)| deferred.index <= to.index);
            let job = Job { made: Made::Then(make), extends: false, done: Some(done) };
            queue(&self.store, job, queued);
        }
        written(told).await
    }

    pub(super) fn coming(&self) -> Coming {
        lock(&self.hold).coming += 1;
        Coming { store: self.store.clone(), hold: Arc::clone(&self.hold) }
    }
}

impl Coming {
    /// Reports a failure to a purge that waits. It sees a success itself.
    pub(crate) fn installed<T>(&self, outcome: &Result<T, Error>) {
        if let Err(error) = outcome {
            let mut hold = lock(&self.hold);
            hold.lost = Some(error.to_string());
            hold.resume(&self.store);
        }
    }
}

impl Drop for Coming {
    fn drop(&mut self) {
        let mut hold = lock(&self.hold);
        hold.coming -= 1;
        hold.resume(&self.store);
    }
}

impl Hold {
    /// Returns the log ends before the purge that waits, so that nothing can be appended yet. An
    /// engine waits for one change to be written before it makes the next.
    fn must_wait(&self, store: &Store, job: &Job) -> bool {
        let apart = |(to, _): &(LogId, Make)| store.id_at(to.index) != Some(*to);
        !self.held.is_empty() || (job.extends && self.purge.as_ref().is_some_and(apart))
    }

    /// Does the purge that waits, if a snapshot covers it now. The changes that wait for it
    /// continue, or fail if no snapshot can come anymore.
    fn resume(&mut self, store: &Store) {
        if let Some((_, make)) = self.purge.take_if(|(to, _)| covered(store, *to)) {
            // Nobody waits for it. If it fails, what it was to make room for fails too.
            let (queued, _) = oneshot::channel();
            let job = Job { made: Made::Then(make), extends: false, done: Some(Box::new(drop)) };
            queue(store, job, queued);
        }
        let Some((to, _)) = &self.purge else {
            self.held.drain(..).for_each(|(job, queued)| queue(store, job, queued));
            return;
        };
        let lost = match &self.lost {
            Some(error) => error.clone(),
            None if self.coming > 0 => return,
            None => format!(
                "the log cannot be purged up to {}: no snapshot covers that entry. Store snapshots \
                 through `Snapshots`, or declare `Settings::snapshots_elsewhere`",
                to.index
            ),
        };
        for (job, queued) in self.held.drain(..) {
            let _ = queued.send(Err(io::Error::other(lost.clone())));
            if let Some(done) = job.done {
                done(Err(io::Error::other(lost.clone())));
            }
        }
    }
}

fn lock(hold: &Mutex<Hold>) -> MutexGuard<'_, Hold> {
    hold.lock().unwrap_or_else(PoisonError::into_inner)
}

fn queue(store: &Store, Job { made, done, .. }: Job, told: Queued) {
    let written = match (made, done) {
        (Made::Then(make), None) => store.queue_unawaited(make),
        (made, done) => {
            let queued = match made {
                Made::Already(change) => store.queue(change),
                Made::Then(make) => store.queue_with(make),
            };
            let written = queued.written();
            if let Some(done) = done {
                queued.then(|durable| done(durable.map_err(io_error)));
            }
            written
        }
    };
    // A caller may have given up.
    let _ = told.send(Ok(written));
}

async fn written(told: oneshot::Receiver<io::Result<Written>>) -> io::Result<()> {
    told.await.map_err(|_| super::panicked())??.await.map_err(io_error)
}

/// Returns a durability callback and the receiver that it completes.
pub(super) fn report() -> (Done, oneshot::Receiver<io::Result<()>>) {
    let (durable, receiver) = oneshot::channel();
    (Box::new(|result| drop(durable.send(result))), receiver)
}

pub(super) async fn told(receiver: oneshot::Receiver<io::Result<()>>) -> io::Result<()> {
    receiver.await.map_err(|_| super::panicked())?
}

/// Returns `true` if the store's snapshot covers the entry.
fn covered(store: &Store, to: LogId) -> bool {
    store.snapshot_at().is_some_and(|at| at.index >= to.index)
}
