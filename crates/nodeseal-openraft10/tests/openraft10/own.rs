//! A state machine of the application's own, through both adapters, in memory and on disk.
//!
//! The oracle tries every key on a copy of every disk, and compares the rows with those that were acknowledged.

mod adoption;
mod alone;
mod database;
mod disk;
mod engines;
mod group;
mod incident;
mod keys;
mod moving;
#[cfg(feature = "network")]
mod network;
mod rebuilds;
mod released;
mod restore;
mod row_keys;
mod rows;
mod versions;
mod wire;

use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::key::Credential;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, Protector, Store, UnlockKey};

const AUDIT: &str = "/audit.log";
const BACKUP: &str = "/backup";

#[derive(Debug, Clone, Copy)]
struct Setup {
    is_nine: bool,
    is_on_disk: bool,
}

/// Runs a scenario in each setup. They mostly wait, so they run at once.
fn in_every_setup(scenario: impl Fn(Setup) + Sync) {
    std::thread::scope(|scope| {
        for n in 0..4 {
            let (setup, scenario) = (Setup { is_nine: n < 2, is_on_disk: n % 2 == 1 }, &scenario);
            let thread = std::thread::Builder::new().name(format!("{setup:?}"));
            thread.spawn_scoped(scope, move || scenario(setup)).unwrap();
        }
    });
}

fn at(disk: &SimFs, path: &str) -> Location {
    Location::on(Arc::new(disk.clone()), path)
}

fn identity(id: u64) -> Identity {
    Identity::new("prod", &format!("m{id}")).unwrap()
}

fn new_key() -> Arc<UnlockKey> {
    Arc::new(UnlockKey::generate().unwrap())
}

fn store(disk: &SimFs, keyring: &Keyring) -> Store {
    let options = || Options::new("raft").segment_size(32 << 10).prepare_ahead(false);
    match Store::open(at(disk, "/raft"), keyring, options()) {
        Err(Error::Missing(_)) => Store::create(at(disk, "/raft"), keyring, options()).unwrap(),
        opened => opened.unwrap(),
    }
}

fn create(disk: &SimFs, id: u64, protector: Protector) -> Store {
    let tls = format!("private TLS key {id}");
    let keyring = Keyring::create(
        at(disk, "/keys"),
        &identity(id),
        protector,
        &[("tls-key", tls.as_bytes())],
    );
    store(disk, &keyring.unwrap())
}

fn unlock(disk: &SimFs, id: u64, key: &impl Credential) -> Option<Keyring> {
    match Keyring::unlock(at(disk, "/keys"), &identity(id), key) {
        Err(Error::WrongKey) => None,
        unlocked => Some(unlocked.unwrap()),
    }
}
