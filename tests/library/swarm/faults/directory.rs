//! The key file, what lies about, and that nothing is touched.

use std::fs;
use std::path::{Path, PathBuf};

use nodeseal::swarm::{self, Directory, FindingKind, ManagerChange};
use nodeseal::{Error, Misuse, UnlockKey};
use nodeseal_testkit::segment;

use super::{AUTOLOCKED, Patient, ROTATED, SNAPSHOTS, has};

#[test]
fn the_key_is_judged_by_the_key_file() {
    let patient = Patient::new(AUTOLOCKED);
    let dir = patient.capture.dir();
    assert!(matches!(
        Directory::open(&dir, None).and_then(|it| it.state()),
        Err(Error::KeyRequired)
    ));
    let other = UnlockKey::generate().unwrap();
    assert!(matches!(
        Directory::open(&dir, Some(&other)).and_then(|it| it.state()),
        Err(Error::WrongKey)
    ));
    let inspection = Directory::open(&dir, Some(&other)).and_then(|it| it.inspect()).unwrap();
    assert!(matches!(inspection.key_error, Some(Error::WrongKey)));

    let parent = dir.parent().unwrap();
    assert!(matches!(Directory::open(parent, None), Err(Error::Misuse(Misuse::State(_)))));
}

#[test]
fn without_the_key_the_outside_is_still_told() {
    let patient = Patient::new(ROTATED);
    let dir = patient.capture.dir();
    let inspection = Directory::open(&dir, None).and_then(|it| it.inspect()).unwrap();
    assert!(matches!(inspection.key_error, Some(Error::KeyRequired)));
    assert!(inspection.objects.is_none());
    let key = inspection.key.unwrap();
    assert!(key.locked && key.has_dek && !key.has_pending_dek && !key.needs_rotation);
    assert_eq!(key.kek_version, Some(16));
    let raft = inspection.raft;
    assert_eq!(raft.entries.by_algorithm["secretbox"], raft.entries.total);
    assert_eq!((raft.snapshots[0].index, raft.snapshots[0].used), (Some(17), false));
    assert_eq!(raft.member.unwrap().node_id, "smmmo6jxqjzmwqompz3wque27");

    let with_key =
        Directory::open(&dir, patient.capture.key().as_ref()).and_then(|it| it.inspect()).unwrap();
    assert!(with_key.key_error.is_none());
    assert_eq!(with_key.objects.unwrap()[&swarm::objects::SwarmObjectKind::Secret], 10);
    assert!(with_key.findings.iter().any(|finding| finding.kind == FindingKind::RetiredKey));

    segment::replace(&dir.join("certificates/swarm-node.key"), b"");
    let inspection = Directory::open(&dir, None).and_then(|it| it.inspect()).unwrap();
    assert!(inspection.key.is_none());
    assert!(matches!(inspection.key_error, Some(Error::Corrupted { .. })));
    assert_eq!(inspection.raft.entries.total, raft.entries.total);
}

#[test]
fn leftovers_are_told() {
    let patient = Patient::new(AUTOLOCKED);
    let dir = patient.capture.dir();
    fs::create_dir(dir.join("raft/wal-v3")).unwrap();
    for (file, kind) in [
        ("raft/wal-v3/0000000000000000-0000000000000000.wal", FindingKind::LegacyDirectory),
        (
            "raft/wal-v3-encrypted/0000000000000000-0000000000000000.wal.broken",
            FindingKind::Leftover,
        ),
        (
            "raft/snap-v3-encrypted/0000000000000002-0000000000000011.snap.broken",
            FindingKind::Leftover,
        ),
        ("raft/wal-v3-encrypted/notes.txt", FindingKind::UnknownFile),
        ("certificates/.tmp-swarm-node.key123", FindingKind::StaleKeyFile),
    ] {
        let before = patient.read().findings.len();
        segment::replace(&dir.join(file), b"x");
        let state = patient.read();
        assert_eq!(state.findings.len(), before + 1, "{file}");
        assert!(has(&state, kind), "{file}");
        assert!(state.is_complete());
    }
}

#[test]
fn nothing_is_written() {
    fn walk(dir: &Path, out: &mut Vec<(PathBuf, u64, std::time::SystemTime)>) {
        for entry in fs::read_dir(dir).unwrap() {
            let entry = entry.unwrap();
            let data = entry.metadata().unwrap();
            if data.is_dir() {
                walk(&entry.path(), out);
            }
            out.push((entry.path(), data.len(), data.modified().unwrap()));
        }
        out.sort();
    }
    let patient = Patient::new(ROTATED);
    segment::cut(&patient.wal, patient.end() - 8);
    segment::flip(&patient.snapshot(), 2000);
    let (mut before, mut after) = (Vec::new(), Vec::new());
    walk(&patient.capture.dir(), &mut before);
    patient.read();
    Directory::open(patient.capture.dir(), patient.capture.key().as_ref())
        .and_then(|it| it.inspect())
        .unwrap();
    walk(&patient.capture.dir(), &mut after);
    assert_eq!(before, after);
}

/// A genuine worker's directory, as dockerd 20.10.24 made it when it joined.
fn workers(to: &Path) {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/swarm-worker");
    fs::create_dir_all(to.join("certificates")).unwrap();
    for name in ["swarm-node.crt", "swarm-node.key", "swarm-root-ca.crt"] {
        let name = Path::new("certificates").join(name);
        fs::copy(from.join(&name), to.join(&name)).unwrap();
    }
    fs::copy(from.join("docker-state.json"), to.join("docker-state.json")).unwrap();
}

