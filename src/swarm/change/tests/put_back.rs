//! Tests of directories that were restored on another machine or with older certificates.

use super::*;
use crate::fs::Fs;
use crate::wal::{RecordType, SegmentItem, SegmentReader};

fn file(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

/// Joining nodes are sent to the address that the cluster has on record.
#[test]
fn a_manager_that_moved_gets_its_new_address() {
    for name in ["2-snapshots", "three-managers-m2"] {
        let fixture = load(name);
        let known =
            br#"{"AdvertiseAddr":"10.9.9.9:2377","DataPathAddr":"10.9.9.9","DataPathPort":4789}"#;
        fixture.disk.write_file(&file("docker-state.json"), known).unwrap();
        fixture.disk.write_file(&file("state.json"), b"[]").unwrap();
        let address = Some("192.0.2.7:2377".parse().unwrap());
        fixture.check(ManagerChange::ForceNewCluster { address }, fixture.key.as_ref());
        let state =
            ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
        let members: Vec<_> = state.objects.members.into_values().collect();
        assert_eq!((members.len(), &*members[0].address), (1, "192.0.2.7:2377"), "{name}");
        let told = fixture.disk.read_file(&file("docker-state.json")).unwrap();
        let told: serde_json::Value = serde_json::from_slice(&told).unwrap();
        let expected = serde_json::json!({
            "AdvertiseAddr": "192.0.2.7:2377", "ListenAddr": "0.0.0.0:2377",
            "LocalAddr": "192.0.2.7", "DataPathAddr": "192.0.2.7", "DataPathPort": 4789,
        });
        assert_eq!(told, expected, "{name}");
        assert!(fixture.disk.read_file(&file("state.json")).is_none());
        // It stays there.
        fixture.check(ManagerChange::RotateDek, fixture.key.as_ref());
        let state =
            ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
        assert_eq!(state.objects.members.into_values().next(), members.into_iter().next());
    }
}

/// A log that lacks the commit index's last record: the last write may have been acknowledged.
#[test]
fn a_cut_membership_keeps_what_may_have_been_acknowledged() {
    let fixture = load("three-managers-m2");
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let segment = state.raft.segments.last().unwrap();
    let path = file("raft/wal-v3-encrypted").join(&segment.name);
    let mut bytes = fixture.disk.read_file(&path).unwrap();
    let opened = fixture.disk.open_read(&path).unwrap();
    let mut reader = SegmentReader::new(&*opened, &path, true, Some(0)).unwrap();
    let mut last = 0;
    while let Some(SegmentItem::Record(record)) = reader.next().unwrap() {
        last = if record.kind == RecordType::State { record.offset } else { last };
    }
    bytes[usize::try_from(last).unwrap()..].fill(0);
    fixture.disk.write_file(&path, &bytes).unwrap();
    let change = ManagerChange::ForceNewCluster { address: None };
    let plan = open(&fixture.disk, fixture.key.as_ref()).unwrap().plan(change).unwrap();
    assert!(plan.entries_committed > 0 && !plan.changes_committed.is_empty(), "{plan:?}");
    assert_ne!(secrets(&fixture.disk, fixture.key.as_ref()).unwrap(), fixture.secrets);
    let report = apply(&fixture.disk, fixture.key.as_ref(), change).unwrap();
    assert_eq!(
        (report.entries_committed, report.snapshot_index),
        (plan.entries_committed, plan.snapshot_index)
    );
    assert_eq!(secrets(&fixture.disk, fixture.key.as_ref()).unwrap(), fixture.secrets);
}

/// dockerd takes the old key once, and never again.
#[test]
fn an_unlock_key_that_is_older_than_the_store_is_told() {
    for (name, change) in [("1-autolocked", true), ("3-unlocked", false)] {
        let fixture = load(name);
        let behind = |key: Option<&UnlockKey>| {
            let found = crate::swarm::inspect::inspect(&fixture.disk, Path::new(DIR), key).unwrap();
            found.findings.iter().any(|one| one.kind == FindingKind::UnlockKeyBehind)
        };
        let before = fixture.disk.read_file(&file("certificates/swarm-node.key")).unwrap();
        assert!(!behind(fixture.key.as_ref()));
        let new = key(9);
        if change {
            let change = ManagerChange::RotateUnlockKey { new: &new, rekey: Rekey::KeepDek };
            apply(&fixture.disk, fixture.key.as_ref(), change).unwrap();
            assert!(!behind(Some(&new)), "{name}");
            fixture.disk.write_file(&file("certificates/swarm-node.key"), &before).unwrap();
            assert!(behind(fixture.key.as_ref()), "{name}");
            // A change that keeps the old key says so too.
            let plan =
                open(&fixture.disk, fixture.key.as_ref()).unwrap().plan(ManagerChange::RotateDek);
            let told = plan.unwrap().findings;
            assert!(told.iter().any(|one| one.kind == FindingKind::UnlockKeyBehind), "{name}");
            // Another key ends it.
            let newer = key(10);
            let change = ManagerChange::RotateUnlockKey { new: &newer, rekey: Rekey::KeepDek };
            apply(&fixture.disk, fixture.key.as_ref(), change).unwrap();
            assert!(!behind(Some(&newer)), "{name}");
        }
    }
}

#[test]
fn every_change_restores_a_missing_ca_certificate() {
    let root = file("certificates/swarm-root-ca.crt");
    let force = ManagerChange::ForceNewCluster { address: None };
    for change in [Some(ManagerChange::RotateDek), Some(force), None] {
        let fixture = load("three-managers-m1");
        let before = fixture.disk.read_file(&root);
        fixture.disk.remove(&root).unwrap();
        if let Some(change) = change {
            assert_eq!(fixture.check(change, fixture.key.as_ref()).start_files, [&*root]);
        } else {
            let manager = open(&fixture.disk, fixture.key.as_ref()).unwrap();
            manager.renewal(Time::now()).unwrap().write().unwrap();
        }
        assert_eq!(fixture.disk.read_file(&root), before);
    }
}

#[test]
fn a_lagging_manager_begins_its_cluster_with_the_newer_unlock_key() {
    let (fixture, newer) = (load("three-managers-m1"), key(9));
    edit_key_file(&fixture, Some(&newer), |_| 5000);
    apply(&fixture.disk, Some(&newer), ManagerChange::ForceNewCluster { address: None }).unwrap();
    assert!(cluster_key(&fixture.disk, Some(&newer)).0.unwrap().ct_eq(&newer));
}

#[test]
fn a_lagging_manager_keeps_no_version_that_would_hide_later_unlock_keys() {
    let fixture = load("three-managers-m1");
    edit_key_file(&fixture, fixture.key.as_ref(), |_| 5000);
    let force = ManagerChange::ForceNewCluster { address: None };
    let report = apply(&fixture.disk, fixture.key.as_ref(), force).unwrap();
    assert!(report.kek_version <= report.snapshot_index, "{report:?}");
}

#[test]
fn a_new_certificate_comes_with_the_ca_that_signed_it() {
    let (fixture, other) = (load("three-managers-m1"), load("3-unlocked"));
    let root = file("certificates/swarm-root-ca.crt");
    let own = fixture.disk.read_file(&root);
    fixture.disk.write_file(&root, &other.disk.read_file(&root).unwrap()).unwrap();
    fixture.disk.remove(&file("certificates/swarm-node.crt")).unwrap();
    fixture.check(ManagerChange::ForceNewCluster { address: None }, fixture.key.as_ref());
    assert_eq!(fixture.disk.read_file(&root), own);
    fixture.disk.write_file(&root, b"torn").unwrap();
    open(&fixture.disk, fixture.key.as_ref())
        .unwrap()
        .renewal(Time::now())
        .unwrap()
        .write()
        .unwrap();
    assert_eq!(fixture.disk.read_file(&root), own);
}

#[test]
fn a_corrupted_tls_key_is_reported_and_not_certified() {
    // In the scalar, and in the point.
    for at in [50, 100] {
        let (fixture, spare) = (load("3-unlocked"), file("certificates/.tmp-swarm-node.key1"));
        let intact = fixture.disk.read_file(&file("certificates/swarm-node.key")).unwrap();
        fixture.disk.write_file(&spare, &intact).unwrap();
        edit_key_file(&fixture, None, |der| {
            der[at] ^= 1;
            0
        });
        let before = fixture.disk.read_file(&file("certificates/swarm-node.crt"));
        apply(&fixture.disk, None, ManagerChange::Repair).unwrap();
        assert_eq!(fixture.disk.read_file(&spare).unwrap(), intact);
        assert!(open(&fixture.disk, None).unwrap().renewal(Time::now()).is_err());
        assert_eq!(fixture.disk.read_file(&file("certificates/swarm-node.crt")), before);
        let found = crate::swarm::inspect::inspect(&fixture.disk, Path::new(DIR), None).unwrap();
        assert!(found.findings.iter().any(|one| one.text.contains("TLS key in the key file is")));
    }
}

#[test]
fn a_certificate_of_an_issuer_with_another_name_is_replaced() {
    let (fixture, path) = (load("3-unlocked"), file("certificates/swarm-node.crt"));
    open(&fixture.disk, None).unwrap().renewal(Time::now()).unwrap().write().unwrap();
    let mut block =
        crate::swarm::pem::Block::parse(&fixture.disk.read_file(&path).unwrap()).unwrap();
    let issuer = block.body.expose().windows(8).position(|name| name == b"swarm-ca").unwrap();
    block.body.expose_mut()[issuer] = b'S';
    fixture.disk.write_file(&path, block.encode().expose()).unwrap();
    assert!(apply(&fixture.disk, None, ManagerChange::Repair).unwrap().restores_certificate);
}

#[test]
fn a_new_cluster_still_rotates_a_dek_that_was_stored_unencrypted() {
    let fixture = load("three-managers-m1");
    let key = fixture.key.as_ref();
    begin(&fixture, true);
    apply(&fixture.disk, key, ManagerChange::ForceNewCluster { address: None }).unwrap();
    assert!(apply(&fixture.disk, key, ManagerChange::FinishRotation).unwrap().new_dek);
}

#[test]
fn a_new_cluster_reports_a_start_file_that_it_does_not_recreate() {
    for address in [None, "10.0.0.9:2377".parse().ok()] {
        // The fixture has no `docker-state.json`.
        let fixture = load("three-managers-m1");
        let report =
            fixture.check(ManagerChange::ForceNewCluster { address }, fixture.key.as_ref());
        let reported = report.findings.iter().any(|one| one.kind == FindingKind::StartFile);
        assert_eq!(reported, fixture.disk.read_file(&file("docker-state.json")).is_none());
        assert_eq!(reported, address.is_none());
    }
}
