//! An entry is its leader's: one of the same term and index by another node does not open in its
//! place.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodeseal::Error;
use nodeseal::fs::RealFs;
use nodeseal::seal::RECORD_OVERHEAD;
use nodeseal_raft::Log;
use nodeseal_raft::format::{LeaderId, LogId, Payload};

use crate::storage::{Entry, append};

const TERM: u64 = 7;

const fn leader(node: u64) -> LeaderId<u64> {
    LeaderId { term: TERM, node: Some(node) }
}

fn entry(node: u64) -> Entry {
    Entry { id: LogId { leader: leader(node), index: 0 }, payload: Payload::Normal("v".into()) }
}

/// Returns the location of the record of a node's entry: behind index, era and the era before.
fn record(dir: &Path, node: u64) -> (PathBuf, u64) {
    let mut head = [0; 24];
    head[8..16].copy_from_slice(&leader(node).era().unwrap().get().to_le_bytes());
    for file in std::fs::read_dir(dir.join("raft")).unwrap() {
        let path = file.unwrap().path();
        let bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(head.len()).rposition(|window| window == head) {
            return (path, u64::try_from(at + head.len()).unwrap());
        }
    }
    panic!("no entry of node {node}")
}

#[tokio::test]
async fn an_entry_of_the_same_term_and_index_by_another_leader_does_not_open() {
    for (other, opens) in [(1, true), (2, false)] {
        let dir = tempfile::tempdir().unwrap();
        let store = nodeseal_testkit::open_in(Arc::new(RealFs::default()), dir.path(), 4096).1;
        let log = Log::new(store.clone()).unwrap();
        append(&log, [entry(1)]).await.unwrap();
        let (path, at) = record(dir.path(), 1);
        let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
        let len = store.entry(0).unwrap().unwrap().1.len();
        let mut first = vec![0; RECORD_OVERHEAD + len];
        file.read_exact_at(&mut first, at).unwrap();

        log.truncate(0).await.unwrap();
        append(&log, [entry(other)]).await.unwrap();
        assert_eq!(store.entry(0).unwrap().unwrap().1.len(), len, "as long as the first");
        let (_, at) = record(dir.path(), other);
        file.write_all_at(&first, at).unwrap();
        match store.entry(0) {
            Ok(Some(_)) => assert!(opens, "node {other}'s place took another's entry"),
            Err(Error::Unauthentic) => assert!(!opens),
            read => panic!("{read:?}"),
        }
    }
}
