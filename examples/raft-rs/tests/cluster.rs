//! Clusters on a network that loses, delays, repeats and reorders messages. One order of the secrets must explain all
//! that clients were told.
//!
//! By hand, longer: `NODESEAL_CHAOS_SECONDS=600 cargo test --release -p nodeseal-example-raft-rs --test cluster chaos
//! -- --nocapture`
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "a test says that it failed by panicking"
)]
#![allow(unreachable_pub, reason = "a program of several files")]

mod cluster {
    pub mod client;
    pub mod incident;
    pub mod leaks;
    pub mod network;
}

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cluster::client::{Client, names, write};
use cluster::network::{Faults, Network};
use nodeseal::cluster::{Cluster, PayloadKey};
use nodeseal::{LockRecord, Store, UnlockKey};
use nodeseal_example_raft_rs::home;
use nodeseal_example_raft_rs::node::{Node, Unanswered};
use nodeseal_testkit::{History, Random};
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, Message, MessageType,
};
use tempfile::TempDir;

const VOTERS: [u64; 3] = [1, 2, 3];

struct Nodes {
    dir: TempDir,
    key: UnlockKey,
    network: Network,
    nodes: BTreeMap<u64, Node>,
    logger: slog::Logger,
}

impl Nodes {
    /// Starts three nodes, and returns them with the cluster's payload key.
    fn new(seed: u64) -> (Self, PayloadKey) {
        let dir = tempfile::tempdir().unwrap();
        let (key, network) = (UnlockKey::generate().unwrap(), Network::new(seed));
        let lock = LockRecord::locked(1, &key);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut nodes = Self { dir, key, network, nodes: BTreeMap::new(), logger };
        for id in VOTERS {
            let store = home::create(&nodes.dir(id), id, &lock).unwrap();
            nodes.start(id, store);
        }
        for node in nodes.nodes.values() {
            until("the first maintenance", || node.keys().maintain().ok());
        }
        let key = nodes.nodes[&1].handle().read().unwrap().payload_key().unwrap();
        (nodes, key)
    }

    fn dir(&self, id: u64) -> std::path::PathBuf {
        self.dir.path().join(id.to_string())
    }

    fn start(&mut self, id: u64, store: Store) {
        self.network.revive(id);
        let (audit, port) = (self.dir(id).join("audit.log"), self.network.port(id));
        let node = Node::start(id, &VOTERS, store, &audit, &self.logger, port).unwrap();
        self.network.join(id, node.handle());
        self.nodes.insert(id, node);
    }

    /// Stops a node, which must have been well until then.
    fn stop(&mut self, id: u64) {
        match self.nodes.remove(&id).map(Node::stop) {
            Some(Err(error)) if !error.to_string().contains("panicked") => {
                panic!("node {id}: {error}")
            }
            _ => {}
        }
    }

    fn restart(&mut self, id: u64) {
        self.stop(id);
        let store = home::open(&self.dir(id), id, &self.key).unwrap();
        self.start(id, store);
    }

    /// Writes a value through whichever node leads, apart from `without`. Returns the leader.
    fn write(&self, without: u64, name: &str, history: &History<String>, key: &PayloadKey) -> u64 {
        let others = || self.nodes.iter().filter(|(id, _)| **id != without);
        let mut attempt = 0;
        until("a write", || {
            others().map(|(id, _)| *id).find(|id| {
                attempt += 1;
                write(&self.nodes[id].handle(), history, key, &format!("{name}-{attempt}")).is_ok()
            })
        })
    }

    /// Reads the state through a node. If it does not answer, the test fails with why it stopped.
    fn read(&mut self, id: u64) -> Cluster {
        let end = Instant::now() + Duration::from_secs(30);
        loop {
            match self.nodes[&id].handle().read() {
                Ok(state) => return state,
                Err(_) if Instant::now() < end => thread::sleep(Duration::from_millis(5)),
                Err(_) => panic!("node {id}: {:?}", self.nodes.remove(&id).map(Node::stop)),
            }
        }
    }

