//! No DEK is dropped while a segment still needs it, and no entry is lost to a rotation.

use super::attacks::{forge, frames_of, of_kind};
use super::*;
use crate::store::format::RECORD;

fn roll(store: &Store) {
    let inner = &store.inner;
    inner.roll(&mut inner.synced(), &mut inner.writer()).unwrap();
}

/// Sweeps, and returns the number of DEKs that are left.
fn swept(keyring: &Keyring, store: &Store) -> usize {
    let mut sweep = keyring.sweep().unwrap();
    store.show(&mut sweep).unwrap();
    sweep.finish_after(|| Ok(())).unwrap();
    keyring.status().deks.len()
}

#[test]
fn a_dek_stays_that_only_the_end_of_a_long_segment_names() {
    let (_disk, keyring, store) = fresh();
    for (range, reason) in [(1..=4, Reason::Requested), (5..=5, Reason::Leaked)] {
        store.apply(entries(range, 1)).unwrap();
        let _ = keyring.rotate_dek(reason).unwrap();
    }
    roll(&store);
    assert_eq!(swept(&keyring, &store), 3);
    assert_eq!(all(&store).unwrap(), ids(1..=5, 1));
}

#[test]
fn a_dek_stays_that_only_the_header_of_the_snapshot_names() {
    let (disk, keyring, store) = fresh();
    store.install(take_snapshot(&store, id(5, 1), b"state"), Change::new()).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    roll(&store);
    store.apply(Change::new()).unwrap();
    assert_eq!(segments(&disk).len(), 1);
    assert_eq!(swept(&keyring, &store), 2);
    assert_eq!(read_snapshot(&store).unwrap().unwrap().1, b"state");
}

#[test]
fn a_count_in_small_steps_reaches_every_frame_of_the_last_segment() {
    let (_disk, keyring, store) = fresh();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    roll(&store);
    store.apply(entries(1..=20, 1)).unwrap();
    let mut rotation = store.rotation().budget(1);
    let steps = std::iter::repeat_with(|| rotation.step().unwrap());
    assert!(steps.take_while(|step| *step == RotationStep::Counted).count() > 20);
    assert_eq!(keyring.status().deks.len(), 1);
}

#[test]
fn a_segment_with_a_forged_entry_is_not_replaced_by_a_shorter_one() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    roll(&store);
    let path = segments(&disk).remove(0);
    let mut frames = frames_of(&disk, &path);
    let second = of_kind(&frames, RECORD)[1];
    *frames[second].1.last_mut().unwrap() ^= 1;
    forge(&disk, &path, &frames);
    let forged = disk.read_file(&path);
    store.rotation().step().unwrap_err();
    assert!(disk.read_file(&path) == forged);
}

#[test]
fn a_rotation_without_a_budget_still_finishes() {
    let (_disk, keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let mut rotation = store.rotation().budget(0);
    assert!((0..1000).any(|_| rotation.step().is_ok() && keyring.status().deks.len() == 1));
}
