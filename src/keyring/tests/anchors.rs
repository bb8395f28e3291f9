//! Tests of anchors, against a key file that is rolled back with everything next to it.
#![expect(clippy::unwrap_in_result, reason = "a test says that it failed by panicking")]

use std::sync::Mutex;
use std::time::Duration;

use super::passphrases::{cheap, phrase};
use super::*;
use crate::fs::Loss;
use crate::store::{Change, Options};
use crate::{Error, Store};

/// Under Miri, even a prompt answer can take seconds.
const PATIENCE: Duration = Duration::from_millis(if cfg!(miri) { 60_000 } else { 300 });

/// Outlives the node's disk.
#[derive(Default)]
struct Elsewhere {
    epoch: Mutex<u64>,
    hangs: Mutex<bool>,
}

impl Anchor for Elsewhere {
    fn wears_out(&self) -> bool {
        true
    }

    fn epoch(&self) -> Result<u64, WayError> {
        Ok(*self.epoch.lock().unwrap())
    }

    fn raise(&self, epoch: u64) -> Result<(), WayError> {
        if *self.hangs.lock().unwrap() {
            std::thread::sleep(4 * PATIENCE);
        }
        let mut known = self.epoch.lock().unwrap();
        *known = epoch.max(*known);
        Ok(())
    }
}

fn hold(keyring: &Keyring, anchor: &Arc<Elsewhere>) -> Result<()> {
    let anchor: Arc<dyn Anchor> = Arc::<Elsewhere>::clone(anchor);
    keyring.set_anchor(anchor, PATIENCE)
}

fn log(disk: &SimFs) -> Location {
    Location::on(Arc::new(disk.clone()), Path::new("/log"))
}

#[test]
fn an_older_key_file_is_refused_with_everything_beside_it() {
    let (disk, anchor) = (SimFs::new(), Arc::new(Elsewhere::default()));
    let keyring = create(&disk, Protector::unlock_key(&key(1)));
    hold(&keyring, &anchor).unwrap();
    let store = Store::create(log(&disk), &keyring, Options::new("log")).unwrap();
    let mut change = Change::new();
    change.put_meta("members", b"a");
    store.apply(change).unwrap();
    let yesterday = disk.after_power_cut(Loss::Kept, 0);
    keyring.checkpoint().unwrap();
    drop((store, keyring));

    hold(&unlock(&disk, &key(1)).unwrap(), &anchor).unwrap();
    let older = unlock(&yesterday, &key(1)).unwrap();
    assert!(Store::open(log(&yesterday), &older, Options::new("log")).is_ok(), "it is whole");
    let error = hold(&older, &anchor).unwrap_err();
    assert!(matches!(error, Error::RolledBack { what: "key file", .. }), "{error}");
}

#[test]
fn no_crash_between_file_and_anchor_locks_anybody_out() {
    for at in 0.. {
        let (disk, anchor) = (SimFs::new(), Arc::new(Elsewhere::default()));
        let keyring = create(&disk, Protector::unlock_key(&key(1)));
        hold(&keyring, &anchor).unwrap();
        disk.cut_at(at);
        let done = keyring.checkpoint().and_then(|_| keyring.rotate_dek(Reason::Requested));
        drop(keyring);
        for loss in [Loss::Dropped, Loss::Kept, Loss::Torn, Loss::Reordered] {
            let left = disk.after_power_cut(loss, at);
            let epoch = Mutex::new(anchor.epoch().unwrap());
            let anchor = Arc::new(Elsewhere { epoch, ..Elsewhere::default() });
            hold(&unlock(&left, &key(1)).unwrap(), &anchor).unwrap();
        }
        if done.is_ok() {
            return assert!(at > 5, "{at} operations");
        }
    }
}

#[test]
fn an_anchor_that_hangs_costs_its_time_once_and_the_change_stands() {
    let (disk, anchor) = (SimFs::new(), Arc::new(Elsewhere::default()));
    let keyring = create(&disk, Protector::unlock_key(&key(1)));
    hold(&keyring, &anchor).unwrap();
    *anchor.hangs.lock().unwrap() = true;
    let before = keyring.epoch();
    assert!(matches!(keyring.rotate_dek(Reason::Requested), Err(Error::Unanchored(_))));
    assert_eq!((keyring.epoch(), keyring.status().deks.len()), (before + 1, 2));
    let error = keyring.checkpoint().unwrap_err();
    assert!(error.to_string().contains("an earlier call has not returned"), "{error}");
    *anchor.hangs.lock().unwrap() = false;
    std::thread::sleep(4 * PATIENCE);
    keyring.checkpoint().unwrap();
    assert_eq!(anchor.epoch().unwrap(), keyring.epoch());
}

#[test]
fn an_anchor_in_a_file_only_grows_and_says_when_it_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("anchor");
    let anchor = FileAnchor::create(&path).unwrap();
    assert!(matches!(FileAnchor::create(&path), Err(Error::Exists(_))));
    for (raised, known) in [(7, 7), (5, 7), (u64::MAX, u64::MAX)] {
        anchor.raise(raised).unwrap();
        assert_eq!(FileAnchor::open(&path).epoch().unwrap(), known);
    }
    for wrong in ["", "nodeseal-anchor 1 07\n", "nodeseal-anchor 1 7", "nodeseal-anchor 2 7\n"] {
        crate::fs::replace(&RealFs, &path, wrong.as_bytes()).unwrap();
        assert!(anchor.epoch().is_err() && anchor.raise(1).is_err(), "{wrong:?}");
    }
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(anchor.epoch(), Err(WayError::File(Error::Missing(_)))));
}

