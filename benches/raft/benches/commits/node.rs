//! Nodes in one process. Their state machine only counts.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, fs};

use nodeseal::keyring::Way;
use nodeseal::{Identity, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{
    Application, ClusterCommand, Network, Reply, Transfer, WithKeys, unlock,
};
use openraft::{BasicNode, Config, Raft};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::disk::Disk;
use crate::links::Direct;
use crate::on_raft_log::OnRaftLog;
use crate::peer::{self, PlainMachine};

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

/// For each node, the counts of commands at which it has taken its snapshots.
pub type Snapshots = BTreeMap<u64, Vec<usize>>;

/// Returns the adapter's defaults, with timeouts that rule out an election.
pub fn config() -> Config {
    Config {
        heartbeat_interval: 1000,
        election_timeout_min: 10_000,
        election_timeout_max: 20_000,
        ..nodeseal_openraft10::config()
    }
}

pub fn write_state(bytes: u64, to: &mut dyn Write) -> io::Result<()> {
    let mut to = io::BufWriter::with_capacity(1 << 20, to);
    io::copy(&mut io::repeat(7).take(bytes), &mut to)?;
    to.flush()
}

pub struct Counter {
    applied: Arc<AtomicUsize>,
    id: u64,
    state: u64,
    snapshots: Arc<Mutex<Snapshots>>,
}

impl Application for Counter {
    type Command = Command;
    type Reply = ();
    type Snapshot = u64;

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys(keys) = command { Some(keys) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, _: u64) -> io::Result<Vec<()>> {
        self.applied.fetch_add(commands.len(), Ordering::Relaxed);
        Ok(vec![(); commands.len()])
    }

    fn snapshot(&mut self) -> io::Result<u64> {
        // One before the first command belongs to the cluster's founding.
        if let applied @ 1.. = self.applied.load(Ordering::Relaxed) {
            lock(&self.snapshots).entry(self.id).or_default().push(applied);
        }
        Ok(self.state)
    }

    fn save(state: u64, to: &mut dyn Write) -> io::Result<()> {
        write_state(state, to)
    }

    fn load(&mut self, from: &mut dyn Read, _: u64) -> io::Result<()> {
        io::copy(from, &mut io::sink()).map(drop)
    }
}

type Manager<F = Direct<Cluster, Transfer>> =
    nodeseal_openraft10::Manager<Types, F, WithKeys<Types, Counter>>;

#[derive(Clone)]
pub enum Running {
    Sealed(Manager),
    OnNetwork(Manager<Network<Cluster>>),
    Plain(Raft<Types, PlainMachine>),
}

#[derive(Clone)]
pub struct Node {
    pub running: Running,
    is_checked: bool,
    applied: Arc<AtomicUsize>,
}

/// Makes a call on any type of `Raft`.
macro_rules! raft {
    ($node:expr, $($call:tt)*) => {
        match &$node.running {
            Running::Sealed(manager) => manager.raft().$($call)*,
            Running::OnNetwork(manager) => manager.raft().$($call)*,
            Running::Plain(raft) => raft.$($call)*,
        }
    };
}
pub(crate) use raft;

impl Node {
    pub const fn manager(&self) -> Option<&Manager> {
        if let Running::Sealed(manager) = &self.running { Some(manager) } else { None }
    }

    /// Returns the number of commands that the node has applied.
    pub fn applied(&self) -> usize {
        self.applied.load(Ordering::Relaxed)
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
    is_on_network: bool,
    /// The size of a snapshot, in bytes.
    pub state: u64,
    /// Sealed nodes add to them, and plaintext ones follow them.
    snapshots: Arc<Mutex<Snapshots>>,
    key: Arc<UnlockKey>,
    up: Arc<Mutex<BTreeMap<u64, Node>>>,
}

impl Cluster {
    pub fn new(engine: Engine, is_on_network: bool, state: u64, due: Snapshots) -> Result<Self> {
        let (key, snapshots) = (UnlockKey::generate()?.into(), Arc::new(due.into()));
        Ok(Self { engine, is_on_network, state, snapshots, key, up: Arc::default() })
    }

    pub fn node(&self, id: u64) -> Node {
        lock(&self.up)[&id].clone()
    }

    pub fn snapshots(&self, id: u64) -> Vec<usize> {
        lock(&self.snapshots).get(&id).cloned().unwrap_or_default()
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
        // The first maintenance makes the cluster's keys, which is not to be timed.
        for id in 1..=nodes {
            match self.node(id).running {
                Running::Sealed(manager) => _ = manager.maintain().await?,
                Running::OnNetwork(manager) => _ = manager.maintain().await?,
                Running::Plain(_) => {}
            }
        }
        Ok(leader)
    }

    pub async fn start(&self, root: &Path, id: u64) -> Result<Node> {
        let (dir, applied) = (root.join(id.to_string()), Arc::default());
        fs::create_dir_all(&dir)?;
        let count = Arc::clone(&applied);
        let running = match self.engine {
            Engine::Sealed | Engine::Checked => self.start_sealed(id, &dir, count).await?,
            Engine::RaftLog { waits } => {
                let log = OnRaftLog::open(&dir, waits)?;
                Running::Plain(peer::start(self, id, dir, log, count).await?)
            }
            Engine::Redb => {
                let log = Disk::open(&dir.join("log"))?;
                Running::Plain(peer::start(self, id, dir, log, count).await?)
            }
        };
        let node = Node { running, is_checked: self.engine == Engine::Checked, applied };
        lock(&self.up).insert(id, node.clone());
        Ok(node)
    }

    async fn start_sealed(&self, id: u64, at: &Path, applied: Arc<AtomicUsize>) -> Result<Running> {
        let me = Identity::new("prod", &format!("m{id}"))?;
        let dir = NodeDir::new(at, me, |alert| eprintln!("{alert}"));
        if !at.join("keys").exists() {
            dir.create(Protector::unlock_key(&self.key), &[])?;
        }
        let keyring = unlock(&dir, Some(Way::read_saved(self.key.to_text().as_bytes())?)).await?;
        let (config, snapshots) = (config().into(), Arc::clone(&self.snapshots));
        let app = Counter { applied, id, state: self.state, snapshots };
        Ok(if self.is_on_network {
            let network = Network::new(self.clone());
            Running::OnNetwork(Manager::open_with(id, config, network, &dir, keyring, app).await?)
        } else {
            let network = Direct::new(self.clone());
            Running::Sealed(Manager::open_with(id, config, network, &dir, keyring, app).await?)
        })
    }

    /// Stops the only node.
    pub async fn stop(&self, node: Node) -> Result {
        lock(&self.up).clear();
        match node.running {
            Running::Sealed(manager) => Ok(manager.stop().await?),
            Running::OnNetwork(manager) => Ok(manager.stop().await?),
            Running::Plain(raft) => Ok(raft.shutdown().await?),
        }
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
