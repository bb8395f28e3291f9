//! When the next segment is prepared and begun, and what it repeats.

use super::rescue::{accepting, overwrite};
use super::*;

#[test]
fn a_segment_is_rolled_once_it_has_reached_its_size() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=12, 1)).unwrap();
    let end = store.inner.writer().out.end();
    for (size, count) in [(end + 1, 1), (end, 2)] {
        let disk = disk.after_kill();
        let keyring = open_keyring(&disk).unwrap();
        let store = Store::open(place(&disk), &keyring, options().segment_size(size)).unwrap();
        store.apply(Change::new()).unwrap();
        assert_eq!(segments(&disk).len(), count);
    }
}

#[test]
fn a_writer_that_finds_the_segment_already_rolled_begins_no_other() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=12, 1)).unwrap();
    for _ in 0..2 {
        store.inner.roll_before(&Change::new()).unwrap();
        assert_eq!(segments(&disk).len(), 2);
    }
}

#[test]
fn metadata_outlives_the_segment_that_it_was_written_to() {
    let (disk, _keyring, store) = fresh();
    store.apply(change(|c| c.put_meta("name", b"value"))).unwrap();
    let first = segments(&disk).remove(0);
    store.apply(entries(1..=12, 1)).unwrap();
    store.apply(change(|c| c.committed(id(12, 1)).purge(id(12, 1)))).unwrap();
    assert!(!segments(&disk).contains(&first));
    let (_keyring, store) = reopen(&disk.after_kill()).unwrap();
    assert_eq!(store.meta("name").unwrap().expose(), b"value");
}

#[test]
fn clearing_the_overrides_leaves_the_last_segment_only_if_it_is_corrupted() {
    for corrupted in [false, true] {
        let (disk, _keyring, store) = fresh();
        let start = store.inner.writer().out.end();
        (1..=2).for_each(|n| store.apply(entries(n..=n, 1)).unwrap());
        let (disk, first) = (disk.after_kill(), segments(&disk).remove(0));
        if corrupted {
            overwrite(&disk, &first, start + 80, start + 81);
        }
        let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        store.apply(change(|c| c.restart_after(id(20, 2)).clear_accepted())).unwrap();
        assert_eq!(segments(&disk).contains(&first), !corrupted);
        assert_eq!(reopen(&disk.after_kill()).unwrap().1.accepted(), []);
    }
}

#[test]
fn the_next_segment_is_requested_once_the_last_is_half_full() {
    for (count, requested) in [(1, false), (20, true)] {
        let disk = SimFs::new();
        let options = Options::new(NAME).segment_size(8192);
        let store = Store::create(place(&disk), &new_keyring(&disk), options).unwrap();
        store.apply(entries(1..=count, 1)).unwrap();
        assert_eq!(store.inner.writer().out.end() >= 4096, requested);
        assert_eq!(store.inner.give_back(), requested);
    }
}

#[test]
fn closing_removes_the_prepared_segment() {
    let (disk, _keyring, store) = fresh();
    let paths = disk.paths();
    store.inner.next.as_ref().unwrap().prepare().unwrap();
    assert_ne!(disk.paths(), paths);
    drop(store);
    assert_eq!(disk.paths(), paths);
}
