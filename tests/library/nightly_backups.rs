//! A backup to the same path continues after a disaster, and keeps the backup from before it.
#![cfg(feature = "cluster")]
#![expect(clippy::disallowed_methods, reason = "a test's own files")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodeseal::cluster::{Backup, Cluster, Replica};
use nodeseal::fs::{Fault, SimFs};
use nodeseal::keyring::Location;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Accept, Change, Options, StoreBackup};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Store};
use nodeseal_testkit::sample::extent;

const NIGHTLY: &str = "/nightly";

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn options() -> Options<'static> {
    Options::new("log").segment_size(1 << 16).prepare_ahead(false)
}

fn create(disk: &SimFs) -> Store {
    let keyring = Keyring::create(at(disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
    Store::create(at(disk, "/log"), &keyring, options()).unwrap()
}

fn open(disk: &SimFs, options: Options<'_>) -> Store {
    let opened = Keyring::open(at(disk, "/keys"), &me(), LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("locked") };
    Store::open(at(disk, "/log"), &keyring, options).unwrap()
}

fn accepting() -> Options<'static> {
    options().accept(Accept::HighWater).accept(Accept::Floor)
}

fn append(store: &Store, entries: usize) {
    for _ in 0..entries {
        let mut change = Change::new();
        change.push(LogId::new(store.state().last.index + 1, Era::term(1)), |_| {}).unwrap();
        store.apply(change).unwrap();
    }
}

/// Backs up five more entries, and cuts them off the log. Returns that backup.
fn lose_entries(disk: &SimFs, store: Store) -> Vec<u8> {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "wal");
    let segment = disk.paths().into_iter().rfind(is_segment).unwrap();
    let shorter = disk.read_file(&segment).unwrap();
    append(&store, 5);
    store.backup(NIGHTLY).unwrap();
    drop(store);
    disk.write_file(&segment, &shorter).unwrap();
    disk.read_file(Path::new(NIGHTLY)).unwrap()
}

fn backups(disk: &SimFs) -> Vec<Vec<u8>> {
    let paths = disk.paths().into_iter().filter(|it| it.to_str().unwrap().starts_with(NIGHTLY));
    paths.map(|path| disk.read_file(&path).unwrap()).collect()
}

#[test]
fn each_accepted_loss_keeps_one_backup() {
    let disk = SimFs::new();
    let (mut store, mut complete) = (create(&disk), Vec::new());
    for clears in [false, false, true] {
        complete.push(lose_entries(&disk, store));
        let reader = disk.after_kill();
        open(&reader, accepting().read_only()).backup(NIGHTLY).unwrap();
        drop(open(&disk, accepting()));
        store = open(&disk, options());
        if clears {
            let mut change = Change::new();
            change.clear_accepted();
            store.apply(change).unwrap();
        }
        append(&store, 10);
        store.backup(NIGHTLY).unwrap();
        let info = store.backup(NIGHTLY).unwrap();
        assert_eq!(StoreBackup::open_in(&disk, Path::new(NIGHTLY)).unwrap().info(), &info);
        assert_eq!(info.kept.len(), complete.len());
        for found in [backups(&reader), backups(&disk)] {
            assert!(complete.iter().all(|backup| found.contains(backup)));
            assert_eq!(found.len(), complete.len() + 1);
        }
    }
}

#[test]
fn no_fault_loses_the_backup_that_is_to_be_kept() {
    let base = SimFs::new();
    let complete = lose_entries(&base, create(&base));
    let calm = base.after_kill();
    let (store, begun) = (open(&calm, accepting()), calm.operations());
    store.backup(NIGHTLY).unwrap();
    for (n, fault) in Fault::at_each(0..calm.operations() - begun) {
        let disk = base.after_kill();
        let store = open(&disk, accepting());
        disk.inject(n, fault);
        let is_done = store.backup(NIGHTLY).is_ok();
        for (loss, up) in disk.power_cuts(0..2) {
            assert!(backups(&up).contains(&complete), "{fault:?} at {n}, {loss}");
            let nightly = StoreBackup::open_in(&up, Path::new(NIGHTLY));
            assert!(!is_done || nightly.unwrap().info().index == 0, "{fault:?} at {n}, {loss}");
        }
    }
}

fn replica(dir: &Path, state: Option<&Cluster>) -> Replica {
    let keyring = Keyring::create(dir.join("keys"), &me(), Protector::none(), &[]).unwrap();
    let store = Store::create(dir.join("log"), &keyring, options()).unwrap();
    match state {
        Some(state) => Replica::restore(store, dir.join("audit"), state).unwrap(),
        None => Replica::open(store, dir.join("audit")).unwrap(),
    }
}

