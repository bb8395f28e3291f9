//! The store's threads for everything that waits for the disk, so that no worker of an async runtime does.
//!
//! Nothing else here knows how changes are queued and made durable.

mod appends;
mod budget;
mod shortages;
mod signals;
#[cfg(test)]
mod tests;
mod turns;
mod writer;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use nodeseal::seal::LogId;
use nodeseal::store::Change;
use nodeseal::{Error, Store};

use crate::guard::Guard;
use appends::Appends;
pub(crate) use budget::{Admitted, Budget};
pub(crate) use shortages::{Patience, Shortages, Unfit};
pub(crate) use signals::{Signals, Sleep};
pub(crate) use turns::Turns;
use writer::Writer;
pub(crate) use writer::{Coming, Done};

/// Makes a change out of what the store holds when its turn comes.
pub(crate) type Make = Box<dyn FnOnce(&Store) -> Result<Change, Error> + Send>;

/// A change, or the way to make it. The store knows the size only of the former.
pub(crate) enum Made {
    Already(Change),
    Then(Make),
}

/// A change to write.
pub(crate) struct Job {
    pub(crate) made: Made,
    /// It appends or truncates, and so comes after a purge that waits.
    pub(crate) extends: bool,
    /// Without it, the change is durable with the next one that has it.
    pub(crate) done: Option<Done>,
}

/// A store, whose own threads use it. Its last handle is dropped by one of them, after the jobs that were
/// sent to them.
#[derive(Clone)]
pub(crate) struct Threads {
    shared: Arc<Shared>,
}

struct Shared {
    store: Store,
    writer: Writer,
    appends: Appends,
    readers: Arc<()>,
    signals: Arc<Signals>,
    budget: Arc<Budget>,
    shortages: Arc<Shortages>,
    /// A state machine has asked for the store's snapshots.
    has_snapshots: AtomicBool,
    guard: OnceLock<Guard>,
    /// Dropped after the other handles.
    gone: Option<Sender<()>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Closing the store waits for the disk: a thread has the last handle.
        let (sender, gone) = channel();
        self.gone = Some(sender);
        self.store.run(move |_store| {
            let _ = gone.recv_timeout(Duration::from_secs(1));
        });
    }
}

impl Threads {
    pub(crate) fn new(store: Store) -> Self {
        // Not at the drop: an engine's tasks keep their handles for a moment after its shutdown.
        store.closes_late();
        let writer = Writer::new(store.clone());
        let (appends, readers, has_snapshots, guard) = Default::default();
        let signals = Arc::<Signals>::default();
        let shared = Shared {
            store,
            writer,
            appends,
            readers,
            budget: Arc::new(Budget::new(Arc::clone(&signals))),
            shortages: Arc::new(Shortages::new(Arc::clone(&signals))),
            signals,
            has_snapshots,
            guard,
            gone: None,
        };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn guard(&self) -> &OnceLock<Guard> {
        &self.shared.guard
    }

    pub(crate) fn signals(&self) -> &Arc<Signals> {
        &self.shared.signals
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.shared.budget
    }

    pub(crate) fn shortages(&self) -> &Arc<Shortages> {
        &self.shared.shortages
    }

    pub(crate) fn patience(&self) -> Patience<'_> {
        self.shortages().patience(self.store())
    }

    /// Lets a row that needs a new key wait out a shortage. The application seals it, and its error would stop the node.
    pub(crate) fn wait_for_row_keys(&self) {
        // The store has the keyring, which keeps this closure.
        let shared = Arc::downgrade(&self.shared);
        self.store().keyring().repeat_row_keys_with(Arc::new(move |step| {
            let wait = |it: Arc<Shared>| it.shortages.patience(&it.store).blocking(step).is_ok();
            shared.upgrade().is_some_and(wait)
        }));
    }

    /// Returns a callback for one attempt. It passes the result on, unless the change was refused and is made again.
    pub(crate) fn unless_repeated(&self, done: &Arc<Mutex<Option<Done>>>) -> Done {
        // The store may close as soon as a change is durable.
        let (shared, done) = (Arc::downgrade(&self.shared), Arc::clone(done));
        Box::new(move |result| {
            let repeats =
                |error| shared.upgrade().is_some_and(|it| it.shortages.repeats(&it.store, error));
            if result.as_ref().is_err_and(repeats) {
                return;
            }
            let done = done.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(done) = done {
                done(result);
            }
        })
    }

