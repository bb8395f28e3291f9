//! Every write of the key file, with every fault at each of its operations.
//!
//! The oracle is the table in [`cases`], and whether a call returned `Ok`. Every disk that comes up behaves as after
//! the call or, if the call failed, as before it.

use std::collections::{HashMap, HashSet};
use std::io;

use nodeseal_testkit::sample::Sample;

use super::*;
use crate::fs::Fault;

mod cases;

use cases::{CASES, Case, PHRASE, Start};

const SEEDS: u64 = 6;
/// The operations of one write: remove a leftover, create, write and sync the new file, rename it, sync the directory;
/// the same for the spare; and before the first rename, remove the old spare and its leftover, and sync the directory.
const WRITE: u64 = 15;

/// Returns the disks that a power cut or a kill may leave.
fn outcomes(disk: &SimFs) -> Vec<(String, SimFs)> {
    disk.power_cuts(0..SEEDS).chain([("killed".to_owned(), disk.after_kill())]).collect()
}

/// Returns `true` if a fault at operation `n` of a write only denies the new file its space or its descriptor.
fn is_shortage(n: u64, fault: Fault) -> bool {
    matches!(
        (n, fault),
        (1..=3, Fault::Full | Fault::Quota | Fault::ShortWrite) | (1, Fault::NoDescriptors)
    )
}

/// Like [`is_shortage`], for the spare. The write succeeds without one.
fn lacks_spare(n: u64, fault: Fault) -> bool {
    n.checked_sub(9).is_some_and(|n| is_shortage(n, fault))
}

fn assert_refuses_to_write(keyring: &Keyring) {
    assert!(matches!(keyring.rotate_dek(Reason::Leaked), Err(Error::Poisoned)));
    assert!(matches!(keyring.attach("x", b"x"), Err(Error::Poisoned)));
    assert!(matches!(seal(&raft(keyring).unwrap().log(), 50), Err(Error::Poisoned)));
    assert!(keyring.status().poisoned);
}

/// Checks that no power cut takes back the file that the next process finds.
fn assert_opening_settles(disk: &SimFs, what: &str) {
    let found = bytes(disk);
    Keyring::open(place(disk), &me(), LockPolicy::Any).expect(what);
    for (loss, up) in disk.power_cuts(0..SEEDS) {
        assert!(bytes(&up) == found, "{what}, opened, {loss}");
    }
}

fn check(case: &Case) {
    let start = Start::of(case);
    // Most outcomes have the same bytes, which are examined once.
    let mut seen = HashMap::new();
    let mut facts = |up: &SimFs| seen.entry(bytes(up)).or_insert_with(|| start.facts(up)).clone();
    assert_eq!(facts(&start.disk), case.before, "{}", case.name);
    let (mut faults, mut disks) = (0, 0);
    let mut sample = Sample::one_in(19);
    for (n, fault) in
        Fault::at_each(0..WRITE).filter(|_| sample.takes()).chain([(WRITE, Fault::Crash)])
    {
        let disk = start.disk.after_kill();
        let keyring = open(&disk, &key(1)).unwrap();
        disk.inject(n, fault);
        let called = (case.call)(&keyring);
        let what = format!("{}: {fault:?} at {n}, {called:?}", case.name);
        assert!(
            is_shortage(n, fault) || called.is_ok() == (n == WRITE || lacks_spare(n, fault)),
            "{what}"
        );
        for (loss, up) in outcomes(&disk) {
            let found = facts(&up);
            let allowed = found == case.after || called.is_err() && found == case.before;
            assert!(allowed, "{what}, {loss}: {found:?}");
            disks += 1;
        }
        assert_opening_settles(&disk.after_kill(), &what);
        if is_shortage(n, fault) {
            assert!(bytes(&disk) == bytes(&start.disk), "{what}");
            (case.call)(&keyring).expect(&what);
            assert_eq!(facts(&disk), case.after, "{what}, repeated");
        } else if called.is_err() {
            assert_refuses_to_write(&keyring);
        }
        start.stored.open(&keyring).expect(&what);
        // The lock is free when the last handle goes.
        drop(keyring);
        if !matches!(fault, Fault::Crash | Fault::CrashAmid) {
            assert_opening_settles(&disk, &what);
        }
        faults += 1;
    }
    println!("{}: {WRITE} operations, {faults} faults, {disks} disks", case.name);
}

#[test]
fn no_fault_in_a_write_loses_what_was_acknowledged() {
    CASES.iter().for_each(check);
}

/// Seals on a full disk are the exception, and [`a_full_disk_keeps_nobody_from_opening`] counts them.
#[test]
fn a_seal_that_succeeded_is_counted_after_any_fault() {
    let base = locked().0;
    let uses = |disk: &SimFs| unlock(disk, &key(1)).unwrap().status().deks[0].uses;
    let before = uses(&base.after_kill());
    for (n, fault) in Fault::at_each(0..=WRITE).filter(|(n, fault)| !is_shortage(*n, *fault)) {
        let disk = base.after_kill();
        let keyring = unlock(&disk, &key(1)).unwrap();
        disk.inject(n, fault);
        let sealed = u64::from(seal(&raft(&keyring).unwrap().log(), 1).is_ok());
        for (loss, up) in outcomes(&disk) {
            assert!(uses(&up) >= before + sealed, "{fault:?} at {n}, {loss}");
        }
    }
}