fn files(dir: &Path) -> Vec<Vec<u8>> {
    fs::read_dir(dir).unwrap().filter_map(|it| fs::read(it.unwrap().path()).ok()).collect()
}

#[test]
fn each_restore_keeps_one_backup() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("nightly");
    let original = replica(&dir.path().join("original"), None);
    original.backup(&path).unwrap();
    let namesake = replica(&dir.path().join("namesake"), None).view();
    assert!(replica(&dir.path().join("stranger"), Some(&namesake)).backup(&path).is_err());
    let mut earlier = Vec::new();
    for name in ["first", "again"] {
        earlier.push(fs::read(&path).unwrap());
        let restored = replica(&dir.path().join(name), Some(&original.view()));
        restored
            .propose("", restored.view().new_payload_key(true).unwrap())
            .unwrap()
            .result
            .unwrap();
        restored.maintain().unwrap();
        restored.backup(&path).unwrap();
        let info = restored.backup(&path).unwrap();
        assert_eq!(Backup::open(&path).unwrap().info(), &info);
        let found = files(dir.path());
        assert!(earlier.iter().all(|it| found.contains(it)) && found.len() == earlier.len() + 1);
        assert!(original.backup(&path).is_err());
    }
}

#[test]
fn only_a_bad_bit_that_raises_its_position_stops_the_next_backup() {
    let dir = tempfile::tempdir().unwrap();
    let replica = replica(dir.path(), None);
    for is_plain in [false, true] {
        let write = |path: &Path| match is_plain {
            true => replica.store().backup(path).map(drop),
            false => replica.backup(path).map(drop),
        };
        let first = dir.path().join("first");
        write(&first).unwrap();
        let intact = fs::read(&first).unwrap();
        fs::remove_file(first).unwrap();
        for bit in (0..8 * 400).step_by(extent(17, 1)) {
            let out = tempfile::tempdir().unwrap();
            let (path, mut damaged) = (out.path().join("nightly"), intact.clone());
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &damaged).unwrap();
            // Without a key, a raised number cannot be told from the backup of a later state.
            let is_later = match (Backup::open(&path), StoreBackup::open(&path)) {
                (Ok(it), _) => Some(it.info().index > replica.view().applied()),
                (_, Ok(it)) => Some(it.info().sequence > replica.store().state().sequence),
                _ => None,
            };
            assert_eq!(write(&path).is_err(), is_later == Some(true), "bit {bit}");
            assert!(is_later.is_some() || files(out.path()).contains(&damaged), "bit {bit}");
        }
    }
}

#[test]
fn a_backup_that_is_ahead_of_its_store_is_kept_once_whatever_fails() {
    let later = SimFs::new();
    let (store, base) = (create(&later), later.after_kill());
    append(&store, 5);
    store.backup(NIGHTLY).unwrap();
    let complete = later.read_file(Path::new(NIGHTLY)).unwrap();
    base.write_file(Path::new(NIGHTLY), &complete).unwrap();
    let calm = base.after_kill();
    let (store, begun) = (open(&calm, options()), calm.operations());
    store.backup(NIGHTLY).unwrap_err();
    for (n, fault) in Fault::at_each(0..calm.operations() - begun) {
        let disk = base.after_kill();
        let store = open(&disk, options());
        disk.inject(n, fault);
        let _ = store.backup(NIGHTLY);
        let disk = disk.after_kill();
        let store = open(&disk, options());
        let _ = store.backup(NIGHTLY);
        append(&store, 10);
        let kept = store.backup(NIGHTLY).unwrap().kept;
        assert!(
            kept.len() == 1 && disk.read_file(&kept[0]).unwrap() == complete,
            "{fault:?} at {n}"
        );
    }
}

#[test]
#[cfg(unix)]
#[ignore = "needs root"]
fn roots_backup_of_a_users_store_is_that_users() {
    use std::os::unix::fs::{MetadataExt, chown};

    nodeseal_testkit::needs::root();
    let dir = tempfile::tempdir().unwrap();
    let (replica, at) = (replica(dir.path(), None), |name| dir.path().join(name));
    ["", "keys", "log"].into_iter().for_each(|name| chown(at(name), Some(1234), None).unwrap());
    replica.backup(at("cluster")).unwrap();
    replica.store().backup(at("plain")).unwrap();
    assert_eq!(["cluster", "plain"].map(|name| at(name).metadata().unwrap().uid()), [1234; 2]);
}
