//! Nodes that start again on what their disks kept, on all of it or on a part.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::fs::{Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::store::{Accept, Options};
use nodeseal::{Error, Store};
use nodeseal_testkit::{corrupt_entry, open_with};
use openraft::{BasicNode, ReadPolicy};

use crate::cluster::{holds, leader, start, stop, write};
use crate::support::network::{Faults, Network};
use crate::support::node::Node;
use crate::support::until;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_keeps_what_it_committed_through_restarts() {
    let network = Network::new(0);
    let nodes = start(&network, 3).await;
    write(&nodes, 0..150).await;
    for node in &nodes {
        until("all values", || holds(node, 0..150)).await;
    }
    let mut again = Vec::new();
    for node in nodes {
        let id = node.id;
        again.push(Node::on(node.stop(&network).await, &network, id).await);
    }
    let mut nodes = again;
    write(&nodes, 150..200).await;
    for node in &nodes {
        until("the new values", || holds(node, 0..200)).await;
    }
    until("purges", || nodes.iter().all(|node| node.purged() > 50)).await;

    // The entries that it would need are gone: it gets a snapshot.
    let late = Node::on(SimFs::new(), &network, 4).await;
    let leading = leader(&nodes).await;
    nodes[leading].raft.add_learner(4, BasicNode::default(), true).await.unwrap();
    until("the late one", || holds(&late, 0..200)).await;
    assert!(late.metrics().snapshot.is_some(), "entries came, and no snapshot");
    nodes.push(late);
    stop(&network, nodes).await;
}

/// openraft lets a leader that restarts continue to lead its term, without an election, if its vote says so.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for many elections"]
async fn a_leader_that_restarts_reads_what_it_had_acknowledged() {
    let network = Network::new(8);
    let mut nodes = start(&network, 3).await;
    for n in 0..6 {
        write(&nodes, n..n + 1).await;
        // Nothing was synced since: what it knew to be committed is lost.
        let node = nodes.swap_remove(leader(&nodes).await);
        network.faults(Faults { delayed: 100, ..Faults::default() });
        let node = node.power_off(&network, Loss::Dropped, n).start(&network).await;
        for _ in 0..50 {
            let current = node.raft.ensure_linearizable(ReadPolicy::ReadIndex);
            if matches!(tokio::time::timeout(Duration::from_secs(1), current).await, Ok(Ok(_))) {
                assert!(holds(&node, 0..n + 1), "a value was acknowledged, and is not read");
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        network.faults(Faults::default());
        nodes.push(node);
    }
    stop(&network, nodes).await;
}

/// Starts node 3 on what is left of its log, and writes values from 40 on until it is a member again.
async fn bring_back(network: &Network, nodes: &[Node], disk: SimFs) -> Node {
    let network = network.clone();
    let back = tokio::spawn(async move { Node::rejoin(disk, &network, 3).await });
    for n in 40.. {
        write(nodes, n..n + 1).await;
        if back.is_finished() {
            break;
        }
        assert!(n < 10_000, "it does not come back");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    back.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_the_end_of_its_log_comes_back_with_a_snapshot() {
    let network = Network::new(20);
    let mut nodes = start(&network, 3).await;
    write(&nodes, 0..20).await;
    until("the first values", || holds(&nodes[2], 0..20)).await;
    let earlier = nodes[2].disk();
    write(&nodes, 20..40).await;
    until("all values", || holds(&nodes[2], 0..40)).await;
    let disk = nodes.remove(2).forget(&network, earlier).await;

    let lost = bring_back(&network, &nodes, disk).await;
    assert_eq!(lost.store.accepted(), []);
    until("what it had forgotten", || holds(&lost, 0..40)).await;

    // A majority needs it.
    nodes.push(lost);
    let leading = nodes.remove(leader(&nodes).await);
    let off = leading.power_off(&network, Loss::Dropped, 2);
    write(&nodes, 0..1).await;
    assert!(holds(&nodes[leader(&nodes).await], 0..40));
    nodes.push(off.start(&network).await);
    stop(&network, nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_flipped_record_is_refused_accepted_and_healed() {
    let network = Network::new(23);
    let mut nodes = start(&network, 3).await;
    write(&nodes, 0..40).await;
    until("all values", || holds(&nodes[2], 0..40)).await;
    network.leave(3);
    let disk = nodes[2].disk();
    corrupt_entry(&disk, &nodes[2].store, 20);
    nodes.pop().unwrap().stop(&network).await;

    let copy = Arc::new(disk.after_kill());
    let accepting = || Options::new("raft").read_only().accept(Accept::Corruption);
    let (keyring, store) = open_with(copy.clone(), Path::new("/"), accepting);
    let lost: Vec<_> =
        (1..=40).filter(|index| !matches!(store.entry(*index), Ok(Some(_)))).collect();
    assert_eq!(lost, [20], "all others are served");
    drop(store);
    let refused = Store::open(Location::on(copy, "/raft"), &keyring, Options::new("raft"));
    assert!(matches!(refused, Err(Error::Corrupted { .. })), "{refused:?}");

    // An ordinary opening takes the healed store again.
    let healed = bring_back(&network, &nodes, disk).await;
    nodes.push(Node::on(healed.stop(&network).await, &network, 3).await);
    write(&nodes, 0..1).await;
    let same = |node: &Node| holds(node, 0..41) && node.machine.order() == nodes[2].machine.order();
    until("equal states", || nodes.iter().all(same)).await;
    stop(&network, nodes).await;
}