    pub(crate) fn use_for_snapshots(&self) {
        self.shared.has_snapshots.store(true, Ordering::Release);
    }

    /// Returns `true` if the state machine's snapshots go into the store.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.shared.has_snapshots.load(Ordering::Acquire) || self.store().snapshot_at().is_some()
    }

    /// Returns the token of which each [reader](crate::Log::reader) holds a clone.
    pub(crate) fn readers(&self) -> &Arc<()> {
        &self.shared.readers
    }

    /// Returns the store, for calls that do not wait for the disk.
    pub(crate) fn store(&self) -> &Store {
        &self.shared.store
    }

    /// Starts something that reads, or writes a snapshot. The sender of its result is dropped if it
    /// panics.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        // A result that nobody waits for anymore is dropped here, on the thread of the job.
        self.shared.store.run(move |store| {
            let done = job(&store);
            drop(store);
            drop(sender.send(done));
        });
        receiver
    }

    /// Runs something that reads, or writes a snapshot. A caller that gives up does not stop it.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> io::Result<T> {
        self.start(job).await.map_err(|_| panicked())
    }

    /// Like [`Threads::run`], for a job that only reads, and so can wait out a shortage.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Store) -> Result<T, Error> + Clone + Send + 'static,
    ) -> io::Result<T> {
        let mut patience = self.patience();
        loop {
            let error = match self.run(job.clone()).await? {
                Ok(read) => return Ok(read),
                Err(error) => error.into(),
            };
            patience.after(error).await?;
        }
    }

    /// Drops something whose files are closed or removed with it.
    pub(crate) fn dispose<T: Send + 'static>(&self, thing: T) {
        self.shared.store.run(move |_| drop(thing));
    }

    /// Writes a change, after all that came before; it can be read when this returns.
    pub(crate) async fn write(&self, job: Job) -> io::Result<()> {
        self.shared.writer.write(job).await
    }

    /// Writes a change that appends the entries from `first` on.
    pub(crate) async fn append(&self, first: u64, made: Made, done: Done) -> io::Result<()> {
        let durable = self.shared.appends.begin(first);
        let done: Done = Box::new(|result| {
            if result.is_ok() {
                let _ = durable.send(());
            }
            done(result);
        });
        self.write(Job { made, extends: true, done: Some(done) }).await
    }

    /// Waits until the entries up to `last` are durable, normally without an fsync of its own. It serves one caller.
    pub(crate) async fn await_appends(&self, last: u64) -> io::Result<()> {
        // After a failed sync, the fallback fails too. After an append that was only refused, it succeeds.
        if self.shared.appends.wait(last).await { Ok(()) } else { self.sync_written().await }
    }

    /// Makes all that is written durable. It writes nothing if that is so already, as during the replay at a start.
    pub(crate) async fn sync_written(&self) -> io::Result<()> {
        if self.store().state().sequence <= self.store().anchor().sequence {
            return Ok(());
        }
        self.sync().await
    }

    /// Makes all that is written durable, and waits out a shortage for that.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        let mut patience = self.patience();
        while let Err(error) = self.write_durably(Box::new(|_| Ok(Change::new())), false).await {
            patience.after(error).await?;
        }
        Ok(())
    }

    /// Writes a change and waits until it is durable.
    pub(crate) async fn write_durably(&self, make: Make, extends: bool) -> io::Result<()> {
        let (done, durable) = writer::report();
        self.write(Job { made: Made::Then(make), extends, done: Some(done) }).await?;
        writer::told(durable).await
    }

    /// Purges up to `to` once a snapshot covers it. Returns when that is durable, or at once if the
    /// snapshot is still to come.
    pub(crate) async fn purge(&self, to: LogId, make: Make) -> io::Result<()> {
        let (done, durable) = writer::report();
        self.shared.writer.purge(to, make, done).await?;
        writer::told(durable).await
    }

    /// Announces a snapshot: a purge that it may cover waits for it.
    pub(crate) fn coming(&self) -> Coming {
        self.shared.writer.coming()
    }
}

pub(crate) fn panicked() -> io::Error {
    io::Error::other("a storage thread panicked: restart the node")
}
