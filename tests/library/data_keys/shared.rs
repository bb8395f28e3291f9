//! `SharedKeys`, on a database in memory. The workspace `databases` tests them on real servers.

mod age;
mod conformance;
mod destroying;
mod interrupted;
mod maintaining;
mod mistakes;
mod providers;
mod races;
mod replicated;
mod restored;
mod starting;
mod tenants;
mod unlocking;

use std::collections::BTreeMap;
use std::time::Duration;

use nodeseal::DataKeys;
use nodeseal::data_keys::{
    Database, DatabaseDuty, KEYS, KeyChange, Permit, RECORDS, SharedKeys, StartOptions, block_on,
};
use nodeseal_testkit::database::Memory;

use super::{flipped, key, refused};

const NOW: Permit<'_> = Permit::After(Duration::ZERO);
const NEVER: Duration = Duration::MAX;
/// More than a page. The last three are the tenant's.
const ROWS: [&str; 9] = ["0", "1", "2", "3", "4", "5", "acme/0", "acme/1", "acme/2"];

type Backup = BTreeMap<(String, Vec<u8>), Vec<u8>>;

#[track_caller]
fn ok<T>(future: impl Future<Output = nodeseal::Result<T>> + Send) -> T {
    block_on(future).unwrap()
}

fn options(byte: u8) -> StartOptions {
    StartOptions::new("prod").key(key(byte)).tenants("tenants").max_age(Duration::ZERO)
}

fn migrating() -> StartOptions {
    options(1).unsealed(|_, _, plain| Some(plain.into()))
}

fn start<D: Database + Clone>(db: &D, options: StartOptions) -> SharedKeys<D> {
    ok(SharedKeys::start(db.clone(), options))
}

fn owner<D: Database>(keys: &SharedKeys<D>, id: &str) -> SharedKeys<D> {
    if id.starts_with("acme") { keys.tenant("acme") } else { keys.clone() }
}

/// Returns a database in which each of `ROWS` holds its id.
fn filled() -> (Memory, SharedKeys<Memory>) {
    let db = Memory::default();
    let keys = start(&db, options(1));
    assert!(ok(keys.create_tenant("acme")));
    ROWS.iter().for_each(|id| ok(owner(&keys, id).put("secrets", id, id.as_bytes())));
    (db, keys)
}

fn at(label: &str, id: &str) -> (String, Vec<u8>) {
    (label.into(), id.into())
}

fn row(db: &Memory, label: &str, id: &str) -> Vec<u8> {
    db.rows()[&at(label, id)].clone()
}

fn set(db: &Memory, label: &str, id: &str, bytes: &[u8]) {
    db.rows().insert(at(label, id), bytes.into());
}

fn backup(db: &Memory) -> Backup {
    db.rows().clone()
}

/// Returns the number of `ROWS` in `db` that the keys in `copy` open, through the low-level calls alone.
fn opened(db: &Memory, copy: &Backup, byte: u8) -> usize {
    let Ok(parent) = DataKeys::unlock(&copy[&at(KEYS, "")], "prod", &key(byte)) else { return 0 };
    let tenant =
        copy.get(&at("tenants", "acme")).and_then(|it| parent.tenant("tenants", "acme", it).ok());
    let opens = |id: &&&str| {
        let keys = if id.starts_with("acme") { tenant.as_ref() } else { Some(&parent) };
        let value = keys.and_then(|keys| keys.open("secrets", id, &row(db, "secrets", id)).ok());
        value.is_some_and(|value| value.expose() == id.as_bytes())
    };
    ROWS.iter().filter(opens).count()
}

#[track_caller]
fn assert_whole(db: &Memory, byte: u8) {
    assert_eq!(opened(db, &backup(db), byte), ROWS.len());
}

/// Rotates, re-seals and disables.
fn retire(keys: &SharedKeys<impl Database>) -> Vec<DatabaseDuty> {
    ok(keys.change(KeyChange::Rotate));
    ok(keys.maintain()).duties
}

/// Changes the stored keys as a program without `SharedKeys` does.
fn change_by_hand(db: &Memory, change: KeyChange<'_>) {
    let stored = row(db, KEYS, "");
    set(db, KEYS, "", &super::unlock(&stored).change(&stored, change).unwrap());
}
