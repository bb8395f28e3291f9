//! The program of the manual's tutorial: `cargo run -p own-state-machine --bin tutorial`.
#![allow(unreachable_pub, reason = "a program of several files")]

mod network;
mod rows;

use std::path::Path;

use nodeseal::keyring::Way;
use nodeseal::{Identity, NodeDir, UnlockKey};
use nodeseal_openraft10::order::Order;
use nodeseal_openraft10::{Json, Network, config, found, join, unlock};
use openraft::BasicNode;

use network::{Manager, Node, Peers};
use rows::{Command, Put, Rows, Types};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Describes a node's directory, without touching a file.
fn node_dir(root: &Path, id: u64) -> Result<NodeDir> {
    let name = format!("node-{id}");
    let me = Identity::new("prod", &name)?; // the cluster's name, then the node's
    Ok(NodeDir::new(root.join(name), me, |alert| eprintln!("alert: {alert}")))
}

/// Unlocks a node with the key that the operator has typed, and starts raft on it.
async fn start(root: &Path, id: u64, typed: &UnlockKey, peers: &Peers) -> Result {
    let (dir, rows) = (node_dir(root, id)?, Rows::default());
    let key = Way::read_saved(typed.to_text().as_bytes())?; // or from a file
    let keyring = unlock(&dir, Some(key)).await?;
    let network = Network::new(peers.clone());
    let opening = Manager::open_with(id, config().into(), network, &dir, keyring, rows.clone());
    let manager = opening.await?;
    peers.up().insert(id, Node { manager, rows });
    Ok(())
}

/// Stops the nodes that are running.
async fn stop_all(peers: &Peers) -> Result {
    let running: Vec<u64> = peers.up().keys().copied().collect();
    for id in running {
        peers.node(id)?.manager.stop().await?; // a leader first hands over
        peers.up().remove(&id);
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result {
    let temporary = tempfile::tempdir()?;
    let (root, peers) = (temporary.path(), Peers::default());

    // Create the first node. In production, the operator saves `key.to_text()` first.
    let key = UnlockKey::generate()?;
    found::<Types>(&node_dir(root, 1)?, 1, BasicNode::new("node-1:7000"), &key, &[])?;

    // Start it. It is a cluster of one.
    start(root, 1, &key, &peers).await?;
    let first = peers.node(1)?.manager;

    // Write a value. It is encrypted and on disk when `submit` returns.
    let put = Put { key: "password".into(), value: "hunter2".into() };
    first.submit(Command::Own(Json::new(&put)?)).await?;
    println!("node 1 has {}", peers.node(1)?.rows.lock()["password"]);

    // Add two nodes. "alice" is the operator's name, for the audit files.
    for id in [2, 3] {
        let invitation = first.invite(id).await?;
        join(&node_dir(root, id)?, invitation, &[])?;
        start(root, id, &key, &peers).await?;
        first.add("alice", id, BasicNode::new(format!("node-{id}:7000"))).await?;
    }

    // Any node serves a read, once `barrier` has returned.
    let third = peers.node(3)?;
    third.manager.barrier().await?;
    println!("node 3 has {}", third.rows.lock()["password"]);

    // Rotate the unlock key.
    let new_key = UnlockKey::generate()?;
    let report = first.operate("alice", Order::Rotate { new_key: (&new_key).into() }).await;
    println!("{report}");
    report.outcome?;
    let report = first.operate("alice", Order::Confirm { new_key: (&new_key).into() }).await;
    println!("every node uses the new key: {}", report.is_settled());
    report.outcome?;

    // Stop all nodes. A clone of a manager or of its keyring would keep the files locked.
    drop((first, third));
    stop_all(&peers).await?;

    // Only the new key starts them again.
    let refusal = start(root, 1, &key, &peers).await.err().ok_or("the old key still works")?;
    assert!(matches!(refusal.downcast_ref(), Some(nodeseal::keyring::WayError::Wrong)));
    println!("with the old key: {refusal}");
    for id in 1..=3 {
        start(root, id, &new_key, &peers).await?;
    }
    peers.node(3)?.manager.barrier().await?;
    assert_eq!(peers.node(3)?.rows.lock()["password"], "hunter2");
    println!("after the reboot, node 3 still has the value");

    stop_all(&peers).await
}

#[test]
fn the_value_outlasts_a_rotation_and_a_reboot() -> Result {
    main()
}
