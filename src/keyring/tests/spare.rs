//! The spare of the key file. The oracle is what a copy of each file opens by itself.

use super::*;
use crate::fs::Fault;

fn spare(disk: &SimFs) -> Option<Vec<u8>> {
    disk.read_file(Path::new(SPARE))
}

/// Replaces one file, and leaves the other alone.
fn overwrite(disk: &SimFs, path: &str, bytes: &[u8]) {
    disk.write_file(Path::new(path), bytes).unwrap();
}

fn damages(file: &[u8]) -> Vec<Vec<u8>> {
    let flipped = |at: usize, bit: u8| {
        let mut file = file.to_vec();
        file[at] ^= bit;
        file
    };
    // Every byte of the first lines, where the epoch is.
    let places = (0..60).chain((60..file.len()).step_by(97)).chain([file.len() - 1]);
    let mut all: Vec<_> = places.flat_map(|at| [flipped(at, 2), flipped(at, 0x80)]).collect();
    all.extend([Vec::new(), file[..file.len() / 2].to_vec(), vec![0; file.len()]]);
    all.push([&[0; 64], &file[64..]].concat());
    all.push([file, &vec![b'\n'; MAX_FILE]].concat());
    all
}

#[test]
fn damage_to_either_file_is_healed_and_reported() {
    let disk = SimFs::new();
    let keyring = create(&disk, Protector::none());
    let entry = sealed(&keyring, 1);
    drop(keyring);
    let intact = bytes(&disk);
    for path in [FILE, SPARE] {
        for damaged in damages(&intact) {
            overwrite(&disk, path, &damaged);
            assert_eq!(Keyring::inspect(place(&disk)).unwrap().identity, me());
            let read = Keyring::open_read_only(place(&disk), &me(), LockPolicy::Any).unwrap();
            let Opened::Unlocked(read) = read else { panic!("locked") };
            entry.open(&read).unwrap();
            assert_eq!(read.healed(), Some(path.into()));
            assert!(disk.read_file(Path::new(path)) == Some(damaged), "a reader writes nothing");
            drop(read);
            assert_eq!(open(&disk, &key(1)).unwrap().healed(), Some(path.into()));
            assert!(bytes(&disk) == intact && spare(&disk).as_ref() == Some(&intact));
        }
    }
    assert_eq!(open(&disk, &key(1)).unwrap().healed(), None);
}

#[test]
fn no_fault_while_healing_loses_the_last_copy() {
    let base = SimFs::new();
    let entry = sealed(&create(&base, Protector::none()), 1);
    overwrite(&base, FILE, b"damaged");
    let calm = base.after_kill();
    open(&calm, &key(1)).unwrap();
    for (n, fault) in Fault::at_each(0..calm.operations()) {
        let disk = base.after_kill();
        disk.inject(n, fault);
        drop(open(&disk, &key(1)));
        for (loss, up) in disk.power_cuts(0..4) {
            entry.open(&open(&up, &key(1)).expect(&loss)).unwrap();
            assert!(spare(&up) == Some(bytes(&up)), "{fault:?} at {n}, {loss}");
        }
    }
}

#[test]
fn no_fault_leaves_a_spare_that_differs_from_the_key_file() {
    let base = SimFs::new();
    drop(create(&base, Protector::none()));
    let change = |keyring: &Keyring| keyring.reconcile(&LockRecord::locked(1, &key(1))).is_ok();
    let calm = base.after_kill();
    let keyring = open(&calm, &key(1)).unwrap();
    let begun = calm.operations();
    assert!(change(&keyring) && spare(&calm) == Some(bytes(&calm)));
    for (n, fault) in Fault::at_each(0..calm.operations() - begun) {
        let disk = base.after_kill();
        let keyring = open(&disk, &key(1)).unwrap();
        disk.inject(n, fault);
        let is_done = change(&keyring);
        for (loss, up) in disk.power_cuts(0..6).chain([(String::new(), disk.after_kill())]) {
            let what = format!("{fault:?} at {n}, {loss}");
            assert!(spare(&up).is_none_or(|spare| spare == bytes(&up)), "{what}");
            assert!(!is_done || bytes(&up) != bytes(&base), "{what}");
        }
    }
}

