//! A change of the unlock key that stopped when the key file had the new one and the cluster not.

use nodeseal_testkit::sample::is_full;

use super::*;
use crate::fs::Loss;

/// Returns the directory as it is left, locked with `new`.
fn interrupted(name: &str, change: ManagerChange<'_>, new: &UnlockKey) -> Fixture {
    let fixture = load(name);
    for n in 1.. {
        let disk = fixture.disk.after_kill();
        disk.fail_at(n, std::io::ErrorKind::Other);
        assert!(apply(&disk, fixture.key.as_ref(), change).is_err(), "{n}");
        let left = disk.after_power_cut(Loss::Kept, 0);
        if locked(&left) && secrets(&left, Some(new)).is_ok() {
            let key = UnlockKey::from_key(new.secret().duplicate());
            let (cluster, ..) = cluster_key(&left, Some(&key));
            assert!(cluster.is_none_or(|one| !one.ct_eq(new)), "the cluster is behind");
            return Fixture { disk: left, key: Some(key), secrets: fixture.secrets };
        }
    }
    unreachable!()
}

fn locked(disk: &SimFs) -> bool {
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    KeyFile::parse(&disk.read_file(&path).unwrap()).unwrap().locked()
}

#[track_caller]
fn is_settled(fixture: &Fixture, report: &ChangeReport) {
    let (cluster, version, autolock) = cluster_key(&fixture.disk, fixture.key.as_ref());
    let own = fixture.key.as_ref().unwrap();
    assert!(cluster.unwrap().ct_eq(own) && autolock, "the cluster has the file's key");
    assert_eq!(version, report.kek_version);
    assert!(report.finishes_unlock_key);
    assert_eq!(secrets(&fixture.disk, fixture.key.as_ref()).unwrap(), fixture.secrets);
}

fn is_found(fixture: &Fixture) -> bool {
    let found = crate::swarm::inspect::inspect(&fixture.disk, Path::new(DIR), fixture.key.as_ref());
    let state = ManagerState::load(&fixture.disk, Path::new(DIR), fixture.key.as_ref()).unwrap();
    let ahead = |one: &Finding| one.kind == FindingKind::UnlockKeyAhead;
    let by_inspect = found.unwrap().findings.iter().any(ahead);
    assert_eq!(by_inspect, state.findings.iter().any(ahead));
    by_inspect
}

/// An unlock key beyond the log is forged: the node did not take the one that the cluster has.
#[test]
fn a_forged_version_does_not_bring_an_old_key_back() {
    let new = key(9);
    let fixture = interrupted("1-autolocked", change(Some(Rekey::KeepDek), &new), &new);
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let text = String::from_utf8(fixture.disk.read_file(&path).unwrap()).unwrap();
    let forged = text.replacen("kek-version: 21", "kek-version: 22", 1);
    assert_ne!(forged, text);
    fixture.disk.write_file(&path, forged.as_bytes()).unwrap();
    let report = apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::FinishRotation).unwrap();
    assert!(report.replaced.is_empty());
    let (cluster, ..) = cluster_key(&fixture.disk, fixture.key.as_ref());
    assert!(!cluster.unwrap().ct_eq(&new));
}

const NAMES: [(&str, Option<Rekey>); 4] = [
    ("1-autolocked", Some(Rekey::NewDek)),
    ("1-autolocked", Some(Rekey::KeepDek)),
    ("docker-26-2-snapshots", Some(Rekey::NewDek)),
    ("3-unlocked", None),
];

/// The capture with snapshots is large, so only a full run takes it.
fn names() -> impl Iterator<Item = (&'static str, Option<Rekey>)> {
    NAMES.into_iter().filter(|(name, _)| is_full() || !name.ends_with("snapshots"))
}

fn change(rekey: Option<Rekey>, new: &UnlockKey) -> ManagerChange<'_> {
    match rekey {
        Some(rekey) => ManagerChange::RotateUnlockKey { new, rekey },
        None => ManagerChange::Lock { new },
    }
}

