//! Migration and re-sealing.

use nodeseal::data_keys::{KeyChange, Resealer};
use nodeseal::secret::SecretBytes;
use nodeseal::{DataKeys, Error};

use super::{Node, dek_of, flipped, refused};

fn copy(plain: &[u8]) -> Result<SecretBytes, Error> {
    Ok(plain.into())
}

/// Runs a pass over rows that are named by their positions.
fn pass<'a>(mut resealer: Resealer<'a>, keys: &DataKeys, rows: &mut [Vec<u8>]) -> Resealer<'a> {
    let page: Vec<_> = (0..).map(u16::to_be_bytes).zip(rows.to_vec()).collect();
    let swap = |name: &[u8; 2], old: &[u8], new: &[u8]| {
        let row = &mut rows[usize::from(u16::from_be_bytes(*name))];
        Ok::<_, Error>(std::mem::replace(row, new.into()) == old)
    };
    resealer.values(keys, &page, swap).unwrap();
    resealer
}

#[test]
fn damaged_sealed_bytes_never_pass_for_plaintext() {
    let keys = Node::new(&["t"]).keys;
    let sealed = keys.seal("t", "r", b"v").unwrap();
    for at in 0..sealed.len() {
        assert!(keys.open_or("t", "r", &flipped(&sealed, at), copy).is_err(), "{at}");
    }
    refused!(keys.open_or("t", "r", &[&[1], &sealed[..]].concat(), copy), Corrupted { .. });
    refused!(keys.open_or("t", "other", &sealed, copy), Unauthentic);
    assert_eq!(keys.open_or("t", "r", &sealed, copy).unwrap().expose(), b"v");

    let command = [b"set r ", &sealed[..]].concat();
    for plain in [&b""[..], b"\x03", b"-nsea-", b"\xc1ns", &command] {
        refused!(keys.open("t", "r", plain), DataKeys(Unsealed));
        assert_eq!(keys.open_or("t", "r", plain, copy).unwrap().expose(), plain);
    }
}

#[test]
fn a_pass_replaces_what_it_can_lists_the_rest_and_resumes() {
    let mut node = Node::new(&["t"]);
    let seal = |node: &Node, row: u8| node.keys.seal("t", [0, row], &[row]).unwrap();
    let (old, damaged, far) =
        (seal(&node, 0), flipped(&seal(&node, 1), 50), flipped(&seal(&node, 2), 8));
    node.change(KeyChange::Rotate);
    let before = [old, damaged, far, seal(&node, 3), b"old:\x04".to_vec(), b"junk".to_vec()];
    let mut rows = before.clone();

    let plain = pass(Resealer::new("t"), &node.keys, &mut rows);
    assert_eq!((plain.replaced, plain.current, plain.unsealed, plain.unreadable), (1, 1, 2, 2));
    assert_eq!(rows[1..], before[1..]);

    let old_cipher = |_: &[u8], row: &[u8]| row.strip_prefix(b"old:").map(SecretBytes::from);
    let migration = pass(Resealer::new("t").migrate(old_cipher), &node.keys, &mut rows);
    assert_eq!((migration.replaced, migration.current), (1, 2));
    let listed: Vec<_> = migration.listed.iter().map(|(row, _)| row[1]).collect();
    assert_eq!(listed, [1, 2, 5]);
    for (at, row) in (0..).zip(&rows) {
        if listed.contains(&at) {
            assert_eq!(*row, before[usize::from(at)]);
        } else {
            assert_eq!(dek_of(row), dek_of(&before[3]));
            assert_eq!(node.keys.open("t", [0, at], row).unwrap().expose(), [at]);
        }
    }
}

#[test]
fn each_row_of_a_page_gets_a_nonce_of_its_own() {
    let (keys, mut rows) = (Node::new(&["t"]).keys, vec![b"same".to_vec(); 150]);
    pass(Resealer::new("t").migrate(|_, plain| Some(plain.into())), &keys, &mut rows);
    let nonces: std::collections::BTreeSet<_> = rows.iter().map(|row| &row[16..40]).collect();
    assert_eq!(nonces.len(), 150);
    for (name, row) in (0..).map(u16::to_be_bytes).zip(&rows) {
        assert_eq!(keys.open("t", name, row).unwrap().expose(), b"same");
    }
}

#[test]
fn the_list_is_bounded_and_a_lost_race_is_counted() {
    let keys = Node::new(&["t"]).keys;
    let refusing = Resealer::new("t").migrate(|_, _| None);
    let refusing = pass(refusing, &keys, &mut vec![Vec::new(); 1001]);
    assert_eq!((refusing.unreadable, refusing.listed.len()), (1001, 1000));

    let mut resealer = Resealer::new("t").migrate(|_, plain| Some(plain.into()));
    resealer.value(&keys, "r", b"v", |_, _| Ok::<_, Error>(false)).unwrap();
    refused!(resealer.value(&keys, "r", b"v", |_, _| Err(Error::Poisoned)), Poisoned);
    assert_eq!((resealer.raced, resealer.replaced), (1, 0));
    let never = |_: &[u8], _: &[u8]| Err(Error::Poisoned);
    refused!(Resealer::new("u").value(&keys, "r", b"v", never), DataKeys(Undeclared(_)));
}

#[test]
fn a_log_is_migrated_and_resealed() {
    let mut node = Node::new(&["log@a"]);
    let mut log = [node.keys.seal_entry("log@a", 0, b"entry").unwrap(), b"entry".to_vec()];
    node.change(KeyChange::Rotate);
    let mut resealer = Resealer::new("log@a").migrate(|_, plain| Some(plain.into()));
    for (index, entry) in (0..).zip(&mut log) {
        let read = entry.clone();
        let swap =
            |old: &[u8], new: &[u8]| Ok::<_, Error>(std::mem::replace(entry, new.into()) == old);
        resealer.entry(&node.keys, index, &read, swap).unwrap();
    }
    node.change(KeyChange::Disable(&[node.keys.status().deks[0].id]));
    let opened = node.keys.open_entries("log@a", (0..).zip(&log)).unwrap();
    assert!(opened.iter().eq([(0, &b"entry"[..]), (1, b"entry")]));
}
