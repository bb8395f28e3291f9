//! Three nodes in one process: a secret is created, a node is killed and restarted, and each node can return the
//! secret's payload.
//!
//! ```text
//! cargo run -p nodeseal-example-raft-rs
//! ```

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use nodeseal::cluster::{Cluster, KeyIntent, Labels, NewSecret, Request, TaskState};
use nodeseal::grant::{AssignmentChange, NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::time::Time;
use nodeseal::{LockRecord, Store, UnlockKey};
use nodeseal_example_raft_rs::home;
use nodeseal_example_raft_rs::node::{Handle, Node, Unanswered};

type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

const VOTERS: [u64; 3] = [1, 2, 3];
const PAYLOAD: &[u8] = b"correct horse battery staple";

fn main() -> Result<()> {
    let root = tempfile::tempdir()?;
    let dir = |id: u64| root.path().join(format!("node-{id}"));
    let key = UnlockKey::generate()?;
    let lock = LockRecord::locked(1, &key);

    let mut cluster = Nodes::default();
    for id in VOTERS {
        cluster.start(id, &dir(id), home::create(&dir(id), id, &lock)?)?;
    }
    cluster.await_maintenance()?;
    println!("three nodes run, and have given the cluster its first keys");

    let (secret, worker) = (SecretId::random()?, NodeId::new("w1")?);
    let (leader, _) = cluster.propose(|state| {
        let key = state.payload_key().ok_or("the cluster has no payload key")?;
        Ok(key.create_secret(NewSecret::new(secret.clone(), "db_password"), PAYLOAD)?)
    })?;
    println!("node {leader} created the secret db_password");

    let service = ServiceId::random()?;
    let reference = Reference::new(secret, "db_password")?;
    let web = Request::create_service(service.clone(), "web", Labels::new(), vec![reference]);
    cluster.propose(|_| Ok(web.clone()))?;
    cluster.propose(|_| Ok(Request::put_node(worker.clone(), Labels::new(), None)))?;

    drop(cluster.nodes.remove(&leader));
    let task = (TaskId::random()?, service, Some(worker.clone()), TaskState::Assigned);
    let task = Request::create_task(task.0, task.1, task.2, task.3);
    let (next, _) = cluster.propose(|_| Ok(task.clone()))?;
    check(next != leader, "another node leads")?;
    println!("node {leader} was killed, and node {next} granted the secret to a task");

    cluster.start(leader, &dir(leader), home::open(&dir(leader), leader, &key)?)?;
    for (id, node) in &cluster.nodes {
        let state = node.handle().read()?;
        let dispatch = state.dispatch(&worker, &NodeProgress::default())?;
        let (assignment, _) = dispatch.open(Time::now(), "m1", &**node.replica().audit());
        let given = |change: &AssignmentChange| matches!(change, AssignmentChange::Secret { payload, .. } if payload.expose() == PAYLOAD);
        check(assignment.changes.iter().any(given), "a node gives the secret's payload")?;
        println!("node {id} gives the task the secret's payload");
    }

    let new_key = UnlockKey::generate()?; // the operator saves it first
    cluster.nodes[&next].keys().change("alice", &KeyIntent::rotate(&new_key))?;
    for duty in cluster.nodes[&next].keys().duties() {
        println!("after a change of the unlock key, node {next} says: {duty:#}");
    }

    for (_, node) in std::mem::take(&mut cluster.nodes) {
        node.stop()?;
    }
    let files = files_without(PAYLOAD, root.path())?;
    println!("none of the {files} files has the payload in plaintext");
    Ok(())
}

/// The running nodes and the network between them.
#[derive(Default)]
struct Nodes {
    nodes: BTreeMap<u64, Node>,
    network: Arc<Mutex<BTreeMap<u64, Handle>>>,
}

impl Nodes {
    fn start(&mut self, id: u64, dir: &Path, store: Store) -> Result<()> {
        let network = Arc::clone(&self.network);
        let send = move |message: raft::eraftpb::Message| {
            let nodes = network.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(node) = nodes.get(&message.to) {
                node.deliver(message);
            }
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = Node::start(id, &VOTERS, store, &dir.join("audit.log"), &logger, send)?;
        let mut network = self.network.lock().unwrap_or_else(PoisonError::into_inner);
        network.insert(id, node.handle());
        drop(network);
        self.nodes.insert(id, node);
        Ok(())
    }

    /// Waits until every node has joined and reported its keys.
    fn await_maintenance(&self) -> Result<()> {
        let end = Instant::now() + Duration::from_secs(10);
        while !self.nodes.values().all(|node| node.keys().maintain().is_ok()) {
            check(Instant::now() < end, "a node leads")?;
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Proposes a request through whichever node leads. Returns that node, and the state after the request.
    fn propose(&self, request: impl Fn(&Cluster) -> Result<Request>) -> Result<(u64, Cluster)> {
        let end = Instant::now() + Duration::from_secs(10);
        while Instant::now() < end {
            for (id, node) in &self.nodes {
                let request = request(&node.handle().read()?)?;
                match node.handle().propose("alice", request) {
                    Ok((outcome, state)) => {
                        outcome.result?;
                        return Ok((*id, state));
                    }
                    Err(Unanswered::NotLeader(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Err("no node leads".into())
    }
}

fn check(holds: bool, fact: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(format!("not true: {fact}").into()) }
}

/// Counts the files in a directory tree, and fails if one contains the text.
fn files_without(text: &[u8], dir: &Path) -> Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            count += files_without(text, &path)?;
        } else {
            let found = fs::read(&path)?.windows(text.len()).any(|part| part == text);
            check(!found, "no file has the payload in plaintext")?;
            count += 1;
        }
    }
    Ok(count)
}