#[test]
fn the_cluster_gets_the_unlock_key_too() {
    let new = key(9);
    for (name, rekey) in names() {
        let fixture = interrupted(name, change(rekey, &new), &new);
        assert!(is_found(&fixture), "{name}");
        let (_, report) = as_planned(&fixture, ManagerChange::FinishRotation);
        assert!(!is_found(&fixture), "{name}");
        is_settled(&fixture, &report);
        // And nothing is left.
        let report =
            apply(&fixture.disk, fixture.key.as_ref(), ManagerChange::FinishRotation).unwrap();
        assert!(report.replaced.is_empty() && !report.finishes_unlock_key, "{name}");

        // A new DEK finishes it on its way.
        let fixture = interrupted(name, change(rekey, &new), &new);
        let old = dek_so_far(&fixture);
        let (_, report) = as_planned(&fixture, ManagerChange::RotateDek);
        assert!(report.new_dek);
        is_settled(&fixture, &report);
        assert!(opened_by(&fixture.disk, &old).is_empty(), "{name}");
    }
}

#[test]
fn the_same_change_again_finishes_it() {
    let new = key(9);
    for (name, rekey) in names() {
        let fixture = interrupted(name, change(rekey, &new), &new);
        let old = dek_so_far(&fixture);
        let (_, report) = as_planned(&fixture, change(rekey, &new));
        is_settled(&fixture, &report);
        assert_eq!(report.new_dek, rekey != Some(Rekey::KeepDek), "{name}");
        assert_eq!(opened_by(&fixture.disk, &old).is_empty(), report.new_dek, "{name}");
        let again = apply(&fixture.disk, fixture.key.as_ref(), change(rekey, &new));
        assert!(matches!(again, Err(Error::Misuse(_))), "{name}: it is done");
    }
    // Asked for more than before, it does more.
    let fixture = interrupted("1-autolocked", change(Some(Rekey::KeepDek), &new), &new);
    let (_, report) = as_planned(&fixture, change(Some(Rekey::NewDek), &new));
    assert!(report.new_dek);
    is_settled(&fixture, &report);
}

#[test]
fn a_change_that_keeps_the_dek_is_finished_until_its_snapshot_is_in_place() {
    let (fixture, new) = (load("1-autolocked"), key(9));
    let change = change(Some(Rekey::KeepDek), &new);
    let lacks_snapshot = |disk: &SimFs| {
        let state = ManagerState::load(disk, Path::new(DIR), Some(&new));
        state.is_ok_and(|it| it.findings.iter().any(|one| one.kind == FindingKind::SnapshotMissing))
    };
    let cut = |n| {
        let disk = fixture.disk.after_kill();
        disk.cut_at(n);
        apply(&disk, fixture.key.as_ref(), change).unwrap_err();
        disk.after_kill()
    };
    let left = (1..).map(cut).find(lacks_snapshot).unwrap();
    apply(&left, Some(&new), change).unwrap();
    assert!(!lacks_snapshot(&left));
}

/// Returns the key file's previous DEK.
fn dek_so_far(fixture: &Fixture) -> SecretKey {
    let path = Path::new(DIR).join("certificates/swarm-node.key");
    let file = KeyFile::parse(&fixture.disk.read_file(&path).unwrap()).unwrap();
    file.unlock(fixture.key.as_ref()).unwrap().current.unwrap()
}

#[test]
fn a_new_cluster_gets_the_unlock_key_too() {
    let new = key(9);
    let moved = Some("10.0.0.9:2377".parse().unwrap());
    for (rekey, address) in [(Rekey::NewDek, moved), (Rekey::KeepDek, None)] {
        let fixture = interrupted("1-autolocked", change(Some(rekey), &new), &new);
        let (planned, report) = as_planned(&fixture, ManagerChange::ForceNewCluster { address });
        assert_eq!(planned.kek_version, report.kek_version);
        is_settled(&fixture, &report);
        assert!(!is_found(&fixture));
    }
}
