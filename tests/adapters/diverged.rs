//! A node whose committed entries a new leader lacks, because another node accepted their loss.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::adapter::{ClusterCommand, Manager, check_leader, config};
use crate::errors::Fatal;
use nodeseal::cluster::{Labels, Request};
use nodeseal::fs::SimFs;
use nodeseal::id::NodeId;
use nodeseal::{NodeDir, Protector, UnlockKey};
use openraft::raft::AppendEntriesRequest;
use openraft::{BasicNode, Entry, EntryPayload, Vote};

use super::{Network, Types, at, identity, log_id, membership};

/// The last entry that the node commits in term 1.
const COMMITTED: u64 = 5;

/// Returns entries of a log whose leader of term 1 was followed by that of `term` at index `elected`. Each command adds
/// a worker that is named after its index.
pub(super) fn request(
    term: u64,
    elected: u64,
    indices: RangeInclusive<u64>,
) -> AppendEntriesRequest<Types> {
    let id = |index| log_id(if index < elected { 1 } else { term }, 1, index);
    let payload = |index: u64| match index {
        0 => {
            let nodes = BTreeMap::from([1, 3].map(|id| (id, BasicNode::default())));
            EntryPayload::Membership(membership(BTreeSet::from([1]), nodes))
        }
        _ if index == elected => EntryPayload::Blank,
        _ => {
            let put = Request::put_node(worker(index), Labels::new(), None);
            EntryPayload::Normal(ClusterCommand::new("", put).unwrap())
        }
    };
    AppendEntriesRequest {
        vote: Vote::new_committed(term, 1),
        prev_log_id: indices.start().checked_sub(1).map(id),
        leader_commit: Some(id(*indices.end())),
        entries: indices
            .map(|index| Entry { log_id: id(index), payload: payload(index) })
            .collect(),
    }
}

pub(super) fn worker(index: u64) -> NodeId {
    NodeId::new(&format!("w{index}")).unwrap()
}

/// Sends a request as a server without `check_leader` does. Returns whether the node still runs.
async fn send(node: &Manager<Types, Network>, request: AppendEntriesRequest<Types>) -> bool {
    node.raft().append_entries(request).await.is_ok()
}

async fn applies(node: &Manager<Types, Network>, index: u64) {
    let wait = node.raft().wait(Some(Duration::from_secs(60)));
    wait.applied_index_at_least(Some(index), "it is applied").await.unwrap();
}

async fn follower() -> Manager<Types, Network> {
    let dir = NodeDir::new(at(&SimFs::new(), "/"), identity(3), drop);
    let protector = Protector::unlock_key(&UnlockKey::generate().unwrap());
    let keyring = dir.create(protector, &[]).unwrap().keyring().clone();
    let node = Manager::open(3, config().into(), Network::default(), &dir, keyring).await.unwrap();
    assert!(send(&node, request(1, 1, 0..=COMMITTED)).await);
    applies(&node, COMMITTED).await;
    node
}

async fn assert_stops(node: &Manager<Types, Network>) {
    let stopped = async {
        while node.raft().with_raft_state(|_| ()).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), stopped).await.expect("the node still runs");
    assert_eq!(node.view().applied(), COMMITTED, "the node has mixed two histories");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_stops_a_node_whose_committed_entry_was_replaced() {
    for indices in [3..=3, 3..=8, 6..=8] {
        let node = follower().await;
        let checked = check_leader(node.raft(), &request(2, 3, indices)).await;
        assert!(matches!(checked, Err(Fatal::StorageError(_))), "{checked:?}");
        assert_stops(&node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_node_stops_without_the_help_of_its_server() {
    // It was down meanwhile.
    let node = follower().await;
    send(&node, request(2, 3, 3..=8)).await;
    assert_stops(&node).await;

    // It hears the new leader from the start.
    let node = follower().await;
    for index in 3..=8 {
        send(&node, request(2, 3, index..=index)).await;
    }
    assert_stops(&node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_message_of_a_former_leader_stops_nothing() {
    let node = follower().await;
    let current = request(3, 6, 4..=8);
    check_leader(node.raft(), &current).await.unwrap();
    assert!(send(&node, current).await);
    applies(&node, 8).await;
    // Its entries were never committed.
    check_leader(node.raft(), &request(2, 6, 6..=8)).await.unwrap();
    assert!(send(&node, request(3, 6, 9..=9)).await);
    applies(&node, 9).await;
}
