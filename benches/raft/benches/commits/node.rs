//! Nodes in one process, which call each other directly. Their state machine only counts.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, fs};

use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Store, UnlockKey};
use nodeseal_openraft10::{
    Application, ClusterCommand, ClusterOutcome, Forward, LogStore, Reply, Transfer, WithKeys,
    check_leader,
};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::disk::Disk;
use crate::on_raft_log::OnRaftLog;
use crate::peer::PlainMachine;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Engine {
    Sealed,
    /// The same, with `Manager::write` in place of `client_write`.
    Checked,
    Redb,
    RaftLog {
        waits: bool,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    Text(String),
    Vector(Vec<u8>),
    Bytes(#[serde(with = "serde_bytes")] Vec<u8>),
    Keys(ClusterCommand),
}

impl From<ClusterCommand> for Command {
    fn from(keys: ClusterCommand) -> Self {
        Self::Keys(keys)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command")
    }
}

openraft::declare_raft_types!(
    pub Types: D = Command, R = Reply<()>, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

pub struct Counter(Arc<AtomicUsize>);

impl Application for Counter {
    type Command = Command;
    type Reply = ();
    type Snapshot = ();

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys(keys) = command { Some(keys) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _: u64) -> io::Result<Vec<()>> {
        self.0.fetch_add(commands.len(), Ordering::Relaxed);
        Ok(vec![(); commands.len()])
    }

    fn snapshot(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Only the leak takes snapshots, and loads none.
    fn save((): (), to: &mut dyn Write) -> io::Result<()> {
        io::copy(&mut io::repeat(7).take(128 << 20), to).map(drop)
    }

    fn load(&mut self, _: &mut dyn Read, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

type Manager = nodeseal_openraft10::Manager<Types, Cluster, WithKeys<Types, Counter>>;

#[derive(Clone)]
enum Running {
    Sealed(Manager),
    Plain(Raft<Types, PlainMachine>),
}

#[derive(Clone)]
pub struct Node {
    running: Running,
    is_checked: bool,
    pub applied: Arc<AtomicUsize>,
}

/// Makes a call on either type of `Raft`.
macro_rules! raft {
    ($node:expr, $($call:tt)*) => {
        match &$node.running {
            Running::Sealed(manager) => manager.raft().$($call)*,
            Running::Plain(raft) => raft.$($call)*,
        }
    };
}

impl Node {
    pub const fn manager(&self) -> Option<&Manager> {
        if let Running::Sealed(manager) = &self.running { Some(manager) } else { None }
    }

    pub async fn write(&self, command: Command) -> Result {
        match self.manager().filter(|_| self.is_checked) {
            Some(manager) => Ok(manager.write(command).await??),
            None => Ok(raft!(self, client_write(command).await).map(drop)?),
        }
    }
}

#[derive(Clone)]
pub struct Cluster {
    engine: Engine,
    key: Arc<UnlockKey>,
    up: Arc<Mutex<BTreeMap<u64, Node>>>,
}

impl Cluster {
    pub fn new(engine: Engine) -> Result<Self> {
        Ok(Self { engine, key: UnlockKey::generate()?.into(), up: Arc::default() })
    }

    /// Returns the leader of a new cluster.
    pub async fn found(&self, root: &Path, nodes: u64) -> Result<Node> {
        for id in 2..=nodes {
            self.start(root, id).await?;
        }
        let leader = self.start(root, 1).await?;
        let members = BTreeMap::from_iter((1..=nodes).map(|id| (id, BasicNode::default())));
        raft!(leader, initialize(members).await)?;
        raft!(leader, wait(None)).applied_index_at_least(Some(1), "it leads").await?;
        if let Some(manager) = leader.manager() {
            manager.maintain().await?;
        }
        Ok(leader)
    }

    pub async fn start(&self, root: &Path, id: u64) -> Result<Node> {
        let config = Arc::new(Config {
            heartbeat_interval: 1000,
            election_timeout_min: 10_000,
            election_timeout_max: 20_000,
            snapshot_policy: SnapshotPolicy::Never,
            ..Config::default()
        });
        let (dir, applied) = (root.join(id.to_string()), Arc::default());
        fs::create_dir_all(&dir)?;
        let running = if matches!(self.engine, Engine::Sealed | Engine::Checked) {
            let me = Identity::new("prod", &format!("m{id}"))?;
            let keyring = Keyring::open_or_create(dir.join("keys"), &me, &self.key, None)?;
            let start = if dir.join("raft").exists() { Store::open } else { Store::create };
            let store = start(dir.join("raft"), &keyring, Options::new("raft"))?;
            let (audit, counter) = (dir.join("audit.log"), Counter(Arc::clone(&applied)));
            // Without the maintenance, whose snapshots the peers would not take.
            let log = LogStore::new(store)?;
            let machine = WithKeys::start(&log, audit, counter).await?;
            let replica = machine.replica().clone();
            let raft = Raft::new(id, config, self.clone(), log, machine).await?;
            Running::Sealed(Manager::new(raft, replica, self.clone()))
        } else {
            let machine = PlainMachine { applied: Arc::clone(&applied), ..Default::default() };
            Running::Plain(if let Engine::RaftLog { waits } = self.engine {
                Raft::new(id, config, self.clone(), OnRaftLog::open(&dir, waits)?, machine).await?
            } else {
                Raft::new(id, config, self.clone(), Disk::open(&dir.join("log"))?, machine).await?
            })
        };
        let node = Node { running, is_checked: self.engine == Engine::Checked, applied };
        self.up().insert(id, node.clone());
        Ok(node)
    }

    /// Stops the only node.
    pub async fn stop(&self, node: Node) -> Result {
        self.up().clear();
        match node.running {
            Running::Sealed(manager) => Ok(manager.stop().await?),
            Running::Plain(raft) => Ok(raft.shutdown().await?),
        }
    }

    fn up(&self) -> MutexGuard<'_, BTreeMap<u64, Node>> {
        self.up.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Forward<Types> for Cluster {
    async fn forward(
        &self,
        _: u64,
        _: BasicNode,
        _: ClusterCommand,
    ) -> io::Result<Option<ClusterOutcome>> {
        Err(io::Error::other("the leader has changed"))
    }
}

impl RaftNetworkFactory<Types> for Cluster {
    type Network = Node;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Node {
        self.up()[&to].clone()
    }
}

impl RaftNetworkV2<Types> for Node {
    type SnapshotData = Transfer;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if let Some(manager) = self.manager() {
            check_leader(manager.raft(), &request).await.map_err(down)?;
        }
        Ok(raft!(self, append_entries(request).await).map_err(down)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(raft!(self, vote(request).await).map_err(down)?)
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, Transfer>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(down(io::Error::other("no log is purged")).into())
    }
}

fn down(error: impl std::error::Error + 'static) -> Unreachable<Types> {
    Unreachable::new(&error)
}
