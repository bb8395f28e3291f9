//! A spare that is newer than the key file outlasts the writes that change no key.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use nodeseal::fs::{Fault, File, Fs, Lock, SimFs};
use nodeseal::keyring::{Exposed, Location};
use nodeseal::{
    Costs, Identity, Keyring, LockPolicy, Opened, Passphrase, Protector, Reason, UnlockKey,
};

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

const OK: i32 = 0;
const EIO: i32 = 5;
const EACCES: i32 = 13;
const EMFILE: i32 = 24;

/// A disk that answers the reads of the spare with these codes in turn, and repeats the last.
#[derive(Debug)]
struct Failing(SimFs, Mutex<Vec<i32>>);

macro_rules! pass_on {
    ($($name:ident($($path:ident),+) -> $result:ty;)+) => {$(
        fn $name(&self, $($path: &Path),+) -> io::Result<$result> {
            self.0.$name($($path),+)
        }
    )+};
}

impl Fs for Failing {
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn File>> {
        if path == Path::new(SPARE) {
            let mut codes = self.1.lock().unwrap();
            let code = if codes.len() > 1 { codes.remove(0) } else { codes[0] };
            if code != OK {
                return Err(io::Error::from_raw_os_error(code));
            }
        }
        self.0.open_read(path)
    }

    pass_on! {
        available(dir) -> Option<u64>;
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

/// Opens the keyring while the spare answers `first`, and works with it while it answers `later`.
fn work_with_read_errors(disk: &SimFs, first: i32, later: &[i32]) {
    let failing = Arc::new(Failing(disk.clone(), Mutex::new(vec![first])));
    let keyring = open_at(Location::on(Arc::<Failing>::clone(&failing), "/keys"));
    assert_eq!(keyring.healed(), (first == EIO).then(|| SPARE.into()));
    *failing.1.lock().unwrap() = later.to_vec();
    if later.contains(&EMFILE) {
        drop(keyring.checkpoint());
    }
    work(&keyring).unwrap();
}

#[test]
fn one_good_read_keeps_the_newer_spare() {
    for (first, later) in [
        (EIO, &[OK][..]),
        (EIO, &[OK, EIO]),
        (OK, &[EIO]),
        (EIO, &[EMFILE, OK]),
        (EACCES, &[EACCES, OK]),
    ] {
        let (disk, _) = put_back();
        let newer = disk.read_file(Path::new(SPARE));
        work_with_read_errors(&disk, first, later);
        work_with_read_errors(&disk, EIO, &[EIO]);
        drop(open(&disk));
        assert!(disk.read_file(Path::new(SPARE)) == newer, "{first}, {later:?}");
    }
}

#[test]
fn a_failed_write_does_not_give_up_an_unread_spare() {
    let (base, _) = put_back();
    let (newer, mut retried) = (base.read_file(Path::new(SPARE)), 0);
    for n in 0..8 {
        let disk = base.after_kill();
        let failing = Arc::new(Failing(disk.clone(), Mutex::new(vec![EIO])));
        let keyring = open_at(Location::on(Arc::<Failing>::clone(&failing), "/keys"));
        disk.fail_at(n, io::ErrorKind::StorageFull);
        if keyring.checkpoint().is_err() && disk.read_file(Path::new(SPARE)) == newer {
            *failing.1.lock().unwrap() = vec![OK];
            retried += usize::from(work(&keyring).is_ok());
            assert!(disk.read_file(Path::new(SPARE)) == newer, "{n}");
        }
    }
    assert!(retried > 0);
}

#[test]
fn an_ordinary_spare_follows_the_key_file_after_a_read_error() {
    for later in [&[OK][..], &[EIO], &[EMFILE, OK]] {
        let disk = SimFs::new();
        drop(Keyring::create(at(&disk), &me(), Protector::none(), &[]).unwrap());
        work_with_read_errors(&disk, EIO, later);
        assert!(disk.read_file(Path::new(SPARE)) == disk.read_file(Path::new(FILE)), "{later:?}");
    }
}

/// Renewing the slot would replace a spare that may be newer.
#[test]
fn a_passphrase_stays_reported_as_exposed_until_the_spare_can_be_read() {
    let (disk, key) = (SimFs::new(), UnlockKey::generate().unwrap());
    let passphrase = Passphrase::new(b"correct horse battery staple"[..].into()).unwrap();
    let keyring = Keyring::create(at(&disk), &me(), Protector::unlock_key(&key), &[]).unwrap();
    keyring.add_passphrase(&passphrase, Costs::FLOOR).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop(keyring);
    for code in [EIO, OK] {
        let failing = Arc::new(Failing(disk.clone(), Mutex::new(vec![code])));
        let keyring = Keyring::unlock(Location::on(failing, "/keys"), &me(), &passphrase).unwrap();
        assert_eq!(keyring.status().exposed().contains(&Exposed::Passphrases(1)), code == EIO);
    }
}
