//! The real redb on a simulated disk.
#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "a test says that it failed by panicking"
)]

use std::io;
use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::{Fault, File, Fs, SimFs};
use nodeseal::keyring::Location;
use nodeseal_testkit::sample::extent;

use super::raft_log::{ENTRIES, NAMED};
use super::*;

#[derive(Debug)]
struct Backend(Box<dyn File>);

impl redb::StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self.0.read_at(out, offset)? {
            read if read == out.len() => Ok(()),
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            read => self.read(offset + read as u64, &mut out[read..]),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }
}

fn database(disk: &SimFs) -> Database {
    let file = disk.open_write(Path::new("/raft.redb")).unwrap();
    Database::builder().create_with_backend(Backend(file)).unwrap()
}

fn keyring(disk: &SimFs) -> Keyring {
    let key = UnlockKey::from_key(nodeseal::secret::SecretKey::init(|it| it.fill(7)));
    let at = Location::on(Arc::new(disk.clone()), "/keys");
    Keyring::open_or_create(at, &Identity::new("prod", "m1").unwrap(), &key, None).unwrap()
}

fn create() -> (SimFs, Keyring, RaftLog) {
    let disk = SimFs::new();
    disk.write_file(Path::new("/raft.redb"), b"").unwrap();
    let keyring = keyring(&disk);
    let log = RaftLog::create(database(&disk), &keyring).unwrap();
    (disk, keyring, log)
}

/// Returns the snapshot and the entries.
fn contents(log: &RaftLog) -> String {
    let text = |(_, bytes): (_, nodeseal::secret::SecretBytes)| {
        str::from_utf8(bytes.expose()).unwrap().to_owned()
    };
    let indices = log.state().purged.index + 1..=log.state().last.index;
    let entries = String::from_iter(indices.map(|index| text(log.entry(index).unwrap())));
    format!("{}|{entries}", log.snapshot().unwrap().map(text).unwrap_or_default())
}

type Step = fn(&mut RaftLog, &Keyring) -> Result<()>;

/// Each step, and the contents after it.
const LIFE: [(Step, &str); 8] = [
    (|log, _| log.append(&[(id(1, 1), b"a"), (id(2, 1), b"b"), (id(3, 1), b"c")]), "|abc"),
    (|log, _| log.truncate_after(id(2, 1)), "|ab"),
    (|log, _| log.append(&[(id(3, 2), b"d"), (id(4, 3), b"e")]), "|abde"),
    (|log, _| log.save_snapshot(id(2, 1), b"AB"), "AB|abde"),
    (|log, _| log.purge(id(2, 1)), "AB|de"),
    (|log, keys| keys.rotate_dek(Reason::Age).map(|_| log.finish_rotations())?, "AB|de"),
    (|log, keys| keys.rotate_dek(Reason::Leaked).map(|_| log.finish_rotations())?, "AB|de"),
    (|log, _| log.save_snapshot(id(4, 5), b"ABXY"), "ABXY|"),
];

#[test]
fn the_program_runs() {
    main().unwrap();
}

#[test]
fn a_power_cut_loses_no_acknowledged_change() {
    for at in (0..).step_by(extent(7, 1)) {
        let (disk, keys, mut log) = create();
        disk.inject(at, Fault::Crash);
        let done = LIFE.iter().take_while(|(step, _)| step(&mut log, &keys).is_ok()).count();
        let states =
            Vec::from_iter(["|"].into_iter().chain(LIFE.map(|it| it.1)).skip(done).take(2));
        for (loss, disk) in disk.power_cuts([at]) {
            let keys = keyring(&disk);
            let mut log = RaftLog::open(database(&disk), &keys).unwrap();
            log.finish_rotations().unwrap();
            assert!(
                states.contains(&&*contents(&log)) && keys.status().deks.len() == 1,
                "at {at}, {loss}"
            );
        }
        if done == LIFE.len() {
            return assert!(at > 50);
        }
    }
}

#[test]
fn a_leak_ends_at_once_after_a_failed_commit() {
    for at in (0..).step_by(extent(3, 1)) {
        let (disk, keys, mut log) = create();
        let end = disk.operations() + at;
        disk.inject(at, Fault::Broken);
        let done = LIFE.iter().take_while(|(step, _)| step(&mut log, &keys).is_ok()).count();
        if done == LIFE.len() && disk.operations() < end {
            return assert!(at > 50);
        }
        drop(log);
        // The key file's own failures need a new keyring, which keeps no DEK anyway.
        let Ok(_) = keys.rotate_dek(Reason::Leaked) else { continue };
        let mut log = RaftLog::open(database(&disk), &keys).unwrap();
        let before = contents(&log);
        log.finish_rotations().unwrap();
        assert_eq!((keys.status().deks.len(), contents(&log)), (1, before), "at {at}");
    }
}

#[test]
fn a_mistaken_call_changes_nothing() {
    let (disk, keys, mut log) = create();
    LIFE[..4].iter().for_each(|(step, _)| step(&mut log, &keys).unwrap());
    log.append(&[(id(6, 3), b"after a gap")]).unwrap_err();
    log.truncate_after(id(3, 1)).unwrap_err();
    log.truncate_after(id(1, 1)).unwrap_err();
    log.purge(id(3, 2)).unwrap_err();
    log.save_snapshot(id(1, 1), b"older").unwrap_err();
    log.save_snapshot(id(2, 9), b"of another term").unwrap_err();
    keys.rotate_dek(Reason::Leaked).map(|_| log.finish_rotations()).unwrap().unwrap();
    drop(log);
    assert!(RaftLog::create(database(&disk), &keys).is_err());
    assert_eq!(contents(&RaftLog::open(database(&disk), &keys).unwrap()), "AB|abde");
}

#[test]
fn a_log_that_lacks_a_row_does_not_open() {
    for row in ["1", "3", "4", "state", "snapshot"] {
        let (disk, keys, mut log) = create();
        LIFE[..4].iter().for_each(|(step, _)| step(&mut log, &keys).unwrap());
        drop(log);
        let db = database(&disk);
        let tx = db.begin_write().unwrap();
        match row.parse::<u64>() {
            Ok(index) => drop(tx.open_table(ENTRIES).unwrap().remove(index).unwrap().unwrap()),
            Err(_) => drop(tx.open_table(NAMED).unwrap().remove(row).unwrap().unwrap()),
        }
        tx.commit().unwrap();
        assert!(RaftLog::open(db, &keys).is_err(), "{row}");
    }
}
