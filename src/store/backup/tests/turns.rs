//! Backups that share a path.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::{io, thread};

use super::*;
use crate::fs::Lock;
use crate::fs::testing::forward;

const LOCK: &str = "/backup.turn.lock";

#[test]
fn of_two_stores_that_race_for_a_path_one_is_refused() {
    /// Holds a backup before its rename until the other one is there too, or was refused a lock.
    #[derive(Debug)]
    struct Racing(SimFs, AtomicU64, AtomicBool);
    impl Fs for Racing {
        forward!(0: create_new, open_read, open_write, remove, sync_dir, create_dir, list, available, id_of);

        fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
            let lock = self.0.try_lock(path)?;
            // As on a real disk, when the last holder removes the file at that moment.
            if lock.is_none() && !self.2.swap(true, SeqCst) {
                return Err(io::ErrorKind::NotFound.into());
            }
            self.1.fetch_add(lock.is_none().into(), SeqCst);
            Ok(lock)
        }
        fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
            if to == Path::new(PATH) {
                self.1.fetch_add(1, SeqCst);
                while self.1.load(SeqCst) < 2 {
                    thread::yield_now();
                }
            }
            self.0.rename(from, to)
        }
    }

    let disk = SimFs::new();
    let racing: Arc<dyn Fs> = Arc::new(Racing(disk.clone(), 0.into(), false.into()));
    let backups = ["/one", "/two"].map(|dir| {
        let keys = new_keys(&SimFs::new(), Protector::none());
        let store = Store::create(Location::on(Arc::clone(&racing), dir), &keys, options());
        thread::spawn(|| store?.backup(PATH))
    });
    match backups.map(|backup| backup.join().unwrap()) {
        [Ok(info), Err(Error::BackupRefused { .. })]
        | [Err(Error::BackupRefused { .. }), Ok(info)] => {
            assert_eq!(open(&disk).unwrap().info().store, info.store);
        }
        other => panic!("{other:?}"),
    }
    assert!(!disk.paths().iter().any(|path| path.to_string_lossy().starts_with("/backup.")));
}

fn store_on(fs: impl Fs + 'static) -> Store {
    let keys = new_keys(&SimFs::new(), Protector::none());
    Store::create(Location::on(Arc::new(fs), "/log"), &keys, options()).unwrap()
}

#[derive(Debug)]
struct Refusing(SimFs, fn() -> io::Error);

impl Fs for Refusing {
    forward!(0: create_new, open_read, open_write, rename, remove, sync_dir, create_dir, list, available, id_of);

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        if path == Path::new(LOCK) { Err(self.1()) } else { self.0.try_lock(path) }
    }
}

#[test]
fn a_backup_that_can_have_no_lock_goes_on_and_leaves_it_to_its_holder() {
    use io::ErrorKind::{PermissionDenied, StorageFull, Unsupported};
    let eio = || io::Error::from_raw_os_error(5);
    for error in [|| PermissionDenied.into(), || StorageFull.into(), || Unsupported.into(), eio] {
        let disk = SimFs::new();
        let store = store_on(Refusing(disk.clone(), error));
        let _held = disk.try_lock(Path::new(LOCK)).unwrap().unwrap();
        store.backup(PATH).unwrap();
        assert_eq!(restored(&disk), Held::by(&store));
        assert!(disk.try_lock(Path::new(LOCK)).unwrap().is_none());
    }
}

#[test]
fn a_backup_removes_a_stale_lock_file_only_if_it_is_empty() {
    let disk = SimFs::new();
    let store = store_on(disk.clone());
    for (found, left) in [(&b""[..], None), (b"data", Some(b"data".to_vec()))] {
        disk.write_file(Path::new(LOCK), found).unwrap();
        store.backup(PATH).unwrap();
        assert_eq!(disk.read_file(Path::new(LOCK)), left);
    }
}

#[test]
#[ignore = "slow: waits for a minute"]
fn a_backup_that_never_gets_its_turn_changes_nothing() {
    let disk = SimFs::new();
    let store = store_on(disk.clone());
    store.backup(PATH).unwrap();
    let held = disk.try_lock(Path::new(LOCK)).unwrap().unwrap();
    let files = || (disk.paths(), disk.read_file(Path::new(PATH)));
    let before = files();
    assert!(matches!(store.backup(PATH), Err(Error::Busy(file)) if file == Path::new(LOCK)));
    assert_eq!(files(), before);
    drop(held);
    store.backup(PATH).unwrap();
}