#[test]
fn a_full_disk_keeps_nobody_from_opening() {
    let (disk, keyring) = locked();
    let entries = [sealed(&keyring, 1)];
    drop(keyring);
    let before = disk.operations();
    drop(unlock(&disk, &key(1)).unwrap());
    // The file is read, written again, and its directory synced. The last three operations read the spare.
    let operations = disk.operations() - before - 3;
    for n in 5..operations {
        disk.fail_at(n, io::ErrorKind::StorageFull);
        let opened = unlock(&disk, &key(1));
        if n == operations - 1 {
            assert!(matches!(opened, Err(Error::Io { op: "sync", .. })), "it may be lost");
        } else {
            entries[0].open(&opened.unwrap()).unwrap();
        }
        disk.fail_at(n, io::ErrorKind::Other);
        assert!(matches!(unlock(&disk, &key(1)), Err(Error::Io { .. })), "{n}");
    }
    let keyring = unlock(&disk, &key(1)).unwrap();
    disk.fail_at(1, io::ErrorKind::StorageFull);
    let refused = seal(&raft(&keyring).unwrap().log(), 3).map(drop);
    // Freeing space takes only a few seals.
    refused.unwrap();
    let log = raft(&keyring).unwrap().log();
    let may_seal = |n: &u64| {
        // Removing what a crash left works, making the new file does not.
        disk.fail_at(1, io::ErrorKind::StorageFull);
        seal(&log, 10 + n).is_ok()
    };
    let sealed = (0..10_000).take_while(may_seal).count();
    assert_eq!(sealed, (1 << 12) - 1, "with the one before");
    keyring.attach("later", b"there is room again").unwrap();
    entries[0].open(&keyring).unwrap();
}

/// The threads that make room, and those beside them.
#[test]
fn on_a_full_disk_every_thread_may_still_seal() {
    let (disk, keyring) = locked();
    drop(keyring);
    let keyring = unlock(&disk, &key(1)).unwrap();
    let log = raft(&keyring).unwrap().log();
    for n in 0..20 {
        disk.fail_at(1, io::ErrorKind::StorageFull);
        let log = &log;
        let seal = || (0..10).for_each(|at| drop(seal(log, 100 + 10 * n + at).unwrap()));
        std::thread::scope(|scope| scope.spawn(seal).join().unwrap());
    }
}

#[test]
fn enrolling_a_passphrase_again() {
    let slot_id = |disk: &SimFs| {
        let text = above(disk);
        let (_, slot) = text.split_once("slot passphrase ").unwrap();
        slot.split(' ').next().unwrap().to_owned()
    };
    let (base, keyring) = locked();
    let entry = sealed(&keyring, 1);
    keyring.add_passphrase(&passphrases::phrase(PHRASE), passphrases::cheap()).unwrap();
    let leaked = slot_id(&base);
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(slot_id(&base), leaked);
    let calm = base.after_kill();
    passphrases::unlock_with(&calm, PHRASE).unwrap();
    let (opening, mut seen) = (calm.operations() - WRITE, HashSet::new());
    let mut sample = Sample::one_in(10);
    for (n, fault) in Fault::at_each(0..calm.operations()).filter(|_| sample.takes()) {
        let disk = base.after_kill();
        disk.inject(n, fault);
        let opened = passphrases::unlock_with(&disk, PHRASE).is_ok();
        let deferred = n >= opening && is_shortage(n - opening, fault);
        for (loss, up) in outcomes(&disk) {
            let what = format!("{fault:?} at {n}, {loss}");
            assert!(!opened || deferred || slot_id(&up) != leaked, "{what}");
            if seen.insert(bytes(&up)) {
                entry.open(&passphrases::unlock_with(&up, PHRASE).expect(&what)).unwrap();
                assert_ne!(slot_id(&up), leaked, "{what}");
                entry.open(&unlock(&up, &key(1)).expect(&what)).unwrap();
            }
        }
    }
}

#[test]
fn creating() {
    let make = |disk: &SimFs| {
        Keyring::create(place(disk), &me(), Protector::unlock_key(&key(1)), &[("tls", PEM)])
    };
    let calm = SimFs::new();
    make(&calm).unwrap();
    for (n, fault) in Fault::at_each(0..=calm.operations()) {
        let disk = SimFs::new();
        disk.inject(n, fault);
        let made = make(&disk);
        let failed = made.is_err();
        drop(made);
        for (name, up) in outcomes(&disk) {
            match unlock(&up, &key(1)) {
                Ok(keyring) => assert_eq!(keyring.attachment("tls").unwrap().expose(), PEM),
                // Nothing was sealed yet; it is made as if for the first time.
                Err(Error::Missing(_)) if failed => drop(make(&up).unwrap()),
                other => panic!("{fault:?} at {n}, {name}: {other:?}"),
            }
        }
        if !matches!(fault, Fault::Crash | Fault::CrashAmid) && failed {
            match make(&disk) {
                Ok(_) | Err(Error::Exists(_)) => {}
                other => panic!("{fault:?} at {n}: {other:?}"),
            }
            unlock(&disk, &key(1)).unwrap();
        }
    }
}

#[test]
fn destroying() {
    let (calm, keyring) = locked();
    let begun = calm.operations();
    keyring.destroy().unwrap();
    for (n, fault) in Fault::at_each(0..=calm.operations() - begun) {
        let (disk, keyring) = locked();
        disk.inject(n, fault);
        let failed = keyring.destroy().is_err();
        for (loss, up) in outcomes(&disk) {
            assert!(failed || up.read_file(Path::new(FILE)).is_none(), "{fault:?} at {n}, {loss}");
        }
    }
}
