//! The writes of creating and opening a store: the high-water mark, the key file's epoch, and cleanup.

use super::faulty::{BROKEN, FULL, Faulty, io_kind, size};
use super::*;
use crate::fs::Loss;
use crate::store::high_water::{self, HighWater};

const MARK: &str = "/raft/store.high-water";

/// Returns the sequence number in each sector of the high-water mark.
fn marks(disk: &SimFs, store: &Store) -> [Option<u64>; 2] {
    let sealed = HighWater::sealed(disk, Path::new("/raft")).unwrap();
    sealed.map(|cell| high_water::open(&store.inner.cells, &cell).ok())
}

#[test]
fn a_new_store_is_at_sequence_1() {
    let (disk, _keyring, store) = fresh();
    assert_eq!(store.state().sequence, 1 + store.stats().changes);
    assert_eq!(marks(&disk, &store).into_iter().max(), Some(Some(store.state().sequence)));
}

#[test]
fn the_mark_of_a_failed_creation_is_replaced_unless_it_cannot_be_read() {
    let fs = Faulty::new(&SimFs::new());
    let keyring = new_keyring(&fs.disk);
    let create = || io_kind(Store::create(fs.place(), &keyring, options()));
    fs.fail("rename", ".wal", 0, FULL);
    assert_eq!(create(), Some(FULL));
    fs.fail("open", MARK, 0, BROKEN);
    assert_eq!(create(), Some(BROKEN));
    assert_eq!(create(), None);
}

#[test]
fn a_mark_with_both_cells_is_settled_in_place_and_any_other_is_replaced() {
    let (disk, _keyring, store) = fresh();
    let path = Path::new(MARK);
    for (len, in_place) in [(568, false), (569, true), (1024, true), (1025, false)] {
        let disk = disk.after_kill();
        disk.open_write(path).unwrap().set_len(len).unwrap();
        let before = disk.id_of(path).unwrap();
        HighWater::settle(&disk, Path::new("/raft"), &store.inner.cells, 9).unwrap();
        assert_eq!(disk.id_of(path).unwrap() == before, in_place, "{len}");
        assert_eq!(size(&disk, path), if in_place { len } else { 569 });
        assert_eq!(marks(&disk.after_power_cut(Loss::Dropped, 0), &store), [Some(9); 2]);
    }
}

#[test]
fn the_older_cell_of_the_mark_is_overwritten_first() {
    let (disk, _keyring, store) = fresh();
    // The newer cell changes sides with each change.
    for n in 1..=2 {
        store.apply(entries(n..=n, 1)).unwrap();
        let fs = Faulty::new(&disk.after_kill());
        fs.fail("write", MARK, 1, BROKEN);
        assert!(HighWater::settle(&fs, Path::new("/raft"), &store.inner.cells, 99).is_err());
        let mut found = marks(&fs.disk, &store);
        found.sort_unstable();
        assert_eq!(found, [Some(store.state().sequence), Some(99)]);
    }
}

#[test]
fn a_key_file_that_changed_while_the_store_was_closed_is_recorded_once() {
    let (disk, keyring, store) = fresh();
    let sequence = store.state().sequence;
    drop(store);
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    drop(keyring);
    for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
        let fs = Faulty::new(&disk.after_kill());
        fs.fail("write", ".wal", 0, kind);
        assert_eq!(io_kind(fs.open(options())), error);
    }
    for _ in 0..2 {
        assert_eq!(reopen(&disk).unwrap().1.state().sequence, sequence + 1);
    }
}

#[test]
fn opening_removes_the_temporary_files_of_the_store() {
    let (disk, _keyring, _store) = fresh();
    let (disk, paths) = (disk.after_kill(), disk.paths());
    for path in ["/raft/store.7.tmp", "/raft/store.next.tmp"] {
        disk.write_file(Path::new(path), b"left over").unwrap();
    }
    reopen(&disk).unwrap();
    assert_eq!(disk.paths(), paths);
}
