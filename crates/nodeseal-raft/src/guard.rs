//! Keeps a client's key commands out of a leader's log.
//!
//! The leader decides once, before the entry exists anywhere. A follower stores whatever its leader sends, and a replay
//! applies whatever is stored. So nodes of all releases build the same state, and no format is involved.

use core::any::{Any, TypeId};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::command::ClusterCommand;
use crate::format::{Entry, Payload, Vote};
use crate::{Data, NodeId};

/// Returns the key command in one of the engine's commands.
type KeysOf = fn(&dyn Any) -> Option<&ClusterCommand>;

/// The type of an application's commands.
#[derive(Clone, Copy)]
pub(crate) struct Commands {
    pub(crate) id: TypeId,
    pub(crate) keys_of: KeysOf,
}

pub(crate) struct Guard {
    /// This node's raft id.
    me: Box<dyn Any + Send + Sync>,
    keys_of: KeysOf,
    dropped: AtomicU64,
}

impl Guard {
    /// Without `commands`, every command is a key command.
    pub(crate) fn new(me: impl NodeId + Sync, commands: Option<Commands>) -> Self {
        let keys_of = commands.map_or::<KeysOf, _>(|it| it.downcast_ref(), |it| it.keys_of);
        Self { me: Box::new(me), keys_of, dropped: AtomicU64::new(0) }
    }

    /// Returns `true`, and counts `entry`, if this node proposes it, and it reads back as a key command that no manager has
    /// made.
    pub(crate) fn drops<N: NodeId, M, D: Data>(
        &self,
        entry: &Entry<N, M, D>,
        read: &Entry<N, M, D>,
        vote: impl FnOnce() -> io::Result<Option<Vote<N>>>,
    ) -> io::Result<bool> {
        let (Payload::Normal(given), Payload::Normal(read)) = (&entry.payload, &read.payload)
        else {
            return Ok(false);
        };
        // With an untagged enum, another variant can come back as a key command.
        let keys_of = self.keys_of;
        if keys_of(read).is_none() || keys_of(given).is_some_and(ClusterCommand::is_from_manager) {
            return Ok(false);
        }
        // An engine saves a leader's granted vote before any of that leader's entries.
        let vote = vote()?.filter(|it| it.committed && it.leader.term == entry.id.leader.term);
        let leader = vote.and_then(|it| it.leader.node);
        let leads = leader.is_some_and(|it| self.me.downcast_ref() == Some(&it));
        self.dropped.fetch_add(leads.into(), Ordering::Relaxed);
        Ok(leads)
    }

    /// Returns the number of commands that were dropped since the last call.
    pub(crate) fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }
}
