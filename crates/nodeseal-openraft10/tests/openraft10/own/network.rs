//! Clusters on the adapter's own network, over a transport inside this process.

mod bare;
mod elections;
mod identity;
mod leaving;
mod members;
mod messages;
mod orders;
mod released;
mod restarts;
#[cfg(all(feature = "clap", unix))]
mod subcommands;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nodeseal::fs::SimFs;
use nodeseal::keyring::Way;
use nodeseal::{Alert, Keyring, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{MAX_REQUEST, Network, Rejoin, Transport, WithKeys, config, unlock};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, Config, RaftTypeConfig};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::disk::Disk;
use super::engines::ten::Types;
use super::rows::{Rows, add};

type Manager = nodeseal_openraft10::Manager<Types, Network<Plug>, WithKeys<Types, Rows>>;

/// The link that leads to a node.
#[derive(Default)]
struct Line {
    /// Its bits per second. 0 is no limit.
    rate: AtomicU64,
    /// All lines with a limit share the queue of the first, as behind one uplink.
    free_at: Mutex<Option<Instant>>,
    /// Each request arrives twice, and the caller gets the second reply.
    repeats: AtomicBool,
    /// Nothing reaches the node, although it reaches the others.
    is_cut: AtomicBool,
    /// The last byte of each long request changes. In an append, that is the hash of the entry's types.
    changes_types: AtomicBool,
    /// The node lets its callers only vote, lead and replicate.
    is_raft_only: AtomicBool,
    /// The requests that have arrived, while this is `Some`.
    seen: Mutex<Option<Vec<Vec<u8>>>>,
    manager: Mutex<Option<Manager>>,
    rejoin: Mutex<Option<Arc<Rejoin<Types>>>>,
}

struct Plug(Arc<BTreeMap<u64, Line>>);

impl<C: RaftTypeConfig<NodeId = u64>> Transport<C> for Plug {
    type Connection = u64;

    /// Each node has its own line, unless its address names another.
    async fn connect(&self, id: &u64, node: &C::Node) -> io::Result<u64> {
        let named = |line: &&u64| format!("{node:?}").contains(&format!("line-{line}"));
        Ok(*self.0.keys().find(named).unwrap_or(id))
    }

    async fn call(&self, to: &mut u64, request: &[u8]) -> io::Result<Vec<u8>> {
        assert!(request.len() <= MAX_REQUEST);
        let (line, mut request) = (&self.0[to], request.to_vec());
        if let Some(micros) = (request.len() as u64 * 8_000_000).checked_div(line.rate.load(SeqCst))
        {
            let arrival = {
                let mut free_at = self.0[&1].free_at.lock().unwrap();
                let begin = free_at.unwrap_or_else(Instant::now).max(Instant::now());
                *free_at.insert(begin + Duration::from_micros(micros))
            };
            sleep_until(arrival).await;
        }
        if line.is_cut.load(SeqCst) {
            return std::future::pending().await;
        }
        if line.changes_types.load(SeqCst) && request.len() > 1000 {
            *request.last_mut().unwrap() ^= 1;
        }
        line.seen.lock().unwrap().iter_mut().for_each(|seen| seen.push(request.clone()));
        let (manager, rejoin) =
            (line.manager.lock().unwrap().clone(), line.rejoin.lock().unwrap().clone());
        if let Some(rejoin) = rejoin {
            return Ok(rejoin.answer(&request).await);
        }
        let manager = manager.ok_or(io::ErrorKind::ConnectionRefused)?;
        if line.is_raft_only.load(SeqCst) {
            return Ok(manager.answer_raft_only(&request).await);
        }
        if line.repeats.load(SeqCst) {
            manager.answer(&request).await;
        }
        Ok(manager.answer(&request).await)
    }
}

struct Node {
    disk: Disk,
    dir: NodeDir,
    rows: Rows,
    alerts: Arc<Mutex<Vec<Alert>>>,
}

impl Node {
    fn on(id: u64, files: &SimFs) -> Self {
        let (disk, alerts) = (Disk::of(files, u64::MAX / 4), Arc::<Mutex<Vec<_>>>::default());
        let inbox = Arc::clone(&alerts);
        let dir = disk.dir(id, move |alert| inbox.lock().unwrap().push(alert));
        Self { disk, dir, rows: Rows::default(), alerts }
    }
}

