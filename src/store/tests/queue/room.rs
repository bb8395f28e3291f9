//! Writers that wait for room on a stalled disk.

use std::sync::atomic::AtomicUsize;

use super::*;

#[derive(Default)]
struct Wakeups(AtomicUsize);

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Wakeups {
    fn poll(self: &Arc<Self>, room: &mut Room<'_>) -> Poll<Result<()>> {
        pin!(room).poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))))
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

/// Queues changes after entry 1 for as long as there is room.
fn fill(store: &Store, make: impl Fn(u64) -> Change) -> Vec<Queued> {
    let has_room = |_: &u64| Arc::<Wakeups>::default().poll(&mut store.room()).is_ready();
    (2..5000).take_while(has_room).map(|index| store.queue(make(index))).collect()
}

fn depth(store: &Store) -> (u64, u64) {
    let stats = store.stats();
    (stats.queued_changes, stats.queued_bytes)
}

#[test]
fn a_stalled_disk_holds_writers_back_until_it_continues() {
    let (door, _, store, first) = at_the_door(|| Ok(()));
    let queued = fill(&store, |_| Change::new());
    assert_eq!((queued.len(), depth(&store).0), (4095, 4096));

    let [earlier, waiting, gone] = [(); 3].map(|()| Arc::<Wakeups>::default());
    let mut room = store.room();
    assert!(earlier.poll(&mut room).is_pending() && waiting.poll(&mut room).is_pending());
    assert!(gone.poll(&mut store.room()).is_pending());
    // Neither a waiter that gave up nor a replaced waker is kept.
    assert_eq!([&earlier, &gone].map(Arc::strong_count), [1, 1]);
    let other = store.clone();
    let blocked = thread::spawn(move || other.room().wait().map(|()| depth(&other).0));

    door.open();
    first.wait().unwrap();
    queued.into_iter().for_each(|queued| queued.wait().unwrap());
    assert_eq!(waiting.count(), 1);
    assert!(matches!(waiting.poll(&mut room), Poll::Ready(Ok(()))));
    assert!(returns("the wait", || blocked.join()).unwrap().unwrap() < 4096);
    assert_eq!(depth(&store), (0, 0));
}

#[test]
fn entries_votes_and_metadata_fill_the_queue_by_their_size() {
    let large = vec![7; 4 << 20];
    let (door, _, store, first) = at_the_door(|| Ok(()));
    // The changes below are invalid. This keeps them in the queue.
    let (release, released) = channel();
    let busy = store.queue_with(move |_| {
        released.recv().unwrap();
        Ok(Change::new())
    });
    let queued = fill(&store, |index| {
        let mut change = Change::new();
        match index {
            2 => _ = change.vote(&large),
            3 => _ = change.put_meta("name", &large),
            _ => change.push(id(2 * index, 1), |out| out.extend_from_slice(&large)).unwrap(),
        }
        change
    });
    assert_eq!((queued.len(), depth(&store).1 >> 20), (4, 16));
    release.send(()).unwrap();
    assert!(queued.into_iter().all(|queued| queued.wait().is_err()));
    // A refused change makes room, although the disk still stalls.
    assert_eq!(depth(&store).0, 2);
    store.room().wait().unwrap();
    door.open();
    first.wait().and(busy.wait()).unwrap();
}

#[test]
fn a_failure_ends_the_wait_for_room_while_the_disk_still_stalls() {
    let (door, disk, store, _first) = at_the_door(|| Ok(()));
    let queued = fill(&store, |_| Change::new());
    block_on(queued.last().unwrap().written()).unwrap();
    let (waiting, mut room) = (Arc::<Wakeups>::default(), store.room());
    assert!(waiting.poll(&mut room).is_pending());
    let other = store.clone();
    let blocked = thread::spawn(move || other.room().wait());

    disk.fail_at(0, io::ErrorKind::Other);
    store.write(entries(2..=2, 1)).unwrap_err();
    assert_eq!((waiting.count(), depth(&store).0), (1, 4096));
    assert!(matches!(waiting.poll(&mut room), Poll::Ready(Err(Error::Poisoned))));
    assert!(matches!(returns("the wait", || blocked.join()).unwrap(), Err(Error::Poisoned)));
    door.open();
}
