//! What one manager asks of another, as `docs/formats.md` specifies it.
//!
//! Nodes of two releases talk during an upgrade, so add variants only at the end, and change none.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_util::future::BoxFuture;
use nodeseal::NodeDir;
use nodeseal::secret::SecretBytes;
use nodeseal_raft::one_line;
use openraft::RaftTypeConfig;
use serde::{Deserialize, Serialize};

use crate::member_error::MemberRefusal;
use crate::replies::Replies;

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
    Change { step: Step<N>, seen: Option<u64> },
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
pub(crate) enum Step<N> {
    /// Adds the learner with this address.
    Learn(Vec<u8>),
    Promote(N),
    /// Gives a member this address.
    Move(Vec<u8>),
    Leave(N),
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
}

impl Answer {
    /// Returns the error for an answer that the caller did not hope for.
    pub(crate) fn into_error(self) -> io::Error {
        match self {
            Self::Declined(why) => io::Error::other(one_line(&why)),
            _ => io::Error::new(io::ErrorKind::InvalidData, "the answer does not fit the request"),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) name: String,
    /// The version of the lock record that the node's key file follows.
    pub(crate) lock_version: u64,
    /// The node has a log, but knows no cluster.
    pub(crate) has_other_log: bool,
    pub(crate) has_applied: bool,
}

/// The adapter's network, without the type of its transport. A node of an earlier release is an error of the kind `Unsupported`,
/// one that gives no reply is `NotConnected`, and [`removed`] is `PermissionDenied`.
pub(crate) trait PeerClient<C: RaftTypeConfig>: Send + Sync {
    /// Returns `true` if the node stamps its requests.
    fn probe(&self, to: Member<C>) -> BoxFuture<'_, io::Result<bool>>;

    /// Carries a request, which may arrive twice. With `is_sent`, it arrives at most once, and not before that is set.
    fn carry<'a>(
        &'a self,
        to: Member<C>,
        request: &'a [&'a [u8]],
        is_sent: Option<&'a AtomicBool>,
    ) -> BoxFuture<'a, io::Result<Vec<u8>>>;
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
    pub(crate) client: Option<Arc<dyn PeerClient<C>>>,
    /// A clone of the manager, which has no handler of its own.
    pub(crate) handler: Option<Arc<dyn PeerHandler>>,
    pub(crate) replies: Replies<C::R>,
    /// It is missing without the maintenance.
    pub(crate) dir: Option<NodeDir>,
}

impl<C: RaftTypeConfig> Clone for Peers<C> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            handler: self.handler.clone(),
            replies: self.replies.clone(),
            dir: self.dir.clone(),
        }
    }
}

impl<C: RaftTypeConfig> Default for Peers<C> {
    fn default() -> Self {
        Self { client: None, handler: None, replies: Replies::default(), dir: None }
    }
}

/// Returns the refusal of a former member. Its caller knows it by the text, so never change that.
pub(crate) fn removed() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "the calling node was removed from the cluster")
}
