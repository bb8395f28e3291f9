//! Blocking work and futures, without a runtime.

use core::future::poll_fn;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::task::Wake;
use std::thread::{self, Thread};

use crate::error::{Error, Result};

/// Runs a future to its end on this thread, for a program whose [`Database`](super::Database) is synchronous. Do not
/// call it in an async task.
///
/// # Examples
///
/// ```
/// assert_eq!(nodeseal::data_keys::block_on(async { 7 }), 7);
/// ```
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let (waker, mut future) = (Waker::from(Arc::new(Unpark(thread::current()))), pin!(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A thread that runs jobs in turn, and ends after this handle is dropped.
pub(super) struct Worker(mpsc::Sender<Box<dyn FnOnce() + Send>>);

impl Worker {
    pub(super) fn start() -> Result<Self> {
        let (sender, jobs) = mpsc::channel();
        let worker = Self(sender);
        let thread = thread::Builder::new().name("nodeseal-keys".to_owned());
        let started = thread.spawn(move || jobs.into_iter().for_each(|job| job()));
        started.map(|_| worker).map_err(|error| Error::io("start", Path::new("a thread"), error))
    }

    /// Skips the job if the future is dropped before its turn, so that callers who time out leave no backlog.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let answer = Arc::new(Mutex::new((None, Waker::noop().clone())));
        let wanted = Arc::downgrade(&answer);
        let job = move || {
            let Some(answer) = wanted.upgrade() else { return };
            let result = catch_unwind(AssertUnwindSafe(job));
            lock(&answer).0 = Some(result);
            let waker = lock(&answer).1.clone();
            waker.wake();
        };
        self.0.send(Box::new(job)).map_err(|_| Error::Poisoned)?;
        let result = poll_fn(|context| {
            let mut answer = lock(&answer);
            answer.1.clone_from(context.waker());
            answer.0.take().map_or(Poll::Pending, Poll::Ready)
        });
        result.await.unwrap_or_else(|panic| resume_unwind(panic))
    }
}
