//! Installing a snapshot together with entries, and the snapshot's file.

use std::ops::RangeInclusive;

use super::faulty::{FULL, Faulty, io_kind};
use super::rescue::overwrite;
use super::*;
use crate::fs::Loss;

/// Installs a snapshot that covers entry 5, purges up to it, and appends `behind`.
fn install(store: &Store, behind: RangeInclusive<u64>) -> Result<()> {
    let mut change = entries(behind, 1);
    change.purge(id(5, 1));
    store.install(take_snapshot(store, id(5, 1), b"state"), change)
}

fn snapshot_file(store: &Store) -> PathBuf {
    store.inner.snapshot_path(store.state().snapshot.unwrap())
}

#[test]
fn a_snapshot_and_its_entries_are_one_change_if_the_log_reaches_the_snapshot() {
    for purged in [false, true] {
        let (_disk, _keyring, store) = fresh();
        store.apply(entries(1..=5, 1)).unwrap();
        if purged {
            store.apply(change(|c| c.committed(id(5, 1)).purge(id(5, 1)))).unwrap();
        }
        let before = store.stats().changes;
        install(&store, 6..=7).unwrap();
        assert_eq!(store.stats().changes - before, 1, "{purged}");
        assert_eq!(all(&store).unwrap(), ids(6..=7, 1));
    }
}

#[test]
fn a_snapshot_is_not_installed_with_entries_that_leave_a_gap() {
    let (_disk, _keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let before = store.state();
    install(&store, 7..=8).unwrap_err();
    // Without a purge, the log still ends at entry 3.
    store.install(take_snapshot(&store, id(5, 1), b"state"), entries(6..=7, 1)).unwrap_err();
    assert_eq!(store.state(), before);
}

#[test]
fn a_snapshot_is_not_installed_if_its_change_commits_an_unknown_entry() {
    let (_disk, _keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let before = store.state();
    for (committed, is_known) in [(id(8, 1), false), (id(7, 2), false), (id(7, 1), true)] {
        assert_eq!(store.state(), before);
        let mut change = entries(6..=7, 1);
        change.purge(id(5, 1)).committed(committed);
        let installed = store.install(take_snapshot(&store, id(5, 1), b"state"), change);
        assert_eq!(installed.is_ok(), is_known, "{committed:?}");
    }
    assert_eq!(store.state().committed, id(7, 1));
}

#[test]
fn a_snapshot_is_durable_even_if_its_entries_do_not_fit() {
    let (fs, _keyring, store) = Faulty::fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    fs.fail("write", ".wal", 1, FULL);
    assert_eq!(io_kind(install(&store, 6..=7)), Some(FULL));
    let (_keyring, store) = reopen(&fs.disk.after_power_cut(Loss::Dropped, 0)).unwrap();
    assert_eq!((store.snapshot_at(), store.state().last), (Some(id(5, 1)), id(5, 1)));
}

#[test]
fn a_snapshot_file_begins_with_the_name_of_its_store() {
    let (disk, _keyring, store) = fresh();
    install(&store, 6..=6).unwrap();
    let bytes = disk.read_file(&snapshot_file(&store)).unwrap();
    assert!(bytes.starts_with(b"nodeseal snapshot 1\nraft\n\0"));
}

#[test]
fn a_damaged_chunk_keeps_a_store_from_opening_only_if_it_is_verified() {
    let (disk, _keyring, store) = fresh();
    store.install(take_snapshot(&store, id(5, 1), &vec![7; 200_000]), Change::new()).unwrap();
    let fs = Faulty::new(&disk.after_kill());
    overwrite(&fs.disk, &snapshot_file(&store), 100_000, 100_001);
    fs.disk.remove(&names::spare(&snapshot_file(&store))).unwrap();
    fs.open(options().verify(|_| {})).unwrap_err();
    read_snapshot(&fs.open(options()).unwrap()).unwrap_err();
}

#[test]
#[cfg(feature = "cluster")]
fn the_sizes_are_those_of_the_entries_and_of_the_snapshot_file() {
    let (disk, _keyring, store) = fresh();
    assert_eq!(store.sizes().unwrap(), (0, 0));
    install(&store, 6..=7).unwrap();
    let (log, snapshot) = store.sizes().unwrap();
    let plain = crate::length::wide(payload(6, 1).len() + payload(7, 1).len());
    assert!((plain..store.inner.writer().out.end()).contains(&log), "{log}");
    assert_eq!(snapshot, faulty::size(&disk, &snapshot_file(&store)));
}

#[test]
fn the_entry_that_a_snapshot_covers_can_be_committed() {
    let (_disk, _keyring, store) = fresh();
    let mut behind = entries(6..=7, 1);
    behind.purge(id(5, 1)).committed(id(5, 1));
    store.install(take_snapshot(&store, id(5, 1), b"state"), behind).unwrap();

    let (_disk, _keyring, store) = fresh();
    store.install(take_snapshot(&store, id(5, 1), b"state"), Change::new()).unwrap();
    store.apply(entries(6..=7, 1)).unwrap();
    assert_eq!(store.state().committed, id(5, 1));
}

#[test]
fn a_change_cannot_commit_its_own_entries_against_the_snapshot() {
    for (term, fits) in [(1, false), (2, true)] {
        let (_disk, _keyring, store) = fresh();
        store.apply(entries(1..=3, 1)).unwrap();
        store.install(take_snapshot(&store, id(5, 2), b"state"), Change::new()).unwrap();
        let mut change = entries(4..=6, term);
        change.committed(id(6, term));
        assert_eq!(store.apply(change).is_ok(), fits);
    }
}
