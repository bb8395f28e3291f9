//! The old DEKs in a converted key file: what they open, and how long they stay.

use std::fs;
use std::io::{Cursor, Read};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::fs::{Fault, SimFs};
use nodeseal::keyring::{Exposed, Provider, SlotKind, WayError};
use nodeseal::seal::{Era, Log, LogId, LogState, RECORD_OVERHEAD, STREAM_HEADER_LEN};
use nodeseal::secret::SecretKey;
use nodeseal::store::{Options, StoreBackup};
use nodeseal::upgrade::{EarlierKeys, KeyFileUpgrade};
use nodeseal::{Error, Keyring, Misuse, NodeDir, Protection, Protector, Reason, Store};

use super::convert::{assert_whole, at, disk_with, with};
use super::{case, files, key, me};

fn id(index: u64) -> LogId {
    let era = match index {
        0 => Era::NONE,
        1..=3 => Era::term(1),
        _ => EarlierKeys::era_of_leader(b"leader 2"),
    };
    LogId::new(index, era)
}

/// Returns the id that a program computes today.
fn new_id(index: u64) -> LogId {
    if index > 3 { LogId::new(index, Era::of_leader(b"leader 2")) } else { id(index) }
}

/// Drops every retiring DEK of a key file whose only keyspace, if any, is `raft`.
fn sweep(keyring: &Keyring) {
    let mut sweep = keyring.sweep().unwrap();
    sweep.shown("raft");
    assert!(sweep.finish_after(|| Ok(())).unwrap().is_empty());
}

#[test]
fn old_records_open_in_their_place_and_can_be_sealed_again() {
    let (_temp, dir) = case("rotating-dek");
    let keyring = with(&key(1)).run(&dir, &me()).unwrap();
    let (old, log) = (EarlierKeys::of(&keyring).unwrap(), keyring.keyspace("raft").unwrap().log());
    let read = |index| fs::read(dir.join(format!("{index}.record"))).unwrap();
    let mut stored: Vec<_> = (1..=6).map(read).collect();
    for (index, record) in (1..).zip(&stored) {
        let (prev, mut record) = (id(index - 1).era, record.clone());
        assert!(old.opens(&record));
        let refused = log.open_in_place(id(index), prev, &mut record);
        assert!(matches!(refused, Err(Error::EarlierRelease { .. })));
        for (name, at, prev) in
            [("other", index, prev), ("raft", 9, prev), ("raft", index, Era::term(7))]
        {
            let moved = old.open_record(name, id(at), prev, &mut record);
            assert!(matches!(moved, Err(Error::Unauthentic)));
        }
        let opened = old.open_record("raft", id(index), prev, &mut record).unwrap();
        assert_eq!(opened, format!("entry {index}").as_bytes());
    }
    let mut batch: Vec<_> = (1..).map(id).zip(stored.iter_mut().map(Vec::as_mut_slice)).collect();
    old.open_batch("raft", LogId::START, &mut batch).unwrap();
    assert_ne!(id(6), new_id(6));
    for (at, _) in &mut batch {
        *at = new_id(at.index);
    }
    log.seal_batch(LogId::START, &mut batch).unwrap().durable();
    sweep(&keyring);
    assert!(keyring.release_earlier_deks().unwrap());
    assert!(!batch.iter().any(|(_, record)| old.opens(record)));
    log.open_batch(LogId::START, &mut batch).unwrap();
    for (id, record) in batch {
        assert_eq!(&record[RECORD_OVERHEAD..], format!("entry {}", id.index).as_bytes());
    }
}

