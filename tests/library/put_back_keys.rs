//! An attacker who has an old key file, and writes to the disk while the node is down.

use std::path::Path;
use std::sync::Arc;

use nodeseal::fs::{Fs, SimFs};
use nodeseal::keyring::{Location, SlotKind};
use nodeseal::seal::{Era, LogId};
use nodeseal::secret::SecretBytes;
use nodeseal::store::{Change, Options, RotationStep};
use nodeseal::{
    Costs, Error, Identity, Keyring, LockPolicy, LockRecord, Opened, Passphrase, Protector, Reason,
    Result, Store, UnlockKey,
};
use nodeseal_testkit::sample::extent;

const KEYS: &str = "/keys/node.keys";

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn passphrase() -> Passphrase {
    Passphrase::new(SecretBytes::from(&b"correct horse battery"[..])).unwrap()
}

struct Owner {
    disk: SimFs,
    key: UnlockKey,
}

/// The open handles, in drop order.
struct Node {
    store: Store,
    keyring: Keyring,
}

impl Owner {
    fn new() -> (Self, Node) {
        let owner = Self { disk: SimFs::new(), key: UnlockKey::generate().unwrap() };
        let protector = Protector::unlock_key(&owner.key);
        let keyring = Keyring::create(at(&owner.disk, "/keys"), &me(), protector, &[]).unwrap();
        let store =
            Store::create(at(&owner.disk, "/raft"), &keyring, Options::new("raft")).unwrap();
        let mut change = Change::new();
        change.push(LogId::new(1, Era::term(1)), |out| out.extend_from_slice(b"one")).unwrap();
        store.apply(change).unwrap();
        (owner, Node { store, keyring })
    }

    fn open(&self, disk: &SimFs) -> Result<Node> {
        let Opened::Locked(locked) = Keyring::open(at(disk, "/keys"), &me(), LockPolicy::Locked)?
        else {
            panic!("not locked")
        };
        let keyring = locked.unlock(&self.key).map_err(|e| e.error)?;
        let store = Store::open(at(disk, "/raft"), &keyring, Options::new("raft"))?;
        Ok(Node { store, keyring })
    }
}

