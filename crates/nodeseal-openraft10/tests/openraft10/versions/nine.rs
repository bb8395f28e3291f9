//! openraft 0.9 on its own adapter: a state machine of the same values, a network without faults, and nodes.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use nodeseal::fs::SimFs;
use nodeseal_openraft::{LogStore, SnapshotData, Snapshots};
use openraft09::error::{
    Fatal, InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft09::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft09::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft09::storage::{RaftStateMachine, Snapshot};
use openraft09::{
    BasicNode, Config, Entry, EntryPayload, LogId, OptionalSend, Raft, RaftSnapshotBuilder,
    SnapshotMeta, SnapshotPolicy, StorageError, StorageIOError, StoredMembership,
};

use crate::support::machine::Value;

openraft09::declare_raft_types!(
    pub Types:
        D = Value,
        R = Option<u64>,
        NodeId = u64,
        Node = BasicNode,
        SnapshotData = SnapshotData,
);

#[derive(Clone, Default)]
struct State {
    applied: Option<LogId<u64>>,
    membership: StoredMembership<u64, BasicNode>,
    order: Vec<Value>,
}

#[derive(Clone)]
pub struct Machine {
    snapshots: Snapshots,
    state: Arc<Mutex<State>>,
}

impl Machine {
    async fn new(snapshots: Snapshots) -> Self {
        let machine = Self { snapshots, state: Arc::default() };
        if let Some(snapshot) = machine.snapshots.current::<Types>().await.unwrap() {
            machine.load(snapshot).await.unwrap();
        }
        machine
    }

    pub fn order(&self) -> Vec<Value> {
        self.state().order.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    async fn load(&self, snapshot: Snapshot<Types>) -> Result<(), StorageError<u64>> {
        let Snapshot { meta, snapshot } = snapshot;
        let loaded = snapshot.load(|reader| {
            let mut content = Vec::new();
            io::Read::read_to_end(reader, &mut content)?;
            postcard::from_bytes(&content).map_err(io::Error::other)
        });
        let order = loaded.await.map_err(|e| StorageIOError::read_snapshot(None, &e))?;
        *self.state() =
            State { applied: meta.last_log_id, membership: meta.last_membership, order };
        Ok(())
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError<u64>> {
        let State { applied, membership, order } = self.state().clone();
        let snapshot_id = applied.map_or_else(String::new, |id| id.to_string());
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership, snapshot_id };
        let built = self.snapshots.build::<Types>(meta, move |out| {
            postcard::to_io(&order, out).map(drop).map_err(io::Error::other)
        });
        built.await
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>), StorageError<u64>> {
        let state = self.state();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Option<u64>>, StorageError<u64>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut state = self.state();
        let replies = entries.into_iter().map(|entry| {
            state.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => return None,
                EntryPayload::Normal(value) => state.order.push(value),
                EntryPayload::Membership(membership) => {
                    state.membership = StoredMembership::new(Some(entry.log_id), membership);
                    return None;
                }
            }
            Some(state.order.len() as u64)
        });
        Ok(replies.collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotData>, StorageError<u64>> {
        self.snapshots.begin::<Types>().await.map(Box::new)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, BasicNode>,
        snapshot: Box<SnapshotData>,
    ) -> Result<(), StorageError<u64>> {
        let installed = self.snapshots.install::<Types>(meta, *snapshot).await?;
        self.load(installed).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError<u64>> {
        self.snapshots.current::<Types>().await
    }
}

/// The nodes that are up.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<BTreeMap<u64, Raft<Types>>>>);

pub struct Link(Network, u64);

impl Network {
    fn up(&self) -> MutexGuard<'_, BTreeMap<u64, Raft<Types>>> {
        self.0.lock().unwrap()
    }
}

type Failed<E> = RPCError<u64, BasicNode, RaftError<u64, E>>;

impl Link {
    fn peer<E: std::error::Error>(&self) -> Result<Raft<Types>, Failed<E>> {
        self.0
            .up()
            .get(&self.1)
            .cloned()
            .ok_or_else(|| Unreachable::new(&Fatal::<u64>::Stopped).into())
    }

    fn failed<E: std::error::Error>(&self) -> impl Fn(RaftError<u64, E>) -> Failed<E> {
        let to = self.1;
        move |error| RemoteError::new(to, error).into()
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link(self.clone(), to)
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        self.peer()?.append_entries(request).await.map_err(self.failed())
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<InstallSnapshotError>> {
        self.peer()?.install_snapshot(request).await.map_err(self.failed())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        self.peer()?.vote(request).await.map_err(self.failed())
    }
}

pub struct Node {
    pub id: u64,
    pub raft: Raft<Types>,
    pub machine: Machine,
    disk: SimFs,
}

impl Node {
    pub async fn on(disk: SimFs, network: &Network, id: u64) -> Self {
        let fs = Arc::new(disk.clone());
        let store = tokio::task::spawn_blocking(|| nodeseal_testkit::open(fs)).await.unwrap();
        let log = LogStore::new(store).unwrap();
        let machine = Machine::new(log.snapshots()).await;
        let config = Config {
            heartbeat_interval: 150,
            election_timeout_min: 600,
            election_timeout_max: 1200,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(60),
            max_in_snapshot_log_to_keep: 5,
            purge_batch_size: 1,
            ..Config::default()
        };
        let config = Arc::new(config.validate().unwrap());
        let raft = Raft::new(id, config, network.clone(), log, machine.clone()).await.unwrap();
        network.up().insert(id, raft.clone());
        Self { id, raft, machine, disk }
    }

    pub fn leads(&self) -> bool {
        self.raft.metrics().borrow().state.is_leader()
    }

    /// Stops the node. Returns its disk.
    pub async fn stop(self, network: &Network) -> SimFs {
        network.up().remove(&self.id);
        let stopped = tokio::time::timeout(Duration::from_secs(20), self.raft.shutdown()).await;
        stopped.expect("openraft does not stop").unwrap();
        self.disk.after_kill()
    }
}
