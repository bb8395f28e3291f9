//! A spare that is newer than the key file outlasts the writes that change no key.

use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::{Fault, Fs, SimFs};
use nodeseal::keyring::Location;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Reason};

const FILE: &str = "/keys/node.keys";

fn at(disk: &SimFs) -> Location {
    Location::on(Arc::new(disk.clone()), "/keys")
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn open(disk: &SimFs) -> Keyring {
    let opened = Keyring::open(at(disk), &me(), LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("locked") };
    keyring
}

fn seal(keyring: &Keyring, keyspace: &str) -> nodeseal::Result<Vec<u8>> {
    Ok(keyring.keyspace(keyspace)?.cells().seal("rows", b"id", b"value")?.bytes().to_vec())
}

/// Returns a disk whose key file was put back, and a row that only the spare opens.
fn put_back() -> (SimFs, Vec<u8>) {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk), &me(), Protector::none(), &[]).unwrap();
    seal(&keyring, "db").unwrap();
    let older = disk.read_file(Path::new(FILE)).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let row = seal(&keyring, "db").unwrap();
    disk.write_file(Path::new(FILE), &older).unwrap();
    (disk, row)
}

fn work(keyring: &Keyring) -> nodeseal::Result<u64> {
    seal(keyring, "db")?;
    seal(keyring, "another")?;
    let _ = keyring.rotate_dek(Reason::Age)?;
    keyring.checkpoint()
}

#[test]
fn seals_checkpoints_and_crashes_leave_the_newer_spare() {
    let (base, row) = put_back();
    let calm = base.after_kill();
    let (keyring, begun) = (open(&calm), calm.operations());
    work(&keyring).unwrap();
    for n in 0..=calm.operations() - begun {
        let disk = base.after_kill();
        let keyring = open(&disk);
        disk.inject(n, Fault::Crash);
        drop(work(&keyring));
        for (loss, up) in disk.power_cuts(0..2) {
            work(&open(&up)).unwrap();
            assert!(Keyring::newer_spare(at(&up)).is_some(), "{n}, {loss}");
            up.remove(Path::new(FILE)).unwrap();
            Keyring::restore_spare(at(&up)).unwrap();
            assert_eq!(Keyring::newer_spare(at(&up)), None);
            open(&up).keyspace("db").unwrap().cells().open("rows", b"id", &row).unwrap();
        }
    }
}

#[test]
fn a_change_of_the_keys_replaces_it() {
    let (disk, _) = put_back();
    let before = disk.paths();
    work(&open(&disk)).unwrap();
    let _ = open(&disk).rotate_dek(Reason::Leaked).unwrap();
    assert!(disk.read_file(Path::new(FILE)) == disk.read_file(Path::new("/keys/node.keys.spare")));
    assert_eq!((Keyring::newer_spare(at(&disk)), disk.paths()), (None, before));
}
