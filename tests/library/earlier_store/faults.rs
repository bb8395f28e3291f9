//! A conversion with a fault at one file operation.

use std::path::Path;

use nodeseal::fs::{Fault, Fs, Loss, SimFs};
use nodeseal::{Error, Keyring, LockPolicy, Opened, Store};
use nodeseal_testkit::sample::Sample;

use super::convert::{assert_busy, convert, fixture};
use super::{Files, assert_refused, at, files, me, options};

const GUARD: &str = "/raft/ffffffffffffffff-ffffffffffffffff.wal";

fn keyring(disk: &SimFs) -> Keyring {
    match Keyring::open(at(disk, "/keys"), &me(), LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(_) => panic!("it is locked"),
    }
}

/// Returns `true` if `dir` has all of the old files.
fn has(disk: &SimFs, dir: &str, old: &Files) -> bool {
    let found = |path: &Path| disk.read_file(&Path::new(dir).join(path.file_name().unwrap()));
    old.iter().all(|(path, bytes)| found(path).as_ref() == Some(bytes))
}

/// Checks what a failed attempt left, and that another one finishes for good. Returns the stage that it had reached.
fn recover(disk: &SimFs, old: &Files, case: &str) -> usize {
    let keyring = keyring(disk);
    let is_guarded = disk.read_file(Path::new(GUARD)).is_some();
    let is_old = !is_guarded && has(disk, "/raft", old);
    assert!(is_old || has(disk, "/raft/before-upgrade", old), "{case}");
    if is_old || is_guarded {
        assert_refused(disk, &keyring);
    }
    let done = convert(disk, &keyring).unwrap_or_else(|error| panic!("{case}: {error}"));
    assert_eq!(done.was_needed, is_old || is_guarded, "{case}");

    let disk = disk.after_power_cut(Loss::Dropped, 0);
    let keyring = self::keyring(&disk);
    if !done.was_needed {
        // The guard's removal may have been the step that failed.
        convert(&disk, &keyring).unwrap();
    }
    assert!(has(&disk, "/raft/before-upgrade", old), "{case}");
    assert!(old.keys().all(|path| disk.read_file(path).is_none()), "{case}");
    let store = Store::open(at(&disk, "/raft"), &keyring, options());
    assert_busy(&store.unwrap_or_else(|error| panic!("{case}: {error}")));
    usize::from(!is_old) + usize::from(!done.was_needed)
}

#[test]
fn a_fault_leaves_the_old_store_or_the_new_one_and_the_next_attempt_finishes() {
    let start = fixture("busy").0.after_power_cut(Loss::Kept, 0);
    let mut old = files(&start).split_off(Path::new("/raft"));
    old.retain(|path, _| path.starts_with("/raft") && !path.ends_with("store.lock"));
    let attempt = |fault: Option<(u64, Fault)>| {
        let disk = start.after_kill();
        let (keyring, before) = (keyring(&disk), disk.operations());
        if let Some((n, fault)) = fault {
            disk.inject(n, fault);
        }
        let result = convert(&disk, &keyring);
        (disk.operations() - before, result, disk)
    };
    let (count, result, _) = attempt(None);
    result.unwrap();
    let (mut sample, mut stages) = (Sample::one_in(48), [0; 3]);
    for n in 0..count {
        for fault in [Fault::CrashAmid, Fault::Full, Fault::Broken] {
            // These include the sync that makes the new files' names durable.
            let is_near_the_end = fault == Fault::Full && n + 50 > count;
            if !sample.takes() && n + 1 < count && !is_near_the_end {
                continue;
            }
            let (_, result, disk) = attempt(Some((n, fault)));
            let case = format!("{fault:?} at {n}: {result:?}");
            assert!(!matches!(result, Err(Error::Corrupted { .. })), "{case}");
            stages[recover(&disk.after_kill(), &old, &case)] += 1;
            stages[recover(&disk.after_power_cut(Loss::Reordered, n), &old, &case)] += 1;
        }
    }
    assert!(stages.iter().all(|cases| *cases > 0), "{stages:?}");
}

#[test]
fn files_are_copied_where_there_are_no_hard_links() {
    let (disk, keyring) = fixture("busy");
    let mut old = files(&disk).split_off(Path::new("/raft"));
    old.retain(|path, _| path.starts_with("/raft") && !path.ends_with("store.lock"));
    let mut linkless = nodeseal_testkit::Hooked::new(|_| {});
    linkless.disk = disk.clone();
    assert!(linkless.hard_link(Path::new("/raft/store.lock"), Path::new("/link")).is_err());
    let location = nodeseal::keyring::Location::on(std::sync::Arc::new(linkless), "/raft");
    nodeseal::upgrade::StoreUpgrade::new(location, &keyring, options()).run().unwrap();
    assert_eq!(recover(&disk.after_power_cut(Loss::Dropped, 0), &old, "copied"), 2);
}
