//! A full disk leaves the store usable, and other failures are not mistaken for one.

use std::time::Duration;

use super::faulty::{BROKEN, FULL, Faulty, io_kind, size};
use super::gate::{Door, returns};
use super::*;
use crate::fs::Loss;
use crate::key::LockRecord;
use crate::keyring::{Anchor as _, FileAnchor};
use crate::wal::RESERVE;

const NEXT: &str = "/raft/store.next.tmp";

/// Returns a store whose next change needs a new segment.
fn with_full_segment() -> (Faulty, Keyring, Store) {
    let (fs, keyring, store) = Faulty::fresh();
    store.apply(entries(1..=12, 1)).unwrap();
    assert!(store.inner.writer().out.end() >= SEGMENT);
    (fs, keyring, store)
}

#[test]
fn the_reserve_is_for_votes_and_not_for_entries_or_metadata() {
    for (fs, _keyring, store) in [Faulty::fresh(), with_full_segment()] {
        let next = store.state().last.index + 1;
        fs.fill_up();
        assert_eq!(io_kind(store.apply(entries(next..=next, 1))), Some(FULL));
        assert_eq!(io_kind(store.apply(change(|c| c.put_meta("name", b"value")))), Some(FULL));
        store.apply(change(|c| c.put_meta("name", b"value").urgent())).unwrap();
        store.apply(change(|c| c.vote(b"vote"))).unwrap();
        let (_keyring, store) = reopen(&fs.disk.after_power_cut(Loss::Dropped, 0)).unwrap();
        assert_eq!((store.state().vote, store.state().last.index), (b"vote".to_vec(), next - 1));
    }
}

#[test]
fn the_prepared_segment_gives_its_space_to_entries() {
    let (fs, _keyring, store) = Faulty::fresh();
    store.inner.next.as_ref().unwrap().prepare().unwrap();
    fs.fill_up();
    store.apply(entries(1..=2, 1)).unwrap();
    assert_eq!(fs.disk.read_file(Path::new(NEXT)), None);
}

#[test]
fn the_prepared_segment_gives_its_space_to_the_key_file() {
    let fs = Faulty::new(&fresh().0.after_kill());
    // The keyring has no room from the start, so it can only overdraw, by fewer uses than these entries take.
    fs.rule(|op, path| (op == "create" && path.ends_with("keys.tmp")).then_some(FULL));
    let store = Store::open(fs.place(), &fs.keyring(), options()).unwrap();
    store.inner.next.as_ref().unwrap().prepare().unwrap();
    let disk = fs.disk.clone();
    fs.rule(move |op, _| {
        (op == "create" && disk.read_file(Path::new(NEXT)).is_some()).then_some(FULL)
    });
    store.apply(entries(1..=5000, 1)).unwrap();
    assert_eq!(fs.disk.read_file(Path::new(NEXT)), None);
}

#[test]
fn a_write_is_repeated_if_the_prepared_segment_has_just_gone() {
    let (fs, _keyring, store) = Faulty::fresh();
    store.inner.next.as_ref().unwrap().prepare().unwrap();
    assert!(store.inner.give_back());
    fs.fail("write", ".wal", 0, FULL);
    store.apply(entries(1..=2, 1)).unwrap();
}

#[test]
fn a_write_is_not_repeated_if_no_space_was_freed() {
    let (fs, _keyring, store) = Faulty::fresh();
    fs.fail("write", ".wal", 0, FULL);
    assert_eq!(io_kind(store.apply(entries(1..=2, 1))), Some(FULL));
    store.apply(entries(1..=2, 1)).unwrap();
}

#[test]
fn a_roll_that_fails_poisons_the_store_only_if_the_name_is_in_doubt() {
    for (op, end, kind, usable) in [
        ("create", ".tmp", FULL, true),
        ("write", ".tmp", FULL, true),
        ("rename", ".wal", FULL, true),
        ("rename", ".wal", BROKEN, false),
    ] {
        let (fs, _keyring, store) = with_full_segment();
        let paths = fs.disk.paths();
        fs.fail(op, end, 0, kind);
        assert_eq!(io_kind(store.apply(entries(13..=13, 1))), Some(kind), "{op}");
        assert!(!usable || fs.disk.paths() == paths, "{op}");
        assert_eq!(store.apply(entries(13..=13, 1)).is_ok(), usable, "{op} {kind}");
    }
}

#[test]
fn a_vote_stays_in_a_full_segment_only_for_lack_of_space() {
    let (fs, _keyring, store) = with_full_segment();
    fs.fail("create", ".tmp", 0, BROKEN);
    assert_eq!(io_kind(store.apply(change(|c| c.vote(b"vote")))), Some(BROKEN));
}

