//! The replies that a node computes while it has sent a command to the leader. So no reply travels, and none needs serde.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most replies that are kept. Beyond that, the oldest is dropped.
const MOST: usize = 1 << 16;

/// Clones share the replies.
pub(crate) struct Replies<R>(Arc<Mutex<Kept<R>>>);

struct Kept<R> {
    /// For each call that waits, an index below which it needs no reply.
    floors: Vec<u64>,
    by_index: BTreeMap<u64, R>,
}

/// Keeps all later replies, until it is dropped.
pub(crate) struct Keeper<'a, R> {
    replies: &'a Replies<R>,
    floor: u64,
}

impl<R> Replies<R> {
    fn kept(&self) -> MutexGuard<'_, Kept<R>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the reply to an entry that another node has proposed.
    pub(crate) fn offer(&self, index: u64, reply: R) {
        let Kept { floors, by_index } = &mut *self.kept();
        if !floors.is_empty() {
            by_index.insert(index, reply);
        }
        if by_index.len() > MOST {
            by_index.pop_first();
        }
    }

    pub(crate) fn keep(&self) -> Keeper<'_, R> {
        let Kept { floors, by_index } = &mut *self.kept();
        let floor = by_index.last_key_value().map_or(0, |(index, _)| index + 1);
        floors.push(floor);
        Keeper { replies: self, floor }
    }
}

impl<R> Keeper<'_, R> {
    pub(crate) fn take(self, index: u64) -> Option<R> {
        self.replies.kept().by_index.remove(&index)
    }
}

impl<R> Drop for Keeper<'_, R> {
    fn drop(&mut self) {
        let Kept { floors, by_index } = &mut *self.replies.kept();
        if let Some(at) = floors.iter().position(|floor| *floor == self.floor) {
            floors.swap_remove(at);
        }
        *by_index = by_index.split_off(floors.iter().min().unwrap_or(&u64::MAX));
    }
}

impl<R> Clone for Replies<R> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<R> Default for Replies<R> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Kept { floors: Vec::new(), by_index: BTreeMap::new() })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_kept_only_while_a_call_may_need_it() {
        let (replies, reply) = (Replies::default(), Arc::new(()));
        let offer = |index| replies.offer(index, Arc::clone(&reply));
        let count = || Arc::strong_count(&reply) - 1;
        offer(1);
        assert_eq!(count(), 0);
        let first = replies.keep();
        (2..=3).for_each(offer);
        let second = replies.keep();
        (4..=5).for_each(offer);
        assert!(first.take(5).is_some() && count() == 1);
        assert!(second.take(4).is_some() && count() == 0);

        let stuck = replies.keep();
        (6..).take(MOST + 1).for_each(offer);
        assert!(count() == MOST && stuck.take(6).is_none());
    }
}
