//! Opening makes the segments durable, with and without space for a copy.

use super::faulty::{BROKEN, FULL, Faulty, io_kind};
use super::rescue::{accepting, overwrite};
use super::*;
use crate::fs::{Loss, with_suffix};
use crate::wal::RESERVE;

fn with_reserve(frames: &[u8]) -> Vec<u8> {
    [frames, &vec![0; usize::try_from(RESERVE).unwrap()]].concat()
}

/// Returns `disk` after a kill, with no space for a copy. `op` fails on paths that end with `end`.
fn cramped(disk: &SimFs, fails: Option<(&'static str, &'static str, io::ErrorKind)>) -> Faulty {
    let fs = Faulty::new(&disk.after_kill());
    fs.rule(move |now, path| {
        let copies = now == "create" && path.ends_with("store.settle.tmp");
        let fails = fails.filter(|(op, end, _)| now == *op && path.ends_with(end));
        copies.then_some(FULL).or(fails.map(|(_, _, kind)| kind))
    });
    fs
}

/// Returns a disk whose log has two entries and a corrupted third, its segment, and the valid length.
fn torn(acknowledged: bool) -> (SimFs, PathBuf, usize) {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    let valid = store.inner.writer().out.end();
    let pending = store.write(entries(3..=3, 1)).unwrap();
    if acknowledged {
        pending.wait().unwrap();
    }
    let (path, end) = (segments(&disk).pop().unwrap(), store.inner.writer().out.end());
    let disk = disk.after_kill();
    overwrite(&disk, &path, end - 60, end - 59);
    (disk, path, usize::try_from(valid).unwrap())
}

#[test]
fn what_a_failed_sync_left_is_durable_once_it_is_opened_without_space() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=1, 1)).unwrap();
    let pending = store.write(entries(2..=3, 1)).unwrap();
    disk.fail_at(0, BROKEN);
    pending.wait().unwrap_err();
    let fs = cramped(&disk, None);
    assert_eq!(all(&fs.open(options()).unwrap()).unwrap(), ids(1..=3, 1));
    let (_keyring, store) = reopen(&fs.disk.after_power_cut(Loss::Dropped, 0)).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=3, 1));
}

/// Returns a disk on which entry 2 has `len` bytes, and is only in the cache because its sync failed.
fn after_failed_sync(len: usize) -> SimFs {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=1, 1)).unwrap();
    let mut change = Change::new();
    let id = LogId::new(2, Era::term(1));
    change.push(id, |out| out.extend_from_slice(&vec![7; len])).unwrap();
    let pending = store.write(change).unwrap();
    disk.fail_at(0, BROKEN);
    pending.wait().unwrap_err();
    disk
}

/// Frees the disk, appends, and checks that no power cut takes what was acknowledged.
fn assert_keeps_appends(fs: &Faulty, store: &Store) {
    fs.rule(|_, _| None);
    let next = store.state().last.index + 1;
    store.apply(entries(next..=next + 1, 1)).unwrap();
    for (loss, disk) in fs.disk.power_cuts(0..8) {
        let (_keyring, store) = reopen(&disk).expect(&loss);
        assert_eq!(store.state().last.index, next + 1, "{loss}");
        assert!((1..=next + 1).all(|index| store.entry(index).unwrap().is_some()), "{loss}");
    }
}

/// A copy-on-write file system needs space to overwrite a block.
#[test]
fn nothing_is_acknowledged_behind_a_failed_sync_that_cannot_be_rewritten() {
    for len in [100, 300_000] {
        let fs = cramped(&after_failed_sync(len), Some(("write", ".wal", FULL)));
        assert_keeps_appends(&fs, &fs.open(options()).unwrap());
    }
}

/// The large entry makes the segment longer, so its rewriting succeeds and saves nothing.
#[test]
fn nothing_is_acknowledged_behind_a_new_block_whose_first_write_failed() {
    let fs = cramped(&after_failed_sync(300_000), None);
    assert_keeps_appends(&fs, &fs.open(options()).unwrap());
}

#[test]
fn a_segment_that_cannot_be_read_back_opens_only_if_it_is_rewritten() {
    for is_rewritten in [false, true] {
        let fs = Faulty::new(&after_failed_sync(100).after_kill());
        fs.rule(move |op, path| match op {
            "drop_cache" => Some(io::ErrorKind::Unsupported),
            "create" if path.ends_with("store.settle.tmp") => Some(FULL),
            "write" if path.ends_with(".wal") && !is_rewritten => Some(FULL),
            _ => None,
        });
        if !is_rewritten {
            assert_eq!(io_kind(fs.open(options())), Some(FULL));
            fs.rule(|_, _| None);
        }
        assert_keeps_appends(&fs, &fs.open(options()).unwrap());
    }
}

