//! A network inside one process. Between machines, use mutually authenticated, encrypted connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, Transfer, WithKeys, check_leader, write_as_leader,
};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, BasicNode};

use crate::rows::{Rows, Types};

pub type Manager = nodeseal_openraft10::Manager<Types, Network, WithKeys<Types, Rows>>;

#[derive(Clone)]
pub struct Node {
    pub manager: Manager,
    pub rows: Rows,
}

/// The nodes that are up.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<u64, Node>>>);

pub struct Link(Network, u64);

impl Network {
    pub fn up(&self) -> MutexGuard<'_, BTreeMap<u64, Node>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn node(&self, id: u64) -> Result<Node, Unreachable<Types>> {
        self.up().get(&id).cloned().ok_or_else(|| Unreachable::new(&AnyError::error("it is down")))
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        _: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        let Ok(leader) = self.node(leader) else { return Ok(None) };
        write_as_leader(leader.manager.raft(), command).await
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link(self.clone(), to)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let peer = self.0.node(self.1)?.manager;
        check_leader(peer.raft(), &request).await.map_err(failed)?;
        Ok(peer.raft().append_entries(request).await.map_err(failed)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.0.node(self.1)?.manager.raft().vote(request).await.map_err(failed)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        Snapshot { meta, snapshot: mut sent }: SnapshotOf<Types, Transfer>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let peer = self.0.node(self.1)?.manager;
        let mut snapshot = peer.snapshots().begin().await.map_err(failed)?;
        let (mut at, mut piece) = (0, [0; 4096]);
        while let len @ 1.. = sent.read(&mut piece).await.map_err(failed)? {
            snapshot.receive(at, &piece[..len]).await.map_err(failed)?;
            at += len as u64;
        }
        snapshot.finish(at).await.map_err(failed)?;
        let installed = peer.raft().install_full_snapshot(vote, Snapshot { meta, snapshot });
        Ok(installed.await.map_err(failed)?)
    }
}

fn failed(error: impl std::error::Error + 'static) -> NetworkError<Types> {
    NetworkError::new(&error)
}
