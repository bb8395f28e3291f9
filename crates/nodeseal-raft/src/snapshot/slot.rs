//! A value that can be lent to an I/O thread.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_channel::oneshot;
use nodeseal::Store;

use crate::threads::Threads;

/// A value that is either available or lent to an I/O thread.
pub(super) enum Slot<T> {
    Here(Box<T>),
    Away(oneshot::Receiver<Box<T>>),
    /// The thread panicked.
    Gone,
}

impl<T: Send + 'static> Slot<T> {
    /// Waits until it is here; `None` if it is gone.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<&mut T>> {
        if let Self::Away(back) = self {
            *self = match ready!(Pin::new(back).poll(context)) {
                Ok(thing) => Self::Here(thing),
                Err(_) => Self::Gone,
            };
        }
        Poll::Ready(self.here())
    }

    pub(super) fn here(&mut self) -> Option<&mut T> {
        match self {
            Self::Here(thing) => Some(thing),
            _ => None,
        }
    }

    /// Lets a thread work on it.
    pub(super) fn send(
        &mut self,
        threads: &Threads,
        work: impl FnOnce(&mut T, &Store) + Send + 'static,
    ) {
        if let Self::Here(mut thing) = core::mem::replace(self, Self::Gone) {
            *self = Self::Away(threads.start(move |store| {
                work(&mut thing, store);
                thing
            }));
        }
    }

    /// Takes it out, if it is here.
    pub(super) fn take(&mut self) -> Option<Box<T>> {
        match core::mem::replace(self, Self::Gone) {
            Self::Here(thing) => Some(thing),
            other => {
                *self = other;
                None
            }
        }
    }

    /// Takes it out, for a thread to drop it: that closes a file, or removes one.
    pub(super) fn dispose(&mut self, threads: &Threads) {
        match core::mem::replace(self, Self::Gone) {
            Self::Here(thing) => threads.dispose(thing),
            // A value that is still lent out finds no receiver, and is dropped on its thread.
            Self::Away(mut back) => {
                back.close();
                if let Ok(Some(thing)) = back.try_recv() {
                    threads.dispose(thing);
                }
            }
            Self::Gone => {}
        }
    }
}
