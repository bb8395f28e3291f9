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
use nodeseal::keyring::Way;
use nodeseal::store::Options;
use nodeseal::{Identity, NodeDir, Protector, UnlockKey};
use nodeseal_openraft::{config, unlock};

type Manager = nodeseal_openraft::Manager<Types, Network>;
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result<()> {
    let root = tempfile::tempdir()?;
    let unlock_key = UnlockKey::generate()?; // an application shows it to the operator first
    let network = Network::default();
    let mut managers = Vec::new();
    for id in 1..=3 {
        let dir = node_dir(root.path(), id)?;
        dir.create(Protector::unlock_key(&unlock_key), &[])?; // once, on the operator's command
        managers.push(start(id, &dir, &unlock_key, &network).await?);
    }
    managers[0].raft().initialize(BTreeSet::from([1, 2, 3])).await?;
    for manager in &managers {
        manager.maintain().await?; // runs by itself, but this waits for the first payload key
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
    managers.push(start(3, &node_dir(root.path(), 3)?, &unlock_key, &network).await?);
    for manager in &managers {
        check(manager, &worker, b"battery staple").await?;
    }
    Ok(())
}

fn node_dir(root: &Path, id: u64) -> Result<NodeDir> {
    let name = format!("m{id}");
    let me = Identity::new("prod", &name)?;
    let dir = NodeDir::new(root.join(name), me, |alert| eprintln!("{alert}"));
    Ok(dir.log("log", || Options::new("raft")))
}

/// Runs at every start.
async fn start(id: u64, dir: &NodeDir, typed: &UnlockKey, network: &Network) -> Result<Manager> {
    let key = Way::read_saved(typed.to_text().as_bytes())?;
    let keyring = unlock(dir, Some(key)).await?;
    let manager = Manager::open(id, config().into(), network.clone(), dir, keyring).await?;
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