    /// Ends all faults, and returns the order of the secrets, which must be the same on each node.
    fn order(&mut self) -> Vec<String> {
        self.network.faults(Faults::default());
        VOTERS.iter().for_each(|id| self.network.side(*id, 0));
        let states = VOTERS.map(|id| self.read(id));
        let last = states.iter().map(|state| state.applied()).max();
        for node in self.nodes.values() {
            until("all entries", || (Some(node.replica().view().applied()) >= last).then_some(()));
        }
        let states = VOTERS.map(|id| self.nodes[&id].replica().view());
        let bytes = states.each_ref().map(|state| state.encode());
        assert!(bytes.iter().all(|state| state.expose() == bytes[0].expose()));
        names(&states[0])
    }
}

/// Adds or removes a member through node 2: the leader takes it as a proposal of its own, other nodes send it there.
fn change(through: &Node, kind: ConfChangeType, id: u64) {
    let mut single = ConfChangeSingle { node_id: id, ..ConfChangeSingle::default() };
    single.set_change_type(kind);
    let change = ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() };
    let data = change.write_to_bytes().unwrap().into();
    let mut entry = Entry { data, ..Entry::default() };
    entry.set_entry_type(EntryType::EntryConfChangeV2);
    deliver(through, entry);
}

/// Has a node propose an entry.
fn deliver(to: &Node, entry: Entry) {
    let mut message = Message { from: 2, entries: vec![entry].into(), ..Message::default() };
    message.set_msg_type(MessageType::MsgPropose);
    to.handle().deliver(message);
}

fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + Duration::from_secs(30);
    while Instant::now() < end {
        if let Some(done) = attempt() {
            return done;
        }
        thread::sleep(Duration::from_millis(5));
    }
    panic!("it does not come: {what}");
}

/// The check can fail: it finds a read from the state of a leader that is cut off. Asked for a linearizable read, that
/// leader does not answer.
#[test]
fn a_stale_read_is_found_and_a_node_that_is_cut_off_gives_none() {
    let (mut nodes, key) = Nodes::new(1);
    let history = History::default();
    let old = nodes.write(0, "before", &history, &key);
    nodes.network.side(old, 1);
    let new = nodes.write(old, "after", &history, &key);
    assert_ne!(old, new);
    assert_eq!(nodes.nodes[&old].handle().read().err(), Some(Unanswered::Unknown));

    let invoked = history.begin();
    let stale = names(&nodes.nodes[&old].replica().view());
    let order = nodes.order();
    history.check(&order).unwrap();
    history.read(invoked, &stale);
    let found = history.check(&order).unwrap_err();
    assert!(found.contains("a read did not see"), "{found}");
}

#[test]
fn a_follower_that_is_far_behind_gets_a_snapshot() {
    let (mut nodes, key) = Nodes::new(2);
    let history = History::default();
    let leader = nodes.write(0, "first", &history, &key);
    let behind = 1 + leader % 3;
    nodes.network.side(behind, 1);
    for n in 0..150 {
        nodes.write(behind, &format!("more-{n}"), &history, &key);
    }
    assert_eq!(nodes.network.snapshots(behind), 0);
    let order = nodes.order();
    assert!(nodes.network.snapshots(behind) > 0, "entries came, and no snapshot");
    history.check(&order).unwrap();
    for id in VOTERS {
        nodes.restart(id);
    }
    assert_eq!(nodes.order(), order);
}

#[test]
fn a_command_that_no_node_can_decode_is_not_proposed() {
    let (mut nodes, key) = Nodes::new(4);
    let history = History::default();
    nodes.write(0, "before", &history, &key);
    for id in VOTERS {
        deliver(&nodes.nodes[&id], Entry { data: b"later".as_slice().into(), ..Entry::default() });
    }
    nodes.write(0, "after", &history, &key);
    history.check(&nodes.order()).unwrap();
}

