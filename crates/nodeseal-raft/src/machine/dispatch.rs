//! Assignments for nodes that ask at the same time, as after a change that concerns all of them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot;
use nodeseal::cluster::{Engine, NotDispatched, Replica, Unopened};
use nodeseal::grant::{Assignment, NodeProgress};
use nodeseal::id::NodeId;

/// Number of nodes whose assignments are in memory together.
const TOGETHER: usize = 256;

/// The result of [`Replica::dispatch`].
pub(super) type Sent = Result<(Assignment, Vec<Unopened>), NotDispatched>;

/// The nodes that ask. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Asking(Arc<Mutex<VecDeque<Asked>>>);

struct Asked {
    node: NodeId,
    progress: NodeProgress,
    answer: oneshot::Sender<Sent>,
}

impl Asking {
    /// Adds a node. Call [`Asking::answer`] until it has its answer, or none is waiting.
    pub(super) fn ask(&self, node: NodeId, progress: NodeProgress) -> oneshot::Receiver<Sent> {
        let (answer, answered) = oneshot::channel();
        self.queue().push_back(Asked { node, progress, answer });
        answered
    }

    /// Answers the nodes that have waited longest, and returns `true` if more are waiting.
    pub(super) fn answer(&self, replica: &Replica<Engine>) -> bool {
        let asked: Vec<Asked> = {
            let mut queue = self.queue();
            let waiting = core::iter::from_fn(|| queue.pop_front());
            waiting.filter(|one| !one.answer.is_canceled()).take(TOGETHER).collect()
        };
        let sent = replica.dispatch_all(asked.iter().map(|one| (&one.node, &one.progress)));
        for (one, sent) in asked.into_iter().zip(sent) {
            // An assignment that nobody waits for anymore is dropped.
            drop(one.answer.send(sent));
        }
        !self.queue().is_empty()
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<Asked>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