/// `StorageFull` would tell the caller that the store is still usable.
#[test]
fn a_failed_sync_is_never_reported_as_a_full_disk() {
    let denied = io::ErrorKind::PermissionDenied;
    for (kind, reported) in [(FULL, io::ErrorKind::Other), (denied, denied)] {
        let (fs, _keyring, store) = Faulty::fresh();
        fs.fail("sync", ".wal", 0, kind);
        assert_eq!(io_kind(store.apply(entries(1..=1, 1))), Some(reported));
        assert!(matches!(store.apply(Change::new()), Err(Error::Poisoned)));
    }
}

#[test]
fn a_purge_succeeds_without_space_to_unlist_its_segments() {
    for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
        let (fs, _keyring, store) = with_full_segment();
        store.apply(entries(13..=13, 1)).unwrap();
        let pending = store.write(change(|c| c.committed(id(12, 1)).purge(id(12, 1)))).unwrap();
        fs.rule(move |op, path| (op == "write" && path.ends_with(".wal")).then_some(kind));
        assert_eq!(io_kind(pending.wait()), error);
        assert_eq!(segments(&fs.disk).len(), 2);
    }
}

#[test]
fn a_purge_takes_the_reserve_to_unlist_its_segments() {
    let (fs, _keyring, store) = with_full_segment();
    store.apply(entries(13..=13, 1)).unwrap();
    let pending = store.write(change(|c| c.committed(id(12, 1)).purge(id(12, 1)))).unwrap();
    fs.fail("write", ".wal", 0, FULL);
    pending.wait().unwrap();
    assert_eq!(segments(&fs.disk).len(), 1);
}

#[test]
fn a_rotation_removes_the_segments_that_a_purge_could_not_unlist() {
    let (fs, keyring, store) = with_full_segment();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    store.rotation().budget(1).step().unwrap();
    let pending = store.write(change(|c| c.committed(id(12, 1)).purge(id(12, 1)))).unwrap();
    fs.rule(|op, path| (op == "write" && path.ends_with(".wal")).then_some(FULL));
    pending.wait().unwrap();
    fs.rule(|_, _| None);
    assert_eq!(segments(&fs.disk).len(), 2);
    assert_eq!(store.rotation().step().unwrap(), RotationStep::Counted, "nothing is re-sealed");
    assert_eq!(segments(&fs.disk).len(), 1);
}

#[test]
fn a_snapshot_is_durable_even_if_the_entries_after_it_do_not_fit() {
    // In one segment, because starting another would sync.
    let fs = Faulty::new(&SimFs::new());
    let store = Store::create(fs.place(), &new_keyring(&fs.disk), Options::new(NAME)).unwrap();
    store.apply(entries(1..=2, 1)).unwrap();
    let (snapshot, mut change) = (take_snapshot(&store, id(9, 2), b"state"), entries(10..=10, 2));
    change.purge(id(9, 2));
    fs.fail("write", ".wal", 1, FULL);
    assert_eq!(io_kind(store.install(snapshot, change)), Some(FULL));
    let (_keyring, after) = reopen(&fs.disk.after_power_cut(Loss::Dropped, 0)).unwrap();
    assert_eq!([store.snapshot_at(), after.snapshot_at()], [Some(id(9, 2)); 2]);
}

#[test]
fn a_segment_is_resealed_without_space_to_unlist_the_old_file() {
    for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
        let (fs, keyring, store) = with_full_segment();
        let _ = keyring.rotate_dek(Reason::Requested).unwrap();
        fs.fail_once_replaced(&segments(&fs.disk)[0], "write", kind);
        let mut rotation = store.rotation();
        assert_eq!(io_kind((0..20).try_for_each(|_| rotation.step().map(drop))), error);
    }
}

#[test]
fn the_space_set_aside_for_a_segment_holds_its_head_and_twice_the_reserve() {
    for (names, segments) in [(0, 0), (4000, 0), (0, 200)] {
        let (fs, _keyring, store) = Faulty::fresh();
        for index in 1..=segments {
            store.apply(entries(index..=index, 1)).unwrap();
            store.inner.roll(&mut store.inner.synced(), &mut store.inner.writer()).unwrap();
        }
        let mut change = Change::new();
        for n in 0..names {
            change.put_meta(&format!("{n:05}"), &[7; 20]);
        }
        store.apply(change).unwrap();
        let inner = &store.inner;
        inner.make_room_for_next(&inner.writer()).unwrap();
        let set_aside = size(&fs.disk, Path::new(NEXT));
        fs.fill_up();
        inner.roll(&mut inner.synced(), &mut inner.writer()).unwrap();
        let left = set_aside - inner.writer().out.end();
        assert!((2 * RESERVE..4 * RESERVE).contains(&left), "{names}, {segments}: {left}");
    }
}

