//! Tests of every change with a power failure or an error at each operation.
//!
//! In every outcome the directory opens with the old or the new unlock key, and only with the new one once the change
//! has returned. Nothing is lost, and a second run finishes the change.
//!
//! With `NODESEAL_LONG` set, every fault is injected at each operation and more outcomes are checked.

use nodeseal_testkit::sample::{Sample, is_long};

use super::*;
use crate::fs::Fault;

/// A change, its new unlock key if it has one, and the one that opens the directory afterwards.
struct Case {
    capture: &'static str,
    change: fn(&UnlockKey) -> ManagerChange<'_>,
    /// `true` if the directory ends up locked with the new key, or `None` if it ends up unlocked.
    new_key: Option<bool>,
    /// Adds what an earlier crash left to the captured directory.
    prepare: fn(&Fixture),
}

fn outcomes(disk: &SimFs) -> Vec<(String, SimFs)> {
    let seeds = if is_long() { 16 } else { 1 };
    let cuts = disk.power_cuts(0..seeds);
    cuts.chain([("killed".to_owned(), disk.after_kill())]).collect()
}

impl Case {
    fn run(&self) {
        let fixture = load(self.capture);
        (self.prepare)(&fixture);
        let new = key(9);
        let after = match self.new_key {
            Some(true) => Some(&new),
            Some(false) => fixture.key.as_ref(),
            None => None,
        };
        let whole = fixture.disk.after_kill();
        let from = whole.operations();
        apply(&whole, fixture.key.as_ref(), (self.change)(&new)).unwrap();
        let operations = whole.operations() - from;
        let unchanged = |n: u64| {
            let disk = fixture.disk.after_kill();
            disk.cut_at(n);
            let _ = apply(&disk, fixture.key.as_ref(), (self.change)(&new));
            let left = disk.after_kill();
            let same = |path: &PathBuf| left.read_file(path) == fixture.disk.read_file(path);
            left.paths() == fixture.disk.paths() && left.paths().iter().all(same)
        };
        // Up to there nothing is written.
        let (mut start, mut writes) = (0, operations);
        while writes - start > 1 {
            let middle = start.midpoint(writes);
            *(if unchanged(middle) { &mut start } else { &mut writes }) = middle;
        }
        assert!(operations - start > 20, "{operations} operations, {start} of them at first");
        // A crash, and the others in turn.
        let chosen = |(n, fault): &(u64, Fault)| {
            let others = Fault::ALL.iter().filter(|other| **other != Fault::CrashAmid);
            let turn = others.cycle().nth(usize::try_from(*n).unwrap());
            is_long() || *fault == Fault::CrashAmid || turn == Some(fault)
        };
        let (mut faults, mut disks) = (0, 0);
        // An error that is swallowed while reading could decide what is written.
        let reads = (0..start).step_by(if is_long() { 1 } else { 16 }).map(|n| (n, Fault::Broken));
        let (writes, mut sample) =
            (Fault::at_each(start..=operations).filter(chosen), Sample::one_in(12));
        for (n, fault) in reads.chain(writes).filter(|_| sample.takes()) {
            let disk = fixture.disk.after_kill();
            disk.inject(n, fault);
            let done = apply(&disk, fixture.key.as_ref(), (self.change)(&new));
            for (name, survivor) in outcomes(&disk) {
                let name = format!("{} {fault:?} at {n} {name}", self.capture);
                self.survives(&fixture, &survivor, after, done.is_ok(), &name);
                disks += 1;
            }
            faults += 1;
        }
        println!("{operations} operations, {faults} faults, {disks} disks");
    }

    /// Checks that repeating the change with the same key finishes it or has nothing left to do.
    fn repeated(&self, disk: &SimFs, opening: Option<&UnlockKey>, name: &str) {
        let new = key(9);
        let disk = disk.after_kill();
        match apply(&disk, opening, (self.change)(&new)) {
            Ok(_) | Err(Error::Misuse(_)) => {}
            Err(error) => panic!("{name}: {error}"),
        }
        let after = match self.new_key {
            Some(true) => Some(&new),
            Some(false) => opening,
            None => None,
        };
        assert!(secrets(&disk, after).is_ok(), "{name}: again");
        let _ = dek(&disk, after);
        self.agrees(&disk, after, name);
    }

    /// The cluster has the unlock key of the key file, or a newer one, which dockerd takes at its start.
    fn agrees(&self, disk: &SimFs, key: Option<&UnlockKey>, name: &str) {
        let (cluster, version, autolock) = cluster_key(disk, key);
        let path = Path::new(DIR).join("certificates/swarm-node.key");
        let file = KeyFile::parse(&disk.read_file(&path).unwrap()).unwrap();
        if version > file.kek_version().unwrap() {
            return;
        }
        let key = key.filter(|_| file.locked());
        let same =
            cluster.as_ref().map_or(key.is_none(), |one| key.is_some_and(|other| one.ct_eq(other)));
        assert!(same && autolock == key.is_some(), "{name}: the cluster has another key");
    }

