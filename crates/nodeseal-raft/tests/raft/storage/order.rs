//! When entries can be read, and when they are acknowledged as durable.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Condvar, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, Protector, Store};
use nodeseal_raft::Log;
use nodeseal_raft::format::{LeaderId, Vote};
use nodeseal_testkit::{Hooked, Operation};

use crate::storage::{append, entry};

fn vote() -> Vote<u64> {
    Vote { leader: LeaderId { term: 3, node: Some(1) }, committed: false }
}

/// Waits until `what` holds.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it does not come: {what}");
}

/// A disk whose syncs wait while its gate is shut.
pub struct Gated {
    pub fs: Hooked,
    shut: Arc<(Mutex<bool>, Condvar)>,
}

impl Gated {
    pub fn new() -> Self {
        let shut = Arc::new((Mutex::new(false), Condvar::new()));
        let gate = Arc::clone(&shut);
        let fs = Hooked::new(move |operation| {
            if operation == Operation::Sync {
                let shut = gate.0.lock().unwrap();
                drop(gate.1.wait_while(shut, |shut| *shut).unwrap());
            }
        });
        Self { fs, shut }
    }

    pub fn set(&self, shut: bool) {
        *self.shut.0.lock().unwrap() = shut;
        self.shut.1.notify_all();
    }
}

fn new(fs: &Gated) -> Store {
    let place = |dir| Location::on(Arc::new(fs.fs.clone()), dir);
    let me = Identity::new("prod", "m1").unwrap();
    let keyring = Keyring::create(place("/keys"), &me, Protector::none(), &[]).unwrap();
    let options = Options::new("raft").prepare_ahead(false);
    Store::create(place("/raft"), &keyring, options).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_can_be_read_at_once_and_share_the_fsync_that_they_wait_for() {
    let fs = Gated::new();
    let store = new(&fs);
    let log = Log::<u64>::new(store.clone()).unwrap();
    fs.set(true);
    let before = store.stats().fsyncs;
    let mut tasks = Vec::new();
    for index in 0..8 {
        let appending = log.clone();
        tasks.push(tokio::spawn(async move { append(&appending, [entry(index)]).await }));
        until("an entry", || store.id_at(index).is_some()).await;
        let read = log.read::<String, String>(0..=index).await.unwrap();
        assert_eq!(read.last().map(|entry| entry.id.index), Some(index));
    }
    let voter = log.clone();
    tasks.push(tokio::spawn(async move { voter.save_vote(vote()).await }));
    until("the vote", || !store.state().vote.is_empty()).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(tasks.iter().all(|task| !task.is_finished()), "said to be durable before the fsync");
    fs.set(false);
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    // The one that the first waited for, and one for all others.
    assert_eq!(store.stats().fsyncs - before, 2);
}

fn waits(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_wait_for_room_on_a_stalled_disk_and_keep_their_order() {
    let fs = Gated::new();
    let store = new(&fs);
    let log = Log::<u64>::new(store.clone()).unwrap();
    fs.set(true);
    // A caller that gives up on each append, as after a timeout.
    for index in 0..5000 {
        waits(pin!(log.append([entry(index)], drop)));
    }
    let stats = log.stats();
    assert_eq!(stats.queued_changes, 4096);
    assert!(stats.queued_bytes >= 4096);

    let mut first = pin!(append(&log, [entry(4096)]));
    let mut second = pin!(append(&log, [entry(4097)]));
    let mut gives_up = Box::pin(append(&log, [entry(4097)]));
    assert!(waits(first.as_mut()) && waits(gives_up.as_mut()) && waits(second.as_mut()));
    drop(gives_up);
    fs.set(false);
    store.queue(nodeseal::store::Change::new()).await.unwrap();
    // There is room now, but the second does not overtake the first, although the one between them has left.
    assert!(waits(second.as_mut()));
    first.await.unwrap();
    second.await.unwrap();
    assert_eq!((store.state().last.index, log.stats().queued_changes), (4097, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_fsync_that_fails_is_told_to_all_who_wait_for_it() {
    let fs = Gated::new();
    let store = new(&fs);
    let log = Log::<u64>::new(store.clone()).unwrap();
    append(&log, [entry(0)]).await.unwrap();
    // The next is the write, then the fsync.
    fs.fs.disk.fail_at(1, io::ErrorKind::Other);
    assert!(append(&log, [entry(1)]).await.is_err());
    assert!(log.save_vote(vote()).await.is_err());
    assert!(matches!(store.apply(nodeseal::store::Change::new()), Err(Error::Poisoned)));
}