#[test]
fn a_segment_is_prepared_again_after_there_was_no_space_for_one() {
    let fs = Faulty::new(&SimFs::new());
    let store =
        Store::create(fs.place(), &new_keyring(&fs.disk), Options::new(NAME).segment_size(SEGMENT))
            .unwrap();
    fs.fail("create", NEXT, 0, FULL);
    returns("the wait for the file", move || {
        while store.inner.take_next().is_none() {
            store.inner.want_next();
            std::thread::yield_now();
        }
    });
}

#[test]
fn opening_needs_no_space_to_take_a_fence_out_of_the_key_file() {
    let (base, _keyring, store) = fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    // Only an interrupted declaration leaves the fence in the key file.
    let fenced = (0..200).find_map(|n| {
        let disk = base.after_kill();
        let (keyring, _store) = reopen(&disk).unwrap();
        disk.cut_at(n);
        let _ = keyring.rotate_dek(Reason::Leaked);
        let disk = disk.after_kill();
        let keyspace = open_keyring(&disk).unwrap().keyspace_to_read(NAME).unwrap();
        keyspace.fence().map(|_| disk.after_kill())
    });
    let fenced = fenced.unwrap();
    for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
        let fs = Faulty::new(&fenced.after_kill());
        let keyring = fs.keyring();
        fs.rule(move |op, path| (op == "create" && path.starts_with("/keys")).then_some(kind));
        assert_eq!(io_kind(Store::open(fs.place(), &keyring, options())), error);
    }
}

#[test]
fn opening_needs_no_space_to_record_a_newer_key_file() {
    let (disk, keyring, store) = fresh();
    drop(store);
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let fs = Faulty::new(&disk);
    fs.rule(|op, path| (op == "write" && path.ends_with(".wal")).then_some(FULL));
    Store::open(fs.place(), &keyring, options()).unwrap();
}

/// Otherwise an attacker who fills the disk could undo a run with a copy from before it.
#[test]
fn without_space_for_the_checkpoint_of_a_start_a_store_opens_and_only_purges() {
    let dir = tempfile::tempdir().unwrap();
    let anchor = Arc::new(FileAnchor::create(dir.path().join("anchor")).unwrap());
    let hold = |keyring: &Keyring| {
        keyring.set_anchor(Arc::<FileAnchor>::clone(&anchor), Duration::from_secs(60)).unwrap();
    };
    let (disk, keyring, store) = fresh();
    hold(&keyring);
    store.apply(entries(1..=2, 1)).unwrap();
    store.apply(change(|c| c.committed(id(2, 1)))).unwrap();

    let (fs, epoch) = (Faulty::new(&disk.after_kill()), anchor.epoch().unwrap());
    let keyring = fs.keyring();
    fs.rule(|op, path| (op == "create" && path.ends_with("keys.tmp")).then_some(FULL));
    hold(&keyring);
    let store = Store::open(fs.place(), &keyring, options()).unwrap();
    store.apply(change(|c| c.purge(id(1, 1)))).unwrap();
    assert_eq!(io_kind(store.apply(change(|c| c.vote(b"vote")))), Some(FULL));

    // The space of the prepared segment is enough.
    store.inner.next.as_ref().unwrap().prepare().unwrap();
    let disk = fs.disk.clone();
    fs.rule(move |op, _| {
        (op == "create" && disk.read_file(Path::new(NEXT)).is_some()).then_some(FULL)
    });
    store.apply(change(|c| c.vote(b"vote"))).unwrap();
    assert!(anchor.epoch().unwrap() > epoch);
}

/// The uses can run out at any seal, also at one that follows a durable write.
#[test]
fn a_keyring_that_runs_out_of_uses_does_not_poison_the_store() {
    let (base, keyring, store) = fresh();
    store.apply(entries(1..=10, 1)).unwrap();
    store.install(take_snapshot(&store, id(1, 1), b"state"), Change::new()).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let finished = (0..100).any(|left| {
        let fs = Faulty::new(&base.after_kill());
        let keyring = fs.keyring();
        let keys = keyring.shared();
        fs.rule(|op, path| (op == "create" && path.ends_with("keys.tmp")).then_some(FULL));
        let store = Store::open(fs.place(), &keyring, options()).unwrap();
        let unused = keys.acquire(0).unwrap().dek().left();
        drop(keys.acquire(unused - left).unwrap());

        let mut stored = 10;
        let appended = (11..=14)
            .try_for_each(|index| store.apply(entries(index..=index, 1)).map(|()| stored = index));
        let mut rotation = store.rotation();
        let done = appended.and_then(|()| (0..20).try_for_each(|_| rotation.step().map(drop)));
        assert!(matches!(io_kind(done), None | Some(FULL)), "{left}");
        let is_last = keys.acquire(1).is_ok();

        fs.rule(|_, _| None);
        store.apply(entries(stored + 1..=stored + 1, 1)).unwrap();
        rotate(&store);
        let (_keyring, store) = reopen(&fs.disk.after_power_cut(Loss::Dropped, 0)).unwrap();
        assert_eq!(all(&store).unwrap(), ids(1..=stored + 1, 1), "{left}");
        is_last
    });
    assert!(finished, "the uses ran out in every round");
}

