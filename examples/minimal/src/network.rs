//! The network: direct calls between the nodes of one process.
//!
//! Between machines, use mutually authenticated, encrypted connections, and accept calls from current managers only:
//! commands contain payload keys, and a snapshot contains the whole state.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use nodeseal_openraft::{
    ClusterCommand, ClusterOutcome, Forward, SnapshotData, check_leader, write_as_leader,
};
use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode, Raft};

openraft::declare_raft_types!(
    pub(crate) Types: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData
);

/// The nodes that are up.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<BTreeMap<u64, Raft<Types>>>>);

/// A connection to one node.
pub(crate) struct Link {
    network: Network,
    to: u64,
}

type Failed<E> = RPCError<u64, BasicNode, RaftError<u64, E>>;

impl Network {
    pub(crate) fn join(&self, id: u64, raft: Raft<Types>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id, raft);
    }

    pub(crate) fn leave(&self, id: u64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
    }

    fn node(&self, id: u64) -> Option<Raft<Types>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&id).cloned()
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        _: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        match self.node(leader) {
            Some(raft) => write_as_leader(&raft, command).await,
            None => Ok(None),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link { network: self.clone(), to }
    }
}

impl Link {
    fn node(&self) -> Result<Raft<Types>, Unreachable> {
        let down = || Unreachable::new(&AnyError::error("the node is down"));
        self.network.node(self.to).ok_or_else(down)
    }

    fn failed<E: std::error::Error>(&self, error: RaftError<u64, E>) -> Failed<E> {
        RemoteError::new(self.to, error).into()
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        let raft = self.node()?;
        check_leader(&raft, &request).await.map_err(|e| self.failed(e.into()))?;
        raft.append_entries(request).await.map_err(|e| self.failed(e))
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<InstallSnapshotError>> {
        self.node()?.install_snapshot(request).await.map_err(|e| self.failed(e))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        self.node()?.vote(request).await.map_err(|e| self.failed(e))
    }
}
