//! A fault at any operation of an upgrade leaves the old files whole, and running it again finishes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodeseal::cluster::Replica;
use nodeseal::fs::{Fault, Fs, Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::upgrade::{DataDirUpgrade, DataDirUpgraded, UpgradeNote, UpgradeStep};
use nodeseal::{Error, Misuse, UnlockKey};

use super::{DATA, delivered, files, key_in, store, unpack};

const ROOT: &str = "/data";
const OLD_COPY: &str = "/data/before-upgrade";
const STAGING: &str = "/data/upgrade.new";

/// The files of a data directory, and its key.
struct Old(BTreeMap<PathBuf, Vec<u8>>, Option<UnlockKey>);

impl Old {
    fn named(name: &str) -> Self {
        let files = files(&unpack(&format!("{name}/state.tar.xz")).path().join("data"));
        Self(files, key_in(&Path::new(DATA).join(name).join("unlock.key")))
    }

    fn disk(&self) -> SimFs {
        let disk = SimFs::new();
        for (name, bytes) in &self.0 {
            disk.write_file(&Path::new(ROOT).join(name), bytes).unwrap();
        }
        disk
    }

    fn is_in(&self, disk: &SimFs, dir: &str) -> bool {
        let read = |name: &Path| disk.read_file(&Path::new(dir).join(name));
        self.0.iter().all(|(name, bytes)| read(name).as_ref() == Some(bytes))
    }

    fn upgrade(&self, disk: &SimFs, dir: &str) -> DataDirUpgrade<'_> {
        let upgrade = DataDirUpgrade::new(Location::on(Arc::new(disk.clone()), dir));
        self.1.iter().fold(upgrade, DataDirUpgrade::unlock_key)
    }

    fn run(&self, disk: &SimFs) -> nodeseal::Result<DataDirUpgraded> {
        self.upgrade(disk, ROOT).run(|_| ())
    }

    /// Returns the number of operations of a run on a copy of `disk`.
    fn operations(&self, disk: &SimFs) -> u64 {
        let disk = disk.after_kill();
        let begun = disk.operations();
        self.run(&disk).unwrap();
        disk.operations() - begun
    }

    fn delivered(&self, disk: &SimFs, dir: &str) -> nodeseal::Result<BTreeMap<String, Vec<u8>>> {
        let at = |part: &str| Location::on(Arc::new(disk.clone()), Path::new(dir).join(part));
        let (store, audit) = (store(at, self.1.as_ref())?, Path::new(dir).join("audit.log"));
        let state = Replica::open_on(Arc::new(disk.clone()), store, audit)?.view();
        Ok(delivered(&state, "w1"))
    }

    /// Returns what is delivered after an upgrade without a fault.
    fn expected(&self) -> BTreeMap<String, Vec<u8>> {
        let disk = self.disk();
        self.run(&disk).unwrap();
        self.delivered(&disk, ROOT).unwrap()
    }

    /// Returns the disk of an upgrade that was killed just after its commit, and the notes that it gave.
    fn interrupted(&self) -> (SimFs, Vec<String>) {
        let attempt = |n| {
            let (disk, mut notes) = (self.disk(), Vec::new());
            let result = self.upgrade(&disk, ROOT).run_with_notes(
                |progress| {
                    if progress.step == UpgradeStep::Switch {
                        disk.inject(n, Fault::Crash);
                    }
                },
                |note| notes.push(note.to_string()),
            );
            assert!(result.is_err());
            (disk.after_kill(), notes)
        };
        (32_u64..).step_by(8).map(attempt).find(|(disk, _)| is_guarded(disk)).unwrap()
    }
}

fn is_guarded(disk: &SimFs) -> bool {
    disk.read_file(Path::new("/data/log/ffffffffffffffff-ffffffffffffffff.wal")).is_some()
}

/// Removes the files below `dir` whose names end with `end`, and the directories that are then empty.
fn remove(disk: &SimFs, dir: &str, end: &str) {
    for path in disk.paths() {
        if path.starts_with(dir) && path.to_str().unwrap().ends_with(end) {
            disk.remove(&path).unwrap();
        }
    }
    for part in ["/log", "/keys", ""] {
        let _ = disk.remove_dir(Path::new(&format!("{dir}{part}")));
    }
}