#[test]
fn declaring_a_leak_keeps_the_space_that_it_set_aside() {
    let fs = Faulty::new(&fresh().0.after_kill());
    let keyring = fs.keyring();
    fs.rule(|op, path| (op == "create" && path.ends_with("keys.tmp")).then_some(FULL));
    let store = Store::open(fs.place(), &keyring, options()).unwrap();
    while keyring.shared().acquire(1).is_ok() {}
    let _held = store.inner.hold().unwrap();
    assert!(store.inner.next.as_ref().unwrap().is_ready());
}

#[test]
fn a_leak_is_declared_in_the_space_that_was_preallocated_for_entries() {
    // The space is in the last segment, or in the next one.
    for (segment_size, entries_written, prepared) in [(1 << 20, 2, false), (64 << 10, 320, true)] {
        let fs = Faulty::new(&fresh().0.after_kill());
        let keyring = fs.keyring();
        let store =
            Store::open(fs.place(), &keyring, options().segment_size(segment_size)).unwrap();
        store.apply(entries(1..=entries_written, 1)).unwrap();
        if prepared {
            store.inner.next.as_ref().unwrap().prepare().unwrap();
        }
        fs.fill_up();
        let record = LockRecord::locked(1, &UnlockKey::generate().unwrap()).with_leak();
        let _ = keyring.reconcile(&record).unwrap();
        let disk = fs.disk.after_power_cut(Loss::Dropped, 0);
        assert!(matches!(open_keyring(&disk), Err(Error::WrongKey)));
        store.apply(change(|c| c.vote(b"vote"))).unwrap();
        assert_eq!(all(&store).unwrap(), ids(1..=entries_written, 1));
    }
}

#[test]
fn a_half_prepared_segment_keeps_its_space_when_it_is_needed_at_once() {
    let (fs, door) = (Faulty::new(&SimFs::new()), Arc::new(Door::default()));
    let options = Options::new(NAME).segment_size(1 << 20);
    let store = Store::create(fs.place(), &new_keyring(&fs.disk), options).unwrap();
    let (inner, held) = (&store.inner, Arc::clone(&door));
    fs.before("sync", NEXT, move || held.pass());
    inner.want_next();
    door.knocked();
    // Another program takes whatever space is given up.
    fs.fail("create", NEXT, 0, FULL);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_millis(50));
            door.open();
        });
        inner.make_room_for_next(&inner.writer()).unwrap();
    });
    assert!(size(&fs.disk, Path::new(NEXT)) >= 2 * RESERVE);
}

/// On a copy-on-write file system, even overwriting the mark needs space.
#[test]
fn a_high_water_mark_without_space_lags_but_no_dek_is_dropped_over_it() {
    for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
        let (fs, keyring, store) = Faulty::fresh();
        fs.rule(move |op, path| (op == "write" && path.ends_with(".high-water")).then_some(kind));
        assert_eq!(io_kind(store.apply(entries(1..=1, 1))), error);
        assert_eq!(store.apply(entries(2..=2, 1)).is_ok(), error.is_none());
        if error.is_none() {
            let _ = keyring.rotate_dek(Reason::Requested).unwrap();
            assert!(store.rotation().run(|_| core::ops::ControlFlow::Continue(())).is_err());
            drop((store, keyring));
            let up = Faulty::new(&fs.disk.after_power_cut(Loss::Dropped, 0));
            assert_eq!(up.open(options()).unwrap().state().last.index, 2);
        }
    }
}

#[test]
fn a_leak_beside_a_poisoned_store_does_not_call_that_store_closed() {
    let (fs, keyring, store) = Faulty::fresh();
    fs.fail("sync", ".wal", 0, BROKEN);
    assert_eq!(io_kind(store.apply(entries(1..=1, 1))), Some(BROKEN));
    assert!(matches!(keyring.rotate_dek(Reason::Leaked), Err(Error::Poisoned)));
    keyring.allow_unfenced(NAME).unwrap();
    // The leak now takes effect without that store.
    assert!(matches!(keyring.rotate_dek(Reason::Leaked), Err(Error::Unrecorded { .. })));
}
