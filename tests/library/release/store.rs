//! Stores: closed, in the middle of a rotation or a leak, and as crashes left them.

#[cfg(unix)]
mod copies;

use std::io::Read;
use std::path::Path;

use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, RotationStep, StoreAnchor};
use nodeseal::{Error, Reason, Store};
use serde_json::{Map, Value, json};

use super::{expected, number, unlock, unpack, utf8};

fn open(dir: &Path, all: &Value, options: Options<'_>) -> Store {
    let keyring = unlock(&dir.join("keys"), "m1", all);
    Store::open(dir.join("raft"), &keyring, options.verify(|_| ())).unwrap()
}

fn options() -> Options<'static> {
    Options::new("raft").segment_size(16 << 10)
}

fn describe(store: &Store) -> Value {
    let pair = |id: LogId| json!([id.index, id.era.get()]);
    let mut entries = Vec::new();
    let read = store.read(.., |id, bytes| {
        entries.push(format!("{} {} {}", id.index, id.era.get(), utf8(bytes)));
        Ok::<_, Error>(())
    });
    read.unwrap();
    let meta = ["members", "address", "removed"].map(|name| {
        (name.to_owned(), store.meta(name).map(|value| utf8(value.expose()).to_owned()).into())
    });
    let snapshot = store.snapshot().unwrap().map(|mut reader| {
        let mut bytes = String::new();
        reader.read_to_string(&mut bytes).unwrap();
        let info = reader.info();
        assert_eq!(store.snapshot_at(), Some(info.at));
        json!({"at": pair(info.at), "meta": utf8(&info.meta), "bytes": bytes})
    });
    assert!(store.corruptions().is_empty());
    let state = store.state();
    json!({
        "entries": entries,
        "last": pair(state.last),
        "committed": pair(state.committed),
        "purged": pair(state.purged),
        "vote": utf8(&state.vote),
        "meta": Map::from_iter(meta),
        "snapshot": snapshot,
        "accepted": store.accepted().iter().map(|loss| format!("{loss:?}")).collect::<Vec<_>>(),
    })
}

fn check(name: &str) {
    let (temp, all) =
        (unpack("964e6d2f/store/stores.tar.xz"), expected("964e6d2f/store/stores.json"));
    let (dir, case) = (temp.path().join(name), &all["stores"][name]);
    let mut contents = case["contents"].clone();
    assert_eq!(describe(&open(&dir, &all, options().read_only())), contents);

    let anchor = &case["anchor"];
    let anchor =
        StoreAnchor { epoch: number(&anchor["epoch"]), sequence: number(&anchor["sequence"]) };
    let store = open(&dir, &all, options().not_before(anchor));
    assert_eq!(describe(&store), contents);
    let status = store.keyring().status();
    assert_eq!(status.deks.len(), case["deks"]);
    assert!(matches!(&status.keyspaces[..], [raft] if raft.store && raft.made));

    let index = number(&contents["last"][0]) + 1;
    let mut change = Change::new();
    change.push(LogId::new(index, Era::term(9)), |out| out.extend_from_slice(b"later")).unwrap();
    change.vote(b"term 9 for m3").put_meta("members", b"m1 m3");
    store.apply(change).unwrap();
    contents["entries"].as_array_mut().unwrap().push(format!("{index} 9 later").into());
    contents["last"] = json!([index, 9]);
    contents["vote"] = "term 9 for m3".into();
    contents["meta"]["members"] = "m1 m3".into();
    drop(store);

    // The release's segments and new changes together, and then all of them re-sealed.
    let store = open(&dir, &all, options());
    assert_eq!(describe(&store), contents);
    if status.deks.len() == 1 {
        let _ = store.keyring().rotate_dek(Reason::Requested).unwrap();
    }
    let mut rotation = store.rotation();
    assert!((0..1000).any(|_| rotation.step().unwrap() == RotationStep::Done));
    drop((rotation, store));
    let store = open(&dir, &all, options());
    assert_eq!(describe(&store), contents);
    assert_eq!(store.keyring().status().deks.len(), 1);
}

#[test]
fn a_closed_store() {
    check("closed");
}

#[test]
fn a_store_killed_before_its_key_file_knew_that_it_was_created() {
    check("created");
}

#[test]
fn a_store_with_a_torn_write_and_temporary_files() {
    check("torn");
}

#[test]
fn a_store_in_the_middle_of_a_rotation() {
    check("rotating");
}

#[test]
fn a_store_killed_while_a_segment_had_two_chains() {
    check("resealing");
}

#[test]
fn a_store_killed_behind_the_fence_of_a_leak() {
    check("fenced");
}

#[test]
fn a_store_with_files_under_an_exposed_dek() {
    check("leaked");
}

#[test]
fn a_store_that_accepted_a_loss() {
    check("accepted");
}

#[test]
fn the_floor_in_a_key_file_refuses_an_older_log() {
    let (temp, all) =
        (unpack("964e6d2f/store/stores.tar.xz"), expected("964e6d2f/store/stores.json"));
    let keyring = unlock(&temp.path().join("rotating/keys"), "m1", &all);
    let older = Store::open(temp.path().join("closed/raft"), &keyring, options());
    assert!(matches!(older, Err(Error::RolledBack { .. })), "{older:?}");
}
