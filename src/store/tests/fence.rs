//! Tests that data under an exposed DEK is accepted only if it is unchanged, byte for byte. An
//! attacker with the DEK can forge a record with the same tag, which the chain cannot detect.

use super::super::format::{RECORD, TABLE};
use super::super::high_water::HighWater;
use super::super::table;
use super::attacks::{forge, frames_of, last_segment, of_kind};
use super::*;
use crate::key::{DekId, RotateDek};
use crate::seal::tests::independent::Node;
use crate::store::file_hash::hash_file;

/// Returns the node's DEK in the hands of an attacker.
pub(super) fn leaked(keyring: &Keyring, dek: DekId) -> Node {
    let dek = *keyring.shared().find(dek).unwrap().secret().expose();
    let keyspace = keyring.status().keyspaces[0].id.to_bytes();
    Node { dek, cluster: "prod".to_owned(), node: "m1".to_owned(), keyspace }
}

/// Replaces the first entry of a segment by another one of the same tag, for whose plaintext nothing is
/// checked; returns its index.
pub(super) fn replace_first(disk: &SimFs, segment: &Path, with: &Node) -> u64 {
    let mut frames = frames_of(disk, segment);
    let row = of_kind(&frames, RECORD)[0];
    let (head, record) = frames[row].1.split_first_chunk::<24>().unwrap();
    let numbers: Vec<u64> =
        head.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect();
    let [index, era, prev] = numbers[..] else { unreachable!() };
    let other = with.same_tag((index, era, prev), record);
    assert_eq!((&other[..25], &other[25..41]), (&record[..25], &record[25..41]));
    frames[row].1 = [head, &other[..]].concat();
    forge(disk, segment, &frames);
    index
}

pub(super) fn opens(disk: &SimFs, accept: &[Accept]) -> Result<(Keyring, Store)> {
    let keyring = open_keyring(disk)?;
    let options = accept.iter().fold(options(), |options, one| options.accept(*one));
    let store = Store::open(place(disk), &keyring, options.verify(|_| {}))?;
    Ok((keyring, store))
}

/// A store of several segments, and the DEK that it is under.
pub(super) fn store() -> (SimFs, Keyring, Store, DekId) {
    let (disk, keyring, store) = fresh();
    (1..=20).for_each(|n| store.apply(entries([n], 1)).unwrap());
    let dek = keyring.status().deks[0].id;
    (disk, keyring, store, dek)
}

#[test]
fn a_record_under_the_same_tag_is_found_once_the_dek_was_exposed() {
    let (disk, keyring, store, dek) = store();
    let attacker = leaked(&keyring, dek);
    // Until then nothing can tell it.
    for segment in segments(&disk) {
        let forged = disk.after_kill();
        let index = replace_first(&forged, &segment, &attacker);
        let (_keyring, store) = opens(&forged, &[]).unwrap();
        assert_ne!(store.entry(index).unwrap().unwrap().1.expose(), payload(index, 1));
    }
    assert_eq!(keyring.rotate_dek(Reason::Leaked).unwrap(), RotateDek::Rotated);
    (21..=40).for_each(|n| store.apply(entries([n], 1)).unwrap());
    drop((store, keyring));
    let last = last_segment(&disk);
    let mut refused = 0;
    for segment in segments(&disk) {
        let forged = disk.after_kill();
        let under = &frames_of(&disk, &segment);
        let under = &under[of_kind(under, RECORD)[0]].1[24..];
        if Log::dek_of(under).unwrap() != dek {
            // A record under the exposed DEK where there were none.
            let mut frames = frames_of(&forged, &segment);
            let row = of_kind(&frames, RECORD)[0];
            let tag = *frames[row].1[24 + 25..].first_chunk().unwrap();
            let (head, _) = frames[row].1.split_first_chunk::<24>().unwrap();
            let at = |n: usize| u64::from_le_bytes(*head[8 * n..].first_chunk().unwrap());
            let record = attacker.record_with_tag((at(0), at(1), at(2)), &tag);
            frames[row].1 = [&head[..], &record].concat();
            forge(&forged, &segment, &frames);
        } else {
            assert_ne!(segment, last);
            replace_first(&forged, &segment, &attacker);
        }
        refused += 1;
        let error = opens(&forged, &[]).map(drop).unwrap_err();
        assert!(matches!(&error, Error::Exposed(path) if *path == segment), "{error}");
        // An operator may have nothing else: then it says so, and continues after it.
        let (keyring, store) = opens(&forged, &[Accept::Fence]).unwrap();
        assert_eq!(store.accepted(), [Accept::Fence]);
        drop((store, keyring));
        assert_eq!(opens(&forged, &[]).unwrap().1.accepted(), [Accept::Fence]);
    }
    assert!(refused > 8, "{refused}");
    assert_eq!(all(&opens(&disk, &[]).unwrap().1).unwrap(), ids(1..=40, 1));
}

