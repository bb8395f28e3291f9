//! The appends that are not known to be durable.

use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot::{self, Receiver, Sender};

#[derive(Default)]
pub(crate) struct Appends(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each append's first index, with the report of its fsync. A sender that is dropped stands for a failure.
    open: Vec<(u64, Receiver<()>)>,
    /// One that is no longer listed has failed.
    has_failed: bool,
    /// If not, the engine may be appending through another `Log` of the same store.
    is_used: bool,
}

impl Appends {
    /// Notes an append before it is written. Send to the result once it is durable.
    pub(crate) fn begin(&self, first: u64) -> Sender<()> {
        let (durable, told) = oneshot::channel();
        let State { open, has_failed, is_used } = &mut *self.state();
        open.retain_mut(|(_, told)| {
            told.try_recv().inspect_err(|_| *has_failed = true) == Ok(None)
        });
        open.push((first, told));
        *is_used = true;
        durable
    }

    /// Waits for the appends of entries up to `last`, and forgets them. Returns `true` if that shows them to be durable.
    pub(crate) async fn wait(&self, last: u64) -> bool {
        let (needed, mut is_durable) = {
            let State { open, has_failed, is_used } = &mut *self.state();
            let needed = Vec::from_iter(open.extract_if(.., |(first, _)| *first <= last));
            (needed, *is_used && !mem::take(has_failed))
        };
        for (_, told) in needed {
            is_durable &= told.await.is_ok();
        }
        is_durable
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
