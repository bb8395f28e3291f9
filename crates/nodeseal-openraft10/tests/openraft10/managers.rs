//! Managers with secrets.

#[path = "../../../../tests/adapters/calls.rs"]
mod calls;
#[path = "../../../../tests/adapters/diverged.rs"]
mod diverged;
#[path = "../../../../tests/adapters/health.rs"]
mod health;
#[path = "../../../../tests/adapters/incident.rs"]
mod incident;
#[path = "../../../../tests/adapters/restore.rs"]
mod restore;
#[path = "../../../../tests/adapters/survivor.rs"]
mod survivor;
#[path = "../../../../tests/adapters/types.rs"]
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::{Identity, Store};
use nodeseal_openraft10::{
    ClusterCommand, ClusterOutcome, Forward, LogStore, Manager, StateMachine, Transfer,
    check_leader, write_as_leader,
};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{LogIdOf, SnapshotOf, VoteOf};
use openraft::{AnyError, BasicNode, Config, Membership, OptionalSend, Raft};
use openraft_rt_tokio::TokioRuntime;

// The other tests use the other kind of leader ids.
openraft::declare_raft_types!(
    Types:
        D = ClusterCommand,
        R = ClusterOutcome,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = TokioRuntime,
);

/// The managers that are up.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<u64, Manager<Types, Self>>>>);

struct Link(Network, u64);

impl Network {
    fn manager(&self, id: u64) -> Result<Manager<Types, Self>, Unreachable<Types>> {
        let manager = self.0.lock().unwrap().get(&id).cloned();
        manager.ok_or_else(|| Unreachable::new(&AnyError::error("it is down")))
    }

    /// Starts a manager that runs its maintenance only when the test calls it.
    async fn start(&self, id: u64, store: Store) -> Manager<Types, Self> {
        self.start_with(id, store, "/audit.log".into()).await
    }

    async fn start_with(&self, id: u64, store: Store, audit: PathBuf) -> Manager<Types, Self> {
        let config = Config {
            heartbeat_interval: 150,
            election_timeout_min: 600,
            election_timeout_max: 1200,
            install_snapshot_timeout: 5000,
            ..Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let log = LogStore::new(store).unwrap();
        let machine = StateMachine::start(&log, audit).await.unwrap();
        let replica = machine.replica().clone();
        let raft = Raft::new(id, config, self.clone(), log, machine).await.unwrap();
        let manager = Manager::new(raft, replica, self.clone());
        self.0.lock().unwrap().insert(id, manager.clone());
        manager
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link(self.clone(), to)
    }
}

impl Forward<Types> for Network {
    async fn forward(
        &self,
        leader: u64,
        _: BasicNode,
        command: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        let Ok(leader) = self.manager(leader) else { return Ok(None) };
        write_as_leader(leader.raft(), command).await
    }
}

fn failed(error: impl std::error::Error + 'static) -> NetworkError<Types> {
    NetworkError::new(&error)
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let peer = self.0.manager(self.1)?;
        check_leader(peer.raft(), &request).await.map_err(failed)?;
        Ok(peer.raft().append_entries(request).await.map_err(failed)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.0.manager(self.1)?.raft().vote(request).await.map_err(failed)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Transfer>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let (Snapshot { meta, snapshot: mut data }, peer) = (snapshot, self.0.manager(self.1)?);
        let mut received = peer.snapshots().begin().await.map_err(failed)?;
        let (mut at, mut piece) = (0, [0; 4096]);
        while let len @ 1.. = data.read(&mut piece).await.map_err(failed)? {
            received.receive(at, &piece[..len]).await.map_err(failed)?;
            at += len as u64;
        }
        received.finish(at).await.map_err(failed)?;
        let snapshot = Snapshot { meta, snapshot: received };
        Ok(peer.raft().install_full_snapshot(vote, snapshot).await.map_err(failed)?)
    }
}

fn at(disk: &SimFs, path: &str) -> Location {
    Location::on(Arc::new(disk.clone()), path)
}

fn identity(id: u64) -> Identity {
    Identity::new("prod", &format!("m{id}")).unwrap()
}

fn membership(
    voters: BTreeSet<u64>,
    nodes: BTreeMap<u64, BasicNode>,
) -> Membership<u64, BasicNode> {
    Membership::new(vec![voters], nodes).unwrap()
}

fn log_id(term: u64, node: u64, index: u64) -> LogIdOf<Types> {
    openraft::testing::log_id::<Types>(term, node, index)
}
