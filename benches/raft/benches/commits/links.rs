//! The two ways between the nodes: direct calls, and the adapter's `Network`.

use std::io;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};

use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, Transport, check_leader, write_as_leader,
};
use openraft::BasicNode;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};

use crate::node::{Cluster, Node, Running, Types, raft};

/// A follower has needed a snapshot, which direct calls do not carry.
pub static HAS_LOST_A_FOLLOWER: AtomicBool = AtomicBool::new(false);

/// Direct calls to a cluster or to one node, for a state machine with snapshots of the type `S`.
pub struct Direct<T, S>(T, PhantomData<fn() -> S>);

impl<T, S> Direct<T, S> {
    pub const fn new(to: T) -> Self {
        Self(to, PhantomData)
    }
}

impl<T: Clone, S> Clone for Direct<T, S> {
    fn clone(&self) -> Self {
        Self::new(self.0.clone())
    }
}

impl<S> Forward<Types> for Direct<Cluster, S> {
    async fn forward(
        &self,
        leader: u64,
        _: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        let leader = self.0.node(leader);
        write_as_leader(leader.manager().ok_or(io::ErrorKind::Unsupported)?.raft(), command).await
    }
}

impl<S: Send + 'static> RaftNetworkFactory<Types> for Direct<Cluster, S> {
    type Network = Direct<Node, S>;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Direct<Node, S> {
        Direct::new(self.0.node(to))
    }
}

impl<S: Send + 'static> RaftNetworkV2<Types> for Direct<Node, S> {
    type SnapshotData = S;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if let Some(manager) = self.0.manager() {
            check_leader(manager.raft(), &request).await.map_err(down)?;
        }
        Ok(raft!(self.0, append_entries(request).await).map_err(down)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(raft!(self.0, vote(request).await).map_err(down)?)
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, S>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        HAS_LOST_A_FOLLOWER.store(true, Ordering::Relaxed);
        Err(down(io::Error::from(io::ErrorKind::Unsupported)).into())
    }
}

fn down(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}

impl Transport<Types> for Cluster {
    type Connection = Node;

    async fn connect(&self, id: &u64, _: &BasicNode) -> io::Result<Node> {
        Ok(self.node(*id))
    }

    async fn call(&self, to: &mut Node, request: &[u8]) -> io::Result<Vec<u8>> {
        match &to.running {
            Running::OnNetwork(manager) => Ok(manager.answer(request).await),
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}
