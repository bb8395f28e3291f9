//! Faults at every file operation of a backup and of a restore.

use super::*;
use crate::fs::{Fault, Loss};
use crate::keyring::{LockPolicy, Opened};

fn keyring(disk: &SimFs) -> Keyring {
    match Keyring::open(at(disk, "/keys"), &me(), LockPolicy::Any).unwrap() {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(_) => panic!("these tests lock nothing"),
    }
}

pub(super) fn reopen(disk: &SimFs) -> Result<Store> {
    Store::open(at(disk, "/log"), &keyring(disk), options())
}

#[test]
fn a_fault_leaves_the_old_backup_or_the_new_one() {
    let base = SimFs::new();
    let store = filled(&base, Protector::none());
    let old = store.backup(PATH).unwrap().index;
    append(&store, [id(7, 3)], 8);
    let new = Held::by(&store);
    for fault in [Fault::CrashAmid, Fault::Full] {
        for n in 0.. {
            let disk = base.after_kill();
            let store = reopen(&disk).unwrap();
            disk.inject(n, fault);
            let before = disk.operations();
            let done = store.backup(PATH);
            let was_reached = disk.operations() - before > n;
            for (loss, up) in disk.power_cuts([n]) {
                let backup = open(&up).unwrap();
                if backup.info().index == old && done.is_err() {
                    backup.read_unlocked().unwrap();
                } else {
                    assert_eq!(restored(&up), new, "{fault:?} at {n}, {loss}");
                }
            }
            if done.is_ok() && !was_reached {
                assert!(n > 10, "{n}");
                break;
            }
        }
    }
}

#[test]
fn a_crash_leaves_no_half_of_a_restored_store_and_the_restore_can_be_repeated() {
    let (source, base) = (SimFs::new(), SimFs::new());
    let store = filled(&source, Protector::none());
    store.keyring().attach("tls-key", b"secret").unwrap();
    store.backup(PATH).unwrap();
    let held = Held::by(&store);
    drop(new_keys(&base, Protector::none()));
    let restore = |disk: &SimFs, keyring: &Keyring| {
        open(&source)?.read_unlocked()?.restore(at(disk, "/log"), keyring, options())
    };
    let calm = base.after_kill();
    let (keys, before) = (keyring(&calm), calm.operations());
    restore(&calm, &keys).unwrap();
    for n in 0..calm.operations() - before {
        let disk = base.after_kill();
        let keys = keyring(&disk);
        disk.cut_at(n);
        let done = restore(&disk, &keys);
        let loss = if n % 2 == 0 { Loss::Dropped } else { Loss::Kept };
        let up = disk.after_power_cut(loss, n);
        let store = match reopen(&up) {
            Err(Error::Missing(_)) if done.is_err() => restore(&up, &keyring(&up)),
            opened => opened,
        };
        let store = store.unwrap_or_else(|error| panic!("cut {n}: {error}"));
        assert_eq!(Held::by(&store), held, "cut {n}");
        assert_eq!(store.keyring().attachment("tls-key").unwrap().expose(), b"secret");
    }
}

#[test]
fn a_damaged_entry_fails_the_backup_and_keeps_the_earlier_one() {
    let disk = SimFs::new();
    let store = create(&disk, Protector::none());
    append(&store, [id(1, 1)], 4000);
    store.backup(PATH).unwrap();
    let held = Held::by(&store);
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "wal");
    let segment = disk.paths().into_iter().find(is_segment).unwrap();
    disk.open_write(&segment).unwrap().write_all_at(b"damage", 2000).unwrap();
    assert_eq!(store.backup(PATH).unwrap_err().kind(), ErrorKind::Corrupted);
    assert_eq!(restored(&disk), held);
}