#[test]
fn a_segment_that_never_reads_back_fails_the_opening_and_loses_nothing() {
    let fs = Faulty::new(&after_failed_sync(100).after_kill());
    let disk = fs.disk.clone();
    fs.rule(move |op, path| {
        if op == "drop_cache" {
            let longer = [disk.read_file(path.as_ref()).unwrap(), vec![0; 8]].concat();
            disk.open_write(path.as_ref()).unwrap().write_all_at(&longer, 0).unwrap();
        }
        (op == "create" && path.ends_with("store.settle.tmp")).then_some(FULL)
    });
    assert!(io_kind(fs.open(options())).is_some());
    fs.rule(|_, _| None);
    assert_keeps_appends(&fs, &fs.open(options()).unwrap());
}

#[test]
fn without_space_a_torn_write_is_zeroed_in_place() {
    let (disk, path, valid) = torn(false);
    let mut expected = disk.read_file(&path).unwrap();
    expected[valid..].fill(0);
    let fs = cramped(&disk, None);
    assert_eq!(all(&fs.open(options()).unwrap()).unwrap(), ids(1..=2, 1));
    assert!(fs.disk.read_file(&path).unwrap() == expected);
    assert_eq!(fs.disk.paths(), disk.paths());
}

#[test]
fn a_torn_write_that_was_never_acknowledged_is_not_kept() {
    let (disk, path, valid) = torn(false);
    let (paths, bytes) = (disk.paths(), disk.read_file(&path).unwrap());
    reopen(&disk).unwrap();
    assert!(disk.read_file(&path).unwrap() == with_reserve(&bytes[..valid]));
    assert_eq!(disk.paths(), paths);
}

#[test]
fn settling_in_place_tolerates_a_full_disk_and_no_other_error() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    for (op, end) in [("write", ".wal"), ("rename", ".wal.settle")] {
        for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
            let opened = cramped(&disk, Some((op, end, kind))).open(options());
            assert_eq!(io_kind(opened), error, "{op}");
        }
    }
}

#[test]
fn a_segment_under_its_interim_name_gets_its_own_again() {
    let (disk, _keyring, store) = fresh();
    (1..=12).for_each(|n| store.apply(entries(n..=n, 1)).unwrap());
    let (disk, paths, last) = (disk.after_kill(), disk.paths(), segments(&disk).pop().unwrap());
    disk.rename(&last, &with_suffix(&last, ".settle")).unwrap();
    for fs in [cramped(&disk, None), Faulty::new(&disk)] {
        assert_eq!(all(&fs.open(options()).unwrap()).unwrap(), ids(1..=12, 1));
        assert_eq!(fs.disk.paths(), paths);
    }
}

#[test]
fn no_power_cut_loses_a_segment_under_its_interim_name() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    let (disk, last) = (disk.after_kill(), segments(&disk).pop().unwrap());
    disk.rename(&last, &with_suffix(&last, ".settle")).unwrap();
    disk.sync_dir(last.parent().unwrap()).unwrap();
    for n in 0.. {
        let disk = disk.after_kill();
        let keyring = open_keyring(&disk).unwrap();
        disk.cut_at(n);
        if Store::open(place(&disk), &keyring, options()).is_ok() {
            break;
        }
        for seed in 0..16 {
            let (_keyring, store) = reopen(&disk.after_power_cut(Loss::Reordered, seed)).unwrap();
            assert_eq!(all(&store).unwrap(), ids(1..=2, 1), "{n}, {seed}");
        }
    }
}

#[test]
fn a_segment_of_more_than_1_mib_is_copied_and_hashed_up_to_its_end() {
    use sha2::{Digest, Sha256};
    let (disk, _keyring, store) = fresh();
    let mut change = Change::new();
    change.push(id(1, 1), |out| out.extend_from_slice(&vec![7; 1 << 20])).unwrap();
    store.apply(change).unwrap();
    let (path, end) = (segments(&disk).pop().unwrap(), store.inner.writer().out.end());
    let valid = &disk.read_file(&path).unwrap()[..usize::try_from(end).unwrap()];
    let hash = file_hash::hash_file(&disk, &path, Some(end)).unwrap();
    assert_eq!(hash[..], Sha256::digest(valid)[..]);
    let disk = disk.after_kill();
    reopen(&disk).unwrap();
    assert!(disk.read_file(&path).unwrap() == with_reserve(valid));
}