#[test]
fn old_cells_and_streams_are_recognized_and_can_be_sealed_again() {
    let (_temp, dir) = case("rotating-dek");
    let keyring = with(&key(1)).run(&dir, &me()).unwrap();
    let (old, raft) = (EarlierKeys::of(&keyring).unwrap(), keyring.keyspace("raft").unwrap());
    let (log, cells, streams) = (raft.log(), raft.cells(), raft.streams());
    let [mut record, cell, state, stream] =
        ["1.record", "before.cell", "state.cell", "snapshot.stream"]
            .map(|name| fs::read(dir.join(name)).unwrap());
    let mut header = *stream.first_chunk::<STREAM_HEADER_LEN>().unwrap();
    let in_batch = log.open_batch(LogId::START, &mut [(id(1), &mut record[..])]);
    let refusals = [
        in_batch.err().map(|(_, error)| error),
        log.reseal(id(1), Era::NONE, &mut record).err(),
        cells.open("rows", b"before", &cell).err(),
        cells.reseal("rows", b"before", &cell).err(),
        cells.open_state(&state).err(),
        streams.open("snapshot", Cursor::new(&stream)).err(),
        streams.reseal_header("snapshot", &mut header).err(),
    ];
    for (n, refusal) in refusals.iter().enumerate() {
        assert!(matches!(refusal, Some(Error::EarlierRelease { .. })), "call {n}: {refusal:?}");
    }

    let plain = old.open_cell("rows", b"before", &cell).unwrap();
    let cell = cells.seal("rows", b"before", plain.expose()).unwrap().bytes().to_vec();
    let mut reader = old.open_stream("snapshot", Cursor::new(&stream)).unwrap();
    let mut writer = streams.create("snapshot", Cursor::new(Vec::new())).unwrap();
    std::io::copy(&mut reader, &mut writer).unwrap();
    let stream = writer.finish(new_id(2), b"meta").unwrap().0.into_inner();
    let snapshot = Some(streams.open("snapshot", Cursor::new(&stream)).unwrap().info().id);
    let state = old.open_state("raft", &state).unwrap();
    let state = LogState { last: new_id(6), committed: new_id(5), snapshot, ..state };
    let sealed = cells.seal_state(&state).unwrap().bytes().to_vec();
    sweep(&keyring);
    assert!(keyring.release_earlier_deks().unwrap());

    assert_eq!(cells.open("rows", b"before", &cell).unwrap().expose(), b"rotating-dek before");
    assert_eq!(cells.open_state(&sealed).unwrap(), state);
    let mut bytes = Vec::new();
    streams.open("snapshot", Cursor::new(stream)).unwrap().read_to_end(&mut bytes).unwrap();
    assert!(bytes.into_iter().eq((0..251).cycle().take(65_636)));
}

#[test]
fn old_streams_and_the_state_open_without_a_conversion() {
    let (temp, dir) = case("rotating-dek");
    let before = files(&dir);
    let old = with(&key(1)).read(&dir, &me()).unwrap();
    assert!(files(&dir) == before);
    let mut snapshot = None;
    for (name, len) in [("empty", 0), ("snapshot", 65_636)] {
        let mut sealed = fs::read(dir.join(format!("{name}.stream"))).unwrap();
        assert!(matches!(old.open_stream("other", Cursor::new(&sealed)), Err(Error::Unauthentic)));
        let (mut reader, mut bytes) =
            (old.open_stream(name, Cursor::new(&sealed)).unwrap(), vec![]);
        reader.read_to_end(&mut bytes).unwrap();
        assert!(bytes.into_iter().eq((0..251).cycle().take(len)));
        assert_eq!((reader.info().at, &reader.info().meta[..]), (id(2), &b"meta"[..]));
        snapshot = Some(reader.info().id);
        *sealed.last_mut().unwrap() ^= 1;
        assert!(old.open_stream(name, Cursor::new(sealed)).unwrap().verify().is_err());
    }
    let sealed = fs::read(dir.join("state.cell")).unwrap();
    let (last, committed, purged, vote) = (id(6), id(5), id(0), b"m2".into());
    let state = LogState { last, committed, purged, snapshot, sequence: 9, vote };
    assert_eq!(old.open_state("raft", &sealed).unwrap(), state);
    let older = with(&key(1)).run(temp.path().join("older"), &me()).unwrap();
    let rolled_back = EarlierKeys::of(&older).unwrap().open_state("raft", &sealed);
    assert!(matches!(rolled_back, Err(Error::RolledBack { .. })));
}

#[test]
fn no_rotation_or_change_of_key_drops_them() {
    let (temp, dir) = case("rotating-dek");
    let keyring = with(&key(1)).run(&dir, &me()).unwrap();
    let store = Store::create(temp.path().join("log"), &keyring, Options::new("store")).unwrap();
    let first = keyring.status().deks[0].id;
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert!(store.rotation().run(|_| ControlFlow::Continue(())).unwrap());
    assert_eq!(keyring.status().protection, Protection::Locked);
    keyring.change_unlock_key(&key(2)).unwrap();
    assert!(store.rotation().run(|_| ControlFlow::Continue(())).unwrap());
    for (name, _) in keyring.status().attachments.iter().filter(|(_, exposed)| *exposed) {
        assert!(matches!(keyring.attach(name, b"new"), Err(Error::Misuse(Misuse::State(_)))));
        assert!(matches!(keyring.detach(name), Err(Error::Misuse(Misuse::State(_)))));
    }
    drop((store, keyring));

    let cell = fs::read(dir.join("before.cell")).unwrap();
    let keyring = Keyring::open_or_create(&dir, &me(), &key(2), Some(&cell)).unwrap();
    let status = keyring.status();
    assert!(matches!(&status.deks[..], [only] if only.id != first));
    assert_eq!(status.exposed(), [Exposed::EarlierDeks], "the first key opens the kept file");
    assert_whole(&keyring, &dir);
}

