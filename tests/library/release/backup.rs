//! Backups of a cluster.

use std::path::Path;

use nodeseal::cluster::{Backup, Cluster, Command, Replica, Request};
use nodeseal::id::NodeId;
use nodeseal::time::Time;
use nodeseal::{Error, Keyring, LockPolicy, Opened, Protector, Store};
use serde_json::Value;

use super::replica::contents::{self, recovery_key, unlock_key};
use super::replica::{assert_recalls_the_leak, me, options, store, write_on};
use super::{expected, fixture, unhex, unlock, unpack};

/// Opens a backup and compares its header.
fn open(release: &str, name: &str, expected: &Value) -> Backup {
    let backup = Backup::open(fixture(&format!("{release}/backup/{name}.backup"))).unwrap();
    let info = backup.info();
    assert_eq!(info.identity, me());
    assert_eq!(info.index, expected["cluster"]["applied"]);
    assert_eq!(info.incarnation.to_string(), expected["cluster"]["incarnation"]);
    assert_eq!(info.time.nanos(), expected["times"][name]);
    backup
}

/// Opens a backup of version 2, and returns it with the contents that the release was given.
fn open_v2(name: &str, given: &str) -> (Backup, Value) {
    let (mut given, headers) = (expected(given), expected("5043cca3/backup/headers.json"));
    given["times"][name] = headers[name]["time"].clone();
    let backup = open("5043cca3", name, &given);
    assert_eq!(backup.info().store.unwrap().to_bytes()[..], unhex(&headers[name]["store"]));
    assert_eq!(backup.info().exposed, name == "leaked");
    (backup, given)
}

fn restore(dir: &Path, state: &Cluster) -> Replica {
    let protector = state.lock_record().map_or(Protector::none(), |r| Protector::lock_record(r));
    let keyring = Keyring::create(dir.join("keys"), &me(), protector, &[]).unwrap();
    let store = Store::create(dir.join("log"), &keyring, options()).unwrap();
    Replica::restore(store, dir.join("audit.log"), state).unwrap()
}

/// Restores a state on a new node, writes on, and reads the result from its log and from a new backup.
fn restores(state: &Cluster, expected: &Value, key: Option<u8>) {
    assert_eq!(contents::cluster(state), expected["cluster"]);
    let (dir, key) = (tempfile::tempdir().unwrap(), key.map(unlock_key));
    let at = |name| dir.path().join(name);
    let replica = restore(dir.path(), state);
    let restored = contents::cluster(&replica.view());
    for part in ["secrets", "services", "referrers", "payload-keys"] {
        assert_eq!(restored[part], expected["cluster"][part], "{part}");
    }
    assert_eq!(replica.view().incarnation().number(), state.incarnation().number() + 1);

    write_on(&replica);
    let written = contents::cluster(&replica.view());
    replica.backup(at("backup")).unwrap();
    replica.close().unwrap();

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
    restores(&open("964e6d2f", "unlocked", &expected).read_unlocked().unwrap(), &expected, None);
    let (backup, expected) = open_v2("unlocked", "964e6d2f/backup/unlocked.json");
    restores(&backup.read_unlocked().unwrap(), &expected, None);
}

#[test]
fn a_backup_with_a_key_of_its_own_opens_with_that_key() {
    let expected = expected("964e6d2f/backup/unlocked.json");
    assert!(matches!(
        open("964e6d2f", "own-key", &expected).read_unlocked(),
        Err(Error::KeyRequired)
    ));
    let state = open("964e6d2f", "own-key", &expected).unlock(&unlock_key(9)).unwrap();
    assert_eq!(contents::cluster(&state), expected["cluster"]);
}

#[test]
fn a_backup_of_a_locked_cluster_opens_with_each_of_its_keys_and_is_restored() {
    let expected = expected("964e6d2f/backup/locked.json");
    let backup = || open("964e6d2f", "locked", &expected);
    assert!(matches!(backup().unlock(&unlock_key(2)), Err(Error::WrongKey)), "it was withdrawn");
    let pending = backup().unlock(&unlock_key(3)).unwrap();
    assert_eq!(contents::cluster(&pending), expected["cluster"]);
    let recovered = backup().unlock(&recovery_key(7)).unwrap();
    assert_eq!(contents::cluster(&recovered), expected["cluster"]);
    restores(&backup().unlock(&unlock_key(1)).unwrap(), &expected, Some(1));
}

#[test]
fn a_backup_after_a_leak_passes_on_which_keys_leaked() {
    let [(one, expected), (other, _)] =
        [(); 2].map(|()| open_v2("leaked", "964e6d2f/replica/log.json"));
    for state in [one.unlock(&unlock_key(4)), other.unlock(&recovery_key(7))] {
        let (dir, state) = (tempfile::tempdir().unwrap(), state.unwrap());
        assert_eq!(contents::cluster(&state), expected["cluster"]);
        assert_recalls_the_leak(&restore(dir.path(), &state));
    }
}

#[test]
fn a_backup_is_replaced_by_one_that_shares_its_store_a_payload_key_or_a_manager() {
    let dir = unpack("964e6d2f/replica/log.tar.xz");
    let at = |name| dir.path().join(name);
    let replica = Replica::open(store(dir.path()), at("audit.log")).unwrap();
    let other = Keyring::create(at("other"), &me(), Protector::none(), &[]).unwrap();
    let replace = |keyring: &Keyring, removed: &[&str]| {
        let mut state = replica.view();
        for node in removed {
            let command =
                Command::new(Time::now(), "", Request::remove_node(NodeId::new(node).unwrap()));
            state.apply(state.applied() + 1, command).result.unwrap();
        }
        std::fs::copy(fixture("5043cca3/backup/leaked.backup"), at("backup")).unwrap();
        Backup::replace(
            at("backup"),
            &state,
            &me(),
            state.lock_record().unwrap(),
            &keyring.status(),
        )
    };
    replace(&other, &["m1", "m2"]).unwrap();
    write_on(&replica);
    replace(&other, &[]).unwrap();
    replace(replica.keyring(), &["m1", "m2"]).unwrap();
    assert!(matches!(replace(&other, &["m1", "m2"]), Err(Error::BackupRefused { .. })));
}

#[test]
fn a_key_file_without_a_store_keeps_the_id_for_its_backups() {
    let (dir, expected) =
        (unpack("5043cca3/keys/converted.tar.xz"), expected("5043cca3/keys/converted.json"));
    let keyring = unlock(dir.path(), "m1", &expected);
    let (replica, _) = Replica::with_new_audit(&keyring, dir.path().join("audit.log"), "").unwrap();
    let info = replica.backup(dir.path().join("backup")).unwrap();
    assert_eq!(info.store.unwrap().to_bytes()[..], unhex(&expected["store"]));
}
