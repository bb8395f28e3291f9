//! The runbook's commands, on the node of a program that embeds nodeseal.

use nodeseal::cluster::{Command as Logged, Labels, Replica, Request};
use nodeseal::id::NodeId;
use nodeseal::keyring::Way;
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options};
use nodeseal::time::Time;
use nodeseal::{Identity, NodeDir, Protector, Store, UnlockKey};

use super::*;

const KEY: &str = "--unlock-key-file key";

/// Returns a node in `data` that has one audited command, and a backup in `backup`.
fn node(log: &'static str, name: &'static str) -> (Place, NodeDir) {
    let (place, key) = (Place(tempfile::tempdir().unwrap()), UnlockKey::generate().unwrap());
    place.write("key", key.to_text().as_bytes());
    let dir = NodeDir::new(place.path("data"), Identity::new("prod", "m1").unwrap(), drop);
    let dir = dir.log(log, move || Options::new(name));
    let store = dir.create(Protector::unlock_key(&key), &[]).unwrap();
    let replica = Replica::for_store(&store, dir.audit_path()).unwrap();
    place.shell("cp -a data older");
    let request = Request::put_node(NodeId::new("w1").unwrap(), Labels::new(), None);
    let (command, mut change) =
        (Logged::new(Time::now(), "alice", request).encode(), Change::new());
    change
        .push(LogId::new(1, Era::term(1)), |out| out.extend_from_slice(command.expose()))
        .unwrap();
    store.apply(change).unwrap();
    replica.apply(1, command.expose()).unwrap();
    store.backup(place.path("backup")).unwrap();
    (place, dir)
}

fn open(place: &Place, dir: &NodeDir) -> Store {
    let way = Way::read_saved(&place.read("key")[..]).unwrap();
    dir.open(&dir.unlock(Some(way), || true).unwrap()).unwrap()
}

#[test]
fn a_node_whose_audit_file_was_rotated_starts_after_a_restart_of_that() {
    for (log, name) in [("raft", "raft"), ("wal", "orders")] {
        let (place, dir) = node(log, name);
        let starts = || Replica::for_store(&open(&place, &dir), dir.audit_path()).is_ok();
        let codes = || ["verify", "restart"].map(|it| place.code(&format!("audit {it} {KEY}")));
        assert_eq!(codes(), [0, 1]);
        place.shell("mv data/audit.log rotated; : >data/audit.log");
        assert!(!starts());
        let running = open(&place, &dir);
        assert_eq!(place.code(&format!("audit restart --wait 0 {KEY}")), 1);
        drop(running);
        assert_eq!(codes(), [4, 0]);
        assert!(starts());
        assert_eq!(codes(), [0, 1]);
    }
}

#[test]
fn a_member_with_an_older_log_gets_no_new_audit_file() {
    let (place, _dir) = node("raft", "raft");
    place.shell("cp data/audit.log data/audit.log.end older");
    let code = |it| place.code(&format!("audit {it} --data-dir older {KEY}"));
    assert_eq!(["restart", "verify"].map(code), [1, 4]);
}

#[test]
fn the_backup_of_a_store_is_verified_whole() {
    let (place, _dir) = node("raft", "raft");
    let verify = |key: &str| place.code(&format!("restore backup --verify {key}"));
    place.write("other", UnlockKey::generate().unwrap().to_text().as_bytes());
    assert_eq!([KEY, "", "--unlock-key-file other"].map(verify), [0, 3, 3]);
    assert_eq!(place.code(&format!("restore backup --data-dir new {KEY}")), 1);
    let mut bytes = place.read("backup");
    *bytes.last_mut().unwrap() ^= 1;
    place.write("backup", &bytes);
    assert_eq!(verify(KEY), 4);
}