/// Tries every `stride`th combination of an operation, a fault and a way of ending.
fn survives(name: &str, stride: usize) {
    let old = Old::named(name);
    let (first, expected) = (old.disk(), old.expected());
    assert_eq!(expected.len(), 7);
    let faults = [Fault::Crash, Fault::Full, Fault::CrashAmid, Fault::Broken];
    let losses = [None, Some(Loss::Dropped), Some(Loss::Reordered)];
    let cases = (0..old.operations(&first)).flat_map(|n| faults.map(|fault| (n, fault)));
    let cases = cases.flat_map(|(n, fault)| losses.map(|loss| (n, fault, loss)));
    for (n, fault, loss) in cases.step_by(stride) {
        let case = format!("{name} {n} {fault:?} {loss:?}");
        let interrupt = |disk: SimFs, n: u64| {
            disk.inject(n, fault);
            let is_done = old.run(&disk).is_ok();
            let disk = loss.map_or_else(|| disk.after_kill(), |loss| disk.after_power_cut(loss, n));
            assert!(old.is_in(&disk, ROOT) || old.is_in(&disk, OLD_COPY), "{case}");
            match old.delivered(&disk.after_kill(), ROOT) {
                Ok(found) => assert_eq!(found, expected, "{case}"),
                Err(error) => {
                    let is_refused = matches!(error, Error::EarlierRelease { .. });
                    assert!(!is_done && is_refused, "{case}: {error}");
                }
            }
            disk
        };
        let mut disk = interrupt(first.after_kill(), n);
        if is_guarded(&disk) {
            let again = 7 * n % old.operations(&disk);
            disk = interrupt(disk, again);
        }
        old.run(&disk).expect(&case);
        let disk = disk.after_power_cut(Loss::Dropped, 0);
        old.run(&disk).expect(&case);
        assert_eq!(old.delivered(&disk, ROOT).expect(&case), expected, "{case}");
        assert!(old.is_in(&disk, OLD_COPY), "{case}");
        let lines = disk.read_file(&Path::new(ROOT).join("audit.log.1"));
        assert!(lines.as_ref() == old.0.get(Path::new("audit.log")), "{case}");
    }
}

#[test]
fn an_interrupted_upgrade_finishes() {
    survives("unlocked", 131);
    survives("rotated", 797);
}

#[test]
#[ignore = "slow: every operation"]
fn an_upgrade_that_is_interrupted_anywhere_finishes() {
    survives("unlocked", 1);
    survives("rotated", 11);
}

#[test]
fn an_interrupted_switch_finishes_without_the_old_copy() {
    let old = Old::named("unlocked");
    let (start, expected) = (old.interrupted().0, old.expected());
    let planned = old.upgrade(&start, ROOT).dry_run().run(|_| ()).unwrap();
    assert_eq!((planned.is_needed, planned.old_copy), (true, None));
    for end in ["", ".wal", ".witness"] {
        let disk = start.after_kill();
        remove(&disk, OLD_COPY, end);
        old.run(&disk).unwrap();
        assert!(disk.read_file(Path::new("/data/log/store.witness")).is_none(), "{end}");
        assert_eq!(old.delivered(&disk, ROOT).unwrap(), expected, "{end}");
    }
}

#[test]
fn an_interrupted_switch_removes_nothing_once_new_files_are_gone() {
    let old = Old::named("unlocked");
    let (start, expected) = (old.interrupted().0, old.expected());
    for end in ["", ".wal", "node.keys"] {
        let disk = start.after_kill();
        remove(&disk, STAGING, end);
        let (before, refused) = (disk.paths(), old.run(&disk));
        assert!(matches!(refused, Err(Error::Misuse(Misuse::State(_)))), "{refused:?}");
        assert_eq!(disk.paths(), before);
        old.upgrade(&disk, OLD_COPY).run(|_| ()).unwrap();
        assert_eq!(old.delivered(&disk, OLD_COPY).unwrap(), expected, "{end}");
    }
}

#[test]
fn a_copy_that_the_operator_made_is_not_replaced() {
    let old = Old::named("unlocked");
    for names in [
        &["before-upgrade/keys/node.keys"][..],
        &["before-upgrade/data/audit.log"],
        &["before-upgrade/unlock.key", "upgrade.new/audit.log"],
    ] {
        let (disk, path) = (old.disk(), |name: &str| Path::new(ROOT).join(name));
        names.iter().for_each(|name| disk.write_file(&path(name), b"mine").unwrap());
        for refused in [old.upgrade(&disk, ROOT).dry_run().run(|_| ()), old.run(&disk)] {
            assert!(matches!(refused, Err(Error::Misuse(Misuse::State(_)))), "{refused:?}");
        }
        assert!(old.is_in(&disk, ROOT) && disk.read_file(&path(names[0])).unwrap() == b"mine");
    }
}

#[test]
fn a_warning_outlasts_an_interrupted_switch() {
    let root = unpack("cluster/stores.tar.xz");
    let old = Old(files(&root.path().join("behind")), key_in(&root.path().join("behind.key")));
    let ((disk, notes), warning) = (old.interrupted(), UpgradeNote::KeyChangeDropped.to_string());
    old.run(&disk).unwrap();
    let mut audit = disk.paths();
    audit.retain(|path| path.to_str().unwrap().starts_with("/data/audit.log"));
    let lines = Vec::from_iter(audit.iter().flat_map(|path| disk.read_file(path).unwrap()));
    assert!(String::from_utf8_lossy(&lines).contains(&warning));
    assert_eq!(notes, [warning]);
}

#[test]
fn a_directory_that_is_in_use_is_left_alone() {
    let old = Old::named("unlocked");
    for lock in ["log/store.lock", "audit.log.lock", "keys/node.keys.lock"] {
        let disk = old.disk();
        let _held = disk.try_lock(&Path::new(ROOT).join(lock)).unwrap();
        assert!(matches!(old.run(&disk), Err(Error::Busy(_))), "{lock}");
        assert!(old.is_in(&disk, ROOT));
    }
}