struct Cluster {
    lines: Arc<BTreeMap<u64, Line>>,
    nodes: BTreeMap<u64, Node>,
    key: UnlockKey,
    /// For the nodes that start next.
    config: Config,
}

async fn until(holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(120), wait).await.unwrap();
}

impl Cluster {
    /// Starts nodes that are no members yet.
    async fn started(count: u64) -> Self {
        let mut cluster = Self::empty(count, UnlockKey::generate().unwrap());
        for id in 1..=count {
            cluster.nodes[&id].dir.create(Protector::unlock_key(&cluster.key), &[]).unwrap();
            cluster.start(id).await;
        }
        cluster
    }

    /// Returns voters that are ready, of which node 1 leads.
    async fn of(count: u64) -> Self {
        let cluster = Self::started(count).await;
        cluster.found(count).await;
        cluster
    }

    /// Returns a cluster of `count` machines, on which no node was created yet.
    fn empty(count: u64, key: UnlockKey) -> Self {
        let lines = Arc::new((1..=count).map(|id| (id, Line::default())).collect());
        let nodes = (1..=count).map(|id| (id, Node::on(id, &SimFs::new()))).collect();
        Self { lines, nodes, key, config: config() }
    }

    /// Makes the first `count` nodes voters, and waits until they are ready.
    async fn found(&self, count: u64) {
        let first = self.manager(1);
        first.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
        first.maintain().await.unwrap();
        for id in 2..=count {
            first.raft().add_learner(id, BasicNode::default(), true).await.unwrap();
        }
        first.raft().change_membership(BTreeSet::from_iter(1..=count), false).await.unwrap();
        until(async || (1..=count).all(|id| self.nodes[&id].dir.health().to_string() == "ok"))
            .await;
    }

    async fn start(&mut self, id: u64) {
        self.start_as(id, id).await.unwrap();
    }

    /// Starts the directory of the machine `at` under the raft id `id`.
    async fn start_as(&mut self, at: u64, id: u64) -> io::Result<()> {
        self.start_with(at, id, self.unlock(at).await).await
    }

    async fn start_with(&mut self, at: u64, id: u64, keyring: Keyring) -> io::Result<()> {
        let node = self.nodes.get_mut(&at).unwrap();
        node.rows = Rows::default();
        let (network, rows) = (Network::new(Plug(Arc::clone(&self.lines))), node.rows.clone());
        let config = self.config.clone().into();
        let manager = Manager::open_with(id, config, network, &node.dir, keyring, rows).await?;
        *self.lines[&id].manager.lock().unwrap() = Some(manager);
        Ok(())
    }

    async fn unlock(&self, id: u64) -> Keyring {
        let key = Way::read_saved(self.key.to_text().as_bytes()).unwrap();
        unlock(&self.nodes[&id].dir, Some(key)).await.unwrap()
    }

    /// The node answers until it has stopped.
    async fn stop(&self, id: u64) {
        self.manager(id).stop().await.unwrap();
        self.lines[&id].manager.lock().unwrap().take();
    }

    fn manager(&self, id: u64) -> Manager {
        self.lines[&id].manager.lock().unwrap().clone().unwrap()
    }

    fn term(&self, id: u64) -> u64 {
        self.manager(id).raft().metrics().borrow_watched().current_term
    }

    fn has_problem(&self, id: u64, kind: &str) -> bool {
        self.nodes[&id].dir.health().to_string().lines().any(|line| line.starts_with(kind))
    }

    /// Writes on whichever of `ids` leads.
    async fn write(&self, ids: &[u64], row: &str) {
        until(async || {
            let leader = ids.iter().map(|id| self.manager(*id)).find(|it| it.raft().is_leader());
            let Some(leader) = leader else { return false };
            leader.write(add(row)).await.unwrap().is_ok()
        })
        .await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.values().for_each(|node| node.disk.0.holds_syncs.store(false, SeqCst));
        self.lines.values().for_each(|line| drop(line.manager.lock().unwrap().take()));
    }
}
