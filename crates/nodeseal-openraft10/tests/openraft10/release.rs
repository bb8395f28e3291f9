//! Opens what release 964e6d2f stored. `tests/data/964e6d2f/README.md` describes the fixtures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal_openraft10::{EntryData, LogStore};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log_id;
use openraft::type_config::alias::{EntryOf, StoredMembershipOf};
use openraft::{
    BasicNode, Membership, RaftLogReader, RaftSnapshotBuilder, RaftTypeConfig, StorageHelper, Vote,
};

use crate::fixture::unpack;
use crate::support::machine::{App, Machine, Several, Single, Value};

fn members(configs: &[&[u64]], nodes: u64) -> Membership<u64, BasicNode> {
    let configs = configs.iter().map(|voters| BTreeSet::from_iter(voters.iter().copied()));
    let nodes = (1..=nodes).map(|node| (node, BasicNode::new(format!("node-{node}"))));
    Membership::new(configs.collect(), BTreeMap::from_iter(nodes)).unwrap()
}

fn value(text: &str) -> Value {
    Value(text.to_owned())
}

/// Opens a node's storage as openraft does, which applies the committed entries after the snapshot.
async fn start<C: App>(disk: &SimFs) -> (LogStore<C>, Machine<C>) {
    let mut log = LogStore::new(nodeseal_testkit::open(Arc::new(disk.clone()))).unwrap();
    let mut machine = Machine::new(log.snapshots()).await.unwrap();
    StorageHelper::new(&mut log, &mut machine).get_initial_state().await.unwrap();
    (log, machine)
}

async fn opens_and_continues<C>(name: &str)
where
    C: App<Term = u64, Vote = Vote<<C as RaftTypeConfig>::LeaderId>>,
    C: RaftTypeConfig<Membership = Membership<u64, BasicNode>>,
{
    let (disk, id) = (unpack("964e6d2f", name), log_id::<C>);
    let (mut log, mut machine) = start::<C>(&disk).await;
    let mut reader = log.get_log_reader().await;
    assert_eq!(reader.read_vote().await.unwrap(), Some(Vote::new(4, 2)));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(3, 1, 9)));
    assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(1, 1, 3)));
    let (learner, joint) = (members(&[&[1]], 2), members(&[&[1], &[1, 2]], 3));
    let found = reader.try_get_log_entries(..).await.unwrap().into_iter();
    let found = found.map(|entry| (entry.log_id(), entry.get_membership(), entry.into_data()));
    // The first entry 9 was truncated.
    let expected = [
        (id(1, 1, 4), Some(learner.clone()), None),
        (id(1, 1, 5), None, Some(value("b"))),
        (id(2, 2, 6), None, None),
        (id(2, 2, 7), Some(joint.clone()), None),
        (id(2, 2, 8), None, Some(value("c"))),
        (id(3, 1, 9), None, None),
        (id(3, 1, 10), None, Some(value("d"))),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let meta = machine.get_current_snapshot().await.unwrap().unwrap().meta;
    assert_eq!(meta.last_log_id, Some(id(1, 1, 5)));
    assert_eq!(meta.last_membership, StoredMembershipOf::<C>::new(Some(id(1, 1, 4)), learner));
    assert_eq!(machine.order(), ["a", "b", "c"].map(value));

    machine.build_snapshot().await.unwrap();
    log.purge(id(2, 2, 8)).await.unwrap();
    log.blocking_append([EntryOf::<C>::new_normal(id(4, 2, 11), value("e"))]).await.unwrap();
    log.save_committed(Some(id(4, 2, 11))).await.unwrap();
    log.save_vote(&Vote::new(5, 3)).await.unwrap();

    let (mut log, mut machine) = start::<C>(&disk.after_kill()).await;
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), Some(Vote::new(5, 3)));
    let joint = StoredMembershipOf::<C>::new(Some(id(2, 2, 7)), joint);
    assert_eq!(machine.applied_state().await.unwrap(), (Some(id(4, 2, 11)), joint));
    assert_eq!(machine.order(), ["a", "b", "c", "d", "e"].map(value));
}

#[tokio::test]
async fn a_node_with_several_leaders_in_a_term_opens_and_continues() {
    opens_and_continues::<Several>("several-leaders").await;
}

#[tokio::test]
async fn a_node_with_a_single_leader_in_a_term_opens_and_continues() {
    opens_and_continues::<Single>("single-leader").await;
}
