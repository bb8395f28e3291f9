//! Tests of redacted copies.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::{chown, symlink};
use std::path::Path;

use nodeseal::secret::SecretKey;
use nodeseal::swarm::{self, Directory, KeyFile};
use nodeseal::{Error, hazmat};
use nodeseal_testkit::segment::{self, ENTRY, varint};

use super::{Capture, beside, captures, read, snapshot_of};

/// All bytes that can be read from a redacted copy: its files, and what is sealed in them.
fn all_bytes(dir: &Path) -> Vec<Vec<u8>> {
    let text = fs::read(dir.join("certificates/swarm-node.key")).unwrap();
    let dek = KeyFile::parse(&text).unwrap().unlock(None).unwrap().current.unwrap();
    let mut found = Vec::new();
    for (path, ..) in snapshot_of(dir) {
        let bytes = fs::read(&path).unwrap();
        if path.extension().is_some_and(|extension| extension == "wal") {
            let entries = segment::frames(&path).into_iter().filter(|frame| frame.kind == ENTRY);
            found.extend(entries.filter_map(|frame| open(&frame.data, &dek, 4)));
        }
        if path.extension().is_some_and(|extension| extension == "snap") {
            let raft = part(&bytes, 2);
            found.push(open(&raft, &dek, 1).unwrap());
        }
        found.push(bytes);
    }
    found
}

/// The last field of this number.
fn part(message: &[u8], wanted: u64) -> Vec<u8> {
    let (mut at, mut found) = (0, Vec::new());
    while at < message.len() {
        let (tag, next) = varint(message, at);
        let (value, next) = varint(message, next);
        at = next;
        if tag & 7 == 2 {
            let end = at + usize::try_from(value).unwrap();
            if tag >> 3 == wanted {
                found = message[at..end].to_vec();
            }
            at = end;
        }
    }
    found
}

/// Opens the sealed record in a field; nothing if the key does not.
fn open(message: &[u8], dek: &SecretKey, field: u64) -> Option<Vec<u8>> {
    let record = part(message, field);
    let (data, nonce) = (part(&record, 2), part(&record, 3));
    let (tag, ciphertext) = data.split_at(16);
    let mut plain = ciphertext.to_vec();
    let (nonce, tag) = (nonce.as_slice().try_into().unwrap(), tag.try_into().unwrap());
    hazmat::secretbox_open(dek, nonce, tag, &mut plain).ok().map(|()| plain)
}

fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let word = chunk.iter().fold(0_u32, |word, byte| word << 8 | u32::from(*byte));
        let word = word << (8 * (3 - chunk.len()));
        for n in 0..=chunk.len() {
            let digit = word >> (18 - 6 * n) & 63;
            text.push(char::from(DIGITS[usize::try_from(digit).unwrap()]));
        }
    }
    text
}

/// A byte string as it is, and within a base64 text at each of the three alignments.
fn forms(secret: &[u8]) -> Vec<Vec<u8>> {
    let mut forms = vec![secret.to_vec()];
    for skip in 0..3.min(secret.len()) {
        let inner = &secret[skip..];
        let whole = &inner[..inner.len() / 3 * 3];
        if whole.len() >= 6 {
            forms.push(base64(whole).into_bytes());
        }
    }
    let hex = secret.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
    forms.push(hex.into_bytes());
    forms
}

/// Byte strings, to be searched quickly for what is mostly not in them.
struct Haystack {
    bytes: Vec<Vec<u8>>,
    starts: HashSet<[u8; 6]>,
}

impl Haystack {
    fn new(bytes: Vec<Vec<u8>>) -> Self {
        let windows = bytes.iter().flat_map(|one| one.windows(6));
        let starts = windows.map(|window| window.try_into().unwrap()).collect();
        Self { bytes, starts }
    }

    fn holds(&self, needle: &[u8]) -> bool {
        let start = needle.first_chunk().unwrap();
        let whole = |one: &Vec<u8>| one.windows(needle.len()).any(|window| window == needle);
        self.starts.contains(start) && self.bytes.iter().any(whole)
    }
}

