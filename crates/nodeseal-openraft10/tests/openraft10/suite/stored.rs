//! Conversion of openraft's types, for both kinds of leader ids.

use std::io::ErrorKind;
use std::sync::Arc;

use nodeseal::Store;
use nodeseal::fs::SimFs;
use nodeseal_openraft10::{LogStore, era};
use nodeseal_raft::Log;
use nodeseal_raft::format::{self, LeaderId, Payload};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log_id;
use openraft::type_config::alias::EntryOf;
use openraft::{BasicNode, RaftLogReader, Vote};

use crate::support::machine::{App, Several, Single, Value};

type Stored = format::Entry<u64, BasicNode, Value>;

fn open() -> (SimFs, Store) {
    let disk = SimFs::new();
    let store = nodeseal_testkit::open(Arc::new(disk.clone()));
    (disk, store)
}

fn again(disk: &SimFs) -> Store {
    nodeseal_testkit::open(Arc::new(disk.after_kill()))
}

/// Writes an entry and votes; they are stored with the node that openraft 0.9 has in their ids.
async fn writes<C: App<Term = u64, Vote = Vote<<C as openraft::RaftTypeConfig>::LeaderId>>>(
    node: Option<u64>,
) -> SimFs {
    let (disk, store) = open();
    let mut log = LogStore::<C>::new(store).unwrap();
    let id = log_id::<C>(5, 2, 0);
    let leader = LeaderId { term: 5, node };
    assert_eq!(era::<C>(&id.leader_id).unwrap(), leader.era().unwrap());
    let value = Value("v".into());
    log.blocking_append([EntryOf::<C>::new_normal(id.clone(), value.clone())]).await.unwrap();
    log.save_committed(Some(id.clone())).await.unwrap();
    log.save_vote(&Vote::new_committed(6, 3)).await.unwrap();
    assert!(log.get_log_reader().await.read_vote().await.unwrap().unwrap().is_committed());

    let log = Log::<u64>::new(again(&disk)).unwrap();
    let stored_id = format::LogId { leader, index: 0 };
    let stored = Stored { id: stored_id.clone(), payload: Payload::Normal(value) };
    assert_eq!(log.read::<BasicNode, Value>(..).await.unwrap(), [stored]);
    assert_eq!(log.committed().unwrap(), Some(stored_id));
    let leader = LeaderId { term: 6, node: Some(3) };
    assert_eq!(log.vote().unwrap(), Some(format::Vote { leader, committed: false }));

    let mut log = LogStore::<C>::new(again(&disk)).unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(id));
    let vote = log.get_log_reader().await.read_vote().await.unwrap();
    assert_eq!(vote, Some(Vote::new(6, 3)), "a vote of before a restart counts as not granted");
    disk
}

#[tokio::test]
async fn leaders_are_stored_as_openraft_09_has_them() {
    let several = writes::<Several>(Some(2)).await;
    let single = writes::<Single>(None).await;

    // The kind cannot be changed.
    let mut log = LogStore::<Single>::new(again(&several)).unwrap();
    assert_eq!(log.get_log_state().await.unwrap_err().kind(), ErrorKind::InvalidData);
    let mut log = LogStore::<Several>::new(again(&single)).unwrap();
    assert_eq!(log.get_log_state().await.unwrap_err().kind(), ErrorKind::InvalidData);
}
