//! What a node holds between two messages of a caller, within bounds.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::Transfer;
use nodeseal_raft::format::MAX_SNAPSHOT_META;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{InstantOf, SnapshotMetaOf};
use openraft::{Instant, RaftTypeConfig};

use super::admit::Unstamped;
use super::message::{MAX_CALL, Reply};

/// The most calls that are held, and their bytes. Beyond either, the oldest is dropped.
const CALLS: usize = 1024;
const BYTES: usize = MAX_CALL + 3 * MAX_SNAPSHOT_META;
/// The number of replies that are kept for a repeat of their request, and the greatest length of one.
const REPLIES: usize = 64;
const REPLY: usize = 64 << 10;
/// The time for which a caller may stay away. A piece takes less. An unfinished snapshot keeps its DEK.
const AWAY: Duration = Duration::from_secs(30);
/// The time between two looks, at the callers that are away and at whether the node has stopped.
const LOOK: Duration = Duration::from_millis(100);

pub(super) type Work<N> = BoxFuture<'static, io::Result<Reply<N>>>;

pub(super) enum Held<C: RaftTypeConfig> {
    Ticket,
    Parts(SecretBytes),
    Snapshot(Box<(SnapshotMetaOf<C>, Transfer)>),
    /// It has the length of its request.
    Work(Work<C::NodeId>, usize),
}

struct Calls<C: RaftTypeConfig> {
    /// Each with its id and its time, the oldest first.
    all: VecDeque<(u64, InstantOf<C>, Held<C>)>,
    is_swept: bool,
    /// The latest replies to requests that have used up what was held, by their ids.
    replies: VecDeque<(u64, Vec<u8>)>,
}

/// Clones share the calls.
pub(crate) struct Inbox<C: RaftTypeConfig> {
    calls: Arc<Mutex<Calls<C>>>,
    pub(super) unstamped: Unstamped<C>,
}

impl<C: RaftTypeConfig> Held<C> {
    const fn len(&self) -> usize {
        match self {
            Self::Ticket => 0,
            Self::Parts(bytes) => bytes.len(),
            Self::Snapshot(_) => MAX_SNAPSHOT_META,
            Self::Work(_, len) => *len,
        }
    }
}

impl<C: RaftTypeConfig> Inbox<C> {
    fn calls(&self) -> MutexGuard<'_, Calls<C>> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `true` if a further ticket could push out a call that has begun.
    pub(super) fn is_crowded(&self) -> bool {
        self.calls().all.len() >= CALLS / 2
    }

    pub(super) fn replied(&self, id: u64) -> Option<Vec<u8>> {
        self.calls().replies.iter().find(|it| it.0 == id).map(|it| it.1.clone())
    }

    pub(super) fn note_reply(&self, id: u64, reply: &[u8]) {
        let replies = &mut self.calls().replies;
        if reply.len() <= REPLY {
            replies.truncate(REPLIES - 1);
            replies.push_front((id, reply.to_vec()));
        }
    }

    pub(super) fn take(&self, id: u64) -> Option<Held<C>> {
        let all = &mut self.calls().all;
        all.remove(all.iter().position(|it| it.0 == id)?).map(|it| it.2)
    }

    /// Holds a call until its caller is back or has stayed away, or until the node `has_ended`: a snapshot or work would keep the
    /// store locked. Only one leader sends snapshots, so a new one replaces any other, and its file.
    pub(super) fn keep(
        &self,
        id: u64,
        held: Held<C>,
        has_ended: impl Fn() -> bool + Send + 'static,
    ) {
        let is_snapshot = |held: &Held<C>| matches!(held, Held::Snapshot(_));
        let Calls { all, is_swept, .. } = &mut *self.calls();
        all.retain(|it| it.0 != id && !(is_snapshot(&held) && is_snapshot(&it.2)));
        all.push_back((id, C::now(), held));
        let mut bytes = all.iter().map(|it| it.2.len()).sum::<usize>();
        while all.len() > CALLS || bytes > BYTES {
            bytes -= all.pop_front().map_or(bytes, |it| it.2.len());
        }
        if !core::mem::replace(is_swept, true) {
            let inbox = self.clone();
            drop(C::spawn(async move {
                C::sleep(LOOK).await;
                while inbox.sweep(has_ended()) {
                    C::sleep(LOOK).await;
                }
            }));
        }
    }

    /// Returns `true` if any call is left.
    fn sweep(&self, has_ended: bool) -> bool {
        let Calls { all, is_swept, .. } = &mut *self.calls();
        all.retain(|it| !has_ended && it.1.elapsed() < AWAY);
        *is_swept = !all.is_empty();
        *is_swept
    }
}

impl<C: RaftTypeConfig> Clone for Inbox<C> {
    fn clone(&self) -> Self {
        Self { calls: Arc::clone(&self.calls), unstamped: self.unstamped.clone() }
    }
}

impl<C: RaftTypeConfig> Default for Inbox<C> {
    fn default() -> Self {
        let calls = Calls { all: VecDeque::new(), is_swept: false, replies: VecDeque::new() };
        Self { calls: Arc::new(Mutex::new(calls)), unstamped: Unstamped::default() }
    }
}

#[cfg(test)]
mod tests;