#[test]
fn a_broken_segment_is_kept_again_only_if_it_differs() {
    let (disk, path, _) = torn(true);
    let mut bytes = disk.read_file(&path).unwrap();
    bytes.resize((1 << 20) + 8, 0);
    disk.write_file(&path, &bytes).unwrap();
    for last in [0, 1] {
        let (disk, mut earlier) = (disk.after_kill(), bytes.clone());
        *earlier.last_mut().unwrap() = last;
        disk.write_file(&with_suffix(&path, ".broken"), &earlier).unwrap();
        accepting(&disk, &[Accept::HighWater]).unwrap();
        assert!(disk.read_file(&with_suffix(&path, ".broken")).unwrap() == earlier);
        let second = disk.read_file(&with_suffix(&path, ".broken.1"));
        assert!(second.as_ref() == (last == 1).then_some(&bytes), "{last}");
    }
}

#[test]
fn an_earlier_broken_segment_that_cannot_be_read_is_not_replaced() {
    let (disk, path, _) = torn(true);
    let kept = with_suffix(&path, ".broken");
    disk.write_file(&kept, b"earlier").unwrap();
    let fs = Faulty::new(&disk);
    fs.fail("open", ".broken", 0, BROKEN);
    assert_eq!(io_kind(fs.open(options().accept(Accept::HighWater))), Some(BROKEN));
    assert_eq!(disk.read_file(&kept).unwrap(), b"earlier");
}

/// A power cut could bring back the file that the rotation replaced.
#[test]
fn a_segment_whose_replacement_may_not_be_durable_is_copied() {
    let (fs, keyring, store) = Faulty::fresh();
    (1..=20).for_each(|n| store.apply(entries(n..=n, 1)).unwrap());
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    fs.fail_once_replaced(&segments(&fs.disk)[0], "sync_dir", BROKEN);
    let mut rotation = store.rotation();
    assert!((0..10).any(|_| rotation.step().is_err()));
    let paths = segments(&fs.disk);

    let disk = fs.disk.after_kill();
    let files = || paths.iter().map(|path| disk.id_of(path).unwrap()).collect::<Vec<_>>();
    let before = files();
    reopen(&disk).unwrap();
    let copied: Vec<_> = (0..paths.len()).filter(|n| files()[*n] != before[*n]).collect();
    assert_eq!(copied, [0, paths.len() - 1]);

    for (kind, error) in [(FULL, None), (BROKEN, Some(BROKEN))] {
        let fs = Faulty::new(&fs.disk.after_kill());
        fs.fail("create", "store.settle.tmp", 0, kind);
        assert_eq!(io_kind(fs.open(options())), error);
    }
}

#[test]
fn pages_that_are_evicted_while_the_store_opens_leave_no_hole_in_the_log() {
    for has_space in [true, false] {
        let (disk, _keyring, store) = fresh();
        store.apply(entries(1..=2, 1)).unwrap();
        let durable = usize::try_from(store.inner.writer().out.end()).unwrap();
        let _unsynced = store.write(entries(3..=3, 1)).unwrap();
        let (path, disk) = (segments(&disk).pop().unwrap(), disk.after_kill());
        let fs = Faulty::new(&disk);
        fs.rule(move |op, copy| {
            (op == "create" && copy.ends_with("store.settle.tmp")).then_some(())?;
            let mut bytes = disk.read_file(&path).unwrap();
            bytes[durable..].fill(0);
            disk.open_write(&path).unwrap().write_all_at(&bytes, 0).unwrap();
            (!has_space).then_some(FULL)
        });
        assert_eq!(io_kind(fs.open(options())), Some(BROKEN));
        assert_eq!(all(&fs.open(options()).unwrap()).unwrap(), ids(1..=2, 1));
    }
}

#[test]
fn the_reserve_is_there_before_the_first_write() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(1..=2, 1)).unwrap();
    let fs = Faulty::new(&disk.after_kill());
    let store = fs.open(options()).unwrap();
    fs.fill_up();
    store.apply(change(|c| c.vote(b"vote"))).unwrap();
}
