//! Snapshots: received in pieces as openraft sends them, and of any membership.

mod metadata;
mod pieces;
mod rejoin;

use std::io::Read;
use std::sync::Arc;

use crate::support::machine::Types;
use nodeseal::Store;
use nodeseal::fs::SimFs;
use nodeseal_openraft::{LogStore, SnapshotData};
use openraft::storage::Snapshot;

fn on(disk: &SimFs) -> (LogStore<Types>, Store) {
    let store = nodeseal_testkit::open(Arc::new(disk.clone()));
    (LogStore::new(store.clone()).unwrap(), store)
}

async fn content(data: SnapshotData) -> Vec<u8> {
    let read = data.load(|reader| {
        let mut content = Vec::new();
        reader.read_to_end(&mut content).map(|_| content)
    });
    read.await.unwrap()
}

/// Returns a snapshot's last index and its content.
async fn told(snapshot: Snapshot<Types>) -> (u64, Vec<u8>) {
    (snapshot.meta.last_log_id.unwrap().index, content(*snapshot.snapshot).await)
}

/// Bytes that do not repeat.
fn state(seed: u64, len: usize) -> Vec<u8> {
    let mut random = nodeseal_testkit::Random::new(seed);
    (0..len).map(|_| u8::try_from(random.below(256)).unwrap()).collect()
}