#[test]
fn an_older_key_file_wins_but_opening_keeps_the_newer_spare() {
    let (disk, keyring) = locked();
    keyring.add_passphrase(&passphrases::phrase("number one"), passphrases::cheap()).unwrap();
    // Unlocking with the exposed passphrase would renew its slot.
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    let (older, epoch) = (bytes(&disk), keyring.epoch());
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    let entry = sealed(&keyring, 1);
    drop(keyring);
    let newer = bytes(&disk);
    assert_eq!(Keyring::newer_spare(place(&disk)), None);

    overwrite(&disk, FILE, &older);
    assert_eq!(passphrases::unlock_with(&disk, "number one").unwrap().epoch(), epoch);
    assert!(bytes(&disk) == older && spare(&disk) == Some(newer));
    assert_eq!(Keyring::newer_spare(place(&disk)), Some(SPARE.into()));
    assert!(matches!(Keyring::restore_spare(place(&disk)), Err(Error::Exists(_))));

    let continued = disk.after_kill();
    unlock(&continued, &key(1)).unwrap().attach("later", b"on purpose").unwrap();
    assert!(spare(&continued) == Some(bytes(&continued)));

    disk.remove(Path::new(FILE)).unwrap();
    Keyring::restore_spare(place(&disk)).unwrap();
    entry.open(&unlock(&disk, &key(1)).unwrap()).unwrap();
}

#[test]
fn a_file_that_does_not_unlock_or_is_another_nodes_leaves_the_spare_alone() {
    let (disk, keyring) = locked();
    drop(keyring);
    let own = bytes(&disk);
    let other = Identity::new("prod", "m2").unwrap();
    for (identity, protector) in
        [(me(), Protector::unlock_key(&key(2))), (other, Protector::none())]
    {
        let elsewhere = SimFs::new();
        Keyring::create(place(&elsewhere), &identity, protector, &[])
            .unwrap()
            .checkpoint()
            .unwrap();
        overwrite(&disk, FILE, &bytes(&elsewhere));
        if let Opened::Locked(locked) =
            Keyring::open(place(&disk), &identity, LockPolicy::Any).unwrap()
        {
            locked.unlock(&key(1)).unwrap_err();
        }
        assert!(spare(&disk).as_ref() == Some(&own));
    }
}

#[test]
fn a_namesakes_key_file_that_unlocks_leaves_the_spare_alone() {
    let protectors: [fn() -> Protector; 2] = [Protector::none, || Protector::unlock_key(&key(1))];
    for protector in protectors {
        let (disk, elsewhere) = (SimFs::new(), SimFs::new());
        let entry = sealed(&create(&disk, protector()), 1);
        let namesake = Keyring::create(place(&elsewhere), &me(), protector(), &[]).unwrap();
        drop(namesake.keyspace("raft").unwrap());
        let older = bytes(&elsewhere);
        let epoch = Keyring::inspect(place(&disk)).unwrap().epoch;
        while namesake.checkpoint().unwrap() <= epoch {}
        drop(namesake);

        overwrite(&disk, FILE, &bytes(&elsewhere));
        entry.open(&open(&disk, &key(1)).unwrap()).unwrap_err();
        disk.remove(Path::new(FILE)).unwrap();
        Keyring::restore_spare(place(&disk)).unwrap();
        entry.open(&open(&disk, &key(1)).unwrap()).unwrap();

        // An earlier version of the same keys is replaced.
        overwrite(&elsewhere, SPARE, &older);
        drop(open(&elsewhere, &key(1)).unwrap());
        assert!(spare(&elsewhere) == Some(bytes(&elsewhere)));
    }
}

