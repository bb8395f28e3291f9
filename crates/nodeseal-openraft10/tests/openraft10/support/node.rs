//! A node: its disk, and openraft on it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::fs::{Fs, Loss, SimFs};
use nodeseal::store::{Accept, Options};
use nodeseal::{Keyring, Store};
use nodeseal_openraft10::{LogStore, Rejoin};
use nodeseal_testkit::open_with;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config, RaftMetrics, SnapshotPolicy};

use super::machine::{Machine, Several};
use super::network::{Network, Raft, Server};

/// Some dozens of entries, in bytes: the end of a segment is synced whatever the log does.
const SEGMENT: u64 = 32 << 10;

pub struct Node {
    pub id: u64,
    pub raft: Raft,
    pub machine: Machine<Several>,
    pub store: Store,
    keyring: Keyring,
    disk: SimFs,
}

/// A node without power.
pub struct Off {
    node: Node,
    disk: SimFs,
}

/// Timing that suits a slow machine, and snapshots often.
fn config() -> Arc<Config> {
    let config = Config {
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1200,
        install_snapshot_timeout: 1000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(60),
        max_in_snapshot_log_to_keep: 5,
        purge_batch_size: 1,
        replication_lag_threshold: 30,
        ..Config::default()
    };
    Arc::new(config.validate().unwrap())
}

async fn open(disk: &SimFs, accept: bool) -> (Keyring, Store) {
    let fs: Arc<dyn Fs> = Arc::new(disk.clone());
    let options = move || {
        let options = Options::new("raft").segment_size(SEGMENT);
        if accept { options.accept(Accept::HighWater).accept(Accept::Corruption) } else { options }
    };
    tokio::task::spawn_blocking(move || open_with(fs, Path::new("/"), options)).await.unwrap()
}

impl Node {
    /// Starts a node on a disk, which may be empty.
    pub async fn on(disk: SimFs, network: &Network, id: u64) -> Self {
        let opened = open(&disk, false).await;
        Self::run(disk, opened, network, id).await
    }

    /// Starts a node that lost a part of its log. Returns once it is a member again.
    pub async fn rejoin(disk: SimFs, network: &Network, id: u64) -> Self {
        let (keyring, store) = open(&disk, true).await;
        assert!(LogStore::<Several>::new(store.clone()).is_err(), "it could vote");
        let rejoin = Arc::new(Rejoin::new(id, store.clone()).unwrap());
        network.join(id, Server::Rejoining(Arc::clone(&rejoin)));
        rejoin.done().await;
        Self::run(disk, (keyring, store), network, id).await
    }

    async fn run(
        disk: SimFs,
        (keyring, store): (Keyring, Store),
        network: &Network,
        id: u64,
    ) -> Self {
        let log = LogStore::new(store.clone()).unwrap();
        let machine = Machine::new(log.snapshots()).await.unwrap();
        let raft = Raft::new(id, config(), network.port(id), log, machine.clone()).await.unwrap();
        network.join(id, Server::Member(raft.clone(), machine.clone()));
        Self { id, raft, machine, store, keyring, disk }
    }

    /// Lets the node lose power now. What still runs of it is cut off, and writes to a disk that is
    /// no more.
    pub fn power_off(self, network: &Network, loss: Loss, seed: u64) -> Off {
        network.leave(self.id);
        let disk = self.disk.after_power_cut(loss, seed);
        Off { node: self, disk }
    }

    /// Stops the node in an orderly way. Returns its disk.
    pub async fn stop(self, network: &Network) -> SimFs {
        network.leave(self.id);
        let stopped = tokio::time::timeout(Duration::from_secs(20), self.raft.shutdown()).await;
        stopped.expect("openraft does not stop").unwrap();
        // The next process has locks of its own.
        self.disk.after_kill()
    }

    /// Returns a copy of the disk.
    pub fn disk(&self) -> SimFs {
        self.disk.after_kill()
    }

    /// Stops the node, and puts its log back as it was on `earlier`: the end of it is gone.
    pub async fn forget(self, network: &Network, earlier: SimFs) -> SimFs {
        let disk = self.stop(network).await;
        let high_water = Path::new("/raft/store.high-water");
        earlier.write_file(high_water, &disk.read_file(high_water).unwrap()).unwrap();
        earlier
    }

    pub fn leads(&self) -> bool {
        self.raft.is_leader()
    }

    pub fn metrics(&self) -> RaftMetrics<Several> {
        self.raft.metrics().borrow_watched().clone()
    }

    pub fn purged(&self) -> u64 {
        self.metrics().purged.map_or(0, |id| id.index)
    }
}

impl Off {
    pub async fn start(self, network: &Network) -> Node {
        let id = self.node.id;
        // It is cut off already; a node that restarts joins after it.
        self.node.stop(network).await;
        Node::on(self.disk, network, id).await
    }
}
