//! Shared test helpers: a store on any disk, a state machine, a network, nodes.
#![allow(dead_code, reason = "no test needs all of it")]

pub mod machine;
pub mod network;
pub mod node;
pub mod server;

use std::time::Duration;

use openraft::{
    BasicNode, CommittedLeaderId, Entry, EntryPayload, LogId, SnapshotMeta, StoredMembership,
};

use machine::Types;

/// Returns the id of an entry of node 1 in term 1.
pub fn log_id(index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(1, 1), index)
}

pub fn entry(index: u64) -> Entry<Types> {
    Entry { log_id: log_id(index), payload: EntryPayload::Blank }
}

/// Returns the metadata of a snapshot that covers the entries up to `index`.
pub fn snapshot_meta(index: u64) -> SnapshotMeta<u64, BasicNode> {
    SnapshotMeta {
        last_log_id: Some(log_id(index)),
        last_membership: StoredMembership::default(),
        snapshot_id: index.to_string(),
    }
}

/// Waits until `what` holds.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it does not come: {what}");
}
