//! Tests of the files that dockerd reads at startup besides the keys and the log.

use std::fs;

use nodeseal::swarm::{Directory, FindingKind, ManagerChange, Plan};
use nodeseal::time::Time;
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::segment;

use super::beside;

fn findings(capture: &Capture, kind: FindingKind) -> Vec<String> {
    let found = Directory::open(capture.dir(), capture.key().as_ref())
        .and_then(|it| it.inspect())
        .unwrap()
        .findings;
    found.iter().filter(|one| one.kind == kind).map(|one| one.text.clone()).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_expired_certificate_is_told_and_renewed() {
    for name in ["1-autolocked", "3-unlocked", "three-managers-m2"] {
        let capture = Capture::unpack(name);
        let directory = Directory::open(capture.dir(), capture.key().as_ref()).unwrap();
        let renew = |now| directory.renew_certificate(now).and_then(Plan::apply).unwrap();
        renew(Time::from_seconds(1_000_000_000));
        let dated = || findings(&capture, FindingKind::CertificateDates);
        assert!(dated()[0].contains("expired at 2001-12-08T01:46:40Z"), "{:?}", dated());
        let later = Time::now().seconds() + 86_400 * 365;
        renew(Time::from_seconds(later));
        assert!(dated()[0].contains("is valid from"), "{:?}", dated());

        let until = renew(Time::now());
        assert!(until > Time::now());
        assert_eq!(dated(), Vec::<String>::new());
        // Role, names and key are those of before.
        assert_eq!(findings(&capture, FindingKind::Certificate), Vec::<String>::new());
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_certificate_that_the_ca_did_not_sign_is_told_and_replaced() {
    let capture = Capture::unpack("3-unlocked");
    let (dir, path) = (capture.dir(), capture.dir().join("certificates/swarm-node.crt"));
    // A letter of the signature, which ends the text.
    let mut text = fs::read(&path).unwrap();
    let end = text.len() - "-----END CERTIFICATE-----\n".len() - 20;
    text[end] = if text[end] == b'A' { b'B' } else { b'A' };
    segment::replace(&path, &text);
    let told = findings(&capture, FindingKind::Certificate);
    assert!(told[0].contains("did not sign"), "{told:?}");
    let saved = beside(&capture, "saved");
    let directory = Directory::open(&dir, None).unwrap();
    assert!(directory.salvage(&saved, &[]).and_then(Plan::apply).unwrap().startable);
    fs::copy(saved.join("certificates/swarm-node.crt"), &path).unwrap();
    assert_eq!(findings(&capture, FindingKind::Certificate), [""; 0]);
}

/// The key and the names are intact, so a search for them notices nothing.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_certificate_that_does_not_parse_is_reported_and_replaced() {
    let capture = Capture::unpack("3-unlocked");
    let path = capture.dir().join("certificates/swarm-node.crt");
    // The tag of the outermost sequence.
    let mut text = fs::read(&path).unwrap();
    text["-----BEGIN CERTIFICATE-----\n".len()] = b'B';
    segment::replace(&path, &text);
    let reported = findings(&capture, FindingKind::Certificate);
    assert!(reported.iter().any(|text| text.contains("X.509")), "{reported:?}");
    let directory = Directory::open(capture.dir(), None).unwrap();
    directory.change(ManagerChange::Repair).and_then(Plan::apply).unwrap();
    assert_eq!(findings(&capture, FindingKind::Certificate), [""; 0]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn files_that_dockerd_needs_are_missed_and_recreated() {
    let capture = Capture::unpack("3-unlocked");
    let (dir, key) = (capture.dir(), capture.key());
    let told = || findings(&capture, FindingKind::StartFile);
    assert_eq!(told(), Vec::<String>::new());
    let whole = fs::read_to_string(dir.join("docker-state.json")).unwrap();
    segment::replace(&dir.join("state.json"), b"");
    for torn in [Some(&whole[..whole.len() / 2]), Some(""), None] {
        match torn {
            Some(torn) => segment::replace(&dir.join("docker-state.json"), torn.as_bytes()),
            None => fs::remove_file(dir.join("docker-state.json")).unwrap(),
        }
        assert_eq!(told().len(), 2, "{torn:?}");
        assert!(
            !Directory::open(&dir, key.as_ref()).and_then(|it| it.diagnose()).unwrap().is_healthy()
        );
        let saved = beside(&capture, "saved");
        let report = Directory::open(&dir, key.as_ref())
            .unwrap()
            .salvage(&saved, &[])
            .and_then(Plan::apply)
            .unwrap();
        assert!(report.startable && report.notes.iter().any(|note| note.contains("recreated")));
        let made: serde_json::Value =
            serde_json::from_slice(&fs::read(saved.join("docker-state.json")).unwrap()).unwrap();
        let before: serde_json::Value = serde_json::from_str(&whole).unwrap();
        for address in ["LocalAddr", "AdvertiseAddr"] {
            assert_eq!(made[address], before[address]);
        }
        assert!(!saved.join("state.json").exists());
        fs::remove_dir_all(&saved).unwrap();

        let plan =
            Directory::open(&dir, key.as_ref()).unwrap().change(ManagerChange::Repair).unwrap();
        assert_eq!(told().len(), 2, "only planned");
        let planned = plan.report().clone();
        let report = plan.apply().unwrap();
        assert_eq!(planned.start_files, ["docker-state.json", "state.json"].map(|it| dir.join(it)));
        assert!(report == planned && report.replaced.is_empty(), "{report:?}");
        assert_eq!(told(), Vec::<String>::new());
        segment::replace(&dir.join("state.json"), b"");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn a_repair_gives_the_node_a_certificate_and_removes_what_is_half_written() {
    let capture = Capture::unpack("1-autolocked");
    let (dir, key) = (capture.dir(), capture.key());
    let directory = Directory::open(&dir, key.as_ref()).unwrap();
    let repair = || directory.change(ManagerChange::Repair).unwrap();
    let renew = |now| directory.renew_certificate(now).and_then(Plan::apply).unwrap();
    renew(Time::from_seconds(1_000_000_000));
    let stale = dir.join("certificates/.tmp-swarm-node.key7");
    segment::replace(&stale, b"-----BEGIN");
    assert!(repair().report().restores_certificate && stale.exists(), "only planned");
    let report = repair().apply().unwrap();
    assert!(report.restores_certificate && report.replaced.is_empty());
    assert!(report.leftovers == [stale.clone()] && !stale.exists());
    assert_eq!(findings(&capture, FindingKind::CertificateDates), [""; 0]);
    assert!(!repair().apply().unwrap().restores_certificate);
}
