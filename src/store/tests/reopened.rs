//! An accepted loss means the same at every later opening, whatever the store has written since.

use super::rescue::{accepting, left, overwrite};
use super::*;

fn created() -> (SimFs, Store) {
    let disk = SimFs::new();
    let store = Store::create(place(&disk), &new_keyring(&disk), Options::new(NAME)).unwrap();
    (disk, store)
}

fn roll(store: &Store) {
    store.inner.roll(&mut store.inner.synced(), &mut store.inner.writer()).unwrap();
}

/// Returns a disk whose first segment, with a thousand entries, is missing or empty.
fn without_first_segment(is_missing: bool) -> SimFs {
    let (disk, store) = created();
    store.apply(entries(1..=1000, 1)).unwrap();
    roll(&store);
    store.apply(entries(1001..=1001, 1)).unwrap();
    let (path, disk) = (&segments(&disk)[0], disk.after_kill());
    if is_missing { disk.remove(path) } else { disk.write_file(path, b"") }.unwrap();
    disk
}

/// The bound on lost entries must not depend on the last segment's preallocation, which opening drops.
#[test]
fn a_segment_that_is_missing_or_cut_short_is_accepted_every_time() {
    let disks = [false, true, true].map(without_first_segment);
    // The table, which would list it, is lost too.
    overwrite(&disks[2], &segments(&disks[2])[0], 100, 101);
    for disk in disks {
        for opening in 0..4 {
            let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
            assert_eq!(left(&store), [id(1001, 1)]);
            if opening == 1 {
                roll(&store);
            }
        }
    }
}

#[test]
fn a_peers_snapshot_ends_the_loss_of_a_segment_at_once() {
    let disk = without_first_segment(true);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    let change = change(|c| c.purge(id(2000, 3)).clear_accepted());
    store.install(take_snapshot(&store, id(2000, 3), b"a peer's"), change).unwrap();
    reopen(&disk.after_kill()).unwrap();
    roll(&store);
    reopen(&disk.after_kill()).unwrap();
}

/// The segment with the truncation is missing, and the loss in the re-sealed one before it seems to explain that.
#[test]
fn replaced_entries_do_not_return_after_a_roll() {
    let (disk, store) = created();
    store.apply(entries(1..=21, 1)).unwrap();
    let _ = store.keyring().rotate_dek(Reason::Requested).unwrap();
    rotate(&store);
    store.apply(change(|c| c.truncate(5))).unwrap();
    store.apply(entries(5..=22, 2)).unwrap();
    roll(&store);
    store.apply(entries(23..=23, 2)).unwrap();
    let (disk, paths) = (disk.after_kill(), segments(&disk));
    let resealed = disk.read_file(&paths[0]).unwrap();
    disk.write_file(&paths[0], &resealed[..resealed.len() / 2]).unwrap();
    disk.remove(&paths[1]).unwrap();
    for _ in 0..2 {
        let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        assert_eq!(left(&store), [id(23, 2)]);
        roll(&store);
    }
}

/// A sole voter clears the overrides without replacing its log.
#[test]
fn a_missing_segment_stays_on_record_until_its_entries_are_purged() {
    let disk = without_first_segment(true);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    store.apply(change(Change::clear_accepted)).unwrap();
    let (_keyring, again) = accepting(&disk.after_kill(), &[Accept::Corruption]).unwrap();
    assert_eq!(left(&again), [id(1001, 1)]);

    store.apply(change(|c| c.committed(id(1001, 1)).purge(id(1000, 1)))).unwrap();
    let (_keyring, healed) = reopen(&disk.after_kill()).unwrap();
    assert_eq!(left(&healed), [id(1001, 1)]);
}

#[test]
fn a_peers_snapshot_that_ends_at_a_lost_entry_replaces_the_log() {
    let disk = without_first_segment(true);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    let change = change(|c| c.purge(id(500, 3)).clear_accepted());
    store.install(take_snapshot(&store, id(500, 3), b"a peer's"), change).unwrap();
    assert_eq!(store.state().last, id(500, 3));
    reopen(&disk.after_kill()).unwrap();
}

