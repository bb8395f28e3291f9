//! Three managers of a cluster with secrets, on openraft, in one process.
//!
//! `cargo run -p nodeseal-example-minimal`. You implement the network, as in `network.rs`.

mod network;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use network::{Network, Types};
use nodeseal::cluster::{Labels, NewSecret, Request, TaskState};
use nodeseal::grant::{AssignmentChange, NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Protector, Store, UnlockKey};
use openraft::Config;

type Manager = nodeseal_openraft::Manager<Types, Network>;
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let unlock_key = UnlockKey::generate()?; // an application shows it to the operator first
    let network = Network::default();
    let mut managers = Vec::new();
    for id in 1..=3 {
        let store = create(dir.path(), id, &unlock_key)?;
        managers.push(start(dir.path(), id, store, &network).await?);
    }
    managers[0].raft().initialize(BTreeSet::from([1, 2, 3])).await?;
    for manager in &managers {
        manager.maintain().await?;
    }

    // A secret, a service that uses it, and a task of the service on the worker w1.
    let (secret, service, worker) = (SecretId::random()?, ServiceId::random()?, NodeId::new("w1")?);
    let any = &managers[1]; // it need not be the leader
    let key = any.view().payload_key().ok_or("no payload key")?;
    let new = NewSecret::new(secret.clone(), "db_password");
    any.propose("alice", key.create_secret(new, b"correct horse")?).await?;
    let uses = vec![Reference::new(secret.clone(), "db_password")?];
    let web = Request::create_service(service.clone(), "web", Labels::new(), uses);
    any.propose("alice", web).await?;
    any.propose("alice", Request::create_node(worker.clone(), Labels::new(), None)).await?;
    let (task, state) = (TaskId::random()?, TaskState::Assigned);
    let run = Request::create_task(task.clone(), service, Some(worker.clone()), state);
    any.propose("alice", run).await?;
    for manager in &managers {
        check(manager, &worker, b"correct horse").await?;
    }

    // One manager is down while the secret changes.
    network.leave(3);
    managers.remove(2).stop().await?;
    let any = &managers[0];
    any.propose("alice", key.add_version(&secret, 2, b"battery staple", true)?).await?;
    any.propose("alice", Request::refresh_task(task)).await?;
    let store = open(dir.path(), 3, &unlock_key)?;
    managers.push(start(dir.path(), 3, store, &network).await?);
    for manager in &managers {
        check(manager, &worker, b"battery staple").await?;
    }
    Ok(())
}

/// Creates a manager's keys and store for its first start.
fn create(dir: &Path, id: u64, key: &UnlockKey) -> Result<Store> {
    let dir = dir.join(format!("m{id}"));
    std::fs::create_dir(&dir)?;
    let keyring = Keyring::create(dir.join("keys"), &me(id)?, Protector::unlock_key(key), &[])?;
    Ok(Store::create(dir.join("log"), &keyring, Options::new("raft"))?)
}

/// Opens the keys and the store from [`create`] on every later start.
///
/// If this fails, never create a new store in place of the old one, which may be on a volume that is not mounted: the
/// manager could vote twice. A manager that lost its disk joins with a new id.
fn open(dir: &Path, id: u64, key: &UnlockKey) -> Result<Store> {
    let dir = dir.join(format!("m{id}"));
    let keyring = Keyring::unlock(dir.join("keys"), &me(id)?, key)?;
    Ok(Store::open(dir.join("log"), &keyring, Options::new("raft"))?)
}

fn me(id: u64) -> Result<Identity> {
    Ok(Identity::new("prod", &format!("m{id}"))?)
}

/// Starts a manager on its store.
async fn start(dir: &Path, id: u64, store: Store, network: &Network) -> Result<Manager> {
    // Each entry waits for an fsync, and openraft's default timeouts are too short for that.
    let config = Config {
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1200,
        ..Config::default()
    };
    let (config, audit) = (config.validate()?.into(), dir.join(format!("m{id}/audit.log")));
    let manager = Manager::start(id, config, network.clone(), store, audit).await?;
    network.join(id, manager.raft().clone());
    Ok(manager)
}

/// Checks that a manager sends the payload to the worker.
async fn check(manager: &Manager, worker: &NodeId, expected: &[u8]) -> Result<()> {
    manager.sync().await?;
    let worker = worker.clone(); // a new worker, with no secrets yet
    let dispatch = manager.dispatch(worker, NodeProgress::default());
    let (assignment, _) = dispatch.await??;
    let sent = assignment.changes.iter().find_map(|change| match change {
        AssignmentChange::Secret { payload, .. } => Some(payload.expose()),
        _ => None,
    });
    if sent != Some(expected) {
        return Err("the worker does not get the payload".into());
    }
    println!(
        "manager {} sends {:?}",
        manager.raft().metrics().borrow().id,
        expected.escape_ascii().to_string()
    );
    Ok(())
}
