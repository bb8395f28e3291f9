//! `Keyring::{log, cells, streams}`, and the limits of the waiver in `Sweep::finish`.

use std::io::{Cursor, Read, Write};
use std::ops::ControlFlow;
use std::path::Path;

use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::store::Options;
use nodeseal::{Error, Keyring, LockPolicy, Misuse, Opened, Protector, Reason, Store};

use super::me;

const ID: LogId = LogId::new(1, Era::term(1));

fn create(dir: &Path) -> Keyring {
    Keyring::create(dir, &me(), Protector::none(), &[]).unwrap()
}

fn reopen(dir: &Path) -> Keyring {
    match Keyring::open(dir, &me(), LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(_) => panic!("it is locked"),
    }
}

fn record(keyring: &Keyring, log: &str) -> Vec<u8> {
    let mut record = [&[0; RECORD_OVERHEAD][..], b"entry"].concat();
    keyring.log(log).unwrap().seal_in_place(ID, Era::NONE, &mut record).unwrap().durable();
    record
}

#[track_caller]
fn not_shown<T>(result: Result<T, Error>) -> Vec<String> {
    match result.err() {
        Some(Error::Misuse(Misuse::NotShown(names))) => names,
        other => panic!("{other:?}"),
    }
}

#[test]
fn what_the_old_methods_sealed_opens_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = create(dir.path());
    let held = (keyring.log("raft").unwrap(), keyring.cells());
    let record = record(&keyring, "raft");
    let cell = keyring.cells().seal("table", b"row", b"value").unwrap().bytes().to_vec();
    let mut writer = keyring.streams().create("backup", Cursor::new(Vec::new())).unwrap();
    writer.write_all(b"stream").unwrap();
    let (mut stream, sealed) = writer.finish(ID, b"").unwrap();
    drop((sealed, held, keyring));

    let keyring = reopen(dir.path());
    let open = |log| {
        let log = keyring.log(log).unwrap();
        log.open_in_place(ID, Era::NONE, &mut record.clone()).map(|plain| plain.to_vec())
    };
    assert_eq!(open("raft").unwrap(), b"entry");
    assert!(matches!(open("other"), Err(Error::Unauthentic)));
    assert_eq!(keyring.cells().open("table", b"row", &cell).unwrap().expose(), b"value");
    let mut plain = Vec::new();
    stream.set_position(0);
    keyring.streams().open("backup", stream).unwrap().read_to_end(&mut plain).unwrap();
    assert_eq!(plain, b"stream");
    drop(keyring);

    // The replacement that the warning names.
    let cells = reopen(dir.path()).existing_keyspace("nodeseal.keyring").unwrap().cells();
    assert_eq!(cells.open("table", b"row", &cell).unwrap().expose(), b"value");
}

#[test]
fn the_waiver_covers_neither_a_store_nor_another_keyspace() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = create(dir.path());
    drop(Store::create(dir.path().join("log"), &keyring, Options::new("store")).unwrap());
    let rows = keyring.keyspace("rows").unwrap();
    assert!(matches!(keyring.log("store"), Err(Error::Misuse(Misuse::State(_)))));
    assert!(matches!(keyring.log("rows"), Err(Error::Misuse(Misuse::KeyspaceOpen(_)))));
    drop((rows, record(&keyring, "raft"), keyring.cells()));
    assert!(matches!(keyring.keyspace("raft"), Err(Error::Misuse(Misuse::KeyspaceOpen(_)))));

    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert_eq!(not_shown(keyring.sweep().unwrap().finish()), ["rows", "store"]);
    assert_eq!(keyring.status().deks.len(), 2);
}

#[test]
fn only_the_callers_old_sweep_has_the_waiver() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = create(dir.path());
    let store = Store::create(dir.path().join("log"), &keyring, Options::new("store")).unwrap();
    let record = record(&keyring, "raft");
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();

    let mut rotation = store.rotation();
    let failed = (0..100).map(|_| rotation.step()).find(Result::is_err).unwrap();
    assert_eq!(not_shown(failed), ["raft"]);
    let sweep = || {
        let mut sweep = keyring.sweep().unwrap();
        store.show(&mut sweep).unwrap();
        sweep
    };
    assert_eq!(not_shown(sweep().finish_after(|| Ok(()))), ["raft"]);

    let mut with_record = sweep();
    with_record.see(&record).unwrap();
    assert_eq!(with_record.finish().unwrap().len(), 1);
    assert_eq!(keyring.status().deks.len(), 2);
    assert!(sweep().finish().unwrap().is_empty());
    assert_eq!(keyring.status().deks.len(), 1);
}

#[test]
fn cells_and_streams_have_the_waiver_and_a_rotation_must_name_them() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = create(dir.path());
    drop((keyring.cells(), keyring.streams()));
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert!(keyring.sweep().unwrap().finish().unwrap().is_empty());
    assert_eq!(keyring.status().deks.len(), 1);

    let store = Store::create(dir.path().join("log"), &keyring, Options::new("store")).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let refused = store.rotation().run(|_| ControlFlow::Continue(()));
    assert_eq!(not_shown(refused), ["nodeseal.keyring"]);
    let mut rotation = store.rotation().also(|sweep| {
        sweep.shown("nodeseal.keyring");
        Ok(())
    });
    assert!(rotation.run(|_| ControlFlow::Continue(())).unwrap());
    assert_eq!(keyring.status().deks.len(), 1);
}

#[test]
fn the_waiver_ends_with_the_keyring() {
    let dir = tempfile::tempdir().unwrap();
    record(&create(dir.path()), "raft");
    let keyring = reopen(dir.path());
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert_eq!(not_shown(keyring.sweep().unwrap().finish()), ["raft"]);
}

#[test]
fn cells_seal_nothing_until_their_keyspace_is_registered() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = create(dir.path());
    let obstacle = keyring.keyspace("nodeseal.keyring").unwrap();
    let cells = keyring.cells();
    assert!(cells.seal("table", b"row", b"value").is_err());
    drop(obstacle);
    keyring.forget("nodeseal.keyring").unwrap();
    let cell = cells.seal("table", b"row", b"value").unwrap().bytes().to_vec();
    drop((cells, keyring));
    let cells = reopen(dir.path()).existing_keyspace("nodeseal.keyring").unwrap().cells();
    assert_eq!(cells.open("table", b"row", &cell).unwrap().expose(), b"value");
}

#[test]
fn the_old_method_opens_what_its_replacement_sealed() {
    let dir = tempfile::tempdir().unwrap();
    let keyring = create(dir.path());
    let cells = keyring.keyspace("nodeseal.keyring").unwrap().cells();
    let cell = cells.seal("table", b"row", b"value").unwrap().bytes().to_vec();
    assert_eq!(keyring.cells().open("table", b"row", &cell).unwrap().expose(), b"value");
}
