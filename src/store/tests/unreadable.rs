//! Tests of data that is unreadable or not yet present when a leak is declared.

use nodeseal_testkit::sample::Sample;

use super::fence::{leaked, opens, replace_first, store};
use super::gate::{Door, Gate, returns};
use super::*;
use crate::key::DekId;

type Files = Vec<(PathBuf, Vec<u8>)>;

/// The snapshots' files, taken away for a while.
#[derive(Clone)]
struct Hidden {
    disk: SimFs,
    files: Arc<Mutex<Files>>,
}

impl Hidden {
    fn new(disk: &SimFs) -> Self {
        Self { disk: disk.clone(), files: Arc::default() }
    }

    fn hide(&self) {
        let snapshots = self.disk.paths().into_iter().filter(|path| names::is_snapshot(path));
        for path in snapshots {
            let bytes = self.disk.read_file(&path).unwrap();
            self.disk.remove(&path).unwrap();
            self.files.lock().unwrap().push((path, bytes));
        }
    }

    /// Puts them back on `disk`.
    fn put_back(&self, disk: &SimFs) {
        let files = core::mem::take(&mut *self.files.lock().unwrap());
        files.iter().for_each(|(path, bytes)| disk.write_file(path, bytes).unwrap());
    }
}

/// A store with a snapshot at entry 4.
fn with_snapshot() -> (SimFs, Keyring, Store, DekId) {
    let (disk, keyring, store, dek) = store();
    store.install(take_snapshot(&store, id(4, 1), b"state"), Change::new()).unwrap();
    (disk, keyring, store, dek)
}

#[test]
fn a_snapshot_that_is_back_once_a_leak_is_declared_is_believed() {
    let (disk, keyring, store, _) = with_snapshot();
    drop((store, keyring));
    let hidden = Hidden::new(&disk);
    let back = hidden.clone();
    let gate = Gate::new(&disk, move |_| {
        back.put_back(&back.disk);
        Ok(())
    });
    let at = Location::on(Arc::new(gate), "/keys");
    let Opened::Locked(locked) = Keyring::open(at, &me("m1"), LockPolicy::Locked).unwrap() else {
        panic!("not locked")
    };
    let keyring = locked.unlock(&unlock_key()).unwrap();
    let store = Store::open(place(&disk), &keyring, options()).unwrap();
    hidden.hide();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop((store, keyring));
    let (_keyring, store) = reopen(&disk).unwrap();
    assert_eq!(read_snapshot(&store).unwrap(), Some((id(4, 1), b"state".to_vec())));
}

/// The process ends during the declaration. Only the snapshot is lost then, and no forged log comes
/// in with it.
#[test]
fn a_snapshot_that_was_not_hashed_is_given_up_alone() {
    let mut doubted = 0;
    for cut in 0.. {
        let (disk, keyring, store, dek) = with_snapshot();
        let attacker = leaked(&keyring, dek);
        let hidden = Hidden::new(&disk);
        hidden.hide();
        disk.cut_at(cut);
        let declared = keyring.rotate_dek(Reason::Leaked).is_ok();
        drop((store, keyring));
        let up = disk.after_power_cut(crate::fs::Loss::Kept, 0);
        hidden.put_back(&up);
        let forged = up.after_kill();
        match opens(&up.after_kill(), &[]).map(drop) {
            Ok(()) => assert!(!declared),
            Err(Error::Exposed(path)) => {
                assert!(path.extension().is_some_and(|e| e == "snap"), "{cut}: {path:?}");
                for _ in 0..2 {
                    let (_keyring, store) = opens(&up, &[Accept::Snapshot]).unwrap();
                    assert_eq!(store.accepted(), [Accept::Snapshot]);
                    assert_eq!(all(&store).unwrap(), ids(1..=20, 1));
                    read_snapshot(&store).unwrap_err();
                }
                replace_first(&forged, &segments(&forged)[0], &attacker);
                let error = opens(&forged, &[Accept::Snapshot]).map(drop).unwrap_err();
                assert!(matches!(error, Error::Exposed(_)), "{cut}: {error}");
                doubted += 1;
            }
            Err(error) => panic!("{cut}: {error}"),
        }
        if declared {
            break;
        }
    }
    assert!(doubted > 1);
}

