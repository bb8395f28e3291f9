//! A fault at any operation of an upgrade leaves the old files whole, and running it again finishes.

use std::path::Path;
use std::sync::Arc;

use nodeseal::Error;
use nodeseal::cluster::Replica;
use nodeseal::fs::{Fault, Loss, SimFs};
use nodeseal::keyring::Location;
use nodeseal::upgrade::DataDirUpgrade;

use super::{delivered, files, store, unpack};

const ROOT: &str = "/data";

fn at(disk: &SimFs, part: &str) -> Location {
    Location::on(Arc::new(disk.clone()), Path::new(ROOT).join(part))
}

fn open(disk: &SimFs) -> nodeseal::Result<Replica> {
    let store = store(|part| at(disk, part), None)?;
    Replica::open_on(Arc::new(disk.clone()), store, Path::new(ROOT).join("audit.log"))
}

/// Tries every `stride`th operation, with the faults and the ways of ending in turn.
fn survives(stride: usize) {
    let old = files(&unpack("unlocked/state.tar.xz").path().join("data"));
    let first = SimFs::new();
    for (name, bytes) in &old {
        first.write_file(&Path::new(ROOT).join(name), bytes).unwrap();
    }
    let has_old = |disk: &SimFs, dir: &str| {
        let read = |name| disk.read_file(&Path::new(ROOT).join(dir).join(name));
        old.iter().all(|(name, bytes)| read(name).as_ref() == Some(bytes))
    };
    let upgrade = |disk: &SimFs| DataDirUpgrade::new(at(disk, "")).run(|_| ());
    let disk = first.after_kill();
    let begun = disk.operations();
    upgrade(&disk).unwrap();
    let operations = disk.operations() - begun;
    let expected = delivered(&open(&disk).unwrap().view(), "w1");
    assert_eq!(expected.len(), 7);

    let faults = [Fault::Crash, Fault::Full, Fault::CrashAmid, Fault::Broken].into_iter().cycle();
    let losses = [None, Some(Loss::Dropped), Some(Loss::Reordered)].into_iter().cycle();
    for ((n, fault), loss) in (0..operations).step_by(stride).zip(faults).zip(losses) {
        let (disk, case) = (first.after_kill(), format!("{n} {fault:?} {loss:?}"));
        disk.inject(n, fault);
        let is_done = upgrade(&disk).is_ok();
        let disk = loss.map_or_else(|| disk.after_kill(), |loss| disk.after_power_cut(loss, n));
        assert!(has_old(&disk, "") || has_old(&disk, "before-upgrade"), "{case}");
        match open(&disk.after_kill()) {
            Ok(replica) => assert_eq!(delivered(&replica.view(), "w1"), expected, "{case}"),
            Err(error) => {
                assert!(
                    !is_done && matches!(error, Error::EarlierRelease { .. }),
                    "{case}: {error}"
                );
            }
        }
        upgrade(&disk).expect(&case);
        let disk = disk.after_power_cut(Loss::Dropped, 0);
        upgrade(&disk).expect(&case);
        assert_eq!(delivered(&open(&disk).expect(&case).view(), "w1"), expected, "{case}");
        assert!(has_old(&disk, "before-upgrade"), "{case}");
        let lines = disk.read_file(&Path::new(ROOT).join("audit.log.1"));
        assert!(lines.as_ref() == old.get(Path::new("audit.log")), "{case}");
    }
}

#[test]
fn an_interrupted_upgrade_finishes() {
    survives(11);
}

#[test]
#[ignore = "slow: every operation"]
fn an_upgrade_that_is_interrupted_anywhere_finishes() {
    survives(1);
}
