//! The store's locks: appends, syncs, reads, snapshots and rotations, with faults and power cuts.

mod follower;
mod stalls;
mod stores;

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::io::{Read, Write};
use std::sync::Mutex;
use std::thread;

use nodeseal::fs::{Fault, Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, RotationStep};
use nodeseal::{Error, Misuse, Reason, Result, Store, UnlockKey};

use crate::{at, below, explore, locked, one_of, together, unlock};

/// The number of entries that a proposer appends, and that the log starts with. Four fill a segment.
const ENTRIES: u64 = 4;

/// A node, and the promises that its store has made. The atomics are no scheduling points.
struct Node {
    disk: SimFs,
    key: UnlockKey,
    store: Store,
    /// The last index that was proposed. As in an engine, proposers write in order and wait apart.
    proposed: Mutex<u64>,
    acknowledged: AtomicU64,
    /// A fault was injected, so calls may fail.
    faulty: AtomicBool,
}

fn options(name: &str) -> Options<'_> {
    Options::new(name).segment_size(2048)
}

fn id(index: u64) -> LogId {
    LogId::new(index, Era::term(1))
}

fn payload(index: u64) -> Vec<u8> {
    index.to_le_bytes().repeat(32)
}

fn entry(index: u64) -> Change {
    let mut change = Change::new();
    change.push(id(index), |out| out.extend_from_slice(&payload(index))).unwrap();
    change
}

/// Reads a snapshot and the entries after it, and returns the last index that they cover.
fn last_of(store: &Store) -> Result<u64> {
    let mut entries = Vec::new();
    store.read(.., |id, plaintext| {
        assert_eq!(plaintext, payload(id.index));
        entries.push(id.index);
        Ok::<_, Error>(())
    })?;
    let mut last = 0;
    if let Some(mut snapshot) = store.snapshot()? {
        let mut content = Vec::new();
        snapshot.read_to_end(&mut content).map_err(Error::Stream)?;
        last = snapshot.info().at.index;
        assert_eq!(content, payload(last));
    }
    for index in entries {
        assert!(index <= last + 1, "entry {} is missing", last + 1);
        last = last.max(index);
    }
    Ok(last)
}

impl Node {
    fn new() -> Self {
        Self::at(|disk| at(disk, "/raft"))
    }

    fn at(location: impl FnOnce(&SimFs) -> Location) -> Self {
        let (disk, key, keyring) = locked();
        let store = Store::create(location(&disk), &keyring, options("raft")).unwrap();
        (1..=ENTRIES).for_each(|index| store.apply(entry(index)).unwrap());
        let (proposed, acknowledged) = (Mutex::new(ENTRIES), ENTRIES.into());
        Self { disk, key, store, proposed, acknowledged, faulty: false.into() }
    }

    /// Returns a result's value. An error fails the test, unless a fault explains it.
    #[track_caller]
    fn ok<T>(&self, result: Result<T>) -> Option<T> {
        match result {
            Err(error) if !self.faulty.load(SeqCst) => panic!("{error:?}"),
            result => result.ok(),
        }
    }

    fn write(&self) {
        for _ in 0..ENTRIES {
            let mut proposed = self.proposed.lock().unwrap();
            let index = *proposed + 1;
            let Some(pending) = self.ok(self.store.write(entry(index))) else { continue };
            *proposed = index;
            drop(proposed);
            if self.ok(pending.wait()).is_some() {
                self.acknowledged.fetch_max(index, SeqCst);
            }
        }
    }

    fn queue(&self) {
        for _ in 0..ENTRIES / 2 {
            let mut proposed = self.proposed.lock().unwrap();
            let queued = [1, 2].map(|n| (*proposed + n, self.store.queue(entry(*proposed + n))));
            *proposed += 2;
            drop(proposed);
            for (index, queued) in queued {
                if self.ok(queued.wait()).is_some() {
                    self.acknowledged.fetch_max(index, SeqCst);
                }
            }
        }
    }

    fn read(&self) {
        for _ in 0..2 {
            let promised = self.acknowledged.load(SeqCst);
            match last_of(&self.store) {
                Err(Error::Compacted { .. }) => assert!(self.store.snapshot_at().is_some()),
                last => assert!(self.ok(last).is_none_or(|last| last >= promised)),
            }
        }
    }

    fn compact(&self) {
        for _ in 0..2 {
            let last = id(self.acknowledged.load(SeqCst));
            self.ok(self.store.write_snapshot().and_then(|mut writer| {
                writer.write_all(&payload(last.index)).map_err(Error::Stream)?;
                let mut change = Change::new();
                change.purge(id(last.index - 1));
                self.store.install(writer.finish(last, b"")?, change)
            }));
        }
    }

    /// Retires the active DEK, and drops it.
    fn rotate(&self) {
        let keyring = self.store.keyring();
        let reason = one_of(&[Reason::Requested, Reason::Leaked]);
        match keyring.rotate_dek(reason) {
            // Another store has appeared, and is closed.
            Err(Error::Misuse(Misuse::Unfenced(_))) => return,
            rotated => self.ok(rotated),
        };
        self.reseal();
    }

