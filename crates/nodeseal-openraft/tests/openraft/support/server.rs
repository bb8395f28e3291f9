//! The server of a node: it passes messages to openraft, or to `Rejoin` until the node may vote again.

use std::sync::Arc;

use nodeseal_openraft::{Rejoin, SnapshotData, check_leader};
use openraft::error::{Fatal, InstallSnapshotError, RaftError};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{Raft, RaftTypeConfig};

#[derive(Clone)]
pub(crate) enum Server<C: RaftTypeConfig> {
    Member(Raft<C>),
    Rejoining(Arc<Rejoin<C>>),
}

impl<C: RaftTypeConfig<NodeId = u64, SnapshotData = SnapshotData>> Server<C> {
    pub(crate) async fn append_entries(
        &self,
        request: AppendEntriesRequest<C>,
    ) -> Result<AppendEntriesResponse<u64>, RaftError<u64>> {
        match self {
            Self::Member(raft) => {
                check_leader(raft, &request).await?;
                raft.append_entries(request).await
            }
            Self::Rejoining(rejoin) => rejoin.append_entries(request).await,
        }
    }

    pub(crate) async fn install_snapshot(
        &self,
        request: InstallSnapshotRequest<C>,
    ) -> Result<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        match self {
            Self::Member(raft) => raft.install_snapshot(request).await,
            Self::Rejoining(rejoin) => rejoin.install_snapshot(request).await,
        }
    }

    pub(crate) async fn vote(
        &self,
        request: VoteRequest<u64>,
    ) -> Result<VoteResponse<u64>, RaftError<u64>> {
        match self {
            Self::Member(raft) => raft.vote(request).await,
            Self::Rejoining(_) => Err(Fatal::Stopped.into()),
        }
    }
}
