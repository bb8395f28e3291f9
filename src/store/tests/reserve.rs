//! The space that is set aside for a leak.

use super::faulty::{FULL, Faulty, io_kind, size};
use super::*;
use crate::fs::Loss;
use crate::key::LockRecord;

fn reserve(disk: &SimFs) -> u64 {
    size(disk, Path::new("/raft/store.reserve"))
}

#[test]
fn a_leak_is_declared_when_entries_and_votes_have_used_all_space() {
    for meta in [0, 300_000] {
        let (disk, keyring, store) = fresh();
        store.apply(change(|c| c.put_meta("members", &vec![7; meta]))).unwrap();
        drop((store, keyring));
        let fs = Faulty::new(&disk);
        let keyring = fs.keyring();
        let store = Store::open(fs.place(), &keyring, options()).unwrap();
        store.apply(entries(1..=2, 1)).unwrap();
        fs.fill_up();
        let last = (3..).find(|n| store.apply(entries([*n], 1)).is_err()).unwrap() - 1;
        let vote = || io_kind(store.apply(change(|c| c.vote(&[7; 1000]))));
        assert_eq!(core::iter::repeat_with(vote).flatten().next(), Some(FULL));
        // A routine change does not get the space.
        keyring.rotate_dek(Reason::Age).unwrap_err();

        let key = UnlockKey::generate().unwrap();
        let _ = keyring.reconcile(&LockRecord::locked(1, &key).with_leak()).unwrap();
        let disk = fs.disk.after_power_cut(Loss::Dropped, 0);
        assert!(matches!(open_keyring(&disk), Err(Error::WrongKey)));
        assert_eq!(all(&store).unwrap(), ids(1..=last, 1));
    }
}

#[test]
fn the_reserve_is_made_again_once_there_is_space() {
    let (fs, keyring, store) = Faulty::fresh();
    let whole = reserve(&fs.disk);
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(reserve(&fs.disk), whole);
    fs.fill_up();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(reserve(&fs.disk), 0, "the rotation needs the space");
    rotate(&store);
    let disk = fs.disk.after_kill();
    reopen(&disk).unwrap();
    assert_eq!(reserve(&disk), whole);
}

/// Returns a store with several segments on a disk where votes have used all space, and its last index.
fn full_of_votes() -> (Faulty, Store, u64) {
    let (disk, keyring, store) = fresh();
    (1..=60).for_each(|n| store.apply(entries([n], 1)).unwrap());
    store.apply(change(|c| c.committed(LogId::new(60, Era::term(1))))).unwrap();
    drop((store, keyring));
    let fs = Faulty::new(&disk);
    let store = Store::open(fs.place(), &fs.keyring(), options()).unwrap();
    fs.fill_up();
    let last = (61..).find(|n| store.apply(entries([*n], 1)).is_err()).unwrap() - 1;
    let vote = || io_kind(store.apply(change(|c| c.vote(b"m1"))));
    assert_eq!(core::iter::repeat_with(vote).flatten().next(), Some(FULL));
    (fs, store, last)
}

#[test]
fn a_purge_makes_room_when_votes_have_used_all_space() {
    // A raft adapter saves the purged id with its vote.
    for vote in [None, Some(b"m2")] {
        let (fs, store, last) = full_of_votes();
        let (before, mut purge) = (segments(&fs.disk).len(), Change::new());
        purge.purge(LogId::new(50, Era::term(1)));
        vote.inspect(|vote| _ = purge.vote(*vote));
        store.apply(purge).unwrap();
        assert!(segments(&fs.disk).len() < before);
        store.apply(entries([last + 1], 1)).unwrap();
        let (_keyring, store) = reopen(&fs.disk.after_power_cut(Loss::Dropped, 0)).unwrap();
        assert_eq!(all(&store).unwrap(), ids(51..=last + 1, 1));
    }
}

#[test]
fn appends_make_the_reserve_again_once_there_is_space() {
    let whole = reserve(&fresh().0);
    let (fs, store, last) = full_of_votes();
    store.inner.free_reserve(u64::MAX);
    fs.make_room();
    store.apply(entries([last + 1], 1)).unwrap();
    assert_eq!(reserve(&fs.disk), whole);
}

/// A copy-on-write file system needs space to overwrite the high-water mark.
#[test]
fn opening_takes_the_reserve_if_the_mark_cannot_be_overwritten() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    let fs = Faulty::new(&disk.after_kill());
    let disk = fs.disk.clone();
    fs.rule(move |op, path| {
        (op == "write" && path.ends_with("high-water") && reserve(&disk) > 0).then_some(FULL)
    });
    fs.fill_up();
    assert_eq!(all(&fs.open(options()).unwrap()).unwrap(), ids(1..=2, 1));
}

#[test]
fn a_purge_that_frees_nothing_leaves_the_reserve_for_one_that_does() {
    let (fs, store, _) = full_of_votes();
    let (whole, before) = (reserve(&fs.disk), segments(&fs.disk).len());
    let purge = |index| store.apply(change(|c| c.purge(LogId::new(index, Era::term(1)))));
    assert_eq!(io_kind(purge(1)), Some(FULL));
    assert_eq!(reserve(&fs.disk), whole);
    purge(50).unwrap();
    assert!(segments(&fs.disk).len() < before);
}

/// On btrfs, the failed write frees the segment's preallocated end.
#[test]
fn a_purge_is_tried_again_although_the_reserve_is_gone() {
    let (fs, store, _) = full_of_votes();
    store.inner.free_reserve(u64::MAX);
    fs.make_room();
    let (before, has_failed) = (segments(&fs.disk).len(), AtomicBool::new(false));
    fs.rule(move |op, path| {
        let is_append = op == "write" && path.ends_with(".wal");
        (is_append && !has_failed.swap(true, Ordering::SeqCst)).then_some(FULL)
    });
    store.apply(change(|c| c.purge(LogId::new(50, Era::term(1))))).unwrap();
    assert!(segments(&fs.disk).len() < before);
}
