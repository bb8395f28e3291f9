//! Tests of what the declaration of a leak hashes, and of what is believed afterwards.

use super::super::format::META;
use super::attacks::{forge, frames_of, last_segment, of_kind};
use super::fence::{leaked, opens, replace_first, store};
use super::gate::Gate;
use super::open_files::{failing, has_extension, watched};
use super::*;
use crate::seal::tests::independent::Node;

/// Returns a closed store with a snapshot, its snapshot's file and an attacker who has its DEK.
fn closed() -> (SimFs, Keyring, PathBuf, Node) {
    let (disk, keyring, store, dek) = store();
    store.install(take_snapshot(&store, id(1, 1), b"state"), Change::new()).unwrap();
    let snapshot = disk.paths().into_iter().find(|path| has_extension(path, "snap")).unwrap();
    disk.remove(&names::spare(&snapshot)).unwrap();
    let attacker = leaked(&keyring, dek);
    (disk, keyring, snapshot, attacker)
}

/// The snapshot has a single file here, so that nothing stands in for it.
fn options<'a>() -> Options<'a> {
    super::options().snapshot_spare(false)
}

/// Declares a leak, and returns the disk as it was when only the key file knew of it.
fn interrupted(disk: &SimFs, keyring: &Keyring, before: impl FnOnce()) -> SimFs {
    let moments = Arc::new(Mutex::new(Vec::new()));
    let (seen, live) = (Arc::clone(&moments), disk.clone());
    let gate = Gate::new(disk, move |_| {
        seen.lock().unwrap().push(live.after_kill());
        Ok(())
    });
    let _store = Store::open(gate.place(), keyring, options()).unwrap();
    before();
    moments.lock().unwrap().clear();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    let declared = |disk: &SimFs| {
        open_keyring(&disk.after_kill()).unwrap().status().deks.iter().any(|dek| dek.exposed)
    };
    let moments = core::mem::take(&mut *moments.lock().unwrap());
    moments.into_iter().find(declared).unwrap()
}

/// Returns the path for which the store is refused as possibly forged.
fn suspect(disk: &SimFs, accept: &[Accept]) -> PathBuf {
    match opens(&disk.after_kill(), accept).map(drop) {
        Err(Error::Exposed(path)) => path,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_fence_covers_every_segment_if_the_declaration_is_interrupted() {
    let (disk, keyring, _, attacker) = closed();
    let disk = interrupted(&disk, &keyring, || {});
    assert_eq!(opens(&disk.after_kill(), &[]).unwrap().1.accepted(), []);
    let mut forgeries = 0;
    for segment in segments(&disk) {
        if of_kind(&frames_of(&disk, &segment), format::RECORD).is_empty() {
            continue;
        }
        let forged = disk.after_kill();
        replace_first(&forged, &segment, &attacker);
        assert_eq!(suspect(&forged, &[Accept::Snapshot]), Path::new("/raft"));
        forgeries += 1;
    }
    assert!(forgeries > 2);
}

#[test]
fn a_snapshot_that_the_fence_does_not_cover_is_doubted_alone() {
    let (disk, keyring, snapshot, _) = closed();
    let bytes = disk.read_file(&snapshot).unwrap();
    let disk = interrupted(&disk, &keyring, || disk.remove(&snapshot).unwrap());
    disk.write_file(&snapshot, &bytes).unwrap();
    assert_eq!(suspect(&disk, &[]), snapshot);
    assert_eq!(opens(&disk, &[Accept::Snapshot]).unwrap().1.accepted(), [Accept::Snapshot]);
}

#[test]
fn a_high_water_mark_under_an_exposed_dek_is_refused() {
    let (disk, keyring, store) = fresh();
    let path = Path::new("/raft/store.high-water");
    let old = disk.read_file(path).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    // This takes the fence out of the key file.
    reopen(&disk).unwrap();
    disk.write_file(path, &old).unwrap();
    assert_eq!(suspect(&disk, &[]), path);
    assert_eq!(opens(&disk, &[Accept::Fence]).unwrap().1.accepted(), [Accept::Fence]);
}

#[test]
fn accepted_corruption_brings_in_no_metadata_under_an_exposed_dek() {
    let (disk, keyring, store) = fresh();
    store.apply(change(|change| change.put_meta("members", b"m1"))).unwrap();
    let old = frames_of(&disk, &last_segment(&disk));
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    let mut frames = frames_of(&disk, &last_segment(&disk));
    let row = of_kind(&frames, META)[0];
    frames[row].clone_from(&old[of_kind(&old, META)[0]]);
    forge(&disk, &last_segment(&disk), &frames);
    assert_eq!(suspect(&disk, &[Accept::Corruption]), Path::new("/raft"));
}

#[test]
fn an_unreadable_snapshot_stops_a_declaration_only_if_the_error_may_pass() {
    for (kind, declared) in [(io::ErrorKind::Other, true), (io::ErrorKind::OutOfMemory, false)] {
        let (disk, keyring, snapshot, _) = closed();
        let _store = watched((&disk, &keyring), options(), move |path, store| {
            if store.is_some() && path == snapshot { Err(kind.into()) } else { Ok(()) }
        })
        .unwrap();
        assert_eq!(keyring.rotate_dek(Reason::Leaked).is_ok(), declared, "{kind}");
    }
}

#[test]
fn an_exposed_snapshot_that_cannot_be_hashed_needs_an_override() {
    let (disk, keyring, _, _) = closed();
    let store = Store::open(place(&disk), &keyring, options()).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop(store);
    let open =
        |options| watched((&disk, &keyring), options, failing("snap", 1, io::ErrorKind::Other));
    assert_eq!(open(options()).unwrap_err().kind(), ErrorKind::Io);
    let store = open(options().accept(Accept::Snapshot)).unwrap();
    assert_eq!(store.accepted(), [Accept::Snapshot]);
    assert!(store.snapshot().is_err(), "it is readable by now, but was not checked");
}

#[test]
fn a_second_declaration_keeps_the_hash_of_a_snapshot_that_it_cannot_read() {
    let (disk, keyring, snapshot, _) = closed();
    let fails = Arc::new(Mutex::new(false));
    let failing = Arc::clone(&fails);
    let store = watched((&disk, &keyring), options(), move |path, _| {
        if *failing.lock().unwrap() && path == snapshot {
            Err(io::Error::other(""))
        } else {
            Ok(())
        }
    });
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    *fails.lock().unwrap() = true;
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store.unwrap(), keyring));
    assert_eq!(opens(&disk, &[]).unwrap().1.accepted(), []);
}

#[test]
fn writers_wait_only_while_the_last_segment_is_hashed() {
    let (disk, keyring, _, _) = closed();
    let blocking = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&blocking);
    let _store = watched((&disk, &keyring), options(), move |path, store| {
        if store.is_some_and(|store| store.writer.try_lock().is_err()) {
            seen.lock().unwrap().push(path.to_owned());
        }
        Ok(())
    })
    .unwrap();
    let last = last_segment(&disk);
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(*blocking.lock().unwrap(), [last]);
}