#[test]
fn a_leak_is_not_over_until_they_are_released() {
    let (_temp, dir) = case("locked");
    let keyring = with(&key(1)).run(&dir, &me()).unwrap();
    let record = keyring.lock_record().with_key(&key(2)).unwrap().with_leak();
    let _ = keyring.reconcile(&record).unwrap();
    let mut scan = keyring.sweep().unwrap();
    scan.see(&fs::read(dir.join("before.cell")).unwrap()).unwrap();
    assert!(matches!(scan.finish_after(|| Ok(())).unwrap()[..], [(_, 1)]));
    assert_whole(&keyring, &dir);
    keyring.attach("tls-key", b"another").unwrap();
    let status = keyring.status();
    assert_eq!(
        (status.protection, status.exposed()),
        (Protection::Locking, vec![Exposed::EarlierDeks])
    );

    let reader = Keyring::open_read_only(&dir, &me(), nodeseal::LockPolicy::Locked).unwrap();
    let nodeseal::Opened::Locked(reader) = reader else { panic!("not locked") };
    assert!(reader.unlock(&key(2)).unwrap().release_earlier_deks().is_err());
    assert!(dir.join("node.keys.earlier").exists());

    sweep(&keyring);
    assert!(keyring.release_earlier_deks().unwrap() && !keyring.release_earlier_deks().unwrap());
    drop(keyring);
    let keyring = Keyring::unlock(&dir, &me(), &key(2)).unwrap();
    assert_eq!(keyring.status().protection, Protection::Locked);
    assert!(!keyring.status().holds_earlier_deks() && EarlierKeys::of(&keyring).is_err());
    assert!(!dir.join("node.keys.earlier").exists());
}

#[test]
fn the_lock_is_not_removed_while_they_are_held() {
    for name in ["locked", "unlocking"] {
        let (_temp, dir) = case(name);
        let keyring = with(&key(1)).run(&dir, &me()).unwrap();
        let _ = keyring.reconcile(&nodeseal::LockRecord::off(4)).unwrap();
        sweep(&keyring);
        assert!(Keyring::inspect(&dir).unwrap().is_locked(), "{name}");
        keyring.release_earlier_deks().unwrap();
        let found = Keyring::inspect(&dir).unwrap();
        assert_eq!((found.is_locked(), found.kek_version), (false, 4), "{name}");
    }
}

#[test]
fn destroying_the_keys_removes_the_old_file_too() {
    let (_temp, dir) = case("locked");
    with(&key(1)).run(&dir, &me()).unwrap().destroy().unwrap();
    assert!(!files(&dir).values().any(|bytes| bytes.starts_with(b"nodeseal-keys")));
}

#[test]
fn they_are_not_released_while_the_last_sweep_saw_their_data() {
    let (temp, dir) = case("rotating-dek");
    let keyring = with(&key(1)).run(&dir, &me()).unwrap();
    let assert_kept = || {
        let before = files(&dir);
        assert!(matches!(keyring.release_earlier_deks(), Err(Error::Misuse(Misuse::State(_)))));
        assert!(files(&dir) == before);
    };
    // The DEK was rotated after the fourth record.
    let [one, two, six] = [1, 2, 6].map(|n| fs::read(dir.join(format!("{n}.record"))).unwrap());
    let mut expected = [(Log::dek_of(&one).unwrap(), 2), (Log::dek_of(&six).unwrap(), 1)];
    expected.sort_unstable();
    let mut scan = keyring.sweep().unwrap();
    for record in [&one, &six, &two] {
        scan.see(record).unwrap();
    }
    assert_eq!(scan.finish_after(|| Ok(())).unwrap(), expected);
    assert_kept();

    let store = Store::create(temp.path().join("log"), &keyring, Options::new("store")).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let mut rotation = store.rotation().also(move |sweep| sweep.see(&one));
    assert!(rotation.run(|_| ControlFlow::Continue(())).unwrap());
    assert_kept();

    let mut scan = keyring.sweep().unwrap();
    store.show(&mut scan).unwrap();
    assert!(scan.finish_after(|| Ok(())).unwrap().is_empty());
    assert!(keyring.release_earlier_deks().unwrap());
}