#[test]
fn an_anchor_in_a_file_is_not_rewritten_for_the_epoch_that_it_has() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("anchor");
    let anchor = FileAnchor::create(&path).unwrap();
    let file = RealFs.id_of(&path).unwrap();
    anchor.raise(0).unwrap();
    assert_eq!(RealFs.id_of(&path).unwrap(), file);
}

#[test]
fn a_reader_checks_the_anchor_and_does_not_raise_it() {
    let (disk, anchor) = (SimFs::new(), Arc::new(Elsewhere::default()));
    drop(create(&disk, Protector::none()));
    let opened = Keyring::open_read_only(place(&disk), &me(), LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("locked") };
    keyring.set_anchor(Arc::<Elsewhere>::clone(&anchor), Duration::from_secs(60)).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 0);
}

#[test]
fn a_reservation_raises_the_anchor_and_does_not_depend_on_it() {
    let anchor = Arc::new(Elsewhere::default());
    let keyring = create(&SimFs::new(), Protector::none());
    hold(&keyring, &anchor).unwrap();
    let before = keyring.epoch();
    keyring.shared().acquire(2 << 20).unwrap();
    assert_eq!((keyring.epoch(), anchor.epoch().unwrap()), (before + 1, before + 1));
    *anchor.hangs.lock().unwrap() = true;
    keyring.shared().acquire(2 << 20).unwrap();
    assert_eq!(keyring.epoch(), before + 2);
}

#[test]
fn a_leak_that_took_effect_raises_the_anchor_whatever_fails_after_it() {
    let mut unrecorded = 0;
    for at in 0.. {
        let (disk, anchor) = (SimFs::new(), Arc::new(Elsewhere::default()));
        let keyring = create(&disk, Protector::none());
        hold(&keyring, &anchor).unwrap();
        let _store = Store::create(log(&disk), &keyring, Options::new("log")).unwrap();
        let before = keyring.epoch();
        disk.cut_at(at);
        let Err(error) = keyring.rotate_dek(Reason::Leaked) else { break };
        assert_eq!(anchor.epoch().unwrap() > before, keyring.epoch() > before, "{at}: {error}");
        unrecorded += u32::from(matches!(error, Error::Unrecorded { .. }));
    }
    assert!(unrecorded > 0);
}

#[test]
fn a_new_store_raises_the_anchor() {
    let (disk, anchor) = (SimFs::new(), Arc::new(Elsewhere::default()));
    let keyring = create(&disk, Protector::none());
    hold(&keyring, &anchor).unwrap();
    Store::create(log(&disk), &keyring, Options::new("log")).unwrap();
    assert_eq!(anchor.epoch().unwrap(), keyring.epoch());
}

/// A provider that asks to be enrolled again at every start.
struct Stale;

impl Provider for Stale {
    fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Ok(secret.expose().to_vec())
    }

    fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        Ok(SecretKey::init(|key| key.copy_from_slice(blob)))
    }

    fn is_stale(&self, _: &[u8]) -> bool {
        true
    }
}

#[test]
fn renewing_slots_does_not_bring_an_older_file_up_to_the_anchor() {
    let ((disk, keyring), anchor) = (locked(), Arc::new(Elsewhere::default()));
    let (provider, time): (Arc<dyn Provider>, _) = (Arc::new(Stale), Duration::from_secs(60));
    keyring.add_provider("tpm", &provider, time).unwrap();
    keyring.add_passphrase(&phrase("number one"), cheap()).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    hold(&keyring, &anchor).unwrap();
    let older = disk.after_kill();
    keyring.checkpoint().unwrap();
    drop(keyring);
    let start = |disk: &SimFs, way| {
        let opened = Keyring::open(place(disk), &me(), LockPolicy::Locked).unwrap();
        let Opened::Locked(file) = opened else { panic!("not locked") };
        let before = file.inspection().epoch;
        let keyring = file.unlock_any(vec![way], Order::InTurn).unwrap().keyring;
        assert_eq!(keyring.shared().read_file().unwrap().header.epoch, before + 1);
        hold(&keyring, &anchor)
    };
    let tpm = || Way::provider("tpm", Arc::clone(&provider));
    for way in [Way::key(phrase("number one")), tpm(), tpm()] {
        assert!(matches!(start(&older, way), Err(Error::RolledBack { .. })));
    }
    let opened = Keyring::open(place(&older), &me(), LockPolicy::Locked).unwrap();
    let Ok(Opened::Locked(file)) = opened.not_before(anchor.epoch().unwrap()) else {
        panic!("refused")
    };
    assert!(matches!(file.unlock(&key(1)).unwrap_err().error, Error::RolledBack { .. }));
    for way in [tpm(), Way::key(phrase("number one")), tpm()] {
        start(&disk, way).unwrap();
    }
}