    /// Checks that the directory opens and is complete, and that a second run finishes the change.
    fn survives(
        &self,
        fixture: &Fixture,
        disk: &SimFs,
        after: Option<&UnlockKey>,
        done: bool,
        name: &str,
    ) {
        let with = |key: Option<&UnlockKey>| secrets(disk, key);
        let opening = match with(after) {
            Ok(found) => {
                assert!(found == fixture.secrets, "{name}");
                after
            }
            Err(error) => {
                assert!(!done, "{name}: {error}");
                assert!(matches!(error, Error::WrongKey | Error::KeyRequired), "{name}: {error}");
                let found = with(fixture.key.as_ref()).unwrap_or_else(|e| panic!("{name}: {e}"));
                assert!(found == fixture.secrets, "{name}");
                fixture.key.as_ref()
            }
        };
        if !is_long() && !name.ends_with("killed") && !name.ends_with("Dropped") {
            return;
        }
        self.repeated(disk, opening, name);
        let again = apply(disk, opening, ManagerChange::FinishRotation);
        again.unwrap_or_else(|error| panic!("{name}: {error}"));
        self.agrees(disk, opening, name);
        // The membership is one or three, and the change is one that can be made again.
        let newer = key(10);
        let again = apply(disk, opening, (self.change)(&newer));
        match again {
            Ok(_) => {}
            Err(Error::Misuse(_)) => {}
            Err(error) => panic!("{name}: {error}"),
        }
        let last = [Some(&newer), opening, after, None];
        if let Some(key) = last.into_iter().find(|key| secrets(disk, *key).is_ok()) {
            self.agrees(disk, key, name);
        }
        let last = last.into_iter().find_map(|key| secrets(disk, key).ok());
        assert!(last.as_ref() == Some(&fixture.secrets), "{name}");
        let path = Path::new(DIR).join("certificates/swarm-node.key");
        let file = KeyFile::parse(&disk.read_file(&path).unwrap()).unwrap();
        assert!(!file.needs_rotation(), "{name}");
    }
}

#[test]
fn a_change_of_the_unlock_key_outlives_any_cut() {
    Case {
        capture: "1-autolocked",
        change: |new| ManagerChange::RotateUnlockKey { new, rekey: Rekey::NewDek },
        new_key: Some(true),
        prepare: |_| (),
    }
    .run();
}

/// A copy of the torn write is kept, and may itself be incomplete.
#[test]
fn a_change_without_a_new_dek_of_a_torn_log_outlives_any_cut() {
    Case {
        capture: "5-kek-rotated-killed",
        change: |new| ManagerChange::RotateUnlockKey { new, rekey: Rekey::KeepDek },
        new_key: Some(true),
        prepare: |fixture| drop(tear(fixture)),
    }
    .run();
}

#[test]
fn a_change_of_the_dek_outlives_any_cut() {
    Case {
        capture: "4-dek-rotated",
        change: |_| ManagerChange::RotateDek,
        new_key: Some(false),
        prepare: |_| (),
    }
    .run();
}

#[test]
fn locking_outlives_any_cut() {
    Case {
        capture: "3-unlocked",
        change: |new| ManagerChange::Lock { new },
        new_key: Some(true),
        prepare: |_| (),
    }
    .run();
}

#[test]
fn autolock_off_outlives_any_cut() {
    Case {
        capture: "1-autolocked",
        change: |_| ManagerChange::AutolockOff,
        new_key: None,
        prepare: |_| (),
    }
    .run();
}

#[test]
fn a_cut_membership_outlives_any_cut() {
    Case {
        capture: "three-managers-m1",
        change: |_| ManagerChange::ForceNewCluster { address: None },
        new_key: Some(false),
        prepare: |_| (),
    }
    .run();
}

#[test]
fn finishing_a_rotation_outlives_any_cut() {
    Case {
        capture: "1-autolocked",
        change: |_| ManagerChange::FinishRotation,
        new_key: Some(false),
        prepare: |fixture| begin(fixture, false),
    }
    .run();
}

#[test]
fn a_repair_outlives_any_cut() {
    Case {
        capture: "5-kek-rotated-killed",
        change: |_| ManagerChange::Repair,
        new_key: Some(false),
        prepare: |fixture| drop(tear(fixture)),
    }
    .run();
}

/// Found by fuzzing: an error while signing was taken for a CA that cannot sign.
#[test]
fn a_repair_that_cannot_read_does_not_report_success_without_the_certificate() {
    let fixture = load("3-unlocked");
    let path = Path::new(DIR).join("certificates/swarm-node.crt");
    fixture.disk.write_file(&path, b"-----BEGIN CERT").unwrap();
    let repair = |disk: &SimFs| apply(disk, None, ManagerChange::Repair);
    let whole = fixture.disk.after_kill();
    let from = whole.operations();
    assert!(repair(&whole).unwrap().restores_certificate);
    for n in 0..whole.operations() - from {
        let disk = fixture.disk.after_kill();
        disk.inject(n, Fault::Broken);
        assert!(repair(&disk).ok().is_none_or(|report| report.restores_certificate), "{n}");
    }
}
