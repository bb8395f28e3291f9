//! The time of the last loss, which decides whether a backup is kept.

use super::faulty::{BROKEN, FULL, Faulty, io_kind};
use super::*;
use crate::store::high_water::HighWater;
use crate::time::Time;

/// Returns a disk whose store has lost its snapshot at `index`.
fn lose_snapshot(disk: &SimFs, store: &Store, index: u64) -> Faulty {
    let at = id(index, 1);
    store.install(take_snapshot(store, at, b"state"), change(|c| c.purge(at))).unwrap();
    let disk = disk.after_kill();
    disk.paths()
        .iter()
        .filter(|path| names::is_snapshot(path))
        .for_each(|path| disk.remove(path).unwrap());
    Faulty::new(&disk)
}

/// Returns a disk whose store has the stamp of one loss, and has since lost its snapshot at index 5.
fn lose_second_snapshot() -> Faulty {
    let (disk, _keyring, store) = fresh();
    let first = lose_snapshot(&disk, &store, 4);
    let store = first.open(options().accept(Accept::Snapshot)).unwrap();
    lose_snapshot(&first.disk, &store, 5)
}

fn no_room_for_stamp(op: &str, path: &str) -> Option<io::ErrorKind> {
    (op == "write" && path.ends_with(".wal")).then_some(FULL)
}

fn no_room_for_stamp_or_marker(op: &str, path: &str) -> Option<io::ErrorKind> {
    (op == "write" && path.ends_with(".wal") || op == "create" && path.ends_with(".loss"))
        .then_some(FULL)
}

#[test]
fn a_second_loss_of_the_same_kind_gets_its_own_time() {
    let (mut disk, _keyring, mut store) = fresh();
    for index in [4, 5] {
        let (fs, before) = (lose_snapshot(&disk, &store, index), Time::now());
        assert!(!store.last_loss().follows(before));
        (store, disk) = (fs.open(options().accept(Accept::Snapshot)).unwrap(), fs.disk);
        assert!(store.last_loss().follows(before));
    }
    assert!(store.last_loss().follows(Time::from_nanos(u64::MAX)), "the clock was set back");
    // An earlier release accepted losses without a stamp.
    store.apply(change(|c| c.remove_meta("last-loss-time"))).unwrap();
    assert!(store.last_loss().follows(Time::default()));
}

#[test]
fn corruption_is_a_new_loss_only_in_a_new_place() {
    // Every opening finds the first kind, and only a verification the second.
    let kinds: [fn(&mut Vec<u8>); 2] =
        [|bytes| bytes.truncate(1000), |bytes| bytes[1000..1008].fill(0xff)];
    for damage in kinds {
        let (disk, keyring, store) = fresh();
        (1..=60).for_each(|index| store.apply(entries([index], 1)).unwrap());
        drop(store);
        for (segment, is_new) in [(1, true), (1, false), (3, true)] {
            let (path, before) = (&segments(&disk)[segment], Time::now());
            let mut bytes = disk.read_file(path).unwrap();
            damage(&mut bytes);
            disk.write_file(path, &bytes).unwrap();
            let accepting = options().accept(Accept::Corruption).verify(|_| {});
            let store = Store::open(place(&disk), &keyring, accepting).unwrap();
            assert_eq!(store.last_loss().follows(before), is_new, "{segment}");
        }
    }
}

#[test]
fn known_corruption_hides_no_other_loss() {
    let (disk, keyring, store) = fresh();
    (1..=60).for_each(|index| store.apply(entries([index], 1)).unwrap());
    drop(store);
    disk.remove(&segments(&disk)[1]).unwrap();
    for _ in 0..2 {
        let before = Time::now();
        disk.remove(&HighWater::path(Path::new("/raft"))).unwrap();
        let accepting = options().accept(Accept::Corruption).accept(Accept::HighWater);
        assert!(
            Store::open(place(&disk), &keyring, accepting).unwrap().last_loss().follows(before)
        );
    }
}

#[test]
fn a_loss_on_a_full_disk_counts_at_once_and_is_stamped_before_the_next_change() {
    let (fs, before) = (lose_second_snapshot(), Time::now());
    fs.rule(no_room_for_stamp);
    let store = fs.open(options().accept(Accept::Snapshot)).unwrap();
    assert!(store.last_loss().follows(before));

    fs.rule(|_, _| None);
    store.install(take_snapshot(&store, id(6, 1), b""), change(|c| c.purge(id(6, 1)))).unwrap();
    let (after, beside) = (Time::now(), Faulty::new(&fs.disk.after_kill()));
    assert!(!beside.open(options().read_only()).unwrap().last_loss().follows(after));
    let disk = fs.disk.after_power_cut(crate::fs::Loss::Dropped, 0);
    assert!(reopen(&disk).unwrap().1.last_loss().follows(before));
}

#[test]
fn a_loss_without_room_for_its_stamp_outlasts_a_restart() {
    let (fs, before) = (lose_second_snapshot(), Time::now());
    fs.rule(no_room_for_stamp);
    let store = fs.open(options().accept(Accept::Snapshot)).unwrap();
    // The stamp fails again, and the change that removes the traces succeeds.
    fs.fail("write", ".wal", 0, FULL);
    store.install(take_snapshot(&store, id(6, 1), b""), change(|c| c.purge(id(6, 1)))).unwrap();

    let fs = Faulty::new(&fs.disk.after_power_cut(crate::fs::Loss::Dropped, 0));
    assert!(fs.open(options().read_only()).unwrap().last_loss().follows(before));
    assert!(fs.open(options()).unwrap().last_loss().follows(before));
    let after = Time::now();
    let loss = fs.open(options()).unwrap().last_loss();
    assert!(loss.follows(before) && !loss.follows(after));
}