/// A snapshot that was written before a leak was declared.
#[test]
fn a_snapshot_that_cannot_be_hashed_is_not_installed() {
    let (disk, keyring, store, _) = store();
    drop(store);
    let hidden = Hidden::new(&disk);
    let hiding = Arc::new(AtomicBool::new(false));
    let (files, now) = (hidden.clone(), Arc::clone(&hiding));
    let gate = Gate::new(&disk, move |_| {
        now.swap(false, Ordering::Relaxed).then(|| files.hide());
        Ok(())
    });
    let store = Store::open(gate.place(), &keyring, options()).unwrap();
    let written = take_snapshot(&store, id(4, 1), b"state");
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    hiding.store(true, Ordering::Relaxed);
    store.install(written, Change::new()).unwrap_err();
    hidden.put_back(&disk);
    store.apply(entries([21], 1)).unwrap();
    drop((store, keyring));
    assert_eq!(all(&reopen(&disk).unwrap().1).unwrap(), ids(1..=21, 1));
}

/// Two calls find no memory or descriptor, among them the two that open the snapshot to hash it: the leak is
/// declared or it is not, and nothing is lost.
#[test]
fn a_process_that_lacks_something_loses_no_snapshot() {
    let fresh = || {
        let (disk, keyring, store) = fresh();
        store.apply(entries([1], 1)).unwrap();
        store.install(take_snapshot(&store, id(1, 1), b"state"), Change::new()).unwrap();
        (disk, keyring, store)
    };
    let (disk, keyring, _store) = fresh();
    let before = disk.operations();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    let count = disk.operations() - before;
    let pairs = (0..count).flat_map(|one| (1..20).map(move |more| (one, one + more)));
    let mut sample = Sample::one_in(10);
    for (one, other) in pairs.filter(|_| sample.takes()) {
        let (disk, keyring, store) = fresh();
        [one, other].iter().for_each(|n| disk.fail_at(*n, io::ErrorKind::OutOfMemory));
        // What it returns does not matter.
        drop((keyring.rotate_dek(Reason::Leaked), store, keyring));
        let opened = opens(&disk.after_kill(), &[]);
        let (_keyring, store) = opened.unwrap_or_else(|e| panic!("{one}, {other}: {e}"));
        assert_eq!(read_snapshot(&store).unwrap(), Some((id(1, 1), b"state".to_vec())));
    }
}

#[test]
fn a_leak_is_declared_once_a_store_that_is_being_opened_is_open() {
    let (disk, keyring, store, _) = store();
    drop(store);
    let (door, shut) = (Arc::new(Door::default()), Arc::new(AtomicBool::new(false)));
    let (opened, closed) = (Arc::clone(&door), Arc::clone(&shut));
    let gate = Gate::new(&disk, move |path| {
        match closed.load(Ordering::Relaxed) {
            true if path.starts_with("/other") => opened.pass(),
            // The declaration holds the store that is open.
            true if path.starts_with("/raft") => opened.open(),
            _ => {}
        }
        Ok(())
    });
    let other = || Location::on(Arc::new(gate.clone()), "/other");
    let named = || Options::new("other").prepare_ahead(false);
    drop(Store::create(other(), &keyring, named()).unwrap());
    let store = Store::open(gate.place(), &keyring, options()).unwrap();
    shut.store(true, Ordering::Relaxed);
    std::thread::scope(|scope| {
        let opening = scope.spawn(|| Store::open(other(), &keyring, named()));
        door.knocked();
        let keyring = keyring.clone();
        let _ = returns("the declaration", move || keyring.rotate_dek(Reason::Leaked)).unwrap();
        opening.join().unwrap().unwrap();
    });
    drop(store);
}
