//! The network for openraft 0.10.

use nodeseal_openraft10::{self as adapter, Transfer, WithKeys};
use openraft as raft;
use raft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use raft::network::{RPCOption, RaftNetworkV2};
use raft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use raft::type_config::alias::{SnapshotOf, VoteOf};

use super::*;

raft::declare_raft_types!(
    pub Types: D = Command, R = Reply<String>, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

type Manager = adapter::Manager<Types, Network, WithKeys<Types, Rows>>;

engine!();
node_dir!();
restarts!();

fn down(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let peer = self.0.peer(self.1).map_err(down)?;
        // This version of openraft leaves the timeout to the transport.
        let sent =
            tokio::time::timeout(Duration::from_millis(500), peer.raft().append_entries(request));
        Ok(sent.await.map_err(down)?.map_err(down)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.0.peer(self.1).map_err(down)?.raft().vote(request).await.map_err(down)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        mut snapshot: SnapshotOf<Types, Transfer>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let (peer, mut bytes) = (self.0.peer(self.1).map_err(down)?, Vec::new());
        let read =
            snapshot.snapshot.load(|from| io::copy(from, &mut bytes).map(move |len| (bytes, len)));
        let (bytes, len) = read.await.map_err(down)?;
        snapshot.snapshot = peer.snapshots().begin().await.map_err(down)?;
        snapshot.snapshot.receive(0, &bytes).await.map_err(down)?;
        snapshot.snapshot.finish(len).await.map_err(down)?;
        Ok(peer.raft().install_full_snapshot(vote, snapshot).await.map_err(down)?)
    }
}
