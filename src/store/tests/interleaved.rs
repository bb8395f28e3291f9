//! Rotations, sweeps and readers that meet another call halfway.

use super::faulty::{BROKEN, Faulty, io_kind};
use super::*;

/// Returns a store with several segments under a retiring DEK.
fn retiring() -> (SimFs, Keyring, Store) {
    let (disk, keyring, store) = fresh();
    (1..=20).for_each(|n| store.apply(entries(n..=n, 1)).unwrap());
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    (disk, keyring, store)
}

/// Returns a rotation that has copied the first segment's entries but not replaced it.
fn halfway(store: &Store) -> Rotation {
    let mut rotation = store.rotation();
    assert!(matches!(rotation.step().unwrap(), RotationStep::Resealed { entries: 1.., .. }));
    rotation
}

fn end_segment(rotation: &mut Rotation) {
    assert!(matches!(rotation.step().unwrap(), RotationStep::Resealed { entries: 0, .. }));
}

/// Returns a store whose snapshot must be copied, because its DEK leaked.
fn leaked() -> (Faulty, Keyring, Store) {
    let (fs, keyring, store) = Faulty::fresh();
    store.install(take_snapshot(&store, id(5, 1), &vec![7; 100_000]), Change::new()).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    (fs, keyring, store)
}

fn install_newer(store: &Store) {
    store.install(take_snapshot(store, id(8, 1), b"newer"), Change::new()).unwrap();
}

#[test]
fn a_rotation_that_is_dropped_removes_its_copy() {
    let (disk, _keyring, store) = retiring();
    let temps = || disk.paths().iter().filter(|path| names::is_temp(path)).count();
    let rotation = halfway(&store);
    assert_eq!(temps(), 1);
    drop(rotation);
    assert_eq!(temps(), 0);
}

#[test]
fn a_copy_that_is_obsolete_changes_neither_the_segment_nor_the_table() {
    for leak in [true, false] {
        let (disk, keyring, store) = retiring();
        let mut rotation = halfway(&store);
        if leak {
            let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
        } else {
            end_segment(&mut halfway(&store));
        }
        let seen = || (store.state(), disk.read_file(&segments(&disk)[0]));
        let before = seen();
        end_segment(&mut rotation);
        assert!(seen() == before, "{leak}");
    }
}

#[test]
fn a_rotation_reseals_each_segment_with_entries_once_and_removes_the_others() {
    for count in [0, 1] {
        let (disk, keyring, store) = fresh();
        store.apply(entries(1..=count, 1)).unwrap();
        let _ = keyring.rotate_dek(Reason::Requested).unwrap();
        rotate(&store);
        assert_eq!(store.stats().segments_resealed, count);
        assert_eq!(crate::length::wide(segments(&disk).len()), count + 1);
    }
}

#[test]
fn a_pending_change_is_made_durable_for_a_sweep_and_for_a_fence() {
    let (_disk, keyring, store) = fresh();
    let mut sweep = keyring.sweep().unwrap();
    let _pending = store.write(entries(1..=1, 1)).unwrap();
    store.show(&mut sweep).unwrap();
    assert_eq!(store.anchor().sequence, store.state().sequence);
    let _pending = store.write(entries(2..=2, 1)).unwrap();
    drop(store.inner.hold().unwrap());
    assert_eq!(store.anchor().sequence, store.state().sequence);
}

#[test]
fn a_sweep_skips_a_missing_segment_only_if_the_store_is_removing_it() {
    let (disk, keyring, store) = retiring();
    disk.remove(&segments(&disk)[0]).unwrap();
    store.inner.files.forget(0);
    let show = || store.show(&mut keyring.sweep().unwrap());
    assert!(matches!(show(), Err(Error::Missing(_))));
    store.inner.index_mut().segments.get_mut(&0).unwrap().going = true;
    show().unwrap();
}