/// A copy has no states, and only their commit index vouches for the entries before the gap.
#[test]
fn a_rotation_leaves_the_segments_before_a_gap_alone() {
    for is_missing in [false, true] {
        let (disk, store) = created();
        store.apply(entries(1..=3, 1)).unwrap();
        store.apply(change(|c| c.committed(id(3, 1)))).unwrap();
        for index in [4, 5] {
            roll(&store);
            store.apply(entries(index..=index, 2)).unwrap();
        }
        let (path, disk) = (&segments(&disk)[1], disk.after_kill());
        if is_missing { disk.remove(path) } else { disk.write_file(path, b"") }.unwrap();
        let (keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        let _ = keyring.rotate_dek(Reason::Requested).unwrap();
        let mut rotation = store.rotation();
        let refused = (0..100).find_map(|_| rotation.step().err());
        let (_keyring, store) = accepting(&disk.after_kill(), &[Accept::Corruption]).unwrap();
        assert_eq!(left(&store), [ids(1..=3, 1), vec![id(5, 2)]].concat(), "{is_missing}");
        assert_eq!(refused.map(|error| error.kind()), Some(ErrorKind::Corrupted));
    }
}

#[test]
fn any_other_snapshot_keeps_the_entries_after_it() {
    for (at, committed, clears) in [(500, 0, false), (500, 500, true), (1001, 0, true)] {
        let disk = without_first_segment(true);
        let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        store.apply(entries(1002..=1002, 1)).unwrap();
        if committed != 0 {
            store.apply(change(|c| c.committed(id(committed, 1)))).unwrap();
        }
        let mut change = change(|c| c.purge(id(at, 1)));
        change.clear_accepted = clears;
        store.install(take_snapshot(&store, id(at, 1), b"state"), change).unwrap();
        assert_eq!(store.state().last, id(1002, 1), "{at}, {committed}");
    }
}

#[test]
fn a_rotation_reseals_the_segments_after_a_gap() {
    let disk = without_first_segment(true);
    let (keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let mut rotation = store.rotation();
    while let Ok(RotationStep::Resealed { .. }) = rotation.step() {}
    let (_keyring, store) = accepting(&disk.after_kill(), &[Accept::Corruption]).unwrap();
    assert_eq!(left(&store), [id(1001, 1)]);
    assert_eq!(store.inner.index().segments.values().filter(|entry| entry.copied).count(), 1);
}

/// The era of a lost entry is unknown, so neither the state nor the next entry could name it.
#[test]
fn a_truncation_does_not_end_the_log_at_a_lost_entry() {
    let disk = without_first_segment(true);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    for from in [2, 1001] {
        let refused = store.apply(change(|c| c.truncate(from))).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::Misuse, "{from}");
    }
    store.apply(change(|c| c.truncate(1))).unwrap();
    store.apply(entries(1..=1, 2)).unwrap();
    let (_keyring, store) = accepting(&disk.after_kill(), &[Accept::Corruption]).unwrap();
    assert_eq!(left(&store), [id(1, 2)]);
}

#[test]
fn a_truncation_that_removes_nothing_may_follow_a_lost_entry() {
    let (disk, store) = created();
    store.apply(entries(1..=3, 1)).unwrap();
    roll(&store);
    let (path, disk) = (&segments(&disk)[0], disk.after_kill());
    disk.remove(path).unwrap();
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    store.apply(change(|c| c.truncate(4))).unwrap();
    assert_eq!(store.state().last, id(3, 1));
}

#[test]
fn a_purge_at_a_lost_entry_must_name_its_era() {
    for last_is_lost in [false, true] {
        let (disk, store) = created();
        store.apply(entries(1..=3, 1)).unwrap();
        roll(&store);
        if !last_is_lost {
            store.apply(entries(4..=4, 2)).unwrap();
        }
        let (path, disk) = (&segments(&disk)[0], disk.after_kill());
        disk.remove(path).unwrap();
        let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        let purge = |term| {
            let mut change = if last_is_lost { entries(4..=4, 2) } else { Change::new() };
            change.committed(id(4, 2)).purge(id(3, term));
            store.apply(change)
        };
        assert_eq!(purge(2).unwrap_err().kind(), ErrorKind::Misuse, "{last_is_lost}");
        purge(1).unwrap();
        let (_keyring, store) = accepting(&disk.after_kill(), &[Accept::Corruption]).unwrap();
        assert_eq!(left(&store), [id(4, 2)], "{last_is_lost}");
    }
}

#[test]
fn entries_can_follow_a_peers_snapshot_that_ends_at_a_lost_entry() {
    let disk = without_first_segment(true);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    let mut change = entries(501..=502, 3);
    change.purge(id(500, 3)).clear_accepted();
    store.install(take_snapshot(&store, id(500, 3), b"a peer's"), change).unwrap();
    assert_eq!(left(&reopen(&disk.after_kill()).unwrap().1), ids(501..=502, 3));
}

#[test]
fn a_snapshot_can_replace_what_a_truncation_leaves_of_a_gap() {
    let disk = without_first_segment(true);
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    let change = change(|c| c.truncate(501).purge(id(500, 3)).clear_accepted());
    store.install(take_snapshot(&store, id(500, 3), b"a peer's"), change).unwrap();
    assert_eq!(reopen(&disk.after_kill()).unwrap().1.state().last, id(500, 3));
}

/// [`LogId::START`] has index 0 too, but is no purge.
#[test]
fn a_log_whose_entry_zero_is_lost_can_be_written() {
    let (disk, store) = created();
    store.apply(entries(0..=0, 1)).unwrap();
    roll(&store);
    store.apply(entries(1..=1, 1)).unwrap();
    let (path, disk) = (&segments(&disk)[0], disk.after_kill());
    disk.remove(path).unwrap();
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    store.apply(entries(2..=2, 1)).unwrap();
}