/// The rotation copies what it opened; once it is over, no file needs a hash.
#[test]
fn a_rotation_ends_what_a_leak_began() {
    let (disk, keyring, store, _) = store();
    store.install(take_snapshot(&store, id(4, 1), b"state"), Change::new()).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    // Amid the rotation, too, it opens, and continues.
    let (mut keyring, mut store) = reopen(&disk).unwrap();
    for n in 21..30 {
        store.apply(entries([n], 1)).unwrap();
        let mut rotation = store.rotation().budget(1);
        for _ in 0..(n - 20) * 7 {
            rotation.step().unwrap();
        }
        drop((rotation, store, keyring));
        (keyring, store) = reopen(&disk).unwrap();
    }
    rotate(&store);
    assert_eq!(keyring.status().deks.len(), 1);
    assert_eq!(read_snapshot(&store).unwrap(), Some((id(4, 1), b"state".to_vec())));
    assert!(store.inner.index().segments.values().all(|segment| segment.file.is_none()));
}

/// Log and high-water mark of before the last write of the key file, put back together.
#[test]
fn a_log_from_before_the_last_write_of_the_key_file_is_not_put_back() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let old = disk.after_kill();
    store.apply(entries(4..=6, 1)).unwrap();
    keyring.attach("tls", b"pem").unwrap();
    let now = store.anchor().sequence;
    drop((store, keyring));
    let raft = |disk: &SimFs| disk.paths().into_iter().filter(|path| path.starts_with("/raft"));
    raft(&disk).for_each(|path| disk.remove(&path).unwrap());
    raft(&old).for_each(|path| disk.write_file(&path, &old.read_file(&path).unwrap()).unwrap());
    let error = reopen(&disk).map(drop).unwrap_err();
    assert!(matches!(error, Error::RolledBack { what: "log", .. }), "{error}");
    let (keyring, store) = opens(&disk, &[Accept::Floor]).unwrap();
    assert_eq!(store.accepted(), [Accept::Floor]);
    assert_eq!(all(&store).unwrap(), ids(1..=3, 1));
    // What was there before is not taken for newer.
    assert!(store.anchor().sequence >= now);
    drop((store, keyring));
    assert_eq!(reopen(&disk).unwrap().1.accepted(), [Accept::Floor]);
}

#[test]
fn a_store_that_is_shut_is_named_when_a_leak_is_declared() {
    let (disk, keyring, store, _) = store();
    drop(store);
    let before = disk.read_file(Path::new("/keys/node.keys"));
    let error = keyring.rotate_dek(Reason::Leaked).unwrap_err();
    let names = vec![NAME.to_owned()];
    assert!(matches!(&error, Error::Misuse(Misuse::Unfenced(left)) if *left == names), "{error}");
    assert_eq!(disk.read_file(Path::new("/keys/node.keys")), before, "nothing was changed");
    // What exposes nothing needs no store.
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    keyring.allow_unfenced(NAME).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop(keyring);
    let error = reopen(&disk).map(drop).unwrap_err();
    assert!(matches!(error, Error::Exposed(_)), "{error}");
    let (keyring, store) = opens(&disk, &[Accept::Fence]).unwrap();
    assert_eq!((store.accepted(), all(&store).unwrap()), (vec![Accept::Fence], ids(1..=20, 1)));
    drop((store, keyring));
    reopen(&disk).unwrap();
}

/// The disk is full when the leak is declared: either nothing changes, or all of it.
#[test]
fn a_full_disk_does_not_leave_a_declaration_half_done() {
    for n in 0.. {
        let (disk, keyring, store, dek) = store();
        disk.fail_at(n, io::ErrorKind::StorageFull);
        let declared = keyring.rotate_dek(Reason::Leaked);
        let exposed = keyring.status().deks.iter().any(|one| one.id == dek && one.exposed);
        assert!(declared.is_err() || exposed, "{n}");
        drop((store, keyring));
        let (keyring, store) =
            reopen(&disk.after_kill()).unwrap_or_else(|error| panic!("{n}: {error}"));
        assert_eq!(all(&store).unwrap(), ids(1..=20, 1));
        let known = keyring.status().deks.iter().any(|one| one.id == dek && one.exposed);
        assert!(known || !exposed, "{n}");
        if declared.is_ok() && n > 40 {
            break;
        }
    }
}

