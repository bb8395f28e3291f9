//! A cluster of openraft itself, on a network that loses, delays and repeats messages.
//!
//! By hand, longer: `NODESEAL_CHAOS_SECONDS=600 cargo test --release --test openraft10 chaos -- --ignored --nocapture`

mod chaos;
#[path = "../../../../tests/adapters/client.rs"]
mod client;
mod restarts;

use std::collections::BTreeMap;

use crate::support::machine::Value;
use crate::support::network::Network;
use crate::support::node::Node;
use crate::support::until;
use nodeseal::fs::SimFs;
use openraft::BasicNode;

/// Starts nodes 1 to `count`, which form a cluster.
async fn start(network: &Network, count: u64) -> Vec<Node> {
    let mut nodes = Vec::new();
    for id in 1..=count {
        nodes.push(Node::on(SimFs::new(), network, id).await);
    }
    let members = (1..=count).map(|id| (id, BasicNode::default()));
    nodes[0].raft.initialize(members.collect::<BTreeMap<_, _>>()).await.unwrap();
    leader(&nodes).await;
    nodes
}

/// Waits until a node leads; its place among them.
async fn leader(nodes: &[Node]) -> usize {
    until("a leader", || nodes.iter().any(Node::leads)).await;
    nodes.iter().position(Node::leads).unwrap_or_default()
}

/// Writes values with these numbers, and waits until they are applied on the leader.
async fn write(nodes: &[Node], range: std::ops::Range<u64>) {
    for n in range {
        // The leader may have changed.
        while nodes[leader(nodes).await].raft.client_write(value(n)).await.is_err() {}
    }
}

fn value(n: u64) -> Value {
    Value(format!("value {n}"))
}

/// Returns `true` if a node applied the values with these numbers.
fn holds(node: &Node, range: std::ops::Range<u64>) -> bool {
    let order = node.machine.order();
    range.map(value).all(|value| order.contains(&value))
}

async fn stop(network: &Network, nodes: Vec<Node>) {
    for node in &nodes {
        network.leave(node.id);
    }
    for node in nodes {
        node.stop(network).await;
    }
}