#[test]
fn a_backup_does_not_have_them() {
    let (temp, dir) = case("locked");
    let keyring = with(&key(1)).run(&dir, &me()).unwrap();
    let store = Store::create(temp.path().join("log"), &keyring, Options::new("store")).unwrap();
    let path = temp.path().join("backup");
    store.backup_with(&path, Protector::none()).unwrap();
    let backup = StoreBackup::open(&path).unwrap().read_unlocked().unwrap();
    assert!(backup.keyring().attachment("tls-key").is_some());
    assert!(EarlierKeys::of(backup.keyring()).is_err());
}

#[test]
fn removing_or_replacing_a_provider_exposes_them_but_its_daily_renewal_does_not() {
    struct Plain;
    impl Provider for Plain {
        fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
            Ok(secret.expose().to_vec())
        }

        fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
            Ok(SecretKey::init(|key| key.copy_from_slice(blob)))
        }
    }

    for removes in [false, true] {
        let (_temp, dir) = case("locked");
        let keyring = with(&key(1)).run(&dir, &me()).unwrap();
        let (provider, within): (Arc<dyn Provider>, _) = (Arc::new(Plain), Duration::from_secs(60));
        keyring.add_provider("tpm", &provider, within).unwrap();
        let epoch = keyring.status().epoch;
        assert!(NodeDir::new(&dir, me(), drop).provider("tpm", provider.clone()).check(&keyring));
        assert!(keyring.status().epoch > epoch);
        sweep(&keyring);
        assert!(keyring.status().exposed().is_empty());
        if removes {
            keyring.remove_slots(|slot| slot.kind == SlotKind::Provider).unwrap();
        } else {
            keyring.renew_provider("tpm", &provider, within).unwrap();
        }
        sweep(&keyring);
        assert_eq!(keyring.status().exposed(), [Exposed::EarlierDeks]);
    }
}

#[test]
fn a_fault_in_their_release_never_hides_them_and_another_call_finishes() {
    let (_temp, dir) = case("clear");
    let old = fs::read(dir.join("node.keys")).unwrap();
    let open = |disk: &SimFs| KeyFileUpgrade::new().run(at(disk), &me()).inspect(sweep);
    let is_kept = |disk: &SimFs| disk.read_file(Path::new("/node.keys.earlier")).is_some();
    let calm = disk_with(&old);
    let (keyring, before) = (open(&calm).unwrap(), calm.operations());
    assert!(keyring.release_earlier_deks().unwrap());
    for (n, fault) in Fault::at_each(0..calm.operations() - before) {
        let disk = disk_with(&old);
        let keyring = open(&disk).unwrap();
        disk.inject(n, fault);
        let succeeded = keyring.release_earlier_deks().is_ok();
        for (loss, up) in disk.power_cuts(0..2) {
            let what = format!("{fault:?} at {n}, {loss}");
            let keyring = open(&up).expect(&what);
            let holds = keyring.status().holds_earlier_deks();
            if holds {
                assert!(!succeeded, "{what}");
                assert_whole(&keyring, &dir);
            }
            assert_eq!(keyring.release_earlier_deks().expect(&what), holds, "{what}");
            assert!(!is_kept(&up), "{what}");
        }
    }
}

#[test]
fn they_are_not_released_before_the_caller_has_swept() {
    let (temp, dir) = case("locked");
    sweep(&with(&key(1)).run(&dir, &me()).unwrap());
    let keyring = Keyring::unlock(&dir, &me(), &key(1)).unwrap();
    assert!(matches!(keyring.release_earlier_deks(), Err(Error::Misuse(Misuse::State(_)))));
    // A store's own sweep sees none of the caller's rows.
    let store = Store::create(temp.path().join("log"), &keyring, Options::new("store")).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert!(store.rotation().run(|_| ControlFlow::Continue(())).unwrap());
    assert!(matches!(keyring.release_earlier_deks(), Err(Error::Misuse(Misuse::State(_)))));
    assert_whole(&keyring, &dir);
}

#[test]
fn a_conversion_does_not_overwrite_another_kept_file() {
    let (temp, dir) = case("locked");
    fs::copy(temp.path().join("clear/node.keys"), dir.join("node.keys.earlier")).unwrap();
    let before = files(&dir);
    assert!(matches!(with(&key(1)).run(&dir, &me()), Err(Error::Exists(_))));
    assert!(files(&dir) == before);
}
