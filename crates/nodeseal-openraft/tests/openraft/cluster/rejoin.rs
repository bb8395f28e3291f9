//! A member that lost a part of its log, and with it votes and entries.

use std::sync::Arc;
use std::time::Duration;

use nodeseal::fs::{Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::store::{Accept, Options};
use nodeseal::{Error, Store};
use nodeseal_openraft::{LogRefusal, LogStore, accept_loss};
use nodeseal_testkit::corrupt_entry;
use openraft::{Config, SnapshotPolicy};
use tokio::task::JoinHandle;

use crate::cluster::{holds, leader, start, stop, write};
use crate::support::machine::Types;
use crate::support::network::Network;
use crate::support::node::{Node, config, open};
use crate::support::until;

/// Starts a node on what is left of its log; ends when it is a member again.
fn bring_back(network: &Network, id: u64, disk: SimFs, config: fn() -> Config) -> JoinHandle<Node> {
    let network = network.clone();
    tokio::spawn(async move { Node::rejoin(disk, &network, id, config()).await })
}

/// Has the leader take snapshots and purge its log until a node is back.
async fn send_snapshot(nodes: &[Node], back: JoinHandle<Node>) -> Node {
    while !back.is_finished() {
        let raft = &nodes[leader(nodes).await].raft;
        raft.trigger().snapshot().await.unwrap();
        raft.trigger().purge_log(u64::MAX).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    back.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for many elections"]
async fn a_member_that_lost_the_end_of_its_log_votes_only_after_a_snapshot() {
    let network = Network::new(20);
    let mut nodes = start(&network, 3, config).await;
    write(&nodes, 0..20).await;
    for node in &nodes {
        until("the first values", || holds(node, 0..20)).await;
    }

    // Two nodes have what is acknowledged now, and one of them forgets it.
    let earlier = nodes[1].disk();
    let behind = nodes.pop().unwrap();
    network.side(behind.id, 1);
    write(&nodes, 20..40).await;
    let disk = nodes.pop().unwrap().forget(&network, earlier).await;
    let off = nodes.pop().unwrap().power_off(&network, Loss::Dropped, 1);
    network.heal();
    let back = bring_back(&network, 2, disk, config);

    // The third one would lead without those values.
    let behind = behind.restart(&network, config()).await;
    let term = || behind.raft.metrics().borrow().vote.leader_id.term;
    let before = term();
    until("elections", || term() > before + 3).await;
    assert_eq!(behind.leader(), None);

    let mut nodes = vec![off.start(&network, config()).await, behind];
    for n in 40.. {
        write(&nodes, n..n + 1).await;
        if back.is_finished() {
            break;
        }
        assert!(n < 10_000, "it does not come back");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let lost = back.await.unwrap();
    assert_eq!(lost.store.accepted(), []);
    until("what it had forgotten", || holds(&lost, 0..40)).await;

    // A majority needs it.
    nodes.push(lost);
    let leading = nodes.remove(leader(&nodes).await);
    let off = leading.power_off(&network, Loss::Dropped, 2);
    write(&nodes, 0..1).await;
    assert!(holds(&nodes[leader(&nodes).await], 0..40));
    nodes.push(off.start(&network, config()).await);
    stop(&network, nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_purges_nothing_by_itself_can_be_told_to() {
    let config = || Config { snapshot_policy: SnapshotPolicy::Never, ..config() };
    let network = Network::new(21);
    let mut nodes = start(&network, 3, config).await;
    write(&nodes, 0..20).await;
    let earlier = nodes[2].disk();
    write(&nodes, 20..40).await;
    until("all values", || holds(&nodes[2], 0..40)).await;
    let disk = nodes.pop().unwrap().forget(&network, earlier).await;
    nodes.push(send_snapshot(&nodes, bring_back(&network, 3, disk, config)).await);
    write(&nodes, 40..50).await;
    until("all values", || holds(&nodes[2], 0..50)).await;
    stop(&network, nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_alone_leads_again_once_the_loss_is_accepted() {
    let network = Network::new(22);
    let mut nodes = start(&network, 1, config).await;
    write(&nodes, 0..20).await;
    let earlier = nodes[0].disk();
    write(&nodes, 20..25).await;
    let disk = nodes.remove(0).forget(&network, earlier).await;
    let (_, store) = open(&disk, |options| options.accept(Accept::HighWater)).await;
    accept_loss(&store).unwrap();
    drop(store);
    nodes.push(Node::on(disk.after_kill(), &network, 1, config()).await);
    write(&nodes, 30..40).await;
    assert!(holds(&nodes[0], 0..20) && holds(&nodes[0], 30..40));
    stop(&network, nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_flipped_record_is_refused_accepted_and_healed() {
    let config = || Config { snapshot_policy: SnapshotPolicy::Never, ..config() };
    let network = Network::new(23);
    let mut nodes = start(&network, 3, config).await;
    write(&nodes, 0..40).await;
    until("all values", || holds(&nodes[2], 0..40)).await;
    network.leave(3);
    let disk = nodes[2].disk();
    corrupt_entry(&disk, &nodes[2].store, 20);
    nodes.pop().unwrap().stop().await;

    let copy = disk.after_kill();
    let (keyring, store) =
        open(&copy, |options| options.read_only().accept(Accept::Corruption)).await;
    let lost: Vec<_> =
        (1..=40).filter(|index| !matches!(store.entry(*index), Ok(Some(_)))).collect();
    assert_eq!(lost, [20], "all others are served");
    let refusal = LogStore::<Types>::new(store).unwrap_err().downcast::<LogRefusal>().unwrap();
    assert_eq!(refusal, LogRefusal::AcceptedLoss(vec![Accept::Corruption]));
    let refused =
        Store::open(Location::on(Arc::new(copy), "/raft"), &keyring, Options::new("raft"));
    assert!(matches!(refused, Err(Error::Corrupted { .. })), "{refused:?}");

    let healed = send_snapshot(&nodes, bring_back(&network, 3, disk, config)).await;
    // An ordinary opening takes it again.
    nodes.push(healed.restart(&network, config()).await);
    write(&nodes, 40..50).await;
    let same = |node: &Node| holds(node, 0..50) && node.machine.bytes() == nodes[2].machine.bytes();
    until("equal states", || nodes.iter().all(same)).await;
    stop(&network, nodes).await;
}
