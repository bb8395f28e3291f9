//! The files that a replica's backup replaces, and what it says about its keys.

use super::*;
use crate::error::BackupRefusal;
use crate::key::RecoveryKey;

fn unlocked() -> Replica {
    create(&SimFs::new(), Protector::none()).unwrap()
}

/// Returns the refusal, after checking that the file is unchanged.
fn refusal<L>(replica: &Replica<L>, path: &Path) -> BackupRefusal {
    let before = std::fs::read(path).ok();
    let error = replica.backup(path).unwrap_err();
    assert_eq!(std::fs::read(path).ok(), before);
    match error {
        Error::BackupRefused { why, .. } => why,
        other => panic!("{other}"),
    }
}

/// A manager whose engine has its own storage.
fn manager(cluster: &str, node: &str, state: &Cluster) -> Replica<Engine> {
    let me = Identity::new(cluster, node).unwrap();
    let keyring = Keyring::create(at(&SimFs::new(), "/keys"), &me, Protector::none(), &[]).unwrap();
    let replica = Replica::with_engine(&keyring, AUDIT, None, state.applied()).unwrap();
    replica.install(state.encode().expose()).unwrap();
    replica
}

fn restored(disk: &SimFs, state: &Cluster) -> Store {
    let keyring = Keyring::create(at(disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
    Replica::take_up(Store::create(at(disk, "/log"), &keyring, options()).unwrap(), state).unwrap()
}

fn rotate_payload_key(replica: &Replica) {
    replica.propose("", replica.view().new_payload_key(false).unwrap()).unwrap().result.unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.view().payload_keys().len(), 1);
}

#[test]
fn a_backup_replaces_no_other_kind_of_file() {
    let (dir, replica) = (tempfile::tempdir().unwrap(), unlocked());
    let at = |name| dir.path().join(name);
    drop(Keyring::create(dir.path(), &me(), Protector::none(), &[]).unwrap());
    assert_eq!(refusal(&replica, &at("node.keys")), BackupRefusal::NotABackup);
    assert_eq!(refusal(&replica, &at("node.keys.lock")), BackupRefusal::NotABackup);
    assert_eq!(refusal(&replica, dir.path()), BackupRefusal::NotAFile);
    std::fs::File::create(at("empty")).unwrap();
    replica.backup(at("empty")).unwrap();
    std::os::unix::fs::symlink(at("empty"), at("link")).unwrap();
    assert_eq!(refusal(&replica, &at("link")), BackupRefusal::NotAFile);
}

#[test]
fn a_backup_is_replaced_by_its_own_store_and_cluster_alone() {
    let (dir, replica, namesake) = (tempfile::tempdir().unwrap(), unlocked(), unlocked());
    let (path, early) = (&dir.path().join("backup"), replica.view());
    let first = replica.backup(path).unwrap();
    assert_eq!(Backup::open(path).unwrap().info(), &first);
    add(&namesake, "a").unwrap();
    assert_eq!(refusal(&namesake, path), BackupRefusal::OtherStore);
    assert_eq!(refusal(&manager("prod", "m2", &namesake.view()), path), BackupRefusal::OtherStore);
    assert_eq!(refusal(&manager("test", "m1", &early), path), BackupRefusal::OtherCluster);

    rotate_payload_key(&replica);
    assert_eq!(replica.backup(path).unwrap().store, first.store);
    assert_eq!(refusal(&manager("prod", "m2", &early), path), BackupRefusal::Newer);
    let other = manager("prod", "m2", &replica.view());
    let second = other.backup(path).unwrap();
    assert_ne!(second.store, first.store);
    rotate_payload_key(&replica);
    other.install(replica.view().encode().expose()).unwrap();
    assert_eq!(other.backup(path).unwrap().store, second.store);
    replica.backup(path).unwrap();
    // A new leader takes over after the last backup's payload key is gone.
    rotate_payload_key(&replica);
    manager("prod", "m3", &replica.view()).backup(path).unwrap();

    let [one, two] = [(); 2].map(|()| {
        let disk = SimFs::new();
        on(&disk, restored(&disk, &replica.view())).unwrap()
    });
    assert_eq!(one.backup(path).unwrap().kept.len(), 1);
    assert_eq!(refusal(&replica, path), BackupRefusal::OtherIncarnation);
    assert_eq!(refusal(&two, path), BackupRefusal::OtherStore);
}

#[test]
fn a_backup_that_names_no_store_is_compared_by_name_and_index() {
    let (dir, old, namesake) = (tempfile::tempdir().unwrap(), unlocked(), unlocked());
    let path = &dir.path().join("backup");
    add(&old, "a").unwrap();
    assert_eq!(Backup::write(path, &old.view(), &me(), Protector::none()).unwrap().store, None);
    assert_eq!(refusal(&namesake, path), BackupRefusal::Newer);
    add(&namesake, "b").unwrap();
    namesake.backup(path).unwrap();
}

#[test]
fn a_backup_says_that_a_leaked_key_opens_it() {
    let dir = tempfile::tempdir().unwrap();
    let (path, recovery) = (dir.path().join("backup"), RecoveryKey::generate().unwrap());
    let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    let change = |next: &dyn Fn(&LockRecord) -> Result<LockRecord>| {
        let record = next(replica.view().lock_record().unwrap()).unwrap();
        replica.propose("", Request::set_lock(record)).unwrap().result.unwrap();
        let exposed = replica.backup(&path).unwrap().exposed;
        assert_eq!(Backup::open(&path).unwrap().info().exposed, exposed);
        exposed
    };
    let leaked_key_opens = || Backup::open(&path).unwrap().unlock(&key(1)).is_ok();
    assert!(!replica.backup(&path).unwrap().exposed);
    assert!(change(&|record| Ok(record.with_pending(&key(2))?.with_leak())) && leaked_key_opens());
    assert!(!change(&LockRecord::confirm) && !leaked_key_opens());
    replica.maintain().unwrap();
    assert!(!change(&|record| record.with_recovery(&recovery.card())));
    assert!(change(&|record| Ok(record.with_key(&key(3))?.with_leak())));
    Backup::open(&path).unwrap().unlock(&recovery).unwrap();
}

#[test]
fn a_restore_that_was_killed_before_its_event_records_it_once() {
    let disk = SimFs::new();
    drop(restored(&disk, &unlocked().view()));
    let disk = disk.after_kill();
    for _ in 0..2 {
        drop(open(&disk).unwrap());
        let text = String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
        assert_eq!(text.matches(r#""action":"restore""#).count(), 1);
    }
}

/// A new key file and a cluster that has never changed its key both have version 0.
#[test]
fn a_restore_ends_with_one_unlock_key() {
    let store = |disk: &SimFs, byte: Option<u8>| {
        let protector = byte.map_or(Protector::none(), |it| Protector::unlock_key(&key(it)));
        let keyring = Keyring::create(at(disk, "/keys"), &me(), protector, &[]).unwrap();
        Store::create(at(disk, "/log"), &keyring, options()).unwrap()
    };
    for (backup, created, opens) in [(Some(1), Some(1), 1), (Some(1), None, 1), (None, Some(2), 2)]
    {
        let (old, new) = (SimFs::new(), SimFs::new());
        let state = on(&old, store(&old, backup)).unwrap().view();
        let replica = on(&new, Replica::take_up(store(&new, created), &state).unwrap()).unwrap();
        replica.maintain().unwrap();
        assert!(replica.view().lock_record().unwrap().is_for(&key(opens)));
        for byte in [1, 2] {
            let unlocked = Keyring::unlock(at(&new.after_kill(), "/keys"), &me(), &key(byte));
            assert_eq!(unlocked.is_ok(), byte == opens, "{backup:?} {created:?} {byte}");
        }
    }
}
