//! What a request can ask of a node.

use std::io;
use std::sync::Arc;

use nodeseal_raft::Transfer;
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use openraft::RaftTypeConfig;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;

use crate::peer::PeerHandler;

/// A node, for one call. The defaults are those of a node that must neither vote nor lead.
pub(crate) trait Server<C: RaftTypeConfig>: Sized + Send + Sync + 'static {
    fn id(&self) -> &C::NodeId;

    /// Returns `true` if no leader has ever written to the node's log, and no loss of it is known.
    fn is_empty(&self) -> bool {
        false
    }

    /// Returns `true` if the node with this raft id, as text, was removed from the cluster.
    fn has_removed(&self, _: &str) -> bool {
        false
    }

    fn handler(&self) -> Option<Arc<dyn PeerHandler>> {
        None
    }

    fn append(
        self,
        request: AppendEntriesRequest<C>,
    ) -> impl Future<Output = io::Result<AppendResult<C>>> + Send;

    /// Starts receiving a snapshot.
    fn begin(self) -> impl Future<Output = io::Result<Transfer>> + Send;

    /// Returns the node's vote.
    fn install(
        self,
        vote: C::Vote,
        snapshot: SnapshotOf<C, Transfer>,
    ) -> impl Future<Output = io::Result<C::Vote>> + Send;

    fn vote(
        self,
        _is_trial: bool,
        _: VoteRequest<C>,
    ) -> impl Future<Output = io::Result<VoteResponse<C>>> + Send {
        async { Err(io::Error::other("the node must not vote")) }
    }

    fn take_over(self, _: TransferLeaderRequest<C>) -> impl Future<Output = io::Result<()>> + Send {
        async { Err(io::Error::other("the node must not lead")) }
    }

    /// Returns `None` if the node does not lead.
    fn write(
        self,
        _: ClusterCommand,
    ) -> impl Future<Output = io::Result<Option<ClusterOutcome>>> + Send {
        async { Ok(None) }
    }
}