/// The store's cluster object in a snapshot or an entry that is in plaintext.
fn keys_of_clusters(dir: &Path, dek: &SecretKey) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    for (path, ..) in snapshot_of(dir) {
        if path.extension().is_none_or(|extension| extension != "wal") {
            continue;
        }
        for frame in segment::frames(&path).into_iter().filter(|frame| frame.kind == ENTRY) {
            let Some(request) = open(&frame.data, dek, 4) else { continue };
            let cluster = part(&part(&request, 2), 6);
            let (root, tokens) = (part(&cluster, 4), part(&part(&cluster, 4), 4));
            let keys = [part(&cluster, 5), part(&cluster, 9)].map(|key| part(&key, 3));
            found.extend(keys.into_iter().chain([
                part(&root, 1),
                part(&tokens, 1),
                part(&tokens, 2),
            ]));
        }
    }
    found.retain(|key| key.len() >= 16);
    found.sort();
    found.dedup();
    found
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn no_payload_and_no_key_is_in_a_redacted_copy_and_all_else_is() {
    for name in captures() {
        let capture = Capture::unpack(&name);
        let to = beside(&capture, "redacted");
        let original = read(&capture.dir(), &capture);
        let before = snapshot_of(&capture.dir());
        let planned = Directory::open(capture.dir(), capture.key().as_ref())
            .and_then(|it| Ok(it.redact(&to)?.report().clone()))
            .unwrap();
        assert!(!to.exists());
        let done = Directory::open(capture.dir(), capture.key().as_ref())
            .and_then(|it| it.redact(&to)?.apply())
            .unwrap();
        assert_eq!((done.left_out, &done), (0, &planned), "{name}");
        assert_eq!(snapshot_of(&capture.dir()), before, "{name} is as it was");

        // Everything else, by our own reader, without any key.
        let copy = Directory::open(&to, None).and_then(|it| it.state()).unwrap();
        assert!(copy.is_complete(), "{name}: {:?}", copy.findings);
        assert_eq!(copy.objects.counts(), original.objects.counts());
        assert_eq!(
            format!("{:?}", copy.objects.services),
            format!("{:?}", original.objects.services)
        );
        assert_eq!(format!("{:?}", copy.objects.tasks), format!("{:?}", original.objects.tasks));
        assert_eq!(format!("{:?}", copy.objects.nodes), format!("{:?}", original.objects.nodes));
        assert_eq!(copy.objects.members, original.objects.members);
        for (id, secret) in &original.objects.secrets {
            let other = &copy.objects.secrets[id];
            let mut facts = secret.facts.clone();
            facts.labels.values_mut().for_each(String::clear);
            assert_eq!(other.facts, facts);
            assert_eq!(other.payload.len(), secret.payload.len());
            assert!(other.payload.expose().iter().all(|byte| *byte == 0));
        }
        for (id, cluster) in &original.objects.clusters {
            assert_eq!(copy.objects.clusters[id].facts, cluster.facts);
            assert_eq!(copy.objects.clusters[id].unlock_keys.len(), cluster.unlock_keys.len());
        }
        let (old, new) = (&original.raft, &copy.raft);
        assert_eq!(
            (&new.member, new.hard_state, new.last_index),
            (&old.member, old.hard_state, old.last_index)
        );
        assert_eq!(new.entries.total, old.entries.total, "{name}");
        assert_eq!(new.entries.unopened, old.entries.unopened, "{name}");
        assert_eq!(new.snapshots.len(), old.snapshots.len());
        let records = |facts: &swarm::RaftFacts| -> Vec<_> {
            facts.segments.iter().map(|one| (one.name.clone(), one.records, one.entries)).collect()
        };
        assert_eq!(records(new), records(old), "{name}");

        // And nothing that is secret.
        let text = fs::read(capture.dir().join("certificates/swarm-node.key")).unwrap();
        let keys = KeyFile::parse(&text).unwrap().unlock(capture.key().as_ref()).unwrap();
        let dek = keys.current.unwrap();
        let mut secrets = keys_of_clusters(&capture.dir(), &dek);
        secrets.push(dek.expose().to_vec());
        let scalar = keys.tls_key.expose();
        let at = scalar.windows(4).position(|window| window == [1, 1, 4, 32]).unwrap() + 4;
        secrets.push(scalar[at..at + 32].to_vec());
        let payloads = original.objects.secrets.values().map(|secret| secret.payload.expose());
        secrets.extend(payloads.filter(|payload| payload.len() >= 8).map(|payload| {
            // The start is as telling as the whole, and quicker to look for.
            payload[..payload.len().min(24)].to_vec()
        }));
        assert!(secrets.len() > original.objects.secrets.len() / 2 + 3, "{name}");
        let haystack = Haystack::new(all_bytes(&to));
        for secret in &secrets {
            for form in forms(secret) {
                assert!(!haystack.holds(&form), "{name}: {} bytes", form.len());
            }
        }
        // The search finds what is there.
        let member = original.raft.member.unwrap();
        assert!(haystack.holds(member.node_id.as_bytes()));
        assert!(!to.join("worker/tasks.db").exists());
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_key_in_a_certificate_file_is_left_out_and_the_copy_is_not_exported() {
    let capture = Capture::unpack("3-unlocked");
    let file = |name| capture.dir().join("certificates").join(name);
    let key = fs::read(file("swarm-node.key")).unwrap();
    for path in ["swarm-node.crt", "swarm-root-ca.crt"].map(file) {
        segment::replace(&path, &[fs::read(&path).unwrap(), key.clone()].concat());
    }
    let to = beside(&capture, "out");
    Directory::open(capture.dir(), None).and_then(|it| it.redact(&to)?.apply()).unwrap();
    let dek = key.split(|byte| *byte == b'\n').find(|line| line.starts_with(b"raft-dek")).unwrap();
    assert!(!Haystack::new(all_bytes(&to)).holds(dek));
    let exported = Directory::open(&to, None).unwrap().export(beside(&capture, "native")).map(drop);
    assert!(exported.unwrap_err().to_string().contains("redacted copy"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_damaged_directory_is_redacted_too() {
    let capture = Capture::unpack("1-autolocked");
    let wal = segment::only(&capture.dir());
    let frames = segment::frames(&wal);
    let at = frames.iter().find(|f| f.kind == ENTRY && f.index() == 15).unwrap().range.start;
    segment::flip(&wal, at + 60);
    segment::flip(&wal, frames.last().unwrap().range.start);
    let to = beside(&capture, "redacted");
    let done = Directory::open(capture.dir(), capture.key().as_ref())
        .and_then(|it| it.redact(&to)?.apply())
        .unwrap();
    assert_eq!((done.replaced, done.findings.is_empty()), (1, false), "{done:?}");
    let notes = fs::read_to_string(to.join("redacted.txt")).unwrap();
    assert_eq!(notes.lines().count(), done.findings.len() + 1);
    let copy = Directory::open(&to, None).and_then(|it| it.state()).unwrap();
    assert!(!copy.is_complete());
    assert_eq!(copy.raft.last_index, Some(21));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_planted_staging_directory_is_refused() {
    let capture = Capture::unpack("3-unlocked");
    let (to, temp) = (beside(&capture, "out"), beside(&capture, ".out.nodeseal-tmp"));
    let directory = Directory::open(capture.dir(), None).unwrap();
    let refused = || {
        let done = directory.redact(&to).unwrap().apply();
        assert!(capture.dir().join("certificates/swarm-node.key").exists());
        assert!(matches!(&done, Err(Error::Exists(path)) if *path == temp), "{done:?}");
    };
    symlink(capture.dir(), &temp).unwrap();
    refused();
    fs::remove_file(&temp).unwrap();

    fs::create_dir(&temp).unwrap();
    symlink(capture.dir().join("certificates"), temp.join("certificates")).unwrap();
    refused();
    fs::remove_file(temp.join("certificates")).unwrap();

    // Only root can give a directory away.
    if chown(&temp, Some(54_321), None).is_ok() {
        refused();
        fs::remove_dir(&temp).unwrap();
        fs::create_dir(&temp).unwrap();
    }
    directory.redact(&to).unwrap().apply().unwrap();
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn links_out_of_the_directory_are_not_followed() {
    let capture = Capture::unpack("3-unlocked");
    let (dir, outside) = (capture.dir(), beside(&capture, "outside"));
    let file = outside.join("file");
    fs::create_dir(&outside).unwrap();
    segment::replace(&file, b"{}");
    fs::remove_dir_all(dir.join("worker")).unwrap();
    fs::remove_file(dir.join("state.json")).unwrap();
    for (target, name) in [(&outside, "raft/wal"), (&outside, "worker"), (&file, "state.json")] {
        symlink(target, dir.join(name)).unwrap();
    }
    // Text around a certificate is valid.
    let certificates = ["certificates/swarm-node.crt", "certificates/swarm-root-ca.crt"];
    for name in certificates {
        let target = beside(&capture, name.trim_start_matches("certificates/"));
        segment::replace(
            &target,
            &[&fs::read(dir.join(name)).unwrap(), &b"hunter2\n"[..]].concat(),
        );
        fs::remove_file(dir.join(name)).unwrap();
        symlink(target, dir.join(name)).unwrap();
    }
    let directory = Directory::open(&dir, None).unwrap();

    let left = directory.clean().unwrap().apply().unwrap();
    let linked = |why: &str| why.contains("symbolic link");
    assert!(matches!(&left[..], [one] if one.kept.is_some_and(linked)), "{left:?}");
    assert_eq!(fs::read(&file).unwrap(), b"{}");

    let to = beside(&capture, "redacted");
    directory.redact(&to).unwrap().apply().unwrap();
    assert!(to.join("docker-state.json").exists() && !to.join("state.json").exists());

    let to = beside(&capture, "saved");
    directory.salvage(&to, &[]).unwrap().apply().unwrap();
    assert!(!to.join("worker/file").exists());
    for name in certificates {
        assert!(!fs::read_to_string(to.join(name)).unwrap().contains("hunter2"), "{name}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_redacted_copy_is_not_salvaged() {
    let capture = Capture::unpack("3-unlocked");
    let (copy, to) = (beside(&capture, "redacted"), beside(&capture, "saved"));
    let directory = Directory::open(capture.dir(), None).unwrap();
    directory.redact(&copy).unwrap().apply().unwrap();
    fs::remove_file(copy.join("redacted.txt")).unwrap();
    let copy = Directory::open(copy, None).unwrap();
    assert!(matches!(copy.salvage(&to, &[]), Err(Error::Misuse(_))));

    let wal = segment::only(&capture.dir());
    let last = segment::frames(&wal).into_iter().rfind(|frame| frame.kind == ENTRY).unwrap();
    segment::flip(&wal, last.range.start + 60);
    let report = directory.salvage(&to, &[copy]).unwrap().report().clone();
    assert!(report.losses().count() > 0);
    assert!(report.notes.iter().any(|note| note.contains("redacted copy")), "{:?}", report.notes);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_entry_of_another_record_type_is_left_out() {
    const SNAPSHOT: u8 = 5;
    let capture = Capture::unpack("3-unlocked");
    let wal = segment::only(&capture.dir());
    let entries = segment::frames(&wal).into_iter().rev().filter(|frame| frame.kind == ENTRY);
    let mut sealed = Vec::new();
    for (frame, kind) in entries.zip([segment::METADATA, segment::STATE, SNAPSHOT]) {
        // The type follows the length word and its own tag.
        segment::overwrite(&wal, frame.range.start + 9, &[kind]);
        sealed.push(part(&frame.data, 4));
    }
    let to = beside(&capture, "redacted");
    let done = Directory::open(capture.dir(), None).unwrap().redact(&to).unwrap().apply().unwrap();
    let copy = Haystack::new(all_bytes(&to));
    assert!(!sealed.iter().any(|record| copy.holds(record)));
    assert_eq!(done.left_out, 3);
}
