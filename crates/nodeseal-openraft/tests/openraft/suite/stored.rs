//! Tests that openraft writes nodeseal-raft's encoding, and reads what another engine wrote in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use nodeseal::Store;
use nodeseal::fs::SimFs;
use nodeseal_openraft::{LogStore, era};
use nodeseal_raft::format::{self, LeaderId, Payload};
use nodeseal_raft::{Log, Transfer};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{
    BasicNode, CommittedLeaderId, Entry, EntryPayload, LogId, Membership, RaftLogReader,
    SnapshotMeta, StoredMembership, Vote,
};

use crate::support::machine::{Types, Value};

type Stored = format::Entry<u64, BasicNode, Value>;

fn id(term: u64, node: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, node), index)
}

const fn stored_id(term: u64, node: u64, index: u64) -> format::LogId<u64> {
    format::LogId { leader: LeaderId { term, node: Some(node) }, index }
}

fn configs() -> Vec<BTreeSet<u64>> {
    vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])]
}

fn nodes() -> BTreeMap<u64, BasicNode> {
    (1..=4).map(|id| (id, BasicNode::new(format!("node{id}:1")))).collect()
}

/// Returns the same entries, as openraft has them and as they are stored.
fn entries() -> (Vec<Entry<Types>>, Vec<Stored>) {
    let members = Membership::new(configs(), nodes());
    let stored_members = format::Membership { configs: configs(), nodes: nodes() };
    let payloads = [
        (EntryPayload::Blank, Payload::Blank),
        (EntryPayload::Membership(members), Payload::Membership(stored_members)),
        (EntryPayload::Normal(Value("v".into())), Payload::Normal(Value("v".into()))),
    ];
    let both = payloads.into_iter().zip(0..).map(|((payload, stored), index)| {
        let entry = Entry { log_id: id(5, 2, index), payload };
        (entry, Stored { id: stored_id(5, 2, index), payload: stored })
    });
    both.unzip()
}

fn metas(id_of: &str) -> (SnapshotMeta<u64, BasicNode>, format::SnapshotMeta<u64, BasicNode>) {
    let last_membership =
        StoredMembership::new(Some(id(5, 2, 1)), Membership::new(configs(), nodes()));
    let (last_log_id, snapshot_id) = (Some(id(5, 2, 1)), id_of.to_owned());
    let stored = format::SnapshotMeta {
        last: Some(stored_id(5, 2, 1)),
        membership_at: Some(stored_id(5, 2, 1)),
        membership: format::Membership { configs: configs(), nodes: nodes() },
        id: id_of.to_owned(),
    };
    (SnapshotMeta { last_log_id, last_membership, snapshot_id }, stored)
}

fn stored_vote(committed: bool) -> format::Vote<u64> {
    format::Vote { leader: LeaderId { term: 6, node: Some(3) }, committed }
}

fn open() -> (SimFs, Store) {
    let disk = SimFs::new();
    let store = nodeseal_testkit::open(Arc::new(disk.clone()));
    (disk, store)
}

fn again(disk: &SimFs) -> Store {
    nodeseal_testkit::open(Arc::new(disk.after_kill()))
}

async fn content(data: Transfer) -> String {
    data.load(|reader| std::io::read_to_string(reader)).await.unwrap()
}

#[tokio::test]
async fn what_openraft_writes_belongs_to_no_engine() {
    let (disk, store) = open();
    let mut log = LogStore::<Types>::new(store).unwrap();
    let (written, stored) = entries();
    log.blocking_append(written).await.unwrap();
    log.save_committed(Some(id(5, 2, 1))).await.unwrap();
    log.save_vote(&Vote::new_committed(6, 3)).await.unwrap();
    let (meta, stored_meta) = metas("name");
    log.snapshots().build::<Types>(meta, |out| out.write_all(b"state")).await.unwrap();

    let log = Log::<u64>::new(again(&disk)).unwrap();
    assert_eq!(log.read::<BasicNode, Value>(..).await.unwrap(), stored);
    assert_eq!(log.committed().unwrap(), Some(stored_id(5, 2, 1)));
    assert_eq!(log.vote().unwrap(), Some(stored_vote(false)));
    let snapshot = log.snapshots().current().await.unwrap().unwrap();
    assert_eq!(snapshot.meta, stored_meta);
    assert_eq!(content(snapshot.data).await, "state");
}

#[tokio::test]
async fn openraft_reads_what_another_engine_wrote() {
    let (disk, store) = open();
    let log = Log::<u64>::new(store).unwrap();
    let (expected, written) = entries();
    log.append(written, |_| ()).await.unwrap();
    log.save_committed(Some(stored_id(5, 2, 1))).await.unwrap();
    log.save_vote(stored_vote(true)).await.unwrap();
    // openraft 0.10 has no names for snapshots.
    let (_, meta) = metas("");
    log.snapshots().build(&meta, |out| out.write_all(b"state")).await.unwrap();

    let mut log = LogStore::<Types>::new(again(&disk)).unwrap();
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), expected);
    assert_eq!(log.read_committed().await.unwrap(), Some(id(5, 2, 1)));
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(6, 3)));
    let snapshot = log.snapshots().current::<Types>().await.unwrap().unwrap();
    assert_eq!(snapshot.meta, metas(&id(5, 2, 1).to_string()).0);
}

#[test]
fn an_era_is_the_same_through_every_engine() {
    let leader = CommittedLeaderId::new(5, 2);
    assert_eq!(era::<Types>(&leader).unwrap(), stored_id(5, 2, 0).leader.era().unwrap());
}

#[tokio::test]
async fn a_deposed_leaders_reader_gets_none_of_the_new_leaders_entries() {
    let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
    let mut log = LogStore::<Types>::new(store).unwrap();
    let blank =
        |term| move |index| Entry { log_id: id(term, term, index), payload: EntryPayload::Blank };
    log.blocking_append((0..20).map(blank(1))).await.unwrap();
    let mut deposed = log.get_log_reader().await;
    assert_eq!(deposed.limited_get_log_entries(11, 20).await.unwrap().len(), 9);
    log.truncate(id(1, 1, 10)).await.unwrap();
    log.blocking_append((10..20).map(blank(2))).await.unwrap();
    assert!(deposed.limited_get_log_entries(11, 20).await.unwrap().is_empty());
    let mut reelected = log.get_log_reader().await;
    assert_eq!(reelected.limited_get_log_entries(11, 20).await.unwrap().len(), 9);
}
