//! Rows on their way from one node's database, through a snapshot, into another node's.

use std::io;
use std::sync::Arc;

use nodeseal::fs::SimFs;
use nodeseal::keyring::{Location, RowKeys};
use nodeseal::{Error, Identity, Keyring, Protector};

/// It was put together from the table in `docs/formats.md`, without the library.
const VERSION_1: &[u8] = include_bytes!("../data/seal/saved-rows-1.bin");

/// A table, a name and a value.
type Row = (String, Vec<u8>, Vec<u8>);

fn node() -> (Keyring, RowKeys) {
    let (at, me) = (Location::on(Arc::new(SimFs::new()), "/keys"), Identity::new("prod", "m1"));
    let keyring = Keyring::create(at, &me.unwrap(), Protector::none(), &[]).unwrap();
    keyring.manage_rows();
    let keys = keyring.row_keys(None);
    (keyring, keys)
}

fn load(keys: &RowKeys, from: &mut &[u8]) -> io::Result<Vec<Row>> {
    let mut stored = Vec::new();
    keys.load_rows(from, |table, name, sealed| {
        stored.push((table.into(), name.into(), sealed.into()));
        io::Result::Ok(())
    })?;
    Ok(stored)
}

fn save(keys: &RowKeys, stored: &[Row]) -> io::Result<Vec<u8>> {
    let mut to = Vec::new();
    keys.save_rows(&mut to, |put| stored.iter().try_for_each(|it| put(&it.0, &it.1, &it.2)))?;
    Ok(to)
}

fn opened(keys: &RowKeys, (table, name, sealed): &Row) -> Row {
    (table.clone(), name.clone(), keys.open(table, name, sealed).unwrap().expose().into())
}

#[test]
fn version_1_loads_for_this_node_and_is_saved_as_the_same_bytes() {
    let ((_node, keys), (_other, others)) = (node(), node());
    let stored = load(&keys, &mut &*VERSION_1).unwrap();
    let expected: [Row; 4] = [
        (String::new(), b"first".into(), b"in no table".into()),
        ("größen".into(), Vec::new(), Vec::new()),
        ("größen".into(), vec![0xff, 0], (0..=255).collect()),
        ("rows".into(), b"web".into(), b"hunter2".into()),
    ];
    assert_eq!(Vec::from_iter(stored.iter().map(|row| opened(&keys, row))), expected);
    assert_eq!(save(&keys, &stored).unwrap(), VERSION_1);
    assert!(save(&others, &stored).is_err());
}

#[test]
fn a_long_row_reaches_another_node_and_what_follows_the_rows_is_left_unread() {
    let ((_node, keys), (_other, others)) = (node(), node());
    let value = Vec::from_iter((0..=250).cycle().take(200_000));
    let stored = [("t".into(), b"n".into(), keys.seal("t", "n", &value).unwrap())];
    let saved = [save(&keys, &stored).unwrap(), b"more".into()].concat();
    let mut from = &saved[..];
    assert_eq!(opened(&others, &load(&others, &mut from).unwrap()[0]).2, value);
    assert_eq!(from, b"more");
}

#[test]
fn many_rows_keep_their_order_and_tables_and_each_gets_a_nonce_of_its_own() {
    let ((_node, keys), (_other, others)) = (node(), node());
    let row = |n: usize| (format!("t{}", n / 300), n.to_string().into_bytes(), vec![7; n % 2 * n]);
    let plain: Vec<Row> = (0..1000).map(row).collect();
    let seal = |(table, name, value): &Row| {
        (table.clone(), name.clone(), keys.seal(table, name, value).unwrap())
    };
    let saved = save(&keys, &Vec::from_iter(plain.iter().map(seal))).unwrap();
    let [first, second] = [(); 2].map(|()| load(&others, &mut &saved[..]).unwrap());
    assert_eq!(Vec::from_iter(first.iter().map(|row| opened(&others, row))), plain);
    // A row has 9 bytes that name its key, and then the nonce.
    let nonces =
        std::collections::BTreeSet::from_iter(first.iter().chain(&second).map(|it| &it.2[9..33]));
    assert_eq!(nonces.len(), 2000);
}

#[test]
fn rows_that_are_cut_short_foreign_or_of_a_later_version_do_not_load() {
    let (_node, keys) = node();
    let refusal =
        |mut from: &[u8]| load(&keys, &mut from).unwrap_err().downcast::<Error>().unwrap();
    let head = &VERSION_1[..16];
    let damaged = [&b"\x03"[..], b"\x01\x01\0\0\0\xff\0", b"\x02\xff\xff\xff\xff"];
    let damaged = damaged.map(|record| [head, record].concat());
    let cuts = (0..VERSION_1.len()).map(|len| VERSION_1[..len].to_vec());
    for bytes in cuts.chain(damaged).chain([br#"{"key":"web","value":1}"#.into()]) {
        assert!(matches!(refusal(&bytes), Error::Corrupted { .. }), "{bytes:?}");
    }
    assert!(matches!(refusal(&[&head[..15], &[2, 0]].concat()), Error::Unsupported { .. }));
}

#[test]
fn a_save_that_ignores_a_damaged_row_fails() {
    let (_node, keys) = node();
    let ignored =
        keys.save_rows(&mut Vec::new(), |put| put("t", b"n", b"damaged").or(io::Result::Ok(())));
    assert!(ignored.is_err());
}
