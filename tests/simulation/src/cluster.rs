//! The list of all nodes, as an observer outside the cluster knows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node::{Answer, Id, Manager, Task};
use nodeseal::NodeDir;
use tokio::sync::mpsc::UnboundedSender;

use crate::database::{Database, Storage};
use crate::disk::Disk;
use crate::life::Order;
use crate::process::Process;
use crate::runtime::{Global, poll};
use crate::services::Counter;

/// The first id of the nodes that are restored from backups. Each is a cluster of its own.
pub const FIRST_RESTORED: Id = 100;
/// A machine of the second cluster has this id, plus its raft id.
pub const STRANGERS: Id = 200;
/// A machine whose directory was emptied has this id, plus its old raft id.
pub const EMPTIED: Id = 300;
/// A machine with a copy of a member's directory has this id, plus that member's.
pub const COPIES: Id = 400;

static NODES: Global<BTreeMap<Id, Node>> = Global::new();

/// A machine, with all that outlasts a process on it.
pub struct Node {
    pub role: Role,
    /// Where it listens. A machine that is lost has no address, and never starts again.
    pub address: Option<String>,
    /// The cluster may still have its old address.
    pub is_moving: bool,
    /// The texts of all its alerts.
    pub alerts: Vec<String>,
    pub disk: Disk,
    pub storage: Storage,
    pub anchor: Arc<Counter>,
    pub server: Server,
    pub running: Option<Running>,
    /// Reaches the supervisor of the current process.
    pub orders: Option<UnboundedSender<Order>>,
    /// The time of the next start, while the node is down.
    pub down_until: Duration,
    /// The node starts with the options that accept a damaged log.
    pub accepts_loss: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Role {
    /// It is not yet a learner, or it is [apart](is_apart).
    Outside,
    /// It is a learner, and may be a voter already.
    Joining,
    Voter,
    /// It may still be a voter.
    Leaving,
    Removed,
}

/// What a request to a node meets.
#[derive(Clone)]
pub enum Server {
    Listening {
        process: &'static Process,
        answer: Answer,
    },
    Closed,
    /// The machine has no power, so it does not even refuse.
    Dark,
}

/// A node whose manager has started.
#[derive(Clone)]
pub struct Running {
    pub id: Id,
    pub process: &'static Process,
    pub manager: Arc<dyn Manager>,
    pub dir: NodeDir,
    pub database: Arc<Database>,
    pub disk: Disk,
}

impl Running {
    /// Makes a call on the manager. Returns `None` after `limit`, or if the process dies.
    pub async fn ask<T: Send + 'static>(
        &self,
        limit: Duration,
        call: impl FnOnce(&dyn Manager) -> Task<T>,
    ) -> Option<T> {
        self.process.run(limit, call(&*self.manager)).await
    }

    pub fn leads(&self) -> bool {
        self.manager.status().leads
    }

    pub fn is_ready(&self) -> bool {
        self.dir.health().is_ready()
    }

    /// Returns the text of the problem of this kind, if its sample says that the node has it.
    pub fn problem(&self, kind: &str) -> Option<String> {
        let health = self.dir.health();
        let has_it = health.samples().any(|(name, labels, value)| {
            name == "nodeseal_problem" && labels.contains(&("kind", kind)) && value == 1.0
        });
        let text = health.to_string();
        has_it.then(|| text.lines().filter(|line| line.starts_with(kind)).collect())
    }
}

/// Adds a machine with an empty disk.
pub fn add(id: Id) {
    let node = Node {
        role: Role::Outside,
        address: Some(format!("m{id}:7000")),
        is_moving: false,
        alerts: Vec::new(),
        disk: Disk::new(id),
        storage: Storage::default(),
        anchor: Arc::default(),
        server: Server::Closed,
        running: None,
        orders: None,
        down_until: Duration::ZERO,
        accepts_loss: false,
    };
    NODES.lock().insert(id, node);
}

/// Adds a machine with a snapshot of a running member's volume. Returns `false` if the member is down, or was copied before.
pub fn add_copy(id: Id) -> bool {
    let copy = COPIES + id;
    if exists(copy) || running(id).is_none() {
        return false;
    }
    add(copy);
    let (fs, storage) = (disk(id).fs.after_kill(), storage(id).copy());
    with_node(copy, |node| (node.disk.fs, node.storage) = (fs, storage));
    true
}

pub fn exists(id: Id) -> bool {
    NODES.lock().contains_key(&id)
}

/// Runs `job`, which must not look at another node.
pub fn with_node<T>(id: Id, job: impl FnOnce(&mut Node) -> T) -> T {
    job(NODES.lock().get_mut(&id).expect("the node was added"))
}

pub fn set_role(id: Id, role: Role) {
    with_node(id, |node| node.role = role);
}

pub fn disk(id: Id) -> Disk {
    with_node(id, |node| node.disk.clone())
}

pub fn storage(id: Id) -> Storage {
    with_node(id, |node| node.storage.clone())
}

pub fn running(id: Id) -> Option<Running> {
    with_node(id, |node| node.running.clone())
}

/// Waits until the node runs.
pub async fn started(id: Id) -> Running {
    poll(|| running(id)).await
}

/// Returns `true` for a machine that has never been a part of the first cluster.
pub fn is_apart(id: Id) -> bool {
    id >= FIRST_RESTORED
}

pub fn raft_id(id: Id) -> Id {
    if id > STRANGERS { id % 100 } else { id }
}

pub fn address(id: Id) -> String {
    with_node(id, |node| node.address.clone()).expect("the machine is not lost")
}

pub fn at(address: &str) -> Option<Id> {
    NODES
        .lock()
        .iter()
        .find(|(_, node)| node.address.as_deref() == Some(address))
        .map(|(id, _)| *id)
}

/// Returns the machines that the first cluster has or had.
pub fn all() -> Vec<Id> {
    NODES.lock().keys().copied().filter(|id| !is_apart(*id)).collect()
}

pub fn with_roles(roles: &[Role]) -> Vec<Id> {
    let nodes = NODES.lock();
    nodes.iter().filter(|(_, node)| roles.contains(&node.role)).map(|(id, _)| *id).collect()
}

/// Returns the nodes that the operator looks after.
pub fn members() -> Vec<Id> {
    with_roles(&[Role::Joining, Role::Voter])
}

/// Returns the running nodes that believe that they lead.
pub fn leaders() -> Vec<Running> {
    let candidates = with_roles(&[Role::Joining, Role::Voter, Role::Leaving]);
    candidates.into_iter().filter_map(running).filter(Running::leads).collect()
}

/// Returns the leader with the latest term.
pub fn leader() -> Option<Running> {
    leaders().into_iter().max_by_key(|node| node.manager.status().term)
}

pub fn followers() -> Vec<Id> {
    let leader = leader().map(|node| node.id);
    members().into_iter().filter(|id| Some(*id) != leader).collect()
}

/// Describes each member, for the report of a failure.
pub fn describe_all() -> String {
    let describe = |id| match running(id) {
        Some(node) => {
            trace!("m{id}: {}", node.manager.metrics());
            format!("m{id} {:?} {}", node.manager.status(), node.dir.health())
        }
        None => format!("m{id} is down"),
    };
    Vec::from_iter(members().into_iter().map(describe)).join("; ")
}
