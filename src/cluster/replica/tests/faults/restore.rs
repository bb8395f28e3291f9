//! Every fault at every file operation of restoring a backup, from reading it to closing the new replica.

use super::*;

/// Restores the backup, reusing the key file and the empty store of an interrupted attempt.
fn restore(disk: &SimFs) -> Result<Replica> {
    let state = Backup::open_on(disk, Path::new(BACKUP))?.unlock(&key(1))?;
    let keyring = match keyring(disk, &[key(1)]) {
        Err(Error::Missing(_)) => {
            let protector = state.lock_record().map(|record| Protector::lock_record(record));
            Keyring::create(
                at(disk, "/keys"),
                &me(),
                protector.unwrap_or_else(Protector::none),
                &[],
            )?
        }
        opened => opened?,
    };
    let store = match Store::open(at(disk, "/log"), &keyring, options()) {
        Err(Error::Missing(_)) => Store::create(at(disk, "/log"), &keyring, options())?,
        opened => opened?,
    };
    on(disk, Replica::take_up(store, &state)?)
}

/// Finishes a restore unless it was acknowledged, adds a secret, and returns the state after another power cut.
fn finish(disk: &SimFs, acknowledged: bool) -> Result<Cluster> {
    let replica = match (!acknowledged).then(|| restore(disk)) {
        // A store that is not empty must have the whole backup.
        None | Some(Err(Error::Misuse(Misuse::State(_)))) => open(disk)?,
        Some(restored) => restored?,
    };
    add(&replica, LATER)?;
    let up = disk.after_power_cut(Loss::Dropped, 0);
    let keyring = Keyring::unlock(at(&up, "/keys"), &me(), &key(1))?;
    Ok(on(&up, Store::open(at(&up, "/log"), &keyring, options())?)?.view())
}

#[test]
fn no_fault_leaves_half_of_a_backup() {
    let source = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    add(&source, "a").unwrap();
    add(&source, "b").unwrap();
    let (saved, base) = (source.view(), SimFs::new());
    Backup::write_on(&base, Path::new(BACKUP), &saved, &me(), Protector::unlock_key(&key(1)))
        .unwrap();
    let calm = base.after_kill();
    restore(&calm).unwrap().close().unwrap();
    let (operations, mut faults, mut disks) = (calm.operations(), 0, 0);
    // With one in seven, a full run has a fault at every operation.
    for (n, fault) in Fault::at_each(0..=operations).step_by(stride(7)) {
        let disk = base.after_kill();
        disk.inject(n, fault);
        // The restore is acknowledged even if closing fails.
        let done = restore(&disk).map(|replica| replica.close());
        for (loss, up) in disk.power_cuts([n]).chain([("killed".to_owned(), disk.after_kill())]) {
            let what = format!("{fault:?} at {n}, {done:?}, {loss}");
            let state = finish(&up, done.is_ok()).expect(&what);
            assert_eq!(Vec::from_iter(whole(&state)), ["a", "b", LATER], "{what}");
            assert!(state.incarnation().number() > saved.incarnation().number(), "{what}");
            disks += 1;
        }
        faults += 1;
    }
    println!("{operations} operations, {faults} faults, {disks} disks");
}
