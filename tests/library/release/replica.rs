//! Replicas of the release: their logs, snapshots and audit files.

pub(super) mod contents;
mod former_keys;
mod messages;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use nodeseal::audit_file::FileSink;
use nodeseal::cluster::{Command, Duty, KeyIntent, KeyRefusal, NewSecret, Replica, Request};
use nodeseal::id::{NodeId, SecretId, TaskId};
use nodeseal::store::Options;
use nodeseal::{Identity, Keyring, Store};
use serde_json::Value;

use super::{expected, unpack};
use contents::{payload, unlock_key};

pub(super) fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

pub(super) fn options() -> Options<'static> {
    Options::new("cluster").segment_size(16 << 10)
}

pub(super) fn store(dir: &Path) -> Store {
    let keyring = Keyring::unlock(dir.join("keys"), &me(), &unlock_key(4)).unwrap();
    Store::open(dir.join("log"), &keyring, options()).unwrap()
}

/// Parses audit lines, and keeps only their events.
fn events<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<Value> {
    let event = |line| {
        let mut line: serde_json::Map<_, _> = serde_json::from_str(line).unwrap();
        line.retain(|key, _| !["chain", "file", "applied", "sha256"].contains(&key.as_str()));
        Value::Object(line)
    };
    lines.map(event).collect()
}

fn history(replica: &Replica, dir: &Path) -> Vec<Value> {
    let (key, anchor) = Replica::audit_key(replica.store()).unwrap();
    let (_, lines) = FileSink::history(dir.join("audit.log"), &key, anchor.as_ref()).unwrap();
    events(lines.iter().map(String::as_str))
}

/// Changes an old secret and an old task, adds a secret, and re-seals every payload.
pub(super) fn write_on(replica: &Replica) {
    let (view, old) = (replica.view(), SecretId::new("s-db").unwrap());
    let (key, new) = (view.payload_key().unwrap(), SecretId::new("s-later").unwrap());
    let (next, task) = (view.secret(&old).unwrap().next, TaskId::new("t-running").unwrap());
    for request in [
        key.add_version(&old, next, &payload(&old, next), true).unwrap(),
        Request::refresh_task(task.clone()),
        key.create_secret(NewSecret::new(new.clone(), "later"), &payload(&new, 1)).unwrap(),
        view.new_payload_key(true).unwrap(),
    ] {
        assert_eq!(replica.propose("carol", request).unwrap().result, Ok(()));
    }
    assert!(replica.maintain().unwrap().is_empty());
    let after = replica.view();
    assert!(after.task(&task).unwrap().grants.iter().any(|g| g.secret == old && g.version == next));
    assert_eq!((after.stats().versions, after.stats().to_reseal), (view.stats().versions + 2, 0));
}

/// Compares a replica and its audit file with the expected contents, writes on, and reopens it.
fn opens_and_continues(dir: &Path, expected: &Value) {
    let audit = dir.join("audit.log");
    let mut recorded = events(fs::read_to_string(&audit).unwrap().lines());
    recorded.extend_from_slice(expected["unrecorded"].as_array().unwrap());

    let replica = Replica::open(store(dir), &audit).unwrap();
    assert_eq!(contents::cluster(&replica.view()), expected["cluster"]);
    assert_eq!(history(&replica, dir), recorded);

    write_on(&replica);
    let written = contents::cluster(&replica.view());
    replica.close().unwrap();

    let replica = Replica::open(store(dir), &audit).unwrap();
    assert_eq!(contents::cluster(&replica.view()), written);
    let history = history(&replica, dir);
    let (before, since) = history.split_at(recorded.len());
    assert_eq!(before, recorded);
    let created = since.iter().filter(|event| event["action"] == "secret.create");
    assert_eq!(created.map(|event| &event["secret"]).collect::<Vec<_>>(), ["s-later"]);
}

#[test]
fn a_log_with_every_kind_of_command_is_replayed() {
    let (dir, expected) =
        (unpack("964e6d2f/replica/log.tar.xz"), expected("964e6d2f/replica/log.json"));
    let (store, mut kinds) = (store(dir.path()), BTreeSet::new());
    assert_eq!(store.snapshot_at(), None);
    let read = store.read(1.., |_, entry| {
        Command::decode(entry).map(|command| _ = kinds.insert(contents::kind(&command.request)))
    });
    read.unwrap();
    assert_eq!(kinds.len(), 26, "the release has the tags 0 to 25: {kinds:?}");
    let stats = Replica::read(&store).unwrap().stats();
    assert_eq!(stats.applied, expected["cluster"]["applied"]);
    assert_eq!(stats.refused, expected["refused"]);
    drop(store);
    opens_and_continues(dir.path(), &expected);
}

/// The replica was not closed, and its audit file lacks the events of the last command.
#[test]
fn a_snapshot_and_the_entries_after_it_are_replayed() {
    let (dir, expected) =
        (unpack("964e6d2f/replica/snapshot.tar.xz"), expected("964e6d2f/replica/snapshot.json"));
    let store = store(dir.path());
    assert_eq!(store.snapshot_at().unwrap().index, expected["snapshot"]);
    assert_eq!(store.state().purged.index, expected["snapshot"]);
    drop(store);
    opens_and_continues(dir.path(), &expected);
}

/// Checks that a replica knows the keys that were in use at the leak in the log of 964e6d2f.
pub(super) fn assert_recalls_the_leak(replica: &Replica) {
    let step = replica.next_step(replica.store(), &KeyIntent::rotate(&unlock_key(3))).unwrap();
    assert!(matches!(step, Err(KeyRefusal::LeakedKey)), "{step:?}");
    let nodes = ["w1", "w2"].map(|id| NodeId::new(id).unwrap());
    assert!(replica.duties(replica.store()).contains(&Duty::ReplaceNodeKeys(nodes.into())));
}

#[test]
fn notes_of_a_leak_a_loss_and_an_unrecorded_restore_are_read() {
    let (dir, given) =
        (unpack("5043cca3/replica/notes.tar.xz"), expected("964e6d2f/replica/log.json"));
    let replica = Replica::open(store(dir.path()), dir.path().join("audit.log")).unwrap();
    assert_recalls_the_leak(&replica);
    assert!(replica.view().needs_next_incarnation());
    let history = history(&replica, dir.path());
    let restore = history.iter().find(|event| event["action"] == "restore").unwrap();
    assert_eq!(restore["detail"], format!("entry {}", given["cluster"]["applied"]));
}
