//! A spare that is newer than the key file outlasts the writes that change no key.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use nodeseal::fs::{Fault, File, Fs, Lock, SimFs};
use nodeseal::keyring::Location;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Reason};

const FILE: &str = "/keys/node.keys";
const SPARE: &str = "/keys/node.keys.spare";

fn at(disk: &SimFs) -> Location {
    Location::on(Arc::new(disk.clone()), "/keys")
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn open(disk: &SimFs) -> Keyring {
    open_at(at(disk))
}

fn open_at(location: Location) -> Keyring {
    let opened = Keyring::open(location, &me(), LockPolicy::Any).unwrap();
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
    assert!(disk.read_file(Path::new(FILE)) == disk.read_file(Path::new(SPARE)));
    assert_eq!((Keyring::newer_spare(at(&disk)), disk.paths()), (None, before));
}

/// A disk that answers `EIO` for the spare while the flag is set.
#[derive(Debug)]
struct Failing(SimFs, AtomicBool);

macro_rules! pass_on {
    ($($name:ident($($path:ident),+) -> $result:ty;)+) => {$(
        fn $name(&self, $($path: &Path),+) -> io::Result<$result> {
            self.0.$name($($path),+)
        }
    )+};
}

impl Fs for Failing {
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        if path == Path::new(SPARE) && self.1.load(Relaxed) {
            return Err(io::Error::from_raw_os_error(5));
        }
        self.0.open_read(path)
    }

    pass_on! {
        create_new(path) -> Box<dyn File>;
        open_write(path) -> Box<dyn File>;
        rename(from, to) -> ();
        remove(path) -> ();
        create_dir(path) -> ();
        sync_dir(path) -> ();
        list(path) -> Vec<OsString>;
        try_lock(path) -> Option<Box<dyn Lock>>;
    }
}

/// Opens the keyring with an unreadable spare, and works with it.
fn work_after_read_error(disk: &SimFs, lasts: bool) {
    let failing = Arc::new(Failing(disk.clone(), AtomicBool::new(true)));
    let keyring = open_at(Location::on(Arc::<Failing>::clone(&failing), "/keys"));
    assert_eq!(keyring.healed(), Some(SPARE.into()));
    failing.1.store(lasts, Relaxed);
    work(&keyring).unwrap();
}

#[test]
fn read_errors_leave_the_newer_spare() {
    let (disk, _) = put_back();
    let newer = disk.read_file(Path::new(SPARE));
    // The first round marks it.
    for lasts in [false, true] {
        work_after_read_error(&disk, lasts);
        drop(open(&disk));
        assert!(disk.read_file(Path::new(SPARE)) == newer, "{lasts}");
    }
}

#[test]
fn an_ordinary_spare_follows_the_key_file_after_a_read_error() {
    for lasts in [false, true] {
        let disk = SimFs::new();
        drop(Keyring::create(at(&disk), &me(), Protector::none(), &[]).unwrap());
        work_after_read_error(&disk, lasts);
        assert!(disk.read_file(Path::new(SPARE)) == disk.read_file(Path::new(FILE)), "{lasts}");
    }
}
