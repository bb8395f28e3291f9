//! A cluster's life over HTTP on loopback.
#![cfg(test)]
#![allow(unreachable_pub, reason = "a program of several files")]

#[path = "../../../../examples/own-state-machine/src/rows.rs"]
mod rows;
mod transport;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use nodeseal::cluster::KeyIntent;
use nodeseal::keyring::Way;
use nodeseal::{Identity, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::{Json, Network, config, unlock};
use openraft::{BasicNode, ChangeMembers};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use rows::{Command, Put, Rows};
use transport::{Manager, routes, transport};

struct Node {
    dir: NodeDir,
    manager: Manager,
    rows: Rows,
    address: BasicNode,
}

async fn start(root: &Path, id: u64, key: &UnlockKey) -> Node {
    let name = format!("m{id}");
    let dir = NodeDir::new(root.join(&name), Identity::new("prod", &name).unwrap(), drop);
    dir.create(Protector::unlock_key(key), &[]).unwrap();
    let typed = Way::read_saved(key.to_text().as_bytes()).unwrap();
    let (keyring, rows) = (unlock(&dir, Some(typed)).await.unwrap(), Rows::default());
    let network = Network::new(transport());
    let manager = Manager::open_with(id, config().into(), network, &dir, keyring, rows.clone());
    let (manager, listener) =
        (manager.await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = BasicNode::new(listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes(manager.clone())).into_future());
    Node { dir, manager, rows, address }
}

async fn until(holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(120), wait).await.unwrap();
}

/// Writes on whichever node leads.
async fn put(nodes: &[Node], key: &str, value: &str) {
    let put = Command::Own(Json::new(&Put { key: key.into(), value: value.into() }).unwrap());
    until(async || {
        let leader = nodes.iter().find(|node| node.manager.raft().is_leader()).unwrap_or(&nodes[0]);
        leader.manager.write(put.clone()).await.unwrap().is_ok()
    })
    .await;
}

async fn change_unlock_key(node: &Node) -> UnlockKey {
    let key = UnlockKey::generate().unwrap();
    for intent in [KeyIntent::rotate(&key), KeyIntent::confirm(&key)] {
        until(async || node.manager.change_keys("alice", &intent).await.is_ok()).await;
    }
    until(async || node.manager.duties().await.unwrap().is_empty()).await;
    key
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_long_entries_key_commands_and_the_lead_cross_http() {
    let (root, key) = (tempfile::tempdir().unwrap(), UnlockKey::generate().unwrap());
    let mut nodes = vec![start(root.path(), 1, &key).await];
    let first = nodes[0].manager.clone();
    first.raft().initialize(BTreeMap::from([(1, nodes[0].address.clone())])).await.unwrap();
    first.maintain().await.unwrap();
    let large = "x".repeat(1_040_000);
    for name in ["a", "b", "c"] {
        put(&nodes, name, &large).await;
    }
    // This purges the log, so the others need a snapshot, which exceeds what axum takes at once.
    let key = change_unlock_key(&nodes[0]).await;
    for id in [2, 3] {
        let node = start(root.path(), id, &key).await;
        first.raft().add_learner(id, node.address.clone(), false).await.unwrap();
        until(async || node.dir.health().is_ready()).await;
        assert_eq!(node.rows.lock().len(), 3);
        nodes.push(node);
    }
    first.raft().change_membership(ChangeMembers::AddVoterIds([2, 3].into()), false).await.unwrap();
    put(&nodes, "d", &large).await;
    change_unlock_key(&nodes[2]).await;

    // Only a hand-over can give another node the lead now.
    nodes.iter().for_each(|node| node.manager.raft().runtime_config().elect(false));
    let leader = nodes.iter().position(|node| node.manager.raft().is_leader()).unwrap();
    nodes.remove(leader).manager.stop().await.unwrap();
    put(&nodes, "e", &large).await;
    for node in &nodes {
        node.manager.sync().await.unwrap();
        assert_eq!(Vec::from_iter(node.rows.lock().values().cloned()), [large.as_str(); 5]);
    }
}