/// A new member gets a snapshot, since the first entries are gone, and may vote. One that is removed is needed no more.
#[test]
fn members_come_and_go() {
    let (mut nodes, key) = Nodes::new(3);
    let history = History::default();
    for n in 0..150 {
        nodes.write(0, &format!("early-{n}"), &history, &key);
    }
    let lock = nodes.nodes[&1].replica().view().lock_record().unwrap().clone();
    let store = home::create(&nodes.dir(4), 4, &lock).unwrap();
    nodes.start(4, store);
    change(&nodes.nodes[&2], ConfChangeType::AddNode, 4);
    until("the new member", || nodes.nodes[&4].handle().read().ok());
    assert!(nodes.network.snapshots(4) > 0);

    nodes.restart(4);
    // Of 2, 3 and 4, two are a majority.
    until("a majority without node 1", || {
        nodes.network.side(1, 0);
        nodes.network.side(2, 0);
        change(&nodes.nodes[&2], ConfChangeType::RemoveNode, 1);
        thread::sleep(Duration::from_millis(200));
        nodes.network.side(1, 1);
        nodes.network.side(2, 1);
        nodes.nodes[&4].handle().read().ok()
    });
    nodes.write(1, "late", &history, &key);
    history.check(&names(&nodes.read(4))).unwrap();
}

fn chaos(seed: u64, length: Duration) {
    let (mut nodes, key) = Nodes::new(seed);
    let (history, end) = (Arc::new(History::default()), Arc::new(AtomicBool::new(false)));
    // Some only read, so that the proposals to a node that is cut off do not hold them up.
    let clients = [30, 30, 30, 30, 100, 100].into_iter().zip(1..).map(|(reads, id)| Client {
        id,
        reads,
        network: nodes.network.clone(),
        history: Arc::clone(&history),
        key: key.clone(),
        random: Random::new(seed ^ id << 32),
        stop: Arc::clone(&end),
    });
    let clients: Vec<_> = clients.map(|client| thread::spawn(move || client.run())).collect();
    let (mut random, begun) = (Random::new(seed), Instant::now());
    let mut did = BTreeMap::<_, u64>::new();
    while begun.elapsed() < length {
        let mut some = |most| random.below(most);
        nodes.network.faults(Faults { lost: some(15), delayed: some(50), repeated: some(30) });
        let (id, pause) = (1 + some(3), Duration::from_millis(100 + some(600)));
        let done = match some(8) {
            0..=2 => {
                nodes.network.side(id, 1);
                thread::sleep(pause);
                nodes.network.side(id, 0);
                "partition"
            }
            3 | 4 => {
                nodes.network.kill(id);
                thread::sleep(Duration::from_millis(50));
                nodes.restart(id);
                "kill"
            }
            5 => {
                nodes.stop(id);
                thread::sleep(pause);
                nodes.restart(id);
                "stop"
            }
            6 => {
                VOTERS.iter().for_each(|id| nodes.network.kill(*id));
                thread::sleep(Duration::from_millis(50));
                VOTERS.iter().for_each(|id| nodes.restart(*id));
                "kill all"
            }
            _ => {
                nodes.network.faults(Faults::default());
                "calm"
            }
        };
        *did.entry(done).or_default() += 1;
        thread::sleep(pause);
    }
    end.store(true, Ordering::Release);
    for client in clients {
        client.join().unwrap();
    }
    let order = nodes.order();
    let (counts, snapshots) = (history.counts(), VOTERS.map(|id| nodes.network.snapshots(id)));
    println!("seed {seed}: {} secrets, {counts:?}, {did:?}, snapshots {snapshots:?}", order.len());
    history.check(&order).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    assert!(counts.acknowledged > 20 && counts.reads > 5, "too little was done: {counts:?}");
}

#[test]
fn chaos_leaves_one_order_that_explains_all_that_clients_saw() {
    let seconds = std::env::var("NODESEAL_CHAOS_SECONDS").ok().and_then(|text| text.parse().ok());
    let Some(seconds) = seconds else { return chaos(1, Duration::from_secs(10)) };
    let end = Instant::now() + Duration::from_secs(seconds);
    for seed in (1..).take_while(|_| Instant::now() < end) {
        chaos(seed, Duration::from_secs(20));
    }
}