/// The hashes are in a segment whose chain an operator may accept as another one.
#[test]
fn corruption_that_is_accepted_brings_no_forgery_in() {
    let (disk, keyring, store, dek) = store();
    let attacker = leaked(&keyring, dek);
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    let first = segments(&disk)[0].clone();
    replace_first(&disk, &first, &attacker);
    let last = last_segment(&disk);
    let mut frames = frames_of(&disk, &last);
    let row = of_kind(&frames, TABLE)[0];
    let mut parts = table::decode(&frames[row].1).unwrap();
    parts[0].file = Some(hash_file(&disk, &first, None).unwrap());
    frames[row].1 = table::encode(&parts).unwrap();
    forge(&disk, &last, &frames);
    let error = opens(&disk, &[Accept::Corruption]).map(drop).unwrap_err();
    assert!(matches!(error, Error::Exposed(_)), "{error}");
}

/// The directory's sync fails after a re-sealed segment got its name; later a power cut brings the old
/// one back.
#[test]
fn a_replaced_segment_that_comes_back_locks_nobody_out() {
    let (disk, keyring, store, _) = store();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    let base = disk.after_kill();
    for at in 0..120 {
        let disk = base.after_kill();
        let (keyring, store) = reopen(&disk).unwrap();
        let mut rotation = store.rotation().budget(1000);
        disk.fail_at(at, io::ErrorKind::Other);
        while rotation.step().is_ok_and(|step| step != RotationStep::Done) {}
        drop((rotation, store, keyring));
        let disk = disk.after_kill();
        let (keyring, store) = reopen(&disk).unwrap();
        (21..=40).for_each(|n| store.apply(entries([n], 1)).unwrap());
        drop((store, keyring));
        let up = disk.after_power_cut(crate::fs::Loss::Dropped, 0);
        let (_keyring, store) = reopen(&up).unwrap_or_else(|error| panic!("{at}: {error}"));
        assert_eq!(all(&store).unwrap(), ids(1..=40, 1));
    }
}

#[test]
fn a_forged_high_water_mark_does_not_end_a_store() {
    let (disk, keyring, store, _) = store();
    let cells = &store.inner.cells;
    let cell = cells.seal_any("nodeseal/high-water", &[], &u64::MAX.to_le_bytes()).unwrap();
    let mut forged = cell.bytes().to_vec();
    forged.resize(512, 0);
    forged.extend_from_slice(cell.bytes());
    cell.durable();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    disk.write_file(Path::new("/raft/store.high-water"), &forged).unwrap();
    let (_keyring, store) = opens(&disk, &[Accept::Fence, Accept::HighWater]).unwrap();
    store.apply(entries([21], 1)).unwrap();
}

#[test]
fn a_creation_that_was_cut_short_before_a_leak_can_be_ended() {
    for cut in 0.. {
        let disk = SimFs::new();
        let keyring = new_keyring(&disk);
        disk.cut_at(cut);
        let created = Store::create(place(&disk), &keyring, options()).is_ok();
        drop(keyring);
        let up = disk.after_power_cut(crate::fs::Loss::Kept, 0);
        let keyring = open_keyring(&up).unwrap();
        match keyring.rotate_dek(Reason::Leaked) {
            // It is to be opened, or created, first.
            Err(Error::Misuse(Misuse::Unfenced(_))) => {}
            declared => assert_eq!(declared.unwrap(), RotateDek::Rotated),
        }
        Store::open(place(&up), &keyring, options())
            .or_else(|_| Store::create(place(&up), &keyring, options()))
            .unwrap_or_else(|error| panic!("{cut}: {error}"));
        if created {
            break;
        }
    }
}

#[test]
fn a_declaration_that_is_refused_leaves_the_high_water_mark_behind_nothing() {
    let (disk, keyring, store, _) = store();
    let other = Options::new("other").prepare_ahead(false);
    let elsewhere = Location::on(Arc::new(disk.clone()), "/other");
    drop(Store::create(elsewhere, &keyring, other).unwrap());
    let pending = store.write(entries([21], 1)).unwrap();
    keyring.rotate_dek(Reason::Leaked).unwrap_err();
    pending.wait().unwrap();
    let mark = HighWater::read(&disk, Path::new("/raft"), &store.inner.cells).unwrap();
    assert_eq!(mark, store.anchor().sequence);
}

/// A sector of the snapshot that cannot be read keeps no leak from being declared.
#[test]
fn a_snapshot_that_is_gone_keeps_no_leak_from_being_declared() {
    let (disk, keyring, store, _) = store();
    store.install(take_snapshot(&store, id(4, 1), b"state"), Change::new()).unwrap();
    let files = disk.paths().into_iter().filter(|path| names::is_snapshot(path));
    files.for_each(|path| disk.remove(&path).unwrap());
    assert_eq!(keyring.rotate_dek(Reason::Leaked).unwrap(), RotateDek::Rotated);
    drop((store, keyring));
    let (_keyring, store) = opens(&disk, &[Accept::Snapshot]).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=20, 1));
}
