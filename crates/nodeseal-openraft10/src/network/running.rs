//! A running node as the receiver of requests.

use std::io;
use std::sync::Arc;

use nodeseal_raft::Transfer;
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use nodeseal_raft::node_view::NodeView;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::SnapshotOf;

use super::answer::answer;
use super::server::Server;
use crate::peer::PeerHandler;
use crate::{ClusterTypes, Forward, Manager, Snapshots, check_leader, write_as_leader};

impl<C, F, S> Manager<C, F, S>
where
    C: ClusterTypes,
    F: Forward<C>,
    S: RaftStateMachine<C, SnapshotData = Transfer>,
{
    /// Answers a request from another node's [`Network`](crate::Network). Send the result back: it also reports failures.
    /// The call takes less than half a second, and you may drop its future. It works whichever network this node has.
    ///
    /// **A request controls the cluster, so pass only those of authenticated nodes.** It holds keys, so wipe it afterward.
    /// A request of another cluster is refused with an [alert](nodeseal::Alert::RequestRefused), but that is no authentication.
    ///
    /// A request has up to [`MAX_REQUEST`](crate::MAX_REQUEST) bytes. Between requests, the node holds up to 1,024 unfinished
    /// calls, with 128 MiB of requests in all, for 30 seconds each. A key command that arrives a second time is not written again:
    /// it gets its first reply, or else an error that leaves its outcome unknown.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::secret::SecretBytes;
    /// # use nodeseal_openraft10::{ClusterCommand, ClusterOutcome, Forward, Manager, Types};
    /// # async fn serve<C, F>(manager: Manager<C, F>, request: SecretBytes, send: fn(Vec<u8>))
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome>, F: Forward<C> {
    /// send(manager.answer(request.expose()).await);
    /// # }
    /// ```
    pub async fn answer(&self, request: &[u8]) -> Vec<u8> {
        self.answer_as(request, false).await
    }

    /// Like [`Manager::answer`], for a node that may only vote, lead and replicate, such as one that your program is removing. That
    /// node's writes, barriers and orders fail as if it had been removed. If it leads, it can still write through its own openraft.
    ///
    /// [`Manager::remove`] needs no such call, because `answer` then refuses the node by itself.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::{ClusterCommand, ClusterOutcome, Forward, Manager, Types};
    /// # async fn serve<C, F>(manager: Manager<C, F>, request: &[u8], is_leaving: bool) -> Vec<u8>
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome>, F: Forward<C> {
    /// if is_leaving { manager.answer_raft_only(request).await } else { manager.answer(request).await }
    /// # }
    /// ```
    pub async fn answer_raft_only(&self, request: &[u8]) -> Vec<u8> {
        self.answer_as(request, true).await
    }

    async fn answer_as(&self, request: &[u8], is_raft_only: bool) -> Vec<u8> {
        let (node_view, handler) = (self.node_view().clone(), self.peers.handler.clone());
        let node =
            Running { raft: self.raft().clone(), snapshots: self.snapshots(), node_view, handler };
        answer(node, self.network_context(), &self.raft().extension(), request, is_raft_only).await
    }
}

struct Running<C: ClusterTypes, S: RaftStateMachine<C>> {
    raft: Raft<C, S>,
    snapshots: Snapshots<C>,
    node_view: NodeView,
    handler: Option<Arc<dyn PeerHandler>>,
}

impl<C: ClusterTypes, S: RaftStateMachine<C, SnapshotData = Transfer>> Server<C> for Running<C, S> {
    fn id(&self) -> &C::NodeId {
        self.raft.node_id()
    }

    fn is_empty(&self) -> bool {
        // `initialize` makes the entry 0.
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0) == 0
    }

    fn has_removed(&self, id: &str) -> bool {
        // In this order, because a node is recorded only after it has become a member.
        let is_recorded = self.node_view.view().has_used(id);
        let members = self.raft.metrics().borrow_watched().membership_config.clone();
        is_recorded && members.nodes().all(|(member, _)| member.to_string() != id)
    }

    fn handler(&self) -> Option<Arc<dyn PeerHandler>> {
        self.handler.clone()
    }

    async fn append(self, request: AppendEntriesRequest<C>) -> io::Result<AppendResult<C>> {
        check_leader(&self.raft, &request).await.map_err(io::Error::other)?;
        self.raft.append_entries(request).await.map_err(io::Error::other)
    }

    async fn begin(self) -> io::Result<Transfer> {
        self.snapshots.begin().await
    }

    async fn install(
        self,
        vote: C::Vote,
        snapshot: SnapshotOf<C, Transfer>,
    ) -> io::Result<C::Vote> {
        Ok(self.raft.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)?.vote)
    }

    async fn vote(self, is_trial: bool, request: VoteRequest<C>) -> io::Result<VoteResponse<C>> {
        let voted = if is_trial {
            self.raft.pre_vote(request).await
        } else {
            self.raft.vote(request).await
        };
        voted.map_err(io::Error::other)
    }

    async fn take_over(self, request: TransferLeaderRequest<C>) -> io::Result<()> {
        let taken = self.raft.handle_transfer_leader(request).await;
        taken.map_err(io::Error::other)?.map_err(io::Error::other)
    }

    async fn write(self, command: ClusterCommand) -> io::Result<Option<ClusterOutcome>> {
        write_as_leader(&self.raft, command).await
    }
}
