//! What one manager asks of another, as `docs/formats.md` specifies it.
//!
//! Nodes of two releases talk during an upgrade, so add variants only at the end, and change none.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use nodeseal::NodeDir;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::membership::{About, MemberRefusal, Process};
use nodeseal_raft::one_line;
use nodeseal_raft::peer_client::{PeerClient, PeerError};
use openraft::RaftTypeConfig;
use serde::{Deserialize, Serialize};

use crate::replies::Replies;

/// The text with which every release declines a request that it cannot read. Never change it.
pub(crate) const TOO_NEW: &str = "the errand needs a later version of nodeseal";

/// A node's raft id and address.
pub(crate) type Member<C> = (<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node);

#[derive(Serialize, Deserialize)]
pub(crate) enum PeerRequest<N> {
    /// Asks the leader for an index that covers all acknowledged writes.
    ReadIndex,
    /// An entry with the application's command follows.
    Write,
    /// Asks the leader for one change of the members, if they are still those of the entry at `seen`. So a request that
    /// arrives late undoes nothing.
    Change { edit: Edit<N>, seen: Option<u64> },
    /// Asks a node about itself. It answers once it has applied this index, or after a short wait.
    About(Option<u64>),
    /// Asks a node to call the member with this [address](nodeseal_raft::address).
    Reach(Vec<u8>),
    /// Asks a node to remove the caller, which would not learn the outcome by itself.
    Remove { by: String, id: N },
    /// Asks a node for its part of a report. It answers once it has applied this index, or after a short wait.
    Status(Option<u64>),
    /// Asks a node to do its part of an order for providers.
    Provide(ProviderOrder),
    /// Asks which process answers as the node, and how far its log goes.
    Identify,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProviderOrder {
    pub(crate) by: String,
    pub(crate) provision: Provision,
    /// The node first applies this index.
    pub(crate) index: u64,
    /// The order holds only under this version of the lock record, against which the sender has checked any key.
    pub(crate) lock_version: u64,
}

/// The text is a provider's name.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Provision {
    Enroll(String),
    Unenroll(String),
    Check,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Provided {
    Done,
    /// The slot that was removed was exposed.
    Exposed,
    /// There was no slot to remove or to test.
    NoSlot,
    /// Neither the key file nor the program has a provider of this name.
    Unknown,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Edit<N> {
    /// Adds the learner with this address.
    Learn(Vec<u8>),
    Promote(N),
    /// Gives a member this address. A node sends it only to a leader of version 0.3.
    Move(Vec<u8>),
    Leave(N),
    /// Like `Move`, unless the node at that address is a copy of the member.
    CheckedMove(Vec<u8>),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    /// Nothing was done, because the node does not lead or is busy. Ask again.
    Later,
    /// Nothing was done, and asking again will not help.
    Declined(String),
    Done,
    /// The entry at this index is committed.
    Index(u64),
    /// Nothing was done, because the members are now those of the entry at this index.
    Changed(Option<u64>),
    About(About),
    Refused(MemberRefusal),
    /// A `NodeStatus` in JSON, so that it can gain fields.
    Status(String),
    Provided(Provided),
    Process(Process),
    /// Like `Index`, for an [`Edit::CheckedMove`]. A member of version 0.3 cannot be checked.
    Moved {
        index: u64,
        is_checked: bool,
    },
}

impl Answer {
    /// Returns the error for an answer that the caller did not hope for.
    pub(crate) fn into_error(self) -> PeerError {
        PeerError::Failed(match self {
            Self::Declined(why) => one_line(&why),
            _ => "the answer does not fit the request".to_owned(),
        })
    }

    pub(crate) fn into_done(self) -> Result<(), PeerError> {
        if let Self::Done = self { Ok(()) } else { Err(self.into_error()) }
    }

    /// Returns `true` if the request has changed nothing.
    pub(crate) const fn is_without_effect(&self) -> bool {
        matches!(self, Self::Later | Self::Changed(_) | Self::Refused(_))
    }
}

/// A manager as the receiver of requests, without its types.
pub(crate) trait PeerHandler: Send + Sync {
    /// `removed` is the caller's raft id, if that node was removed. It may then only finish its own removal.
    fn serve(
        self: Arc<Self>,
        request: SecretBytes,
        removed: Option<String>,
    ) -> BoxFuture<'static, io::Result<Vec<u8>>>;

    /// Asks all other members, and returns `true` as soon as one sends no stamps.
    fn has_unstamped_member(self: Arc<Self>) -> BoxFuture<'static, bool>;
}

/// What a manager needs to send requests and to serve them.
pub(crate) struct Peers<C: RaftTypeConfig> {
    /// It is missing on a hand-written network.
    pub(crate) client: Option<Arc<dyn PeerClient>>,
    /// A clone of the manager, which serves the requests. This field is `None` in that clone, or the manager would keep itself
    /// alive.
    pub(crate) handler: Option<Arc<dyn PeerHandler>>,
    pub(crate) replies: Replies<C::R>,
    /// It is missing without the maintenance.
    pub(crate) dir: Option<NodeDir>,
    /// A random number, which tells this start of the node from that of a copy.
    pub(crate) instance: u64,
}

impl<C: RaftTypeConfig> Clone for Peers<C> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            handler: self.handler.clone(),
            replies: self.replies.clone(),
            dir: self.dir.clone(),
            instance: self.instance,
        }
    }
}

impl<C: RaftTypeConfig> Default for Peers<C> {
    fn default() -> Self {
        Self {
            client: None,
            handler: None,
            replies: Replies::default(),
            dir: None,
            instance: new_id(),
        }
    }
}

/// Returns a number that no other call or node has, from this process or another.
pub(crate) fn new_id() -> u64 {
    RandomState::new().hash_one(())
}
