//! Tests of the readers on logs that no capture has: entries sealed here, and logs that end early.

use std::fs;

use base64ct::{Base64, Encoding};
use nodeseal::hazmat;
use nodeseal::secret::SecretKey;
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::segment::{self, ENTRY, Frame, STATE, only, put_varint};

use crate::on_capture::{state_dir, swarm};
use crate::support::{code, json, run, text};

/// The values of `StoreAction.action`.
const CREATE: u64 = 1;
const REMOVE: u64 = 3;
/// The fields of `StoreAction.target`.
const SECRET: u64 = 7;
const CONFIG: u64 = 10;

fn number(field: u64, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, field << 3);
    put_varint(&mut out, value);
    out
}

fn bytes(field: u64, parts: &[&[u8]]) -> Vec<u8> {
    let (mut out, value) = (Vec::new(), parts.concat());
    put_varint(&mut out, field << 3 | 2);
    put_varint(&mut out, value.len().try_into().unwrap());
    [out, value].concat()
}

/// Encodes a secret or a config. `annotations` and `spec` are further fields of those messages.
fn object(id: &str, version: u64, name: &str, annotations: &[u8], spec: &[u8]) -> Vec<u8> {
    let annotations = bytes(1, &[&bytes(1, &[name.as_bytes()]), annotations]);
    let meta = bytes(2, &[&bytes(1, &[&number(1, version)])]);
    [bytes(1, &[id.as_bytes()]), meta, bytes(3, &[&annotations, spec])].concat()
}

/// Appends a committed entry to the log of an unlocked manager, and returns the offset behind it.
fn append(capture: &Capture, action: u64, kinds: &[u64], object: &[u8]) -> u64 {
    let key_file = fs::read_to_string(capture.dir().join("certificates/swarm-node.key")).unwrap();
    let header = key_file.lines().find_map(|line| line.strip_prefix("raft-dek: ")).unwrap();
    let mut record = [0; 64];
    let record = Base64::decode(header, &mut record).unwrap();
    let dek = SecretKey::init(|key| key.copy_from_slice(record.last_chunk::<32>().unwrap()));

    let wal = only(&capture.dir());
    let mut frames = segment::frames(&wal);
    let last = |kind| frames.iter().rfind(|frame| frame.kind == kind).unwrap().clone();
    let (entry, state) = (last(ENTRY), last(STATE));
    let (index, (term, _)) = (entry.index() + 1, segment::varint(&state.data, 1));
    let mut request = number(1, index);
    for &kind in kinds {
        request.extend(bytes(2, &[&number(1, action), &bytes(kind, &[object])]));
    }
    let nonce = [index.try_into().unwrap(); 24];
    let tag = hazmat::secretbox_seal(&dek, &nonce, &mut request);
    let sealed = bytes(4, &[&number(1, 1), &bytes(2, &[&tag, &request]), &bytes(3, &[&nonce])]);
    let data = [number(1, 0), number(2, term), number(3, index), sealed].concat();
    frames.push(Frame { data, ..entry });
    frames.push(Frame { data: [number(1, term), number(3, index)].concat(), ..state });
    segment::replace(&wal, &segment::encode(&frames, 0).0);
    segment::frames(&wal).last().unwrap().range.start
}

#[test]
fn of_two_objects_with_one_name_the_newer_is_revealed() {
    // In both orders of their ids.
    for (old, new) in [("a", "z"), ("z", "a")] {
        let capture = Capture::unpack("3-unlocked");
        let old = object(old, 20, "password", &[], &bytes(2, &[b"old"]));
        let new = object(new, 30, "password", &[], &bytes(2, &[b"new"]));
        append(&capture, CREATE, &[SECRET, CONFIG], &old);
        let removed = append(&capture, REMOVE, &[SECRET, CONFIG], &old);
        append(&capture, CREATE, &[SECRET, CONFIG], &new);
        segment::flip(&only(&capture.dir()), removed - 50);
        for kind in ["secret", "config"] {
            let shown = swarm(&capture, &[kind, "password", "--reveal"]);
            assert_eq!((code(&shown), &*text(&shown.stdout)), (4, "new"), "{kind}");
        }
    }
}

#[test]
fn a_secret_that_a_driver_has_is_not_shown_as_empty() {
    let capture = Capture::unpack("3-unlocked");
    let driver = bytes(4, &[&bytes(1, &[b"vault"])]);
    append(&capture, CREATE, &[SECRET], &object("id", 20, "a-password", &[], &driver));
    let shown = swarm(&capture, &["secret", "a-password", "--reveal"]);
    assert_eq!(code(&shown), 1);
    assert!(text(&shown.stderr).contains("\"vault\""), "{}", text(&shown.stderr));
    assert!(text(&swarm(&capture, &["secrets"]).stdout).contains("from the driver vault\n"));
    assert_eq!(json(&swarm(&capture, &["secrets", "--json"]))[0]["driver"], "vault");
}

#[test]
fn an_id_cannot_control_the_terminal() {
    let [capture, before] = ["3-unlocked"; 2].map(Capture::unpack);
    append(&capture, CREATE, &[SECRET], &object("\x1b[2J", 20, "name", &[], &[]));
    let compared = run(&["swarm", "compare", &state_dir(&capture), &state_dir(&before)], b"");
    let listed = [&["secrets"][..], &["objects", "secret"], &["log"]].map(|it| swarm(&capture, it));
    for output in listed.iter().chain([&compared]) {
        let shown = text(&output.stdout);
        assert!(shown.contains("\\u{1b}[2J") && !shown.contains('\x1b'), "{shown:?}");
    }
}

#[test]
fn an_object_that_cannot_be_shown_counts_as_lost() {
    let capture = Capture::unpack("3-unlocked");
    let label = bytes(2, &[&bytes(1, &[b"key"]), &bytes(2, &[b"\xff"])]);
    append(&capture, CREATE, &[CONFIG], &object("id", 20, "name", &label, &[]));
    assert_eq!(code(&swarm(&capture, &["objects", "config"])), 4);
}

#[test]
fn entries_that_are_not_known_to_be_committed_cause_a_warning() {
    let capture = Capture::unpack("three-managers-m2");
    let wal = only(&capture.dir());
    let mut frames = segment::frames(&wal);
    frames.truncate(frames.iter().rposition(|frame| frame.kind == ENTRY).unwrap() + 1);
    segment::replace(&wal, &segment::encode(&frames, 0).0);
    let listed = swarm(&capture, &["secrets"]);
    assert_eq!(code(&listed), 0);
    assert!(text(&listed.stderr).contains("not known to be committed"), "{}", text(&listed.stderr));
}

#[test]
fn a_log_that_ends_before_the_key_files_version_is_reported() {
    let capture = Capture::unpack("5-kek-rotated-killed");
    let wal = only(&capture.dir());
    let frames = segment::frames(&wal);
    let entry = frames.iter().find(|frame| frame.kind == ENTRY && frame.index() == 15).unwrap();
    segment::cut(&wal, entry.range.start);
    for words in [&["secrets"][..], &["secret", "r8", "--reveal"]] {
        let said = text(&swarm(&capture, words).stderr);
        assert!(said.contains("kek-version 21 is beyond the log"), "{said}");
    }
}
