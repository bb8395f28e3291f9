//! A disk that stalls where the store's memory and its directory disagree. Other threads get far ahead there, which
//! few schedules let them do otherwise.

use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{io, thread};

use nodeseal::fs::{File, Fs, Lock, Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::{Reason, Store};

use super::{ENTRIES, Node, entry, last_of, options};
use crate::{at, below, explore, one_of, together, unlock};

#[derive(Debug)]
struct Stalling {
    disk: SimFs,
    /// The disk as a power cut would have left it just before each sync of the directory.
    cuts: Arc<Mutex<Vec<(Loss, SimFs)>>>,
}

fn stall() {
    (0..one_of(&[0, 30, 600])).for_each(|_| thread::yield_now());
}

impl Fs for Stalling {
    fn available(&self, dir: &Path) -> io::Result<Option<u64>> {
        self.disk.available(dir)
    }

    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        stall();
        self.disk.open_read(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path).inspect(|()| stall())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        stall();
        let loss = one_of(&[Loss::Dropped, Loss::Reordered]);
        let cut = self.disk.after_power_cut(loss, below(1000));
        self.cuts.lock().unwrap().push((loss, cut));
        self.disk.sync_dir(dir)
    }

    fn create_new(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.disk.create_new(path)
    }

    fn open_write(&self, path: &Path) -> io::Result<Box<dyn File>> {
        self.disk.open_write(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.create_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        self.disk.list(dir)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.try_lock(path)
    }
}

/// Retires the DEK for `reason`, and runs `threads`. Then opens what the power cuts have left.
fn check(reason: Reason, threads: &'static [fn(&Node)]) {
    explore(move || {
        let cuts = Arc::<Mutex<Vec<_>>>::default();
        let node = Node::at(|disk| {
            Location::on(Arc::new(Stalling { disk: disk.clone(), cuts: cuts.clone() }), "/raft")
        });
        let _ = node.store.keyring().rotate_dek(reason).unwrap();
        cuts.lock().unwrap().clear();
        let node = together(node, threads);
        for (loss, disk) in cuts.lock().unwrap().iter() {
            let store = Store::open(at(disk, "/raft"), &unlock(disk, &node.key), options("raft"));
            let store = store.unwrap_or_else(|error| panic!("{loss:?}: {error:?}"));
            assert!(last_of(&store).unwrap() >= ENTRIES);
        }
    });
}

/// Fills the last segment, then covers all but the last entry by a snapshot.
fn fill_and_compact(node: &Node) {
    node.write();
    node.compact();
}

#[test]
fn a_segment_is_rolled_while_an_exposed_one_is_replaced() {
    fn write_much(node: &Node) {
        (ENTRIES + 1..=3 * ENTRIES).for_each(|index| node.store.apply(entry(index)).unwrap());
    }
    check(Reason::Leaked, &[Node::reseal, write_much]);
}

#[test]
fn two_rotations_replace_an_exposed_segment() {
    check(Reason::Leaked, &[Node::reseal, Node::reseal]);
}

#[test]
fn a_reader_meets_a_segment_that_is_being_removed() {
    check(Reason::Requested, &[fill_and_compact, Node::read]);
}

#[test]
fn a_rotation_meets_a_segment_that_is_being_removed() {
    check(Reason::Requested, &[fill_and_compact, Node::reseal]);
}

#[test]
fn another_dek_is_retired_while_segments_are_replaced_and_removed() {
    check(Reason::Leaked, &[Node::reseal, Node::rotate, fill_and_compact]);
}
