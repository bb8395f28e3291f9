//! The old names in `swarm`. Each plain function calls its `_in` twin.

use std::fs;

use nodeseal::Error;
use nodeseal::fs::RealFs;
use nodeseal::swarm::{self, FindingKind, Manager, Salvage, State, objects};
use nodeseal_testkit::capture::Capture;

use super::same;

#[test]
fn old_names_mean_the_present_types() {
    macro_rules! moved {
        ($($name:ident)*) => { $(same::<swarm::$name, objects::$name>();)* };
    }
    moved!(ClusterFacts ClusterUnlockKey Driver FileTarget Meta Node NodeRole Secret SecretFacts);
    moved!(SecretReference Service Task Timestamp);
    same::<swarm::Change<'static>, swarm::ManagerChange<'static>>();
    same::<swarm::Cluster, objects::SwarmCluster>();
    same::<swarm::Loss, swarm::DataLoss>();
    same::<swarm::ObjectKind, objects::SwarmObjectKind>();
    assert_eq!(swarm::TaskState(512), objects::SwarmTaskState(512));
    same::<swarm::FileVerdict, swarm::FileDiagnosis>();
    same::<swarm::Inspection, swarm::ManagerInspection>();
    same::<swarm::Progress, swarm::ChangeStage>();
    same::<swarm::RecordVerdict, swarm::RecordReport>();
    same::<swarm::Report, swarm::ChangeReport>();
    same::<State, swarm::ManagerState>();
    same::<swarm::Verdict, swarm::Health>();
    for (old, new) in [
        (FindingKind::AttestedAltered, FindingKind::AlteredSinceManifest),
        (FindingKind::AttestedInserted, FindingKind::InsertedSinceManifest),
        (FindingKind::AttestedKeyFile, FindingKind::KeyFileChangedSinceManifest),
        (FindingKind::AttestedMissing, FindingKind::MissingSinceManifest),
        (FindingKind::ChangeMisfit, FindingKind::ChangeConflict),
        (FindingKind::ChecksumDamaged, FindingKind::ChecksumCorrupted),
        (FindingKind::ContentDamaged, FindingKind::ContentCorrupted),
        (FindingKind::FrameDamaged, FindingKind::FrameCorrupted),
        (FindingKind::LegacyFolder, FindingKind::LegacyDirectory),
        (FindingKind::RecordDamaged, FindingKind::RecordCorrupted),
        (FindingKind::SnapshotDamaged, FindingKind::SnapshotCorrupted),
    ] {
        assert_eq!(old, new);
    }
    let _ = (swarm::clean_in, swarm::leftovers_in);
    let _ = (swarm::attest_in, swarm::doctor_in, swarm::inspect_in, swarm::verify_in);
    let _ = (swarm::export_in, swarm::import_in, swarm::redact_in, Manager::open_in);
    let _ = (swarm::plan_export_in, swarm::plan_import_in, swarm::plan_redact_in);
    let _ = (Salvage::read_in, Salvage::write_in);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_old_fields_are_filled() {
    let capture = Capture::unpack("1-autolocked");
    let (dir, key) = (capture.dir(), capture.key());
    assert!(matches!(swarm::inspect(&dir, None).unwrap().locked_by, Some(Error::KeyRequired)));
    assert!(swarm::inspect(&dir, key.as_ref()).unwrap().locked_by.is_none());
    let state = State::read_in(&RealFs::default(), &dir, key.as_ref()).unwrap();
    assert!(state.objects.clusters.values().next().unwrap().facts.has_root_ca_certificate);

    let made = swarm::attest(&dir, key.as_ref()).unwrap();
    let attestation = swarm::Attestation::parse(made.to_text().as_bytes()).unwrap();
    let found = swarm::verify(&dir, key.as_ref(), &attestation).unwrap();
    let expected = (made.records(), made.records(), made.last_index());
    assert_eq!((found.attested, found.standing, found.attested_to), expected);
    assert_eq!(found.attested_to, state.raft.last_index);

    let path = dir.join("certificates/swarm-node.key");
    fs::File::create(&path).unwrap();
    let found = swarm::doctor(&dir, None).unwrap();
    assert!(!found.is_well());
    let file = found.files.iter().find(|file| file.path == path).unwrap();
    assert!(matches!(file.verdict, swarm::Verdict::Damaged));
    let mut records = found.files.iter().flat_map(|file| &file.records);
    assert!(records.any(|record| record.verdict == swarm::Verdict::Sealed));
    assert!(matches!(found.inspection.locked_by, Some(Error::Corrupted { .. })));
    assert!(found.inspection.findings.iter().any(|one| one.place.file.as_ref() == Some(&path)));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_old_functions_copy_and_change_a_manager() {
    let (capture, temp) = (Capture::unpack("3-unlocked"), tempfile::tempdir().unwrap());
    let (dir, at) = (capture.dir(), |name: &str| temp.path().join(name));
    let secrets = capture.expected["secrets"].as_array().unwrap().len();

    let planned = swarm::plan_export(&dir, at("native"), None).unwrap();
    swarm::plan_redact(&dir, at("redacted"), None).unwrap();
    assert_eq!(fs::read_dir(&temp).unwrap().count(), 0);
    assert_eq!(swarm::export(&dir, at("native"), None).unwrap(), planned);
    assert_eq!(swarm::plan_import(at("native"), at("imported"), None).unwrap(), planned);
    swarm::import(at("native"), at("imported"), None).unwrap();
    swarm::redact(&dir, at("redacted"), None).unwrap();
    let salvage = Salvage::read(&dir, None).unwrap();
    assert_eq!(salvage.report().objects, planned.objects);
    salvage.write(at("salvaged")).unwrap();

    let leftover = dir.join("certificates/.tmp-crash");
    fs::File::create(&leftover).unwrap();
    assert!(swarm::leftovers(&dir, None).unwrap().iter().any(|one| one.path == leftover));
    swarm::clean(&dir, None).unwrap();
    assert!(!leftover.exists());

    let manager = Manager::open(&dir, None).unwrap();
    assert_eq!(manager.plan(swarm::Change::FinishRotation).unwrap().entries_discarded, 0);
    assert!(manager.apply(swarm::Change::RotateDek, &mut |_| {}).unwrap().new_dek);
    for dir in [dir, at("imported"), at("redacted"), at("salvaged")] {
        assert_eq!(State::read(dir, None).unwrap().objects.secrets.len(), secrets);
    }
}
