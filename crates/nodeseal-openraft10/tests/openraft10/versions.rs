//! Nodes that stop under one version of openraft and continue under the other, during a membership change.

mod nine;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::future::Future;
use std::time::Duration;

use crate::support::machine::Value;
use crate::support::network::Network;
use crate::support::node::Node;
use crate::support::until;
use nodeseal::fs::SimFs;

fn values(range: std::ops::Range<u64>) -> Vec<Value> {
    range.map(|n| Value(format!("value {n}"))).collect()
}

/// Starts something that needs a node which is away, and gives up.
async fn leave_open<T: Debug>(change: impl Future<Output = T>) {
    let given_up = tokio::time::timeout(Duration::from_millis(500), change).await;
    assert!(given_up.is_err(), "it ended: {given_up:?}");
}

/// Writes values under openraft 0.9, also while no leader is known.
async fn write_nine(node: &nine::Node, range: std::ops::Range<u64>) {
    until("a leader", || node.leads()).await;
    for value in values(range) {
        node.raft.client_write(value).await.unwrap();
    }
}

async fn write_ten(node: &Node, range: std::ops::Range<u64>) {
    until("a leader", || node.leads()).await;
    for value in values(range) {
        node.raft.client_write(value).await.unwrap();
    }
}

/// Under 0.9, node 1 is to be joined by node 2, which is away: the log ends with the joint membership.
async fn written_by_nine() -> (SimFs, u64) {
    let network = nine::Network::default();
    let one = nine::Node::on(SimFs::new(), &network, 1).await;
    one.raft.initialize(BTreeSet::from([1])).await.unwrap();
    write_nine(&one, 0..100).await;
    one.raft.add_learner(2, openraft09::BasicNode::default(), false).await.unwrap();
    leave_open(one.raft.change_membership(BTreeSet::from([1, 2]), false)).await;
    until("a purge", || one.raft.metrics().borrow().purged.is_some()).await;
    let metrics = one.raft.metrics().borrow().clone();
    assert_eq!(metrics.membership_config.membership().get_joint_config().len(), 2);
    assert!(metrics.snapshot.unwrap().index < metrics.last_log_index.unwrap());
    (one.stop(&network).await, metrics.current_term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_continue_under_the_other_version_during_a_membership_change() {
    let (disk, term) = written_by_nine().await;

    // Now node 2 is there, and the change is completed.
    let network = Network::new(1);
    let one = Node::on(disk, &network, 1).await;
    let two = Node::on(SimFs::new(), &network, 2).await;
    until("a leader", || one.leads()).await;
    assert!(one.metrics().current_term > term, "the vote was forgotten");
    // The joint membership has to be committed before.
    while one.raft.change_membership(BTreeSet::from([1, 2]), false).await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    write_ten(&one, 100..200).await;
    for node in [&one, &two] {
        until("all values", || node.machine.order() == values(0..200)).await;
    }
    until("a purge", || one.purged() > 100).await;

    // Node 3 is to replace both, and is away.
    one.raft.add_learner(3, openraft::BasicNode::default(), false).await.unwrap();
    leave_open(one.raft.change_membership(BTreeSet::from([3]), true)).await;
    let metrics = one.metrics();
    assert_eq!(metrics.membership_config.membership().get_joint_config().len(), 2);
    let term = metrics.current_term;
    let (disk, other) = (one.stop(&network).await, two.stop(&network).await);

    let network = nine::Network::default();
    let one = nine::Node::on(disk, &network, 1).await;
    let two = nine::Node::on(other, &network, 2).await;
    let three = nine::Node::on(SimFs::new(), &network, 3).await;
    let nodes = [&one, &two, &three];
    until("a leader", || nodes.iter().any(|node| node.leads())).await;
    let leader = nodes.into_iter().find(|node| node.leads()).unwrap();
    assert!(leader.raft.metrics().borrow().current_term > term, "the vote was forgotten");
    write_nine(leader, 200..300).await;
    for node in nodes {
        until("all values", || node.machine.order() == values(0..300)).await;
    }
    for node in [one, two, three] {
        node.stop(&network).await;
    }
}
