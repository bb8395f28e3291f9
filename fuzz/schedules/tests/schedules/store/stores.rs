//! Several stores of one keyring, and stores that are opened or closed while it is in use.

use core::num::NonZeroUsize;
use core::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc;
use std::thread;

use nodeseal::fs::Loss;
use nodeseal::store::RotationStep;
use nodeseal::{Error, Misuse, Reason, Result, Store};

use super::{ENTRIES, Node, check, entry, last_of, options};
use crate::{at, below, explore, one_of, together, unlock};

fn create_other(node: &Node) -> Store {
    let other = Store::create(at(&node.disk, "/other"), node.store.keyring(), options("other"));
    other.inspect(|other| other.apply(entry(1)).unwrap()).unwrap()
}

fn open_other(node: &Node) -> Result<Store> {
    let options = options("other").verify(|_| ()).threads(NonZeroUsize::new(2).unwrap());
    Store::open(at(&node.disk, "/other"), node.store.keyring(), options)
}

/// Checks both stores as a power cut would leave them now.
fn cut_power(node: &Node) {
    let promised = node.acknowledged.load(SeqCst);
    let disk = node.disk.after_power_cut(one_of(Loss::ALL), below(1000));
    let keyring = unlock(&disk, &node.key);
    for (dir, name, promised) in [("/raft", "raft", promised), ("/other", "other", 1)] {
        let store = Store::open(at(&disk, dir), &keyring, options(name)).unwrap();
        assert!(last_of(&store).unwrap() >= promised);
    }
}

/// Rotates `store`, and shows `other` to its sweeps.
fn rotate(node: &Node, store: &Store, other: &Store) {
    let _ = store.keyring().rotate_dek(one_of(&[Reason::Requested, Reason::Leaked])).unwrap();
    let shown = other.clone();
    let mut rotation = store.rotation().budget(600).also(move |sweep| shown.show(sweep));
    // It may wait for a rotation of the other store that has ended already.
    for _ in 0..20 {
        match rotation.step().unwrap() {
            RotationStep::Done => return,
            RotationStep::Waiting => thread::yield_now(),
            RotationStep::Dropped => cut_power(node),
            _ => {}
        }
    }
}

#[test]
fn two_stores_rotate_and_show_each_other() {
    explore(|| {
        let node = Node::new();
        let other = create_other(&node);
        let threads: [fn(&(Node, Store)); 3] = [
            |(node, other)| rotate(node, &node.store, other),
            |(node, other)| rotate(node, other, &node.store),
            |(node, _)| node.compact(),
        ];
        cut_power(&together((node, other), &threads).0);
    });
}

#[test]
fn a_store_opens_beside_a_leak() {
    fn leak(node: &Node) {
        (0..below(100)).for_each(|_| thread::yield_now());
        match node.store.keyring().rotate_dek(Reason::Leaked) {
            Err(Error::Misuse(Misuse::Unfenced(_))) => {}
            rotated => drop(rotated.unwrap()),
        }
    }
    fn open(node: &Node) {
        let other = open_other(node).unwrap();
        (2..=3).for_each(|index| other.apply(entry(index)).unwrap());
    }
    fn cut_power_later(node: &Node) {
        (0..below(500)).for_each(|_| thread::yield_now());
        cut_power(node);
    }
    explore(|| {
        let node = Node::new();
        drop(create_other(&node));
        cut_power(&together(node, &[open, leak, leak, cut_power_later]));
    });
}

#[test]
fn a_dropped_store_opens_again_beside_a_change_of_keys() {
    fn reopen(node: &Node) {
        drop(create_other(node));
        open_other(node).unwrap();
    }
    fn attach(node: &Node) {
        (0..below(200)).for_each(|_| thread::yield_now());
        node.store.keyring().attach("tls", b"a key").unwrap();
    }
    explore(|| drop(together(Node::new(), &[reopen, attach])));
}

#[test]
fn a_dropped_change_is_durable_with_the_next() {
    fn queue(node: &Node) {
        let (sender, done) = mpsc::channel();
        (1..=3).for_each(|n| drop(node.store.queue(entry(ENTRIES + n))));
        node.store.run(move |store| {
            let queued = store.queue_with(|store| Ok(entry(store.state().last.index + 1)));
            queued.then(move |result| sender.send(result).unwrap());
        });
        done.recv().unwrap().unwrap();
        node.acknowledged.store(ENTRIES + 4, SeqCst);
    }
    check(&[queue, Node::rotate, Node::cut_power_later]);
}

#[test]
fn a_read_only_store_reads_or_is_busy() {
    fn read(node: &Node) {
        (0..below(300)).for_each(|_| thread::yield_now());
        let promised = node.acknowledged.load(SeqCst);
        let options = options("raft").read_only();
        let store = Store::open(at(&node.disk, "/raft"), node.store.keyring(), options);
        match store.and_then(|store| last_of(&store)) {
            Err(Error::Busy(_)) => {}
            last => assert!(last.unwrap() >= promised),
        }
    }
    check(&[read, Node::write, Node::compact, Node::rotate]);
}