#[test]
fn an_older_spare_heals_nothing_and_is_replaced() {
    let (disk, keyring) = locked();
    let older = bytes(&disk);
    keyring.change_unlock_key(&key(2)).unwrap();
    drop(keyring);
    let newer = bytes(&disk);
    // As a release without a spare leaves it.
    overwrite(&disk, SPARE, &older);
    assert_eq!(Keyring::newer_spare(place(&disk)), None);
    overwrite(&disk, FILE, &newer[..newer.len() - 100]);
    assert!(matches!(unlock(&disk, &key(1)), Err(Error::Corrupted { .. })));
    let mut damaged = newer.clone();
    damaged[newer.len() / 2] ^= 1;
    overwrite(&disk, FILE, &damaged);
    assert!(matches!(unlock(&disk, &key(1)), Err(Error::Corrupted { .. })));
    assert!(bytes(&disk) == damaged);

    overwrite(&disk, FILE, &newer);
    assert_eq!(unlock(&disk, &key(2)).unwrap().healed(), None);
    assert!(spare(&disk) == Some(newer));
}

#[test]
fn a_lone_spare_is_used_only_on_request_and_never_overwritten() {
    let (disk, keyring) = locked();
    let entry = sealed(&keyring, 1);
    drop(keyring);
    let intact = bytes(&disk);
    disk.remove(Path::new(FILE)).unwrap();
    assert!(matches!(unlock(&disk, &key(1)), Err(Error::Missing(path)) if path == Path::new(FILE)));
    let made = Keyring::open_or_create(place(&disk), &me(), &key(1), None);
    assert!(matches!(made, Err(Error::Exists(path)) if path == Path::new(SPARE)));
    Keyring::restore_spare(place(&disk)).unwrap();
    assert!(bytes(&disk) == intact && spare(&disk) == Some(intact));
    entry.open(&unlock(&disk, &key(1)).unwrap()).unwrap();
}

#[test]
fn destroying_overwrites_both_files() {
    let (disk, keyring) = locked();
    let open = [FILE, SPARE].map(|path| disk.open_read(Path::new(path)).unwrap());
    keyring.destroy().unwrap();
    for file in open {
        let mut start = [1; 64];
        assert_eq!((file.read_at(&mut start, 0).unwrap(), start), (64, [0; 64]));
    }
    assert!(matches!(Keyring::restore_spare(place(&disk)), Err(Error::Missing(_))));
}

#[test]
#[cfg(target_os = "linux")]
fn a_key_file_that_the_device_cannot_read_is_damaged() {
    let failed = |op, code| Error::io(op, Path::new(FILE), std::io::Error::from_raw_os_error(code));
    assert!(crate::keyring::spare::is_damage(&failed("read", libc::EIO)));
    assert!(crate::keyring::spare::is_damage(&failed("read", libc::EUCLEAN)));
    assert!(!crate::keyring::spare::is_damage(&failed("open", libc::EMFILE)));
}

#[test]
fn a_spare_of_the_same_epoch_with_other_keys_is_kept() {
    let (base, _keyring) = locked();
    let [disk, other] = [(); 2].map(|()| {
        let disk = base.after_kill();
        let _ = unlock(&disk, &key(1)).unwrap().rotate_dek(Reason::Requested).unwrap();
        disk
    });
    let own = spare(&disk);
    overwrite(&disk, FILE, &bytes(&other));
    drop(unlock(&disk, &key(1)).unwrap());
    assert!(spare(&disk) == own);
}

#[test]
fn a_key_file_that_cannot_be_opened_is_not_taken_for_absent() {
    let (disk, _keyring) = locked();
    disk.fail_at(0, std::io::ErrorKind::PermissionDenied);
    assert!(matches!(place(&disk).check_absent(FILE.into()), Err(Error::Io { .. })));
}
