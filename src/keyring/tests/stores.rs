//! Tests of what the key file and its stores record about each other.

use std::io::ErrorKind::{Other, StorageFull};

use super::*;
use crate::Store;
use crate::keyring::follow::Followers;
use crate::store::Options;

fn at(disk: &SimFs, name: &str) -> Location {
    Location::on(Arc::new(disk.clone()), Path::new("/").join(name))
}

fn options(name: &str) -> Options<'static> {
    Options::new(name).segment_size(2048).prepare_ahead(false)
}

fn with_store() -> (SimFs, Keyring, Store) {
    let (disk, keyring) = locked();
    let store = Store::create(at(&disk, "log"), &keyring, options("log")).unwrap();
    (disk, keyring, store)
}

fn open_store(disk: &SimFs, keyring: &Keyring) -> Store {
    Store::open(at(disk, "log"), keyring, options("log")).unwrap()
}

/// Returns the store's keyspace as the key file on the disk has it.
fn on_disk(disk: &SimFs) -> Keyspace {
    unlock(&disk.after_kill(), &key(1)).unwrap().keyspace_to_read("log").unwrap()
}

#[test]
fn the_key_file_records_how_far_an_open_store_has_come() {
    let (disk, keyring, store) = with_store();
    let sequence = store.state().sequence;
    keyring.attach("tls", b"another").unwrap();
    assert_eq!(on_disk(&disk).floor(), sequence);
}

#[test]
fn a_store_records_a_callers_new_keyspace_but_not_another_store() {
    let (disk, keyring, store) = with_store();
    let sequence = store.state().sequence;
    drop(Store::create(at(&disk, "other"), &keyring, options("other")).unwrap());
    drop(keyring.claim("begun").unwrap().register_store().unwrap());
    assert_eq!(store.state().sequence, sequence);
    drop(keyring.keyspace("cells").unwrap());
    assert_eq!(store.state().sequence, sequence + 1);

    let keyspaces = keyring.status().keyspaces;
    let found: Vec<_> = keyspaces.iter().map(|one| (&*one.name, one.made, one.store)).collect();
    assert_eq!(found[..3], [("begun", false, true), ("cells", true, false), ("log", true, true)]);
}

#[test]
fn a_store_records_a_change_that_came_while_it_was_opened() {
    let (disk, keyring, store) = with_store();
    keyring.checkpoint().unwrap();
    let sequence = store.state().sequence;
    drop(store);
    assert_eq!(open_store(&disk, &keyring).state().sequence, sequence);
    let meanwhile = keyring.clone();
    disk.after_sync(move || meanwhile.attach("tls", b"another").unwrap());
    assert_eq!(open_store(&disk, &keyring).state().sequence, sequence + 1);
}

#[test]
fn a_fence_is_removed_after_a_leak_or_else_when_the_store_is_opened() {
    let base = with_store().0.after_kill();
    let opened = || {
        let disk = base.after_kill();
        let keyring = unlock(&disk, &key(1)).unwrap();
        let store = open_store(&disk, &keyring);
        (disk, keyring, store)
    };
    let (disk, keyring, _store) = opened();
    let before = disk.operations();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    let operations = disk.operations() - before;
    assert_eq!(on_disk(&disk).fence(), None);

    // Finds the last operation at which a full disk leaves the fence and fails nothing.
    let left = (0..operations).rev().find_map(|n| {
        let (disk, keyring, _store) = opened();
        disk.fail_at(n, StorageFull);
        let fenced = keyring.rotate_dek(Reason::Leaked).is_ok() && on_disk(&disk).fence().is_some();
        fenced.then(|| (n, disk.after_kill()))
    });
    let (n, disk) = left.unwrap();
    open_store(&disk, &unlock(&disk, &key(1)).unwrap());
    assert_eq!(on_disk(&disk).fence(), None);

    let (disk, keyring, _store) = opened();
    disk.fail_at(n, Other);
    let broken = keyring.rotate_dek(Reason::Leaked);
    assert!(matches!(broken, Err(Error::Io { .. })), "{broken:?}");
}

#[test]
fn a_change_waits_only_for_a_store_that_another_thread_is_opening() {
    let followers = Followers::default();
    let waits = |name: &str| followers.wait_for(&[name.to_owned()], followers.openings());
    let _mine = followers.opening("mine");
    let theirs = std::thread::scope(|s| s.spawn(|| followers.opening("theirs")).join().unwrap());
    assert!(!waits("mine") && !waits("closed"));
    drop(theirs);
    assert!(!waits("theirs"));
}
