//! Opens what release 964e6d2f stored. `tests/data/964e6d2f/README.md` describes the fixtures.

#[path = "../../../../tests/adapters/secrets.rs"]
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nodeseal::cluster::Command;
use nodeseal::fs::SimFs;
use nodeseal_openraft::{
    AsyncReplica, ClusterCommand, ClusterOutcome, LogStore, SnapshotData, StateMachine,
};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{
    BasicNode, CommittedLeaderId, Entry, EntryPayload, LogId, Membership, RaftLogReader,
    RaftSnapshotBuilder, StorageHelper, StoredMembership, Vote,
};

use self::secrets::{AUDIT, assert_secrets, create, created};
use crate::fixture::unpack;

openraft::declare_raft_types!(
    Types: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData
);

fn id(term: u64, node: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, node), index)
}

fn members(configs: &[&[u64]], nodes: u64) -> Membership<u64, BasicNode> {
    let configs = configs.iter().map(|voters| BTreeSet::from_iter(voters.iter().copied()));
    let nodes = (1..=nodes).map(|node| (node, BasicNode::new(format!("node-{node}"))));
    Membership::new(configs.collect(), BTreeMap::from_iter(nodes))
}

/// Opens a node's storage as openraft does, which applies the committed entries after the snapshot.
async fn start(disk: &SimFs) -> (LogStore<Types>, StateMachine<Types>) {
    let mut log = LogStore::new(nodeseal_testkit::open(Arc::new(disk.clone()))).unwrap();
    let mut machine = StateMachine::start(&log, AUDIT).await.unwrap();
    StorageHelper::new(&mut log, &mut machine).get_initial_state().await.unwrap();
    (log, machine)
}

/// Votes, commits the secret `d` in the entry `at`, and returns the disk of the node once it is killed.
async fn write_on(
    disk: &SimFs,
    (mut log, machine): (LogStore<Types>, StateMachine<Types>),
    at: LogId<u64>,
) -> SimFs {
    let payload = EntryPayload::Normal(create(machine.replica(), "d"));
    log.blocking_append([Entry { log_id: at, payload }]).await.unwrap();
    log.save_committed(Some(at)).await.unwrap();
    log.save_vote(&Vote::new(5, 3)).await.unwrap();
    disk.after_kill()
}

#[tokio::test]
async fn a_node_opens_and_continues() {
    let disk = unpack("964e6d2f", "node");
    let (mut log, mut machine) = start(&disk).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(4, 2)));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(3, 1, 9)));
    assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(1, 1, 3)));
    let (learner, joint) = (members(&[&[1]], 2), members(&[&[1], &[1, 2]], 3));
    let found = log.try_get_log_entries(..).await.unwrap();
    let found = found.into_iter().map(|Entry { log_id, payload }| match payload {
        EntryPayload::Blank => (log_id, None, None),
        EntryPayload::Membership(members) => (log_id, Some(members), None),
        EntryPayload::Normal(data) => {
            (log_id, None, Some(Command::decode(data.encoded()).unwrap().by))
        }
    });
    // The first entry 9 was truncated.
    let expected = [
        (id(1, 1, 4), Some(learner.clone()), None),
        (id(1, 1, 5), None, Some("create b".to_owned())),
        (id(2, 2, 6), None, None),
        (id(2, 2, 7), Some(joint.clone()), None),
        (id(2, 2, 8), None, Some("rotate a".to_owned())),
        (id(3, 1, 9), None, None),
        (id(3, 1, 10), None, Some("create c".to_owned())),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let meta = machine.get_current_snapshot().await.unwrap().unwrap().meta;
    assert_eq!(meta.last_log_id, Some(id(1, 1, 5)));
    assert_eq!(meta.last_membership, StoredMembership::new(Some(id(1, 1, 4)), learner));
    let joint = StoredMembership::new(Some(id(2, 2, 7)), joint);
    assert_eq!(machine.applied_state().await.unwrap(), (Some(id(3, 1, 9)), joint.clone()));
    assert_secrets(machine.replica(), &[("a", "a2"), ("b", "b1")]).await;

    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    log.purge(id(2, 2, 8)).await.unwrap();
    let disk = write_on(&disk, (log, machine), id(4, 2, 11)).await;

    let (mut log, mut machine) = start(&disk).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(5, 3)));
    assert_eq!(machine.applied_state().await.unwrap(), (Some(id(4, 2, 11)), joint));
    let all = &[("a", "a2"), ("b", "b1"), ("c", "c1"), ("d", "later")];
    assert_secrets(machine.replica(), all).await;
    assert_eq!(created(&disk), 4);
}

#[tokio::test]
async fn a_node_that_was_restored_from_a_backup_opens_and_continues() {
    let disk = unpack("964e6d2f", "restored");
    let (mut log, mut machine) = start(&disk).await;
    let at = Some(id(1, 1, 9));
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(1, 1)));
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, at);
    let alone = StoredMembership::new(at, members(&[&[1]], 1));
    assert_eq!(machine.applied_state().await.unwrap(), (at, alone));
    assert_eq!(machine.replica().view().incarnation().number(), 1);
    assert_secrets(machine.replica(), &[("a", "a2"), ("b", "b1")]).await;

    let (_, machine) = start(&write_on(&disk, (log, machine), id(2, 1, 10)).await).await;
    assert_secrets(machine.replica(), &[("a", "a2"), ("b", "b1"), ("d", "later")]).await;
}
