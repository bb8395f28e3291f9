//! Backups that share a path.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::{io, thread};

use super::*;
use crate::fs::Lock;
use crate::fs::testing::forward;

#[test]
fn of_two_stores_that_race_for_a_path_one_is_refused() {
    /// Holds a backup before its rename until the other one is there too, or was refused a lock.
    #[derive(Debug)]
    struct Racing(SimFs, AtomicU64, AtomicBool);
    impl Fs for Racing {
        forward!(0: create_new, open_read, open_write, remove, sync_dir, create_dir, list, id_of);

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

#[test]
fn a_backup_needs_no_lock_and_leaves_no_stale_one() {
    const STALE: &str = "/backup.turn.lock";
    #[derive(Debug)]
    struct Refusing(SimFs, io::ErrorKind);
    impl Fs for Refusing {
        forward!(0: create_new, open_read, open_write, rename, remove, sync_dir, create_dir, list, id_of);

        fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
            if path == Path::new(STALE) { Err(self.1.into()) } else { self.0.try_lock(path) }
        }
    }

    for kind in [io::ErrorKind::PermissionDenied, io::ErrorKind::StorageFull] {
        let disk = SimFs::new();
        let place = Location::on(Arc::new(Refusing(disk.clone(), kind)), "/log");
        let store = Store::create(place, &new_keys(&disk, Protector::none()), options()).unwrap();
        disk.write_file(Path::new(STALE), b"").unwrap();
        store.backup(PATH).unwrap();
        assert_eq!(restored(&disk), Held::by(&store));
        assert_eq!(disk.read_file(Path::new(STALE)), None);
    }
}
