//! Records, cells, state cells and streams, under an active and a retiring DEK.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Cursor, Read};

use nodeseal::seal::{Era, LogId, LogState, StreamId};
use nodeseal::{Keyspace, Reason};
use serde_json::Value;

use super::{expected, items, number, text, unhex, unlock, unpack};

/// The sealed bytes, by the name of their file.
type Files<'a> = BTreeMap<&'a str, Vec<u8>>;

/// Returns a plaintext: a text, or as many bytes as a number says, counting modulo 251.
fn plaintext(item: &Value) -> Vec<u8> {
    match &item["plaintext"] {
        Value::String(text) => text.clone().into_bytes(),
        len => (0..251).cycle().take(number(len).try_into().unwrap()).collect(),
    }
}

fn log_id(pair: &Value) -> LogId {
    LogId::new(number(&pair[0]), Era::term(number(&pair[1])))
}

fn stream_id(hex: &Value) -> StreamId {
    StreamId::from_bytes(unhex(hex).try_into().unwrap())
}

fn position(record: &Value) -> (LogId, Era) {
    (log_id(&record["id"]), Era::term(number(&record["previous_era"])))
}

fn place(cell: &Value) -> (&str, &[u8]) {
    (text(&cell["table"]), text(&cell["row"]).as_bytes())
}

fn check(keyspace: &Keyspace, files: &Files<'_>, all: &Value) {
    let sealed = |item: &Value| files[text(&item["file"])].clone();
    for record in items(&all["records"]) {
        let ((id, prev), mut bytes) = (position(record), sealed(record));
        assert_eq!(keyspace.log().open_in_place(id, prev, &mut bytes).unwrap(), plaintext(record));
    }
    for cell in items(&all["cells"]) {
        let (table, row) = place(cell);
        let opened = keyspace.cells().open(table, row, &sealed(cell)).unwrap();
        assert_eq!(opened.expose(), plaintext(cell));
    }
    for state in items(&all["states"]) {
        let wanted = LogState {
            last: log_id(&state["last"]),
            committed: log_id(&state["committed"]),
            purged: log_id(&state["purged"]),
            snapshot: state["snapshot"].is_string().then(|| stream_id(&state["snapshot"])),
            sequence: number(&state["sequence"]),
            vote: text(&state["vote"]).into(),
        };
        assert_eq!(keyspace.cells().open_state(&sealed(state)).unwrap(), wanted);
    }
    for stream in items(&all["streams"]) {
        let (name, wanted) = (text(&stream["name"]), plaintext(stream));
        let mut reader = keyspace.streams().open(name, Cursor::new(sealed(stream))).unwrap();
        let info = reader.info();
        assert_eq!((info.id, info.at), (stream_id(&stream["id"]), log_id(&stream["at"])));
        assert_eq!(info.meta, text(&stream["meta"]).as_bytes());
        assert_eq!(info.len, u64::try_from(wanted.len()).unwrap());
        reader.verify().unwrap();
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).unwrap();
        assert!(bytes == wanted, "{name}");
    }
}

fn reseal(keyspace: &Keyspace, files: &mut Files<'_>, all: &Value) {
    let cells = keyspace.cells();
    for record in items(&all["records"]) {
        let ((id, prev), bytes) = (position(record), files.get_mut(text(&record["file"])).unwrap());
        keyspace.log().reseal(id, prev, bytes).unwrap().unwrap().durable();
    }
    for cell in items(&all["cells"]) {
        let ((table, row), bytes) = (place(cell), files.get_mut(text(&cell["file"])).unwrap());
        *bytes = cells.reseal(table, row, bytes).unwrap().unwrap().bytes().to_vec();
    }
    for state in items(&all["states"]) {
        let bytes = files.get_mut(text(&state["file"])).unwrap();
        *bytes = cells.seal_state(&cells.open_state(bytes).unwrap()).unwrap().bytes().to_vec();
    }
    for stream in items(&all["streams"]) {
        let header = files.get_mut(text(&stream["file"])).unwrap().first_chunk_mut().unwrap();
        keyspace.streams().reseal_header(text(&stream["name"]), header).unwrap().unwrap().durable();
    }
}

#[test]
fn sealed_data_opens_and_outlives_its_deks() {
    let (temp, all) =
        (unpack("964e6d2f/seal/sealed.tar.xz"), expected("964e6d2f/seal/sealed.json"));
    let names = ["records", "cells", "states", "streams"].map(|kind| items(&all[kind]));
    let names = names.into_iter().flatten().map(|item| text(&item["file"]));
    let mut files: Files<'_> =
        names.map(|name| (name, fs::read(temp.path().join(name)).unwrap())).collect();
    {
        let keyring = unlock(&temp.path().join("keys"), "m1", &all);
        let keyspace = keyring.keyspace("app").unwrap();
        check(&keyspace, &files, &all);
        // Unlike a plain request, this reason does not wait for the running rotation.
        let _ = keyring.rotate_dek(Reason::UnlockKeyChanged).unwrap();
        reseal(&keyspace, &mut files, &all);
        let mut sweep = keyring.sweep().unwrap();
        files.values().for_each(|sealed| sweep.see(sealed).unwrap());
        sweep.shown("app");
        sweep.finish_after(|| Ok(())).unwrap();
    }
    let keyring = unlock(&temp.path().join("keys"), "m1", &all);
    assert_eq!(keyring.status().deks.len(), 1);
    check(&keyring.keyspace("app").unwrap(), &files, &all);
}

/// `Keyring::log` sealed in a keyspace of the log's name, and `cells` and `streams` in `nodeseal.keyring`.
#[test]
fn what_a_keyring_sealed_without_a_keyspace_opens_in_one() {
    let temp = unpack("a522161b/seal/sealed.tar.xz");
    let keyring = unlock(&temp.path().join("keys"), "m1", &expected("a522161b/seal/sealed.json"));
    let read = |name| fs::read(temp.path().join(name)).unwrap();

    let (log, id) = (keyring.existing_keyspace("app").unwrap().log(), LogId::new(1, Era::term(1)));
    assert_eq!(log.open_in_place(id, Era::NONE, &mut read("record")).unwrap(), b"entry");
    let common = keyring.existing_keyspace("nodeseal.keyring").unwrap();
    assert_eq!(common.cells().open("table", b"row", &read("cell")).unwrap().expose(), b"value");
    let mut stream = common.streams().open("backup", Cursor::new(read("stream"))).unwrap();
    let mut plain = Vec::new();
    stream.read_to_end(&mut plain).unwrap();
    assert_eq!(plain, b"stream");
}

#[test]
fn a_leader_keeps_its_era() {
    let leader = &expected("964e6d2f/seal/sealed.json")["leader"];
    assert_eq!(Era::of_leader(text(&leader["id"]).as_bytes()).get(), leader["era"]);
}
