//! Imports and exports that end at any file operation.

use nodeseal::fs::{Fault, Loss};
use nodeseal_testkit::sample::extent;

use super::*;

/// Runs `work` on copies of `from` with a fault at each operation, and lets `check` see what a restart finds.
fn interrupt(from: &SimFs, work: impl Fn(&SimFs, &Keyring) -> bool, check: impl Fn(&SimFs, bool)) {
    let prepared = || {
        let disk = from.after_kill();
        let keyring = keyring(&disk);
        (disk, keyring)
    };
    let (disk, keyring) = prepared();
    let before = disk.operations();
    assert!(work(&disk, &keyring));
    for n in 0..=disk.operations() - before {
        for fault in
            extent(&[Fault::CrashAmid][..], &[Fault::CrashAmid, Fault::Full, Fault::Broken])
        {
            let (disk, keyring) = prepared();
            disk.inject(n, *fault);
            let is_done = work(&disk, &keyring);
            for (name, disk) in
                disk.power_cuts(n..n + extent(0, 2)).chain([("a kill".into(), disk.after_kill())])
            {
                println!("{fault:?} at {n}, then {name}");
                check(&disk, is_done);
            }
        }
    }
}

fn interrupt_import(from: &SimFs, old: &Old) {
    let check = |disk: &SimFs, is_done: bool| {
        assert_no_plaintext(disk);
        let found = Store::open(at(disk, "/sealed"), &keyring(disk), options().read_only()).is_ok();
        assert!(found || !is_done);
        // In a directory that is still empty, or was just cleared, this is a first start.
        if let (Ok(store), false) = (store(&disk.after_kill()), found) {
            assert!(store.state().last.index == 0 && store.state().vote.is_empty());
        }
        assert_eq!(old.import(disk).unwrap(), !found);
        assert_eq!(Old::export(&disk.after_power_cut(Loss::Dropped, 0)).unwrap(), *old);
    };
    interrupt(from, |disk, keyring| old.import_with(disk, keyring).is_ok(), check);
}

#[test]
fn an_import_is_whole_or_begins_again() {
    interrupt_import(&SimFs::new(), &Old::new(Some(5)));
}

#[test]
fn so_is_a_second_attempt_with_another_source() {
    let disk = SimFs::new();
    assert!(Old { entries: Vec::new(), ..Old::new(Some(5)) }.import(&disk).is_err());
    interrupt_import(&disk, &Old::new(None));
}

#[test]
fn an_export_gives_nothing_out_until_its_mark_is_durable() {
    let old = Old::new(Some(5));
    let begin = |disk: &SimFs, keyring: &Keyring| {
        Export::<u64, Value, Rows>::begin(at(disk, "/sealed"), keyring, options()).is_ok()
    };
    let starts = |disk: &SimFs| Log::<u64>::new(store(disk).unwrap()).is_ok();
    interrupt(&old.imported(), begin, |disk, is_done| {
        assert!(!(is_done && starts(&disk.after_kill())));
        assert_eq!(Old::export(disk).unwrap(), old);
        assert!(!starts(&disk.after_power_cut(Loss::Dropped, 0)));
    });
}
