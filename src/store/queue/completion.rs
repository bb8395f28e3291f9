//! Handles that report the outcome of a queued change.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use super::room::Counted;
use crate::error::{Error, Result};
use crate::process::Process;

/// A change queued with [`Store::queue`](crate::Store::queue). As a future, it resolves to the result of
/// [`Queued::wait`].
#[must_use = "the change is not known to be durable until this completes"]
pub struct Queued(pub(super) Arc<Completion>);

/// The writer's end of a [`Queued`].
pub(super) struct Ticket(pub(super) Arc<Completion>, pub(super) Option<Counted>);

pub(super) struct Completion {
    told: Mutex<Told>,
    changed: Condvar,
    /// The process whose threads report progress.
    process: Process,
}

#[derive(Default)]
pub(super) struct Told {
    pub(super) written: bool,
    /// The reason the change was not written.
    failed: Option<Error>,
    done: Option<Result<()>>,
    then: Option<Then>,
    /// No further updates will arrive.
    over: bool,
    /// The [`Queued`] is gone.
    dropped: bool,
    wakers: Vec<Waker>,
}

type Then = Box<dyn FnOnce(Result<()>) + Send>;

impl Queued {
    /// Waits until the change is durable.
    ///
    /// # Errors
    ///
    /// Fails like [`Store::apply`](crate::Store::apply).
    pub fn wait(self) -> Result<()> {
        self.0.process.check()?;
        let mut told = self.0.lock();
        loop {
            if let Some(done) = told.done.take() {
                return done;
            }
            told = self.0.changed.wait(told).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Returns a future that resolves when the change is readable, which is before it is durable.
    #[must_use]
    pub fn written(&self) -> Written {
        Written(Arc::clone(&self.0))
    }

    /// Calls `then` once the change is durable or has failed.
    ///
    /// The callback runs on one of the store's threads, or immediately if the result is already
    /// known. It blocks other changes, so it must not wait for one.
    pub fn then(self, then: impl FnOnce(Result<()>) + Send + 'static) {
        if let Err(forked) = self.0.process.check() {
            return then(Err(forked));
        }
        let mut told = self.0.lock();
        if let Some(done) = told.done.take() {
            drop(told);
            then(done);
        } else {
            told.then = Some(Box::new(then));
        }
    }
}

impl Future for Queued {
    type Output = Result<()>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        self.0.process.check()?;
        let mut told = self.0.lock();
        if let Some(done) = told.done.take() {
            return Poll::Ready(done);
        }
        told.wake_later(context);
        Poll::Pending
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        // Do not block: in a forked child, a parent thread may hold the lock forever. An extra sync
        // is harmless.
        if let Ok(mut told) = self.0.told.try_lock() {
            told.dropped = true;
        }
    }
}

/// A future that resolves when a queued change is readable. Created by [`Queued::written`].
///
/// If the change is not written, the future resolves to an [`Error::Stream`] with the text and the
/// [`io::ErrorKind`] of the error that the [`Queued`] returns.
#[derive(Debug)]
pub struct Written(Arc<Completion>);

impl Future for Written {
    type Output = Result<()>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<()>> {
        self.0.process.check()?;
        let mut told = self.0.lock();
        if told.written {
            return Poll::Ready(Ok(()));
        }
        if let Some(error) = &told.failed {
            return Poll::Ready(Err(Error::Stream(copy(error).into())));
        }
        told.wake_later(context);
        Poll::Pending
    }
}

impl fmt::Debug for Queued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Completion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Completion").finish_non_exhaustive()
    }
}

impl Told {
    fn wake_later(&mut self, context: &Context<'_>) {
        if !self.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            self.wakers.push(context.waker().clone());
        }
    }

    /// Returns `true` if somebody wants to know when the change is durable.
    pub(super) const fn awaited(&self) -> bool {
        !self.dropped || self.then.is_some()
    }
}

impl Completion {
    pub(super) fn new(process: Process) -> Self {
        Self { told: Mutex::default(), changed: Condvar::new(), process }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Told> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn tell(&self, tell: impl FnOnce(&mut Told)) {
        let mut told = self.lock();
        tell(&mut told);
        let (wakers, done) = (core::mem::take(&mut told.wakers), told.done.is_some());
        drop(told);
        // Blocking waiters need only the final result. A second wakeup would cost as much as the
        // change.
        if done {
            self.changed.notify_all();
        }
        // A panic in a callback must not keep other waiters from being notified.
        for waker in wakers {
            let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
        }
    }

    pub(super) fn end(&self, result: Result<()>) {
        let failed = result.as_ref().err().map(copy);
        let mut result = Some(result);
        let mut then = None;
        self.tell(|told| {
            told.over = true;
            told.failed = failed;
            then = told.then.take();
            if then.is_none() {
                told.done = result.take();
            }
        });
        if let Some((then, result)) = then.zip(result) {
            let _ = catch_unwind(AssertUnwindSafe(|| then(result)));
        }
    }
}

impl Ticket {
    pub(super) fn end(mut self, result: Result<()>) {
        // First, so that a caller who has the result does not find the change in the depth.
        self.1 = None;
        self.0.end(result);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        // Covers a change that was lost to a panic.
        if !self.0.lock().over {
            self.0.end(Err(Error::Poisoned));
        }
    }
}

/// Returns the text and the kind of an error, and the system's number, by which alone a lack of descriptors shows.
fn copy(error: &Error) -> Error {
    let again = |source: &io::Error| match source.raw_os_error() {
        Some(number) => io::Error::from_raw_os_error(number),
        None => io::Error::new(source.kind(), source.to_string()),
    };
    match error {
        Error::Io { op, path, source } => {
            Error::Io { op, path: path.clone(), source: again(source) }
        }
        Error::Stream(source) => Error::Stream(again(source)),
        other => Error::Stream(io::Error::other(other.to_string())),
    }
}
