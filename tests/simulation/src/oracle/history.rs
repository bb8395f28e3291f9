//! The rules for writes and reads.

use std::collections::{BTreeMap, BTreeSet};

use node::Id;

use crate::database::Contents;
use crate::runtime::Global;

/// A number of writes for each row.
pub type Lengths = BTreeMap<u8, usize>;

#[derive(Default)]
struct History {
    writes: u64,
    /// Where the first node has applied each write.
    positions: BTreeMap<u64, Position>,
    /// The write at each index of the log.
    log: BTreeMap<u64, u64>,
    acknowledged: Vec<Acknowledged>,
    without_reply: Vec<u64>,
    refused: Vec<u64>,
    reads: Vec<Read>,
    /// The most that any client has seen of each row.
    known: Lengths,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Position {
    index: u64,
    place: usize,
}

#[derive(Debug)]
struct Acknowledged {
    write: u64,
    row: u8,
    place: usize,
}

struct Read {
    row: u8,
    ids: Vec<u64>,
}

static HISTORY: Global<History> = Global::new();

impl History {
    fn learn(&mut self, row: u8, len: usize) {
        let known = self.known.entry(row).or_default();
        *known = len.max(*known);
    }
}

/// Returns an id that no other write has.
pub fn new_write() -> u64 {
    let mut history = HISTORY.lock();
    history.writes += 1;
    history.writes
}

pub fn applied(node: Id, write: u64, index: u64, place: usize) {
    let (mut history, here) = (HISTORY.lock(), Position { index, place });
    let first = *history.positions.entry(write).or_insert(here);
    ensure!(first == here, SameOrder, "m{node} applies write {write} at {here:?}, not {first:?}");
    let other = *history.log.entry(index).or_insert(write);
    ensure!(other == write, SameOrder, "m{node} has write {write} at index {index}, not {other}");
}

pub fn acknowledged(write: u64, row: u8, place: usize) {
    let mut history = HISTORY.lock();
    history.learn(row, place + 1);
    history.acknowledged.push(Acknowledged { write, row, place });
}

pub fn written_without_reply(write: u64) {
    HISTORY.lock().without_reply.push(write);
}

pub fn refused(write: u64) {
    HISTORY.lock().refused.push(write);
}

/// Returns `true` if the cluster has neither applied the write, nor told its client that it was not made.
pub fn was_left_open(write: u64) -> bool {
    let history = HISTORY.lock();
    !history.positions.contains_key(&write) && !history.refused.contains(&write)
}

pub fn known() -> Lengths {
    HISTORY.lock().known.clone()
}

pub fn known_len(row: u8) -> usize {
    HISTORY.lock().known.get(&row).copied().unwrap_or(0)
}

/// `least` is the row's known length when the read began.
pub fn read(node: Id, row: u8, least: usize, ids: Vec<u64>) {
    let len = ids.len();
    ensure!(len >= least, Linearizable, "m{node} returns {len} writes of a row that had {least}");
    let mut history = HISTORY.lock();
    history.learn(row, len);
    history.reads.push(Read { row, ids });
}

pub fn ids_of(contents: &Contents, row: u8) -> &[u64] {
    contents.get(&row).map_or(&[], Vec::as_slice)
}

pub fn are_distinct(ids: &[u64]) -> bool {
    BTreeSet::from_iter(ids).len() == ids.len()
}

/// Compares all that clients were told with the final state.
pub fn check(end: &Contents) {
    let mut applied = BTreeSet::new();
    for write in end.values().flatten() {
        ensure!(applied.insert(write), SameOrder, "write {write} was applied twice");
    }
    let history = HISTORY.lock();
    for it in &history.acknowledged {
        ensure!(ids_of(end, it.row).get(it.place) == Some(&it.write), Durable, "{it:?} is lost");
    }
    for write in &history.without_reply {
        ensure!(applied.contains(write), Durable, "write {write} was said to be written");
    }
    for write in &history.refused {
        ensure!(!applied.contains(write), Durable, "write {write} was refused, but applied");
    }
    for Read { row, ids } in &history.reads {
        ensure!(ids_of(end, *row).starts_with(ids), Linearizable, "row {row} was read as {ids:?}");
    }
}