type Changes = [(&'static str, fn(&Keyring) -> Result<()>)];

/// Each follows on a passphrase that was added before.
const CHANGES: &Changes = &[
    ("a leaked DEK is replaced", |keyring| keyring.rotate_dek(Reason::Leaked).map(drop)),
    ("something is attached", |keyring| keyring.attach("tls", b"pem").map(drop)),
    ("the passphrases are removed", |keyring| {
        keyring.remove_slots(|slot| slot.kind == SlotKind::Passphrase)
    }),
];

fn is_older(error: &Error) -> bool {
    matches!(error, Error::RolledBack { what: "key file", .. } | Error::UnknownDek(_))
}

#[test]
fn a_key_file_that_is_put_back_alone_is_refused_at_once() {
    for (what, change) in CHANGES {
        let (owner, node) = Owner::new();
        node.keyring.add_passphrase(&passphrase(), Costs::FLOOR).unwrap();
        let old = owner.disk.read_file(Path::new(KEYS)).unwrap();
        change(&node.keyring).unwrap();
        // Nothing is written to the log.
        drop(node);
        let new = owner.disk.read_file(Path::new(KEYS)).unwrap();
        owner.disk.write_file(Path::new(KEYS), &old).unwrap();
        let error = owner.open(&owner.disk).map(drop).expect_err(what);
        assert!(is_older(&error), "{what}: {error}");
        owner.disk.write_file(Path::new(KEYS), &new).unwrap();
        owner.open(&owner.disk).unwrap();
    }
}

/// The same for keys that were changed while the store was shut: from its next opening on. A leak is not
/// declared then.
#[test]
fn a_store_that_was_shut_records_the_change_when_it_opens() {
    for (what, change) in &CHANGES[1..] {
        let (owner, node) = Owner::new();
        let Node { store, keyring } = node;
        drop(store);
        keyring.add_passphrase(&passphrase(), Costs::FLOOR).unwrap();
        let old = owner.disk.read_file(Path::new(KEYS)).unwrap();
        change(&keyring).unwrap();
        drop(keyring);
        drop(owner.open(&owner.disk).unwrap());
        owner.disk.write_file(Path::new(KEYS), &old).unwrap();
        let error = owner.open(&owner.disk).map(drop).expect_err(what);
        assert!(is_older(&error), "{what}: {error}");
    }
}

/// Power fails between any two writes of the change: the owner is never locked out, and what
/// returned is recorded.
#[test]
fn no_power_cut_during_a_change_locks_the_owner_out() {
    for (what, change) in CHANGES {
        for cut in (0..).step_by(extent(5, 1)) {
            let (owner, node) = Owner::new();
            node.keyring.add_passphrase(&passphrase(), Costs::FLOOR).unwrap();
            let old = owner.disk.read_file(Path::new(KEYS)).unwrap();
            owner.disk.cut_at(cut);
            let changed = change(&node.keyring).is_ok();
            drop(node);
            for (loss, up) in owner.disk.power_cuts([cut]) {
                let keys = up.read_file(Path::new(KEYS)).unwrap();
                drop(owner.open(&up).unwrap_or_else(|e| panic!("{what}, cut {cut}, {loss}: {e}")));
                // Opened once, it has recorded what it found.
                if changed || keys != old {
                    up.write_file(Path::new(KEYS), &old).unwrap();
                    assert!(owner.open(&up).is_err(), "{what}, cut {cut}, {loss}");
                }
            }
            if changed {
                break;
            }
        }
    }
}

/// At each step of a rotation, with each key file that there was until then.
#[test]
fn no_key_file_from_before_or_amid_a_rotation_is_put_back() {
    for reason in [Reason::Requested, Reason::Leaked] {
        let (owner, node) = Owner::new();
        for index in 2..40 {
            let mut change = Change::new();
            change
                .push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(&[7; 300]))
                .unwrap();
            node.store.apply(change).unwrap();
        }
        let now = || owner.disk.read_file(Path::new(KEYS)).unwrap();
        let mut known = vec![now()];
        let _ = node.keyring.rotate_dek(reason).unwrap();
        let mut rotation = node.store.rotation().budget(4 << 10);
        loop {
            drop(owner.open(&owner.disk.after_kill()).unwrap());
            for (n, old) in known.iter().enumerate().filter(|(_, old)| **old != now()) {
                let up = owner.disk.after_kill();
                up.write_file(Path::new(KEYS), old).unwrap();
                let error = owner.open(&up).map(drop).expect_err("an older key file");
                assert!(is_older(&error), "{reason:?}, {n}: {error}");
            }
            if known.last() != Some(&now()) {
                known.push(now());
            }
            if rotation.step().unwrap() == RotationStep::Done {
                break;
            }
        }
        assert!(known.len() > 2, "{reason:?}");
    }
}

/// Without a store, the caller keeps the anchor.
#[test]
fn a_key_file_without_a_store_is_held_to_its_anchor() {
    let (disk, key) = (SimFs::new(), UnlockKey::generate().unwrap());
    for protector in [Protector::unlock_key(&key), Protector::none()] {
        let dir = if disk.paths().is_empty() { "/locked" } else { "/clear" };
        let keyring = Keyring::create(at(&disk, dir), &me(), protector, &[]).unwrap();
        let path = Path::new(dir).join("node.keys");
        let old = disk.read_file(&path).unwrap();
        let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
        let anchor = keyring.epoch();
        drop(keyring);
        let open = || Keyring::open(at(&disk, dir), &me(), LockPolicy::Any).unwrap();
        drop(open().not_before(anchor).unwrap());
        disk.write_file(&path, &old).unwrap();
        let error = open().not_before(anchor).map(drop).unwrap_err();
        assert!(matches!(error, Error::RolledBack { what: "key file", .. }), "{error}");
    }
}

/// One that cannot record it keeps neither the change nor the other stores from it.
#[test]
fn a_store_that_cannot_record_a_change_is_named() {
    let (owner, node) = Owner::new();
    let other =
        Store::create(at(&owner.disk, "/other"), &node.keyring, Options::new("other")).unwrap();
    // Its directory is gone: as a poisoned store, it records nothing.
    let raft = Path::new("/raft");
    for name in owner.disk.list(raft).unwrap() {
        owner.disk.remove(&raft.join(name)).unwrap();
    }
    let before = other.anchor();
    let error = node.keyring.attach("tls", b"pem").unwrap_err();
    assert!(matches!(&error, Error::Unrecorded { store, .. } if store == raft), "{error}");
    assert!(node.keyring.attachment("tls").is_some());
    let after = other.anchor();
    assert!(after.epoch > before.epoch && after.sequence > before.sequence);
    // A failed recording is retried, even by a call that changes nothing.
    drop(node.store);
    node.keyring.attach("tls", b"pem").unwrap();
}

#[test]
fn a_lock_record_of_the_cluster_is_recorded_too() {
    let (owner, node) = Owner::new();
    let old = owner.disk.read_file(Path::new(KEYS)).unwrap();
    let other = UnlockKey::generate().unwrap();
    let record = LockRecord::locked(1, &other);
    let _ = node.keyring.reconcile(&record);
    let new = owner.disk.read_file(Path::new(KEYS)).unwrap();
    assert_ne!(old, new);
    drop(node);
    owner.disk.write_file(Path::new(KEYS), &old).unwrap();
    let error = owner.open(&owner.disk).map(drop).unwrap_err();
    assert!(is_older(&error), "{error}");
}
