//! Tests that queued changes are merged in order and that each gets its own result.

use std::pin::pin;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use nodeseal_testkit::sample::extent;

use super::faulty::{FULL, Faulty};
use super::gate::{Door, Gate, returns};
use super::*;
use crate::fs::Loss;

mod room;

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        thread::park();
    }
}

/// A store whose syncs wait at a door, and then end as `end` says; the entry 1 waits there.
fn at_the_door(end: fn() -> io::Result<()>) -> (Arc<Door>, SimFs, Store, Queued) {
    let (disk, door) = (SimFs::new(), Arc::new(Door::default()));
    let shut = Arc::new(AtomicBool::new(false));
    let gate = {
        let (door, shut) = (Arc::clone(&door), Arc::clone(&shut));
        Gate::new(&disk, move |_| {
            if !shut.load(Ordering::SeqCst) {
                return Ok(());
            }
            door.pass();
            end()
        })
    };
    let keyring = new_keyring(&disk);
    let options = options().segment_size(8 << 20);
    let store = Store::create(gate.place(), &keyring, options).unwrap();
    shut.store(true, Ordering::SeqCst);
    let first = store.queue(entries(1..=1, 1));
    door.knocked();
    (door, disk, store, first)
}

#[test]
fn what_comes_during_a_sync_is_written_meanwhile_and_shares_the_next() {
    let (door, disk, store, first) = at_the_door(|| Ok(()));
    let before = store.stats();
    // The next write waits until all are queued.
    let (come, coming) = channel();
    let (enter, entered) = channel();
    let waits = store.queue_with(move |_| {
        enter.send(()).unwrap();
        coming.recv().unwrap();
        Ok(Change::new())
    });
    // Otherwise the writer could take some of the following changes along with this one.
    entered.recv().unwrap();
    let mut queued: Vec<_> = (2..=65).map(|n| store.queue(entries(n..=n, 1))).collect();
    let last = queued.last_mut().unwrap();
    returns("what needs no sync", {
        let written = core::mem::replace(last, store.queue(change(|change| change.vote(b"v"))));
        come.send(()).unwrap();
        move || block_on(written.written()).unwrap()
    });
    // While the first sync still runs.
    assert_eq!(all(&store).unwrap(), ids(1..=65, 1));
    door.open();
    first.wait().unwrap();
    waits.wait().unwrap();
    queued.into_iter().for_each(|queued| queued.wait().unwrap());
    let after = store.stats();
    // The one that waited, and all others together.
    assert_eq!(after.changes - before.changes, 2, "{before:?} {after:?}");
    assert!(after.fsyncs - before.fsyncs <= 3, "{before:?} {after:?}");
    drop(store);
    let (_, store) = reopen(&disk).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=65, 1));
    assert_eq!(store.state().vote, b"v");
}

/// One bad change does not take the others with it, whether it is joined with them or not.
#[test]
fn each_change_has_its_own_error() {
    let (door, _, store, first) = at_the_door(|| Ok(()));
    let good = store.queue(entries(2..=3, 1));
    let hole = store.queue(entries(9..=9, 1));
    let long = store.queue(change(|change| change.vote(&[0; 5000])));
    let ahead = store.queue(change(|change| change.committed(id(4, 1))));
    let other = store.queue(change(|change| change.committed(id(3, 9))));
    let next = store.queue(entries(4..=4, 1));
    let panics = store.queue_with(|_| panic!("as a test does"));
    let refused = store.queue_with(|_| Err(Misuse::State("not now").into()));
    let follows = store.queue_with(|store| {
        let last = store.state().last.index;
        Ok(entries(last + 1..=last + 1, 1))
    });
    let (sender, told) = channel();
    let also = sender.clone();
    store.queue(entries(6..=6, 1)).then(move |done| {
        also.send(done).unwrap();
        panic!("as a test does");
    });
    store.queue(entries(7..=7, 1)).then(move |done| sender.send(done).unwrap());
    door.open();
    first.wait().unwrap();
    good.wait().unwrap();
    for bad in [hole, long, ahead, other, panics, refused] {
        let error = bad.wait().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Misuse, "{error}");
    }
    next.wait().unwrap();
    block_on(follows).unwrap();
    assert!(told.iter().map(Result::unwrap).count() == 2);
    assert_eq!(all(&store).unwrap(), ids(1..=7, 1));
    assert_eq!(store.state().committed, LogId::START);
}

