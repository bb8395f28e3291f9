//! Whatever keeps dockerd from starting although nothing is lost, one repair mends it.

use std::fs;
use std::path::Path;

use nodeseal::swarm::{Directory, ManagerChange, ManagerState, Plan};
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::segment::{self, ENTRY, only};

use crate::swarm::renewed;

fn read(capture: &Capture) -> ManagerState {
    Directory::open(capture.dir(), capture.key().as_ref()).unwrap().state().unwrap()
}

fn secrets(state: &ManagerState) -> Vec<(&str, Vec<u8>)> {
    let secrets = state.objects.secrets.values();
    secrets.map(|one| (&*one.facts.name, one.payload.expose().to_vec())).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn one_repair_mends_what_is_corrupted_and_not_lost() {
    type Corruption = fn(&Path);
    let damages: [(&str, &str, Corruption); 7] = [
        ("a bit of the last length word, and a record behind it", "3-unlocked", |dir| {
            let wal = only(dir);
            let frames = segment::frames(&wal);
            let last = frames.iter().rfind(|frame| frame.kind == ENTRY).unwrap();
            segment::flip(&wal, last.range.start + 1);
        }),
        ("a length that runs over the end of the file", "1-autolocked", |dir| {
            let wal = only(dir);
            let last = segment::frames(&wal).pop().unwrap();
            segment::flip(&wal, last.range.start + 4);
        }),
        ("a record's CRC", "1-autolocked", |dir| {
            let wal = only(dir);
            segment::flip(&wal, segment::frames(&wal)[9].range.start + 11);
        }),
        ("a snapshot whose entries are still there", "2-snapshots", |dir| {
            let snapshots = fs::read_dir(dir.join("raft/snap-v3-encrypted")).unwrap();
            for snapshot in snapshots {
                // Its own CRC.
                segment::flip(&snapshot.unwrap().path(), 2);
            }
        }),
        ("an entry that the snapshot covers", "2-snapshots", |dir| {
            let wal = only(dir);
            let frames = segment::frames(&wal);
            let first = frames.iter().find(|frame| frame.kind == ENTRY).unwrap();
            segment::flip(&wal, first.range.end - 20);
        }),
        ("a write that did not finish, with the next segment's file", "3-unlocked", |dir| {
            let wal = only(dir);
            let frames = segment::frames(&wal);
            let entry = frames.iter().find(|frame| frame.range.end - frame.range.start > 1024);
            let range = &entry.unwrap().range;
            let (from, half) = (range.start, (range.end - range.start) / 4);
            let bytes = fs::read(&wal).unwrap();
            let half = &bytes[usize::try_from(from).unwrap()..][..usize::try_from(half).unwrap()];
            segment::overwrite(&wal, frames.last().unwrap().range.end, half);
            segment::replace(&wal.with_file_name("0.tmp"), b"");
        }),
        ("no certificate of the CA", "3-unlocked", |dir| {
            fs::remove_file(dir.join("certificates/swarm-root-ca.crt")).unwrap();
        }),
    ];
    for (what, name, damage) in damages {
        let capture = renewed(Capture::unpack(name));
        let before = read(&capture);
        damage(&capture.dir());
        let directory = Directory::open(capture.dir(), capture.key().as_ref()).unwrap();
        assert!(!directory.diagnose().unwrap().is_healthy(), "{what}");
        directory
            .change(ManagerChange::Repair)
            .and_then(Plan::apply)
            .unwrap_or_else(|e| panic!("{what}: {e}"));
        let after = directory.diagnose().unwrap();
        assert!(after.is_healthy(), "{what}: {:#?}", after.inspection.findings);
        assert_eq!(secrets(&before), secrets(&read(&capture)), "{what}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_log_that_was_truncated_is_not_well() {
    // After the last of these there is a first entry, but no cluster.
    for len in [0, 16, 120, 392] {
        let capture = renewed(Capture::unpack("3-unlocked"));
        let wal = only(&capture.dir());
        let aside = wal.with_extension("wal.broken");
        fs::copy(&wal, &aside).unwrap();
        segment::cut(&wal, len);
        let directory = Directory::open(capture.dir(), None).unwrap();
        let found = directory.diagnose().unwrap();
        assert!(
            !found.is_healthy() && found.inspection.findings.iter().any(|one| one.loss.is_some())
        );
        assert!(!directory.state().unwrap().is_complete(), "{len}");
        directory.clean().and_then(Plan::apply).unwrap();
        assert!(aside.exists(), "it may hold what is missing");
    }
}

/// As dockerd leaves it when it ends a log at damage by itself.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn entries_that_only_a_segment_aside_has_are_kept() {
    let capture = Capture::unpack("1-autolocked");
    let wal = only(&capture.dir());
    let aside = wal.with_extension("wal.broken");
    fs::copy(&wal, &aside).unwrap();
    let directory = Directory::open(capture.dir(), capture.key().as_ref()).unwrap();
    let kept = || directory.clean().unwrap().report()[0].kept;
    assert_eq!(kept(), None, "the log has all of it");
    let mut frames = segment::frames(&wal);
    frames.truncate(frames.iter().rposition(|frame| frame.kind == ENTRY).unwrap());
    segment::replace(&wal, &segment::encode(&frames, 0).0);
    assert!(kept().unwrap().contains("the log lacks"));
    let refused = directory.change(ManagerChange::RotateDek).unwrap_err();
    assert!(refused.to_string().contains("the log lacks"), "{refused}");
    fs::remove_file(&aside).unwrap();
    directory.change(ManagerChange::RotateDek).and_then(Plan::apply).unwrap();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the seam is for files")]
fn the_only_log_is_not_a_leftover() {
    let capture = Capture::unpack("3-unlocked");
    let raft = capture.dir().join("raft");
    let (old, new) = (raft.join("wal-v3-encrypted"), raft.join("wal-v3"));
    fs::rename(&old, &new).unwrap();
    fs::remove_dir_all(raft.join("snap-v3-encrypted")).unwrap();
    let directory = Directory::open(capture.dir(), None).unwrap();
    directory.clean().and_then(Plan::apply).unwrap();
    fs::rename(&new, &old).unwrap();
    assert!(directory.state().unwrap().is_complete());
}