    /// Drops the DEKs that are retiring.
    fn reseal(&self) {
        let mut rotation = self.store.rotation().budget(600);
        // The scheduler fails a run that does not end.
        loop {
            match rotation.step() {
                // Another store has appeared.
                Err(Error::Misuse(Misuse::NotShown { .. })) => return,
                step => match self.ok(step) {
                    Some(RotationStep::Done) | None => return,
                    Some(RotationStep::Waiting) => thread::yield_now(),
                    Some(RotationStep::Dropped) => self.cut_power(),
                    Some(_) => {}
                },
            }
        }
    }

    fn fail(&self) {
        self.faulty.store(true, SeqCst);
        let fault = one_of(&[Fault::Broken, Fault::Full, Fault::ShortWrite, Fault::Interrupted]);
        self.disk.inject(below(60), fault);
    }

    /// Checks a copy of the disk as a power cut would leave it now.
    fn cut_power(&self) {
        let promised = self.acknowledged.load(SeqCst);
        let disk = self.disk.after_power_cut(one_of(Loss::ALL), below(1000));
        let store = Store::open(at(&disk, "/raft"), &unlock(&disk, &self.key), options("raft"));
        let last = last_of(&store.unwrap()).unwrap();
        assert!(last >= promised, "entry {promised} was acknowledged, and the log ends at {last}");
    }

    /// Like [`Node::cut_power`], after some of the others' steps.
    fn cut_power_later(&self) {
        (0..below(400)).for_each(|_| thread::yield_now());
        self.cut_power();
    }
}

fn check(threads: &'static [fn(&Node)]) {
    explore(move || together(Node::new(), threads).cut_power());
}

#[test]
fn writers_share_syncs() {
    check(&[Node::write, Node::write, Node::read, Node::cut_power_later]);
}

#[test]
fn queued_changes_share_writes() {
    check(&[Node::queue, Node::queue, Node::read, Node::cut_power_later]);
}

#[test]
fn a_failed_sync_acknowledges_nothing() {
    check(&[Node::fail, Node::write, Node::write, Node::write]);
}

#[test]
fn a_failed_sync_completes_every_queued_change() {
    check(&[Node::fail, Node::queue, Node::queue]);
}

#[test]
fn a_rotation_runs_beside_appends_and_reads() {
    check(&[Node::rotate, Node::write, Node::read, Node::cut_power_later]);
}

#[test]
fn a_rotation_runs_beside_snapshots() {
    check(&[Node::rotate, Node::compact, Node::queue, Node::read, Node::cut_power_later]);
}

#[test]
fn two_rotations_run_at_once() {
    check(&[Node::rotate, Node::rotate, Node::write, Node::compact, Node::cut_power_later]);
}

#[test]
fn a_fault_meets_a_rotation_and_snapshots() {
    check(&[Node::fail, Node::rotate, Node::compact, Node::write, Node::read]);
}

/// The key change then takes the space that the store has preallocated.
#[test]
fn a_leak_meets_a_full_disk_beside_appends() {
    fn leak(node: &Node) {
        node.faulty.store(true, SeqCst);
        node.disk.inject(below(30), Fault::Full);
        node.ok(node.store.keyring().rotate_dek(Reason::Leaked));
    }
    check(&[leak, Node::write, Node::write, Node::read, Node::cut_power_later]);
}

#[test]
fn a_rotation_keeps_the_dek_of_a_store_that_appears() {
    fn create(node: &Node) {
        let store = Store::create(at(&node.disk, "/other"), node.store.keyring(), options("other"));
        store.unwrap().apply(entry(1)).unwrap();
    }
    explore(|| {
        let Node { disk, key, .. } = together(Node::new(), &[Node::rotate, create]);
        let disk = disk.after_power_cut(Loss::Dropped, 0);
        let store = Store::open(at(&disk, "/other"), &unlock(&disk, &key), options("other"));
        assert_eq!(last_of(&store.unwrap()).unwrap(), 1);
    });
}

#[test]
fn a_store_opens_again_as_soon_as_it_is_dropped() {
    explore(|| {
        let Node { disk, store, .. } = together(Node::new(), &[Node::queue]);
        let keyring = store.keyring().clone();
        drop(store);
        let store = Store::open(at(&disk, "/raft"), &keyring, options("raft"));
        assert_eq!(last_of(&store.unwrap()).unwrap(), 2 * ENTRIES);
    });
}

/// After a start, the first seal writes the key file while it holds the store's locks.
#[test]
fn the_first_seals_reserve_their_uses_beside_changes_of_the_keys() {
    explore(|| {
        let Node { disk, key, store, proposed, acknowledged, faulty } = Node::new();
        drop(store);
        let disk = disk.after_kill();
        let store = Store::open(at(&disk, "/raft"), &unlock(&disk, &key), options("raft")).unwrap();
        let node = Node { disk, key, store, proposed, acknowledged, faulty };
        let checkpoint = |node: &Node| _ = node.store.keyring().checkpoint().unwrap();
        together(node, &[Node::write, Node::compact, Node::rotate, checkpoint]).cut_power();
    });
}