#[test]
fn no_power_cut_takes_what_was_told_to_be_durable() {
    const PROPOSERS: u64 = 4;
    let mut last = u64::MAX;
    for cut in (0..).step_by(7) {
        let (disk, keyring, store) = fresh();
        drop(keyring);
        disk.cut_at(cut);
        let next = Mutex::new(1);
        let told: u64 = thread::scope(|scope| {
            let propose = || {
                let mut told = 0;
                for _ in 0..8 {
                    let queued = {
                        let mut next = next.lock().unwrap();
                        let index = *next;
                        *next += 1;
                        (index, store.queue(entries(index..=index, 1)))
                    };
                    if queued.1.wait().is_ok() {
                        told = queued.0;
                    }
                }
                told
            };
            let proposers: Vec<_> = (0..PROPOSERS).map(|_| scope.spawn(propose)).collect();
            proposers.into_iter().map(|one| one.join().unwrap()).max().unwrap()
        });
        drop(store);
        for (loss, up) in disk.power_cuts([cut]) {
            let (_, store) = reopen(&up).unwrap();
            let found = store.state().last.index;
            assert!(found >= told, "{cut}, {loss}: {found}, and {told} was told");
            assert_eq!(all(&store).unwrap(), ids(store.state().purged.index + 1..=found, 1));
        }
        last = told;
        if told == 8 * PROPOSERS {
            break;
        }
    }
    assert_eq!(last, 8 * PROPOSERS);
}

#[test]
fn after_a_failed_sync_all_that_is_queued_fails() {
    let (door, _disk, store, first) = at_the_door(|| Err(io::Error::other("the disk is broken")));
    let queued: Vec<_> = (2..=20).map(|n| store.queue(entries(n..=n, 1))).collect();
    door.open();
    assert!(matches!(first.wait(), Err(Error::Io { op: "sync", .. })));
    assert!(queued.into_iter().all(|queued| matches!(queued.wait(), Err(Error::Poisoned))));
    assert!(matches!(store.queue(Change::new()).wait(), Err(Error::Poisoned)));
}

#[test]
fn a_task_that_awaits_the_write_can_tell_a_full_disk() {
    let (fs, _keyring, store) = Faulty::fresh();
    fs.fill_up();
    let queued = store.queue(entries(1..=1, 1));
    let written = block_on(queued.written());
    assert!(matches!(&written, Err(Error::Stream(error)) if error.kind() == FULL), "{written:?}");
}

#[test]
fn what_nobody_waits_for_causes_no_sync() {
    let (disk, _keyring, store) = fresh();
    let before = store.stats().fsyncs;
    for n in 1..=5 {
        let (dropped, waits) = channel();
        let queued = store.queue_with(move |_| {
            waits.recv().unwrap();
            Ok(entries(n..=n, 1))
        });
        let written = queued.written();
        drop(queued);
        dropped.send(()).unwrap();
        block_on(written).unwrap();
    }
    let failed = store.queue(entries(9..=9, 1));
    let text = block_on(failed.written()).unwrap_err().to_string();
    assert!(text.ends_with(&failed.wait().unwrap_err().to_string()), "{text}");
    assert_eq!(store.stats().fsyncs, before);
    store.queue(entries(6..=6, 1)).wait().unwrap();
    drop(store);
    assert_eq!(
        all(&reopen(&disk.after_power_cut(Loss::Dropped, 0)).unwrap().1).unwrap(),
        ids(1..=6, 1)
    );
}

/// Once a change is reported as durable, the caller may close and reopen the store immediately.
#[test]
fn no_thread_keeps_a_store_open_whose_changes_are_durable() {
    let (disk, keyring, mut store) = fresh();
    drop(keyring);
    for n in 1..=extent(60, 500) {
        store.queue(entries(n..=n, 1)).wait().unwrap();
        drop(store);
        store = reopen(&disk).unwrap().1;
    }
}

/// Each panics where a thread of the store's would have to continue.
#[test]
fn a_panic_of_the_callers_keeps_no_other_from_being_told() {
    struct Panics;
    impl Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("as a test does");
        }
    }
    let (door, _, store, first) = at_the_door(|| Ok(()));
    let mut watched = pin!(store.queue(entries(2..=2, 1)));
    let mut written = pin!(watched.written());
    let waker = Waker::from(Arc::new(Panics));
    assert!(watched.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    let _ = written.as_mut().poll(&mut Context::from_waker(&waker));
    // Two tasks may wait for the same.
    let also = (watched.written(), watched.written());
    let next = store.queue(entries(3..=3, 1));
    door.open();
    first.wait().unwrap();
    next.wait().unwrap();
    store.queue(entries(4..=4, 1)).wait().unwrap();
    block_on(watched).unwrap();
    block_on(also.0).unwrap();
    block_on(also.1).unwrap();
}

/// The threads continue with what is queued, and let the store go after that.
#[test]
fn what_is_queued_is_written_after_the_last_handle() {
    let (disk, keyring, store) = fresh();
    let queued: Vec<_> = (1..=50).map(|n| store.queue(entries(n..=n, 1))).collect();
    drop((store, keyring));
    queued.into_iter().for_each(|queued| queued.wait().unwrap());
    let opened = (0..1000).find_map(|_| {
        thread::sleep(std::time::Duration::from_millis(5));
        reopen(&disk).ok()
    });
    assert_eq!(all(&opened.unwrap().1).unwrap(), ids(1..=50, 1));
}
