//! A queue in which callers take turns. One that gives up leaves the order of the others as it was.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot;

use super::panicked;

/// Lets a few jobs run at once, in the order in which they came. Clones share their queue.
#[derive(Clone)]
pub(crate) struct Turns(Arc<Mutex<Queue>>);

struct Queue {
    /// Number of further jobs that may run now.
    free: usize,
    waiting: VecDeque<oneshot::Sender<Turn>>,
}

/// Lets one job run. The next one begins when this is dropped.
pub(crate) struct Turn(Turns);

impl Turns {
    pub(crate) fn new(at_once: usize) -> Self {
        Self(Arc::new(Mutex::new(Queue { free: at_once, waiting: VecDeque::new() })))
    }

    /// Waits until another job may run.
    pub(crate) async fn next(&self) -> io::Result<Turn> {
        let turn = {
            let mut queue = self.queue();
            if queue.free > 0 {
                queue.free -= 1;
                return Ok(Turn(self.clone()));
            }
            let (sender, turn) = oneshot::channel();
            queue.waiting.push_back(sender);
            turn
        };
        turn.await.map_err(|_| panicked())
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let next = {
            let mut queue = self.0.queue();
            let next = loop {
                match queue.waiting.pop_front() {
                    Some(gave_up) if gave_up.is_canceled() => {}
                    next => break next,
                }
            };
            if next.is_none() {
                queue.free += 1;
            }
            next
        };
        if let Some(next) = next {
            // If that caller gives up now, its turn is dropped and goes to the one after it.
            drop(next.send(Self(self.0.clone())));
        }
    }
}
