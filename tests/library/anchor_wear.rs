//! Tests what starts and seals cost an anchor, and that the saving lets no older copy pass.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::keyring::{Anchor, FileAnchor, WayError};
use nodeseal::store::{Change, Options};
use nodeseal::{Error, Identity, Keyring, LockPolicy, Opened, Protector, Store};

const PATIENCE: Duration = Duration::from_secs(60);

struct Flash(FileAnchor);

impl Anchor for Flash {
    fn wears_out(&self) -> bool {
        true
    }

    fn epoch(&self) -> Result<u64, WayError> {
        self.0.epoch()
    }

    fn raise(&self, epoch: u64) -> Result<(), WayError> {
        self.0.raise(epoch)
    }
}

/// An anchor, and directories that each hold a key file and its stores.
struct Machine {
    dir: tempfile::TempDir,
    anchor: Arc<Flash>,
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn put(store: &Store) {
    let mut change = Change::new();
    change.put_meta("members", b"a");
    store.apply(change).unwrap();
}

impl Machine {
    /// Creates the directory `node` with these stores, and restarts it once for each.
    fn new(stores: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let anchor = Arc::new(Flash(FileAnchor::create(dir.path().join("anchor")).unwrap()));
        let node = dir.path().join("node");
        let keyring = Keyring::create(node.as_path(), &me(), Protector::none(), &[]).unwrap();
        keyring.set_anchor(Arc::<Flash>::clone(&anchor), PATIENCE).unwrap();
        for name in stores {
            put(&Store::create(node.join(name).as_path(), &keyring, Options::new(name)).unwrap());
        }
        drop(keyring);
        let machine = Self { dir, anchor };
        for _ in stores {
            machine.start("node", stores).unwrap();
        }
        machine
    }

    fn open(&self, node: &str) -> Keyring {
        let opened = Keyring::open(self.dir.path().join(node).as_path(), &me(), LockPolicy::Any);
        let Opened::Unlocked(keyring) = opened.unwrap() else { panic!("locked") };
        keyring
    }

    fn start(&self, node: &str, stores: &[&str]) -> nodeseal::Result<(Keyring, Vec<Store>)> {
        let (keyring, node) = (self.open(node), self.dir.path().join(node));
        keyring.set_anchor(Arc::<Flash>::clone(&self.anchor), PATIENCE)?;
        let open =
            |name: &&str| Store::open(node.join(name).as_path(), &keyring, Options::new(name));
        let stores = stores.iter().map(open).collect::<Result<_, _>>()?;
        Ok((keyring, stores))
    }

    fn copy(&self, to: &str) {
        let paths = [Path::new("node"), Path::new(to)].map(|name| self.dir.path().join(name));
        assert!(Command::new("cp").arg("-r").args(paths).status().unwrap().success());
    }

    fn refuses(&self, node: &str) -> bool {
        matches!(self.start(node, &[]), Err(Error::RolledBack { .. }))
    }