#[test]
fn a_reader_gets_the_snapshot_that_replaces_the_one_that_it_was_about_to_open() {
    let (fs, _keyring, store) = Faulty::fresh();
    store.install(take_snapshot(&store, id(5, 1), b"older"), Change::new()).unwrap();
    let other = store.clone();
    fs.before("open", ".snap", move || install_newer(&other));
    assert_eq!(read_snapshot(&store).unwrap(), Some((id(8, 1), b"newer".to_vec())));
}

/// A leader sends no heartbeat while its log is held.
#[test]
fn a_leak_hashes_what_arrives_meanwhile_before_it_holds_the_log() {
    let (fs, keyring, store) = Faulty::fresh();
    store.install(take_snapshot(&store, id(5, 1), b"first"), Change::new()).unwrap();
    let (other, read_held) = (store.clone(), Arc::new(Mutex::new(Vec::new())));
    let (seen, last) = (Arc::clone(&read_held), Mutex::new(5));
    fs.rule(move |op, path| {
        if op == "open" && other.inner.writer.try_lock().is_err() {
            seen.lock().unwrap().push(path.to_owned());
        } else if op == "open"
            && path.ends_with(".snap")
            && let Ok(mut last) = last.try_lock()
            && *last < 11
        {
            // Three times, as soon as the newest snapshot is read.
            *last += 2;
            other.install(take_snapshot(&other, id(*last, 1), b"newer"), Change::new()).unwrap();
            let next = other.state().last.index + 1;
            (next..next + 20).for_each(|n| other.apply(entries(n..=n, 1)).unwrap());
        }
        None
    });
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    fs.rule(|_, _| None);
    let read_held = read_held.lock().unwrap();
    assert!(matches!(&read_held[..], [last] if last.ends_with(".wal")), "{read_held:?}");
    let reopened = Faulty::new(&fs.disk.after_kill()).open(options()).unwrap();
    assert_eq!(read_snapshot(&reopened).unwrap(), Some((id(11, 1), b"newer".to_vec())));
}

#[test]
fn a_first_snapshot_that_arrives_while_the_segments_are_hashed_is_hashed_ahead() {
    let (fs, keyring, store) = Faulty::fresh();
    (1..=20).for_each(|n| store.apply(entries(n..=n, 1)).unwrap());
    let (other, is_first) = (store.clone(), AtomicBool::new(true));
    fs.rule(move |op, path| {
        if op == "open" && is_first.swap(false, Ordering::Relaxed) {
            install_newer(&other);
        }
        let is_held = other.inner.writer.try_lock().is_err();
        assert!(!(op == "open" && path.ends_with(".snap") && is_held));
        None
    });
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    fs.rule(|_, _| None);
    assert!(store.inner.writer().snapshot_file.is_some());
}

#[test]
fn the_copy_of_a_snapshot_ends_at_once_when_a_newer_one_is_installed() {
    let (_fs, _keyring, store) = leaked();
    let mut rotation = store.rotation().budget(1);
    rotation.step().unwrap();
    install_newer(&store);
    assert_eq!(rotation.step().unwrap(), RotationStep::Rewritten { bytes: 0, left: 0 });
}

#[test]
fn the_copy_of_a_snapshot_gives_way_at_the_last_moment() {
    let (fs, _keyring, store) = leaked();
    let other = store.clone();
    fs.before("rename", ".snap", move || install_newer(&other));
    rotate(&store);
    assert_eq!(store.stats().snapshots_rewritten, 0);
    assert_eq!(read_snapshot(&store).unwrap(), Some((id(8, 1), b"newer".to_vec())));
}

/// Otherwise the last step would have to sync all of it.
#[test]
fn each_step_syncs_its_part_of_the_copy_of_a_snapshot() {
    let (fs, _keyring, store) = leaked();
    fs.fail("sync", ".tmp", 0, BROKEN);
    assert_eq!(io_kind(store.rotation().budget(1).step()), Some(BROKEN));
}