#[test]
fn a_workers_directory_is_told_from_a_managers_that_lost_its_log() {
    let dir = tempfile::tempdir().unwrap();
    workers(dir.path());
    let directory = Directory::open(dir.path(), None).unwrap();
    let told = |kind| {
        let found = directory.inspect().unwrap().findings;
        found.into_iter().find(|one| one.kind == kind).map(|one| one.text)
    };
    assert!(told(FindingKind::NoStore).unwrap().contains("to a worker"));
    assert_eq!(told(FindingKind::NotLocked), None, "there is nothing to lock");
    let refused = [
        directory.state().map(drop).unwrap_err(),
        directory.salvage(dir.path().join("new"), &[]).map(drop).unwrap_err(),
        directory.change(ManagerChange::Repair).map(drop).unwrap_err(),
    ];
    assert!(refused.iter().all(|error| matches!(error, Error::Misuse(_))), "{refused:?}");

    // A manager's log beside a worker's certificate: the node was demoted.
    let patient = Patient::new(SNAPSHOTS);
    workers(&patient.capture.dir());
    let directory = Directory::open(patient.capture.dir(), None).unwrap();
    let found = directory.inspect().unwrap().findings;
    assert!(found.iter().any(|one| one.text.contains("it was demoted")), "{found:#?}");

    fs::remove_dir_all(patient.capture.dir().join("raft")).unwrap();
    let manager = Patient::new(ROTATED);
    fs::remove_dir_all(manager.capture.dir().join("raft")).unwrap();
    let directory = Directory::open(manager.capture.dir(), manager.capture.key().as_ref()).unwrap();
    assert!(matches!(directory.state(), Err(Error::Missing(_))));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn nothing_changes_under_a_dockerd_that_waits_for_its_key() {
    let patient = Patient::new(ROTATED);
    let dir = patient.capture.dir();
    let directory = Directory::open(&dir, patient.capture.key().as_ref()).unwrap();
    let runs = || {
        let found = directory.inspect().unwrap().findings;
        found.into_iter().find(|one| one.kind == FindingKind::DaemonRuns).map(|one| one.text)
    };
    assert_eq!(runs(), None);
    // The lock of bbolt, which dockerd has its volumes in, and the node its tasks.
    let hold = |path: &Path| {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let file = fs::File::options().create(true).append(true).open(path).unwrap();
        file.try_lock().unwrap();
        file
    };
    let held = hold(&dir.with_file_name("volumes").join("metadata.db"));
    assert!(runs().unwrap().contains("is waiting for `docker swarm unlock`"));
    assert!(matches!(directory.change(ManagerChange::RotateDek), Err(Error::Busy(_))));
    drop(held);
    drop(directory.change(ManagerChange::RotateDek).unwrap());
    let _held = hold(&dir.join("worker/tasks.db"));
    assert!(runs().unwrap().contains("may look torn"));
    assert!(matches!(directory.change(ManagerChange::RotateDek), Err(Error::Busy(_))));
}

/// Root's files in the directory of a rootless dockerd.
#[test]
#[ignore = "needs root"]
fn what_dockerd_cannot_read_is_told_with_the_command_that_mends_it() {
    use std::os::unix::fs::chown;
    let patient = Patient::new(ROTATED);
    let dir = patient.capture.dir();
    let told = || {
        let found =
            Directory::open(&dir, patient.capture.key().as_ref()).unwrap().inspect().unwrap();
        let found = found.findings.into_iter().find(|one| one.kind == FindingKind::Owner);
        found.map(|one| one.text)
    };
    nodeseal_testkit::needs::root();
    assert_eq!(told(), None);
    chown(&dir, Some(1234), Some(1235)).unwrap();
    assert!(told().unwrap().ends_with(&format!("chown -R 1234:1235 {}", dir.display())));
}

#[test]
fn what_keeps_dockerd_from_opening_the_log_is_an_error() {
    let without_dek = |patient: &Patient| {
        let path = patient.capture.dir().join("certificates/swarm-node.key");
        let text = fs::read_to_string(&path).unwrap();
        let lines: String =
            text.split_inclusive('\n').filter(|it| !it.starts_with("raft-dek")).collect();
        segment::replace(&path, lines.as_bytes());
    };
    #[expect(clippy::disallowed_methods, reason = "an attacker does not use the seam")]
    let renamed = |patient: &Patient| {
        let name = "0000000000000000-0000000000000100.wal";
        fs::rename(&patient.wal, patient.wal.with_file_name(name)).unwrap();
    };
    let faults: [(fn(&Patient), _); 2] =
        [(without_dek, FindingKind::KeyFile), (renamed, FindingKind::SegmentGap)];
    for (fault, kind) in faults {
        let patient = Patient::new(AUTOLOCKED);
        fault(&patient);
        let directory = Directory::open(patient.capture.dir(), patient.capture.key().as_ref());
        let found = directory.unwrap().inspect().unwrap().findings;
        assert!(
            found.iter().any(|one| (one.kind, one.severity) == (kind, swarm::Severity::Error)),
            "{kind:?}"
        );
    }
}

#[test]
fn every_reader_reports_a_log_without_a_cluster() {
    let patient = Patient::new("3-unlocked");
    segment::cut(&patient.wal, 392);
    let directory = Directory::open(patient.capture.dir(), None).unwrap();
    let table = directory.table(swarm::objects::SwarmObjectKind::Secret).unwrap();
    let (log, config) = (directory.log(1..=9).unwrap(), directory.config("any").unwrap());
    for findings in [table.findings, log.findings, config.1] {
        assert!(findings.iter().any(|one| one.text.contains("no cluster object")), "{findings:?}");
    }
}
