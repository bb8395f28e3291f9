//! The log, votes and snapshots of an engine, on disks that fail and are slow.

mod binding;
mod builds;
mod holes;
mod older;
pub mod order;
mod pieces;
mod reading;
mod recent;
mod reopening;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, Read};
use std::sync::Arc;

use futures_channel::oneshot;
use nodeseal::Store;
use nodeseal::fs::SimFs;
use nodeseal_raft::format::{self, LeaderId, LogId, Membership, Payload};
use nodeseal_raft::{Log, Settings, Transfer};

type Entry = format::Entry<u64, String, String>;
type Meta = format::SnapshotMeta<u64, String>;
type Snapshot = nodeseal_raft::Snapshot<u64, String>;

fn on(disk: &SimFs) -> (Log<u64>, Store) {
    with(disk, Settings::new())
}

fn with(disk: &SimFs, settings: Settings) -> (Log<u64>, Store) {
    let store = nodeseal_testkit::open(Arc::new(disk.clone()));
    (Log::with(store.clone(), settings).unwrap(), store)
}

/// Returns the id of an entry of node 1.
fn id(term: u64, index: u64) -> LogId<u64> {
    LogId { leader: LeaderId { term, node: Some(1) }, index }
}

fn entry(index: u64) -> Entry {
    Entry { id: id(1, index), payload: Payload::Blank }
}

/// Returns the metadata of a snapshot that covers the entries up to `index`.
fn meta(index: u64) -> Meta {
    let membership = Membership { configs: Vec::new(), nodes: BTreeMap::new() };
    Meta { last: Some(id(1, index)), membership_at: None, membership, id: index.to_string() }
}

/// Appends entries and waits until they are acknowledged.
async fn append(log: &Log<u64>, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
    let (durable, told) = oneshot::channel();
    log.append(entries, |result| drop(durable.send(result))).await?;
    told.await.unwrap()
}

/// Ends a snapshot that was received.
async fn end(data: &mut Transfer) -> io::Result<()> {
    poll_fn(|context| data.poll_shutdown(context)).await
}

async fn content(data: Transfer) -> Vec<u8> {
    let read = data.load(|reader| {
        let mut content = Vec::new();
        reader.read_to_end(&mut content).map(|_| content)
    });
    read.await.unwrap()
}

/// Returns a snapshot's last index and its content.
async fn told(snapshot: Snapshot) -> (u64, Vec<u8>) {
    (snapshot.meta.last.unwrap().index, content(snapshot.data).await)
}

/// Bytes that do not repeat.
fn state(seed: u64, len: usize) -> Vec<u8> {
    let mut random = nodeseal_testkit::Random::new(seed);
    (0..len).map(|_| u8::try_from(random.below(256)).unwrap()).collect()
}
