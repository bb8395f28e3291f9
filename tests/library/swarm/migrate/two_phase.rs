//! A new certificate that a crash kept from taking its place: Swarm puts it there when it starts.

use std::fs;
use std::path::Path;

use nodeseal::Error;
use nodeseal::swarm::{self, Directory, FindingKind, ManagerChange, Plan, Severity};
use nodeseal::time::Time;
use nodeseal_testkit::segment;

use super::{Capture, beside};
use crate::swarm::renewed;

const OWN: &str = "certificates/swarm-node.crt";
const NEW: &str = "certificates/.swarm-node.crt";

fn certificate_errors(dir: &Path, capture: &Capture) -> Vec<String> {
    let found = Directory::open(dir, capture.key().as_ref()).and_then(|it| it.inspect()).unwrap();
    let wrong = |one: &&swarm::Finding| {
        one.kind == FindingKind::Certificate && one.severity == Severity::Error
    };
    found.findings.iter().filter(wrong).map(ToString::to_string).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_certificate_of_the_key_is_used_where_a_crash_left_it() {
    let other = Capture::unpack("3-unlocked");
    let foreign = fs::read(other.dir().join(OWN)).unwrap();
    // An old one is in its place, or none.
    for old in [Some(&foreign), None] {
        let capture = renewed(Capture::unpack("1-autolocked"));
        let (dir, key) = (capture.dir(), capture.key());
        let certificate = fs::read(dir.join(OWN)).unwrap();
        segment::replace(&dir.join(NEW), &certificate);
        fs::remove_file(dir.join(OWN)).unwrap();
        if let Some(old) = old {
            segment::replace(&dir.join(OWN), old);
        }
        assert_eq!(certificate_errors(&dir, &capture), [""; 0]);
        // Without any dockerd would delete the directory.
        assert_eq!(
            Directory::open(&dir, key.as_ref()).and_then(|it| it.diagnose()).unwrap().is_healthy(),
            old.is_some()
        );
        match Directory::open(&dir, key.as_ref()).and_then(|it| it.manifest()) {
            Ok(manifest) => {
                assert!(
                    Directory::open(&dir, key.as_ref())
                        .and_then(|it| it.verify(&manifest))
                        .unwrap()
                        .is_intact()
                );
            }
            Err(error) => assert!(old.is_none(), "{error}"),
        }

        let (native, back) = (beside(&capture, "native"), beside(&capture, "back"));
        Directory::open(&dir, key.as_ref()).and_then(|it| it.export(&native)?.apply()).unwrap();
        Directory::import(&native, &back, key.as_ref()).and_then(Plan::apply).unwrap();
        assert_eq!(fs::read(back.join(OWN)).unwrap(), certificate);
        let copy = beside(&capture, "copy");
        Directory::open(&dir, key.as_ref()).and_then(|it| it.redact(&copy)?.apply()).unwrap();
        assert_eq!(fs::read(copy.join(OWN)).unwrap(), certificate);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_directory_that_dockerd_would_delete_is_mended_or_not_touched() {
    let capture = Capture::unpack("1-autolocked");
    let (dir, key) = (capture.dir(), capture.key());
    let erased = |dir: &Path| {
        let found =
            Directory::open(dir, key.as_ref()).and_then(|it| it.inspect()).unwrap().findings;
        found.first().is_some_and(|first| first.kind == FindingKind::HarmfulStart)
    };
    let certificate = fs::read(dir.join(OWN)).unwrap();
    segment::replace(&dir.join(NEW), &certificate);
    fs::remove_file(dir.join(OWN)).unwrap();
    assert!(erased(&dir));
    let directory = Directory::open(&dir, key.as_ref()).unwrap();
    let plan = directory.change(ManagerChange::RotateDek).unwrap();
    assert!(plan.report().restores_certificate && erased(&dir));
    assert!(plan.apply().unwrap().restores_certificate);
    assert_eq!(fs::read(dir.join(OWN)).unwrap(), certificate);
    assert!(!erased(&dir));

    fs::remove_file(dir.join(OWN)).unwrap();
    assert!(matches!(directory.change(ManagerChange::RotateDek), Err(Error::Corrupted { .. })));
    // The cluster's own CA signs a new one.
    let whole = |dir: &Path| !erased(dir) && certificate_errors(dir, &capture).is_empty();
    let saved = beside(&capture, "saved");
    assert!(directory.salvage(&saved, &[]).and_then(Plan::apply).unwrap().startable);
    assert!(whole(&saved));
    let address = Some("10.0.0.9:2377".parse().unwrap());
    let forced = directory.change(ManagerChange::ForceNewCluster { address }).unwrap();
    assert!(forced.report().restores_certificate && erased(&dir));
    assert!(forced.apply().unwrap().restores_certificate && whole(&dir));
    fs::remove_file(dir.join(OWN)).unwrap();
    directory.renew_certificate(Time::now()).and_then(Plan::apply).unwrap();
    assert!(whole(&dir));
    directory.change(ManagerChange::RotateDek).and_then(Plan::apply).unwrap();
}

/// The CA's key was in the snapshot: nobody signs, and dockerd deletes nothing.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn what_is_salvaged_without_a_certificate_is_not_deleted() {
    let capture = Capture::unpack("4-dek-rotated");
    let dir = capture.dir();
    fs::remove_file(dir.join(OWN)).unwrap();
    fs::remove_dir_all(dir.join("raft/snap-v3-encrypted")).unwrap();
    let saved = beside(&capture, "saved");
    let directory = Directory::open(&dir, capture.key().as_ref()).unwrap();
    assert!(!directory.salvage(&saved, &[]).and_then(Plan::apply).unwrap().startable);
    assert!(saved.join(OWN).exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_certificate_of_no_key_is_still_told() {
    let other = Capture::unpack("3-unlocked");
    let capture = Capture::unpack("1-autolocked");
    for name in [OWN, NEW] {
        fs::copy(other.dir().join(OWN), capture.dir().join(name)).unwrap();
    }
    let found = certificate_errors(&capture.dir(), &capture);
    assert!(found.iter().any(|one| one.contains("does not match the key")), "{found:?}");
    assert!(
        Directory::open(capture.dir(), capture.key().as_ref())
            .and_then(|it| it.manifest())
            .is_err()
    );
    // Nothing better is there to be copied.
    let copy = beside(&capture, "copy");
    Directory::open(capture.dir(), capture.key().as_ref())
        .and_then(|it| it.redact(&copy)?.apply())
        .unwrap();
    let text = fs::read(other.dir().join(OWN)).unwrap();
    assert_eq!(fs::read(copy.join(OWN)).unwrap(), text);
}
