//! Starting a node, reserving uses, and changing the unlock key.

use std::io::Cursor;

use nodeseal::Store;
use nodeseal::seal::{Era, LogId, LogState};
use nodeseal::store::{Change, Options};

use super::*;

#[test]
fn no_keys_are_made_for_existing_data() {
    let node = Node::new();
    let row = node.database.lock().unwrap().durable[&0].0.clone();
    let start = |disk, stored| Keyring::open_or_create(at(disk, "/keys"), &me(), &key(1), stored);

    let unmounted = SimFs::new();
    assert!(matches!(start(&unmounted, Some(&row)), Err(Error::Missing(_))));
    assert!(unmounted.paths().is_empty());

    let first = start(&unmounted, None).unwrap().status().deks[0].id;
    assert_eq!(start(&unmounted, None).unwrap().status().deks[0].id, first);
    assert!(matches!(start(&unmounted, Some(&row)), Err(Error::UnknownDek(_))));

    let mounted = node.disk.after_kill();
    let wrong = Keyring::open_or_create(at(&mounted, "/keys"), &me(), &key(2), None);
    assert!(matches!(wrong, Err(Error::WrongKey)));
    assert!(matches!(start(&mounted, Some(b"plaintext row")), Err(Error::Corrupted { .. })));
    let cells = start(&mounted, Some(&row)).unwrap().keyspace("db").unwrap().cells();
    assert_eq!(cells.open("rows", &[0], &row).unwrap().expose(), b"first");
}

#[test]
fn a_lookup_registers_no_keyspace() {
    let node = Node::new();
    let disk = node.disk.after_kill();
    let keyring = unlock(&disk, 1).unwrap();
    let before = disk.operations();
    assert!(matches!(keyring.existing_keyspace("bd"), Err(Error::UnknownKeyspace(_))));
    let cells = keyring.existing_keyspace("db").unwrap().cells();
    assert_eq!(disk.operations(), before);
    let row = node.database.lock().unwrap().durable[&0].0.clone();
    assert_eq!(cells.open("rows", &[0], &row).unwrap().expose(), b"first");
    assert!(matches!(keyring.existing_keyspace("db"), Err(Error::Misuse(Misuse::KeyspaceOpen(_)))));
}

#[test]
fn every_change_of_the_unlock_key_takes_effect_or_fails() {
    let node = Node::new();
    let opens = |n| unlock(&node.disk.after_power_cut(Loss::Dropped, 0), n).is_ok();
    for n in 2..=4 {
        node.keyring.change_unlock_key(&key(n)).unwrap();
        assert_eq!((opens(n - 1), opens(n), node.deks()), (false, true, n.into()));
    }
    assert!(node.keyring.change_unlock_key(&key(4)).is_err());
    let clear = Keyring::create(at(&SimFs::new(), "/keys"), &me(), Protector::none(), &[]);
    assert!(clear.unwrap().change_unlock_key(&key(1)).is_err());
}

#[test]
fn no_seal_touches_the_disk_after_a_reservation() {
    let disk = Node::new().disk.after_kill();
    let keyspace = unlock(&disk, 1).unwrap().keyspace("db").unwrap();
    keyspace.reserve(100).unwrap();
    let before = disk.operations();
    keyspace.cells().seal("rows", b"row", b"value").unwrap().durable();
    assert_eq!(disk.operations(), before);
    keyspace.reserve(100).unwrap();
    assert_eq!(disk.operations(), before, "enough were left");
    assert!(keyspace.reserved() >= 100);
    assert!(matches!(keyspace.reserve(u64::MAX), Err(Error::Misuse(Misuse::OutOfBounds(_)))));
}

#[test]
fn without_reserved_uses_every_kind_of_seal_refuses_until_the_next_reservation() {
    let disk = Node::new().disk.after_kill();
    let keyring = unlock(&disk, 1).unwrap();
    let keyspace = keyring.keyspace("db").unwrap();
    let (cells, log, streams) = (keyspace.cells(), keyspace.log(), keyspace.streams());
    let id = LogId::new(1, Era::term(1));
    let seals = || {
        let stream = streams.create("s", Cursor::new(Vec::new())).unwrap();
        [
            cells.seal("rows", b"row", b"value").map(drop),
            cells.seal_state(&LogState::default()).map(drop),
            log.seal_in_place(id, Era::NONE, &mut [0; 50]).map(drop),
            log.seal_batch(LogId::START, &mut [(id, &mut [0; 50])]).map(drop),
            stream.finish(id, &[]).map(drop),
        ]
    };
    // None are left after unlocking.
    keyspace.reserve(0).unwrap();
    let before = disk.operations();
    let refused = seals();
    assert_eq!((disk.operations(), keyspace.reserved()), (before, 0));
    assert!(refused.iter().all(|seal| matches!(seal, Err(Error::Misuse(Misuse::Unreserved)))));

    let other = unlock(&disk.after_kill(), 1).unwrap();
    let reserving = other.keyspace("db").unwrap();
    reserving.reserve(0).unwrap();
    let store = Store::create(at(&SimFs::new(), "/log"), &other, Options::new("log")).unwrap();
    store.apply(Change::new()).expect("a store still reserves for itself");

    keyspace.reserve(3 << 20).unwrap();
    assert!(keyspace.reserved() >= 3 << 20);
    assert!(seals().iter().all(Result::is_ok));
    let restarted = unlock(&disk.after_power_cut(Loss::Dropped, 0), 1).unwrap();
    assert!(restarted.status().deks[0].uses >= 4 << 20, "the reservation is durable");
}
