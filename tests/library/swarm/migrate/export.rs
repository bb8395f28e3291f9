//! Tests of export and import.

use std::fs;

use nodeseal::keyring::KeyFileInspection;
use nodeseal::swarm::{Directory, KeyFile, Plan};
use nodeseal::{Error, UnlockKey};
use nodeseal_testkit::segment;

use super::{Capture, beside, captures, content, read, snapshot_of};
use crate::swarm::renewed;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn every_capture_goes_into_the_native_store_and_back() {
    for name in captures() {
        let capture = renewed(Capture::unpack(&name));
        let (native, back) = (beside(&capture, "native"), beside(&capture, "back"));
        let key = capture.key();
        let before = snapshot_of(&capture.dir());
        let original = read(&capture.dir(), &capture);
        let planned = Directory::open(capture.dir(), key.as_ref())
            .and_then(|it| Ok(it.export(&native)?.report().clone()))
            .unwrap();
        assert!(!native.exists());
        let out = Directory::open(capture.dir(), key.as_ref())
            .and_then(|it| it.export(&native)?.apply())
            .unwrap();
        assert_eq!(planned, out, "{name}");
        assert_eq!(out.objects, original.objects.counts(), "{name}");
        assert_eq!(Some(out.last_index), original.raft.last_index, "{name}");
        assert_eq!(out.locked, key.is_some(), "{name}");

        let facts = KeyFileInspection::read(native.join("node.keys")).unwrap();
        assert_eq!(facts.is_locked(), key.is_some());
        assert_eq!(facts.identity.node(), original.raft.member.as_ref().unwrap().node_id);
        assert!(original.objects.clusters.contains_key(facts.identity.cluster()));

        let stored = snapshot_of(&native);
        let planned =
            Directory::import(&native, &back, key.as_ref()).map(|it| it.report().clone()).unwrap();
        assert!(!back.exists());
        assert_eq!(snapshot_of(&native), stored, "{name}: only looked at");
        let into = Directory::import(&native, &back, key.as_ref()).and_then(Plan::apply).unwrap();
        assert_eq!(planned, into, "{name}");
        assert_eq!((&into.objects, into.last_index), (&out.objects, out.last_index), "{name}");
        let again = read(&back, &capture);
        assert!(again.is_complete(), "{name}: {:?}", again.findings);
        assert_eq!(content(&again), content(&original), "{name}");
        assert_eq!(again.raft.member, original.raft.member);
        assert_eq!(again.raft.hard_state, original.raft.hard_state);
        assert_eq!(again.raft.last_index, original.raft.last_index);
        assert_eq!(again.raft.uncommitted, original.raft.uncommitted);
        let found = Directory::open(&back, key.as_ref()).and_then(|it| it.diagnose()).unwrap();
        assert!(found.is_healthy(), "{name}: {:?}", found.inspection.findings);
        assert_eq!(snapshot_of(&capture.dir()), before, "{name} is as it was");

        // The same keys for the node, another DEK.
        let keys = |dir: &std::path::Path| {
            let text = fs::read(dir.join("certificates/swarm-node.key")).unwrap();
            let file = KeyFile::parse(&text).unwrap();
            (file.kek_version(), file.unlock(key.as_ref()).unwrap())
        };
        let ((version, old), (same, new)) = (keys(&capture.dir()), keys(&back));
        assert_eq!((version, old.tls_key.expose()), (same, new.tls_key.expose()), "{name}");
        assert!(!old.current.unwrap().ct_eq(new.current.as_ref().unwrap()));
        for file in ["docker-state.json", "state.json", "certificates/swarm-node.crt"] {
            let read = |dir: &std::path::Path| fs::read(dir.join(file)).unwrap();
            assert_eq!(read(&capture.dir()), read(&back), "{name}: {file}");
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_is_not_whole_is_not_exported_and_what_is_taken_is_not_written_over() {
    let capture = Capture::unpack("1-autolocked");
    let (key, native) = (capture.key(), beside(&capture, "native"));
    let other = UnlockKey::generate().unwrap();
    let to = |dir: &std::path::Path| {
        Directory::open(capture.dir(), key.as_ref()).and_then(|it| it.export(dir)?.apply())
    };
    assert!(matches!(
        Directory::open(capture.dir(), None).and_then(|it| it.export(&native)?.apply()),
        Err(Error::KeyRequired)
    ));
    assert!(matches!(
        Directory::open(capture.dir(), Some(&other)).and_then(|it| it.export(&native)?.apply()),
        Err(Error::WrongKey)
    ));
    assert!(matches!(to(&capture.dir()), Err(Error::Exists(_))));
    assert!(!native.exists());

    fs::create_dir(&native).unwrap();
    to(&native).unwrap();
    assert!(matches!(to(&native), Err(Error::Exists(_))), "it is not empty any more");
    let back = beside(&capture, "back");
    assert!(matches!(
        Directory::import(&native, &back, None).and_then(Plan::apply),
        Err(Error::KeyRequired)
    ));
    assert!(matches!(
        Directory::import(&native, &back, Some(&other)).and_then(Plan::apply),
        Err(Error::WrongKey)
    ));
    assert!(matches!(
        Directory::import(&native, capture.dir(), key.as_ref()).and_then(Plan::apply),
        Err(Error::Exists(_))
    ));
    assert!(!back.exists());

    let wal = segment::only(&capture.dir());
    let last = segment::frames(&wal).pop().unwrap().range;
    segment::flip(&wal, last.start - 40);
    let again = beside(&capture, "again");
    assert!(matches!(to(&again), Err(Error::Corrupted { .. })));
    assert!(!again.exists());
    assert_eq!(fs::read_dir(again.parent().unwrap()).unwrap().count(), 2, "nothing is left over");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_unlock_key_imports_no_export_that_is_not_locked() {
    let capture = Capture::unpack("3-unlocked");
    let (native, back) = (beside(&capture, "native"), beside(&capture, "back"));
    Directory::open(capture.dir(), None).and_then(|it| it.export(&native)?.apply()).unwrap();
    assert!(Directory::import(&native, &back, Some(&UnlockKey::generate().unwrap())).is_err());
    assert!(Directory::import(&native, &back, None).is_ok());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_missing_certificate_and_a_link_are_refused_by_the_plan() {
    let capture = Capture::unpack("3-unlocked");
    let directory = Directory::open(capture.dir(), None).unwrap();
    let plan = || directory.export(beside(&capture, "native")).map(drop);
    let outside = beside(&capture, "outside");
    for name in ["state.json", "certificates/swarm-root-ca.crt"] {
        let path = capture.dir().join(name);
        fs::copy(&path, &outside).unwrap();
        fs::remove_file(&path).unwrap();
        assert_eq!(plan().is_ok(), name == "state.json");
        std::os::unix::fs::symlink(&outside, &path).unwrap();
        assert!(plan().unwrap_err().to_string().contains("symbolic link"));
        fs::remove_file(&path).unwrap();
    }
}
