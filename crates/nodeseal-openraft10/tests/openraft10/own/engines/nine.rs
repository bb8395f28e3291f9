//! The network for openraft 0.9.

use nodeseal_openraft as adapter;
use openraft09 as raft;
use raft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use raft::network::{RPCOption, RaftNetwork};
use raft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};

use super::*;

raft::declare_raft_types!(
    pub Types: D = Command, R = Reply<String>, SnapshotData = adapter::SnapshotData
);

type Manager = adapter::Manager<Types, Network>;
type Sent<T, E = RaftError<u64>> = Result<T, RPCError<u64, raft::BasicNode, E>>;

engine!();
node_dir!();
restarts!();

impl Link {
    fn raft(&self) -> Result<raft::Raft<Types>, Unreachable> {
        Ok(self.0.peer(self.1).map_err(|error| Unreachable::new(&error))?.raft().clone())
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Sent<AppendEntriesResponse<u64>> {
        let (raft, slow) = (self.raft()?, self.0.2.append(self.1, &request));
        let sent = across(slow, (option.hard_ttl(), Duration::MAX), raft.append_entries(request));
        Ok(sent.await.map_err(|e| NetworkError::new(&e))?.map_err(|e| Unreachable::new(&e))?)
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Sent<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        let (raft, slow) = (self.raft()?, self.0.2.time(self.1, || request.data.len() as u64));
        let sent = across(slow, (option.hard_ttl(), Duration::MAX), raft.install_snapshot(request));
        Ok(sent
            .await
            .map_err(|e| NetworkError::new(&e))?
            .map_err(|e| RemoteError::new(self.1, e))?)
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Sent<VoteResponse<u64>> {
        self.0.peer(request.vote.leader_id.node_id).map_err(|e| Unreachable::new(&e))?;
        Ok(self.raft()?.vote(request).await.map_err(|e| Unreachable::new(&e))?)
    }
}