    fn epoch(&self) -> u64 {
        self.anchor.epoch().unwrap()
    }
}

#[test]
fn a_restart_loop_costs_nothing_and_its_uses_are_counted() {
    for stores in [&[][..], &["log"], &["log", "other"]] {
        let machine = Machine::new(stores);
        let uses = || machine.open("node").status().deks[0].uses;
        let (epoch, used) = (machine.epoch(), uses());
        for _ in 0..3 {
            machine.start("node", stores).unwrap();
        }
        assert_eq!(machine.epoch(), epoch, "{stores:?}");
        assert_eq!(uses() - used, if stores.is_empty() { 0 } else { 3 << 20 });
    }
}

#[test]
fn a_change_of_a_store_outdates_the_copy_from_before_the_start_and_costs_one() {
    let machine = Machine::new(&["log"]);
    let epoch = machine.epoch();
    for run in 1..=3 {
        let cold = format!("cold-{run}");
        machine.copy(&cold);
        let (_keyring, stores) = machine.start("node", &["log"]).unwrap();
        for _ in 0..2 {
            put(&stores[0]);
            assert!(machine.refuses(&cold));
            assert_eq!(machine.epoch(), epoch + run);
        }
    }
}

#[test]
fn a_start_after_a_change_of_a_store_costs_one_and_outdates_the_copy() {
    let machine = Machine::new(&["log"]);
    let (keyring, stores) = machine.start("node", &["log"]).unwrap();
    machine.copy("older");
    put(&stores[0]);
    drop((stores, keyring));
    let epoch = machine.epoch();
    for _ in 0..3 {
        machine.start("node", &["log"]).unwrap();
        assert!(machine.refuses("older"));
        assert_eq!(machine.epoch(), epoch + 1);
    }
}

#[test]
fn every_start_outdates_the_copy_of_a_callers_own_database() {
    let machine = Machine::new(&[]);
    machine.start("node", &[]).unwrap().0.keyspace("rows").unwrap();
    machine.copy("older");
    machine.start("node", &[]).unwrap();
    assert!(machine.refuses("older"));
}

#[test]
fn a_write_that_missed_the_anchor_does_not_pass_for_a_later_change() {
    let machine = Machine::new(&[]);
    machine.copy("missed");
    machine.open("missed").checkpoint().unwrap();
    machine.start("node", &[]).unwrap().0.attach("token", b"revoked the old one").unwrap();
    assert!(machine.refuses("missed"));
}

/// Answers with its epoch, and cannot be raised.
struct Throttled(u64);

impl Anchor for Throttled {
    fn wears_out(&self) -> bool {
        true
    }

    fn epoch(&self) -> Result<u64, WayError> {
        Ok(self.0)
    }

    fn raise(&self, _: u64) -> Result<(), WayError> {
        Err(WayError::TimedOut)
    }
}

#[test]
fn starts_that_fail_at_the_anchor_run_up_no_debt() {
    let machine = Machine::new(&[]);
    let epoch = machine.open("node").checkpoint().unwrap();
    let failed = machine.open("node").set_anchor(Arc::new(Throttled(epoch - 1)), PATIENCE);
    assert!(matches!(failed, Err(Error::Unanchored(_))), "{failed:?}");
    assert_eq!(machine.open("node").epoch(), epoch);
}

#[test]
fn no_store_changes_or_opens_changed_until_the_anchor_is_raised() {
    let machine = Machine::new(&["log"]);
    let log = machine.dir.path().join("node/log");
    let open = |keyring: &Keyring| Store::open(log.as_path(), keyring, Options::new("log"));
    let throttled = || {
        let keyring = machine.open("node");
        keyring.set_anchor(Arc::new(Throttled(machine.epoch())), PATIENCE).unwrap();
        keyring
    };
    let store = open(&throttled()).unwrap();
    for _ in 0..2 {
        let mut change = Change::new();
        change.vote(b"vote");
        assert!(matches!(store.apply(change), Err(Error::Unanchored(_))));
        assert!(store.state().vote.is_empty());
    }
    drop(store);

    put(&machine.start("node", &["log"]).unwrap().1[0]);
    let keyring = throttled();
    for _ in 0..2 {
        assert!(matches!(open(&keyring), Err(Error::Unanchored(_))));
    }
}

#[test]
fn reservations_grow_with_the_rate_under_an_anchor_alone() {
    let machine = Machine::new(&[]);
    let after_six = |keyring: Keyring| {
        let keyspace = keyring.keyspace("rows").unwrap();
        for _ in 0..6 {
            keyspace.reserve(keyspace.reserved() + 1).unwrap();
        }
        keyspace.reserved() >> 20
    };
    assert_eq!(after_six(machine.start("node", &[]).unwrap().0), 32);
    assert_eq!(after_six(machine.open("node")), 1);
}

#[test]
fn an_append_does_not_need_an_anchor_that_does_not_wear() {
    let machine = Machine::new(&["log"]);
    let (keyring, dir) = (machine.open("node"), machine.dir.path());
    keyring.set_anchor(Arc::new(FileAnchor::open(dir.join("anchor"))), PATIENCE).unwrap();
    let store = Store::open(dir.join("node/log"), &keyring, Options::new("log")).unwrap();
    std::fs::remove_file(dir.join("anchor")).unwrap();
    put(&store);
    assert!(store.meta("members").is_some());
}
