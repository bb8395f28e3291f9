//! Backups of the release.

use nodeseal::cluster::{Backup, Cluster, Replica};
use nodeseal::{Error, Keyring, LockPolicy, Opened, Protector, Store};
use serde_json::Value;

use super::replica::contents::{self, recovery_key, unlock_key};
use super::replica::{me, options, write_on};
use super::{expected, fixture};

/// Opens a backup and compares its header.
fn open(name: &str, expected: &Value) -> Backup {
    let backup = Backup::open(fixture(&format!("964e6d2f/backup/{name}.backup"))).unwrap();
    let info = backup.info();
    assert_eq!(info.identity, me());
    assert_eq!(info.index, expected["cluster"]["applied"]);
    assert_eq!(info.incarnation.to_string(), expected["cluster"]["incarnation"]);
    assert_eq!(info.time.nanos(), expected["times"][name]);
    backup
}

/// Restores a state on a new node, writes on, and reads the result from its log and from a new backup.
fn restores(state: &Cluster, expected: &Value, key: Option<u8>) {
    assert_eq!(contents::cluster(state), expected["cluster"]);
    let (dir, key) = (tempfile::tempdir().unwrap(), key.map(unlock_key));
    let at = |name| dir.path().join(name);
    let protector = state.lock_record().map_or(Protector::none(), |r| Protector::lock_record(r));
    let keyring = Keyring::create(at("keys"), &me(), protector, &[]).unwrap();
    let store = Store::create(at("log"), &keyring, options()).unwrap();
    let replica = Replica::restore(store, at("audit.log"), state).unwrap();
    let restored = contents::cluster(&replica.view());
    for part in ["secrets", "services", "referrers", "payload-keys"] {
        assert_eq!(restored[part], expected["cluster"][part], "{part}");
    }
    assert_eq!(replica.view().incarnation().number(), state.incarnation().number() + 1);

    write_on(&replica);
    let written = contents::cluster(&replica.view());
    replica.backup(at("backup")).unwrap();
    replica.close().unwrap();
    drop(keyring);

    let backup = Backup::open(at("backup")).unwrap();
    let (keyring, backed_up) = match Keyring::open(at("keys"), &me(), LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) if key.is_none() => (keyring, backup.read_unlocked()),
        Opened::Unlocked(_) => panic!("the restored node is not locked"),
        Opened::Locked(locked) => {
            let key = key.unwrap();
            (locked.unlock(&key).unwrap(), backup.unlock(&key))
        }
    };
    let store = Store::open(at("log"), &keyring, options()).unwrap();
    assert_eq!(contents::cluster(&Replica::open(store, at("audit.log")).unwrap().view()), written);
    assert_eq!(contents::cluster(&backed_up.unwrap()), written);
}

#[test]
fn a_backup_of_an_unlocked_cluster_is_restored() {
    let expected = expected("964e6d2f/backup/unlocked.json");
    restores(&open("unlocked", &expected).read_unlocked().unwrap(), &expected, None);
}

#[test]
fn a_backup_with_a_key_of_its_own_opens_with_that_key() {
    let expected = expected("964e6d2f/backup/unlocked.json");
    assert!(matches!(open("own-key", &expected).read_unlocked(), Err(Error::KeyRequired)));
    let state = open("own-key", &expected).unlock(&unlock_key(9)).unwrap();
    assert_eq!(contents::cluster(&state), expected["cluster"]);
}

#[test]
fn a_backup_of_a_locked_cluster_opens_with_each_of_its_keys_and_is_restored() {
    let expected = expected("964e6d2f/backup/locked.json");
    let backup = || open("locked", &expected);
    assert!(matches!(backup().unlock(&unlock_key(2)), Err(Error::WrongKey)), "it was withdrawn");
    let pending = backup().unlock(&unlock_key(3)).unwrap();
    assert_eq!(contents::cluster(&pending), expected["cluster"]);
    let recovered = backup().unlock(&recovery_key(7)).unwrap();
    assert_eq!(contents::cluster(&recovered), expected["cluster"]);
    restores(&backup().unlock(&unlock_key(1)).unwrap(), &expected, Some(1));
}