#[test]
fn a_loss_outlasts_an_interruption_of_the_opening_that_accepts_it() {
    let accepting = || options().accept(Accept::HighWater);
    let mark = HighWater::path(Path::new("/raft"));
    for (is_second, is_full) in [(false, false), (true, false), (true, true)] {
        for done in 0.. {
            let fs = Faulty::new(&fresh().0.after_kill());
            if is_second {
                fs.disk.remove(&mark).unwrap();
                fs.open(accepting()).unwrap();
            }
            fs.disk.write_file(&mark, &[0; 1024]).unwrap();
            let (before, seen) = (Time::now(), AtomicU64::new(0));
            fs.rule(move |op, _| {
                let broken = (seen.fetch_add(1, Ordering::Relaxed) >= done).then_some(BROKEN);
                broken.or((is_full && op == "create").then_some(FULL))
            });
            let failure = io_kind(fs.open(accepting()));
            let store = Faulty::new(&fs.disk.after_kill()).open(accepting()).unwrap();
            assert_eq!(store.accepted(), [Accept::HighWater], "{done}");
            assert!(store.last_loss().follows(before), "{is_second} {is_full} {done}");
            if failure != Some(BROKEN) {
                break;
            }
        }
    }
}

#[test]
fn a_second_loss_that_can_leave_no_trace_opens_only_for_reading() {
    let (fs, before) = (lose_second_snapshot(), Time::now());
    fs.rule(no_room_for_stamp_or_marker);
    let accepting = || options().accept(Accept::Snapshot);
    assert_eq!(io_kind(fs.open(accepting())), Some(FULL));
    assert!(fs.open(accepting().read_only()).unwrap().last_loss().follows(before));
}

#[test]
fn a_snapshot_that_is_known_to_be_lost_needs_no_room() {
    for is_stamp_late in [false, true] {
        let (fs, before) = (lose_second_snapshot(), Time::now());
        if is_stamp_late {
            fs.rule(no_room_for_stamp);
        }
        let store = fs.open(options().accept(Accept::Snapshot)).unwrap();
        fs.rule(|_, _| None);
        store.apply(change(|c| c.vote(b"m1"))).unwrap();
        drop(store);
        fs.rule(no_room_for_stamp_or_marker);
        assert!(fs.open(options().accept(Accept::Snapshot)).unwrap().last_loss().follows(before));
    }
}

#[test]
fn a_high_water_mark_that_is_lost_again_needs_no_room_in_the_log() {
    let fs = Faulty::new(&fresh().0.after_kill());
    for _ in 0..2 {
        let before = Time::now();
        fs.disk.write_file(&HighWater::path(Path::new("/raft")), &[0; 1024]).unwrap();
        fs.open(options().accept(Accept::HighWater)).unwrap();
        assert!(reopen(&fs.disk.after_kill()).unwrap().1.last_loss().follows(before));
        fs.rule(no_room_for_stamp);
    }
}

#[test]
fn an_accepted_fence_outlasts_an_interruption() {
    let (disk, keyring, store) = fresh();
    store.apply(change(|c| c.stamp_loss())).unwrap();
    drop(store);
    keyring.allow_unfenced(NAME).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    accept_fence_with_interruptions(&disk, false);
    // A mark under the new DEK does not show the loss.
    let cells = keyring.existing_keyspace(NAME).unwrap().cells();
    HighWater::create(&disk, Path::new("/raft"), &cells, 1).unwrap();
    accept_fence_with_interruptions(&disk, true);
}

#[test]
fn an_accepted_mark_under_an_exposed_dek_outlasts_an_interruption() {
    let (disk, keyring, store) = fresh();
    let path = HighWater::path(Path::new("/raft"));
    let old = disk.read_file(&path).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    // This takes the fence out of the key file.
    reopen(&disk).unwrap();
    disk.write_file(&path, &old).unwrap();
    accept_fence_with_interruptions(&disk, false);
}

/// If the disk `is_full`, the marker does not fit at the first attempt.
fn accept_fence_with_interruptions(disk: &SimFs, is_full: bool) {
    for done in 0.. {
        let (fs, before, seen) = (Faulty::new(&disk.after_kill()), Time::now(), AtomicU64::new(0));
        let is_full = AtomicBool::new(is_full);
        fs.rule(move |op, path| {
            let is_refused =
                op == "create" && path.ends_with(".loss") && is_full.swap(false, Ordering::Relaxed);
            (seen.fetch_add(1, Ordering::Relaxed) >= done)
                .then_some(BROKEN)
                .or(is_refused.then_some(FULL))
        });
        let is_complete = fs.open(options().accept(Accept::Fence)).is_ok();
        let store =
            Faulty::new(&fs.disk.after_kill()).open(options().accept(Accept::Fence)).unwrap();
        assert_eq!(store.accepted(), [Accept::Fence], "{done}");
        assert!(store.last_loss().follows(before), "{done}");
        if is_complete {
            break;
        }
    }
}
