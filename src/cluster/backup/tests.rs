//! Tests of backups: credentials, power cuts and tampering.

use super::*;
use crate::cluster::{Command, Request};
use crate::error::ErrorKind;
use crate::fs::{Loss, SimFs};
use crate::key::UnlockKey;
use crate::secret::SecretKey;

const PATH: &str = "/backup";

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

/// A state of more than one chunk.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let labels = [("l".to_owned(), "x".repeat(60_000))].into();
    let first = cluster.new_payload_key(false).unwrap();
    let nodes = ["a", "b", "c"].map(|node| Request::PutNode {
        node: node.parse().unwrap(),
        labels: std::collections::BTreeMap::clone(&labels),
        card: None,
    });
    for (index, request) in (1..).zip([first].into_iter().chain(nodes)) {
        let command = Command { at: Time::default(), by: String::new(), request };
        cluster.apply(index, command).result.unwrap();
    }
    cluster
}

fn write(disk: &SimFs, cluster: &Cluster) -> Result<BackupInfo> {
    Backup::write_on(disk, Path::new(PATH), cluster, &me(), Protector::unlock_key(&key(1)))
}

fn read(disk: &SimFs, with: u8) -> Result<Cluster> {
    Backup::open_on(disk, Path::new(PATH))?.unlock(&key(with))
}

#[test]
fn only_the_unlock_key_opens_it() {
    let (disk, cluster) = (SimFs::new(), cluster());
    let info = write(&disk, &cluster).unwrap();
    let backup = Backup::open_on(&disk, Path::new(PATH)).unwrap();
    assert_eq!(backup.info(), &info);
    assert!(backup.keys().is_locked());
    assert!(matches!(backup.read_unlocked(), Err(Error::KeyRequired)));
    assert!(matches!(read(&disk, 2), Err(Error::WrongKey)));
    assert_eq!(read(&disk, 1).unwrap().encode().expose(), cluster.encode().expose());
}

/// Anyone can write an unlocked backup and substitute it for the genuine one.
#[test]
fn an_unlock_key_opens_none_that_is_not_locked() {
    let (disk, cluster) = (SimFs::new(), cluster());
    Backup::write_on(&disk, Path::new(PATH), &cluster, &me(), Protector::none()).unwrap();
    assert!(matches!(read(&disk, 1), Err(Error::ExpectedLocked)));
    let backup = Backup::open_on(&disk, Path::new(PATH)).unwrap();
    assert_eq!(backup.read_unlocked().unwrap().applied(), cluster.applied());
}

/// The old backup or the new one, at every moment.
#[test]
fn a_power_cut_leaves_the_old_one_or_the_new_one() {
    let (disk, old, new) = (SimFs::new(), Cluster::new(), cluster());
    let before = disk.operations();
    write(&disk, &new).unwrap();
    let last = disk.operations() - before - 1;
    for cut in 0..=last {
        let disk = SimFs::new();
        write(&disk, &old).unwrap();
        disk.cut_at(cut);
        // The last four operations only check and remove the lock file, and list the other copies.
        let is_done = cut + 3 >= last;
        assert_eq!(write(&disk, &new).is_ok(), is_done);
        for loss in [Loss::Dropped, Loss::Kept] {
            let disk = disk.after_power_cut(loss, cut);
            let found = read(&disk, 1).unwrap().applied();
            assert!(found == 0 && !is_done || found == new.applied(), "cut {cut}");
            // The temporary file of an interrupted call must not pass as a backup.
            for left in disk.paths().into_iter().filter(|path| path != Path::new(PATH)) {
                match Backup::open_on(&disk, &left).and_then(|left| left.unlock(&key(1))) {
                    Ok(whole) => assert_eq!(whole.applied(), new.applied()),
                    Err(error) => {
                        assert_eq!(error.kind(), ErrorKind::Corrupted, "cut {cut}: {error}");
                    }
                }
            }
            write(&disk, &new).unwrap();
        }
    }
}

#[test]
fn backups_to_the_same_place_do_not_disturb_each_other() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), cluster());
    let path = dir.path().join("backup");
    let write = || Backup::write(&path, &cluster, &me(), Protector::unlock_key(&key(1)));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..10 {
                    write().unwrap();
                    Backup::open(&path).unwrap().unlock(&key(1)).unwrap();
                }
            });
        }
    });
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

/// Every byte counts, and so does the end.
#[test]
fn an_altered_or_shortened_one_is_refused() {
    let disk = SimFs::new();
    write(&disk, &cluster()).unwrap();
    let whole = disk.read_file(Path::new(PATH)).unwrap();
    let refused = |bytes: &[u8], what: &str| {
        disk.write_file(Path::new(PATH), bytes).unwrap();
        let error = read(&disk, 1).map(|state| state.applied()).expect_err(what);
        let kind = error.kind();
        assert!(
            matches!(kind, ErrorKind::Corrupted | ErrorKind::Unsupported | ErrorKind::Key),
            "{what}: {error}"
        );
    };
    for at in (0..300).chain((300..whole.len()).step_by(997)) {
        let mut altered = whole.clone();
        altered[at] ^= 1;
        refused(&altered, &format!("byte {at}"));
    }
    for len in (0..whole.len()).step_by(1013).chain([whole.len() - 1]) {
        refused(&whole[..len], &format!("{len} bytes"));
    }
}

/// The key file is ahead after an older log was accepted, or while a leak is being declared.
#[test]
fn a_restored_state_is_locked_with_the_key_that_opened_its_backup() {
    let (disk, mut cluster) = (SimFs::new(), cluster());
    let old = || LockRecord::locked(1, &key(1));
    cluster.apply(9, Command::new(Time::default(), "", Request::set_lock(old()))).result.unwrap();
    let leak = old().with_key(&key(3)).unwrap().with_leak();
    for (newer, leaks) in [(old().with_key(&key(2)), false), (leak.with_key(&key(2)), true)] {
        let protector = Protector::lock_record(&newer.unwrap());
        Backup::write_on(&disk, Path::new(PATH), &cluster, &me(), protector).unwrap();
        let state = read(&disk, 2).unwrap();
        let record = state.lock_record().unwrap();
        assert!(record.is_for(&key(2)) && (record.leaked() > 0) == leaks);
    }
}
