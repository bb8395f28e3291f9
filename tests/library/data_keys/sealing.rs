//! Values, entries and streams open only where they belong.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::LazyLock;

use nodeseal::data_keys::KeyChange;
use nodeseal::{DataKeys, Result};
use proptest::collection::vec;
use proptest::prelude::*;

use super::{Node, flipped, refused};

const NAMES: [&str; 7] = ["t", "tr", "t@a", "log@a", "log@b", "other@a", "state@a"];
const CHUNK: usize = 64 << 10;

static KEYS: LazyLock<DataKeys> = LazyLock::new(|| Node::new(&NAMES).keys);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_value_opens_only_unaltered_in_its_own_row(
        row in vec(any::<u8>(), 0..40),
        value in vec(any::<u8>(), 0..5000),
        at: prop::sample::Index,
    ) {
        let sealed = KEYS.seal("tr", &row, &value).unwrap();
        prop_assert_eq!(sealed.len(), value.len() + 56);
        prop_assert!(str::from_utf8(&sealed[..6]).is_err());
        prop_assert_ne!(&sealed, &KEYS.seal("tr", &row, &value).unwrap());
        assert_eq!(KEYS.open("tr", &row, &sealed).unwrap().expose(), value);
        refused!(KEYS.open("t", [b"r", &row[..]].concat(), &sealed), Unauthentic);
        refused!(KEYS.open("tr", [&row[..], &[0]].concat(), &sealed), Unauthentic);
        let at = at.index(sealed.len());
        prop_assert!(KEYS.open("tr", &row, &flipped(&sealed, at)).is_err());
        prop_assert!(KEYS.open("tr", &row, &sealed[..at]).is_err());
    }

    #[test]
    fn values_that_are_sealed_together_open_alone(
        rows in vec((vec(any::<u8>(), 0..3), vec(any::<u8>(), 0..300)), 0..40),
    ) {
        let sealed = KEYS.seal_values("tr", rows.iter().cloned()).unwrap();
        prop_assert_eq!(sealed.len(), rows.len());
        for ((row, value), sealed) in rows.iter().zip(&sealed) {
            assert_eq!(KEYS.open("tr", row, sealed).unwrap().expose(), value);
            prop_assert_eq!(KEYS.open("tr", &rows[0].0, sealed).is_ok(), *row == rows[0].0);
            refused!(KEYS.open("t", row, sealed), Unauthentic);
        }
    }

    #[test]
    fn entries_open_alone_and_together_in_any_order(
        entries in prop::collection::btree_map(any::<u64>(), vec(any::<u8>(), 0..300), 1..80),
        at: prop::sample::Index,
    ) {
        let batch = KEYS.seal_entries("log@a", entries.iter().map(|(index, entry)| (*index, entry))).unwrap();
        let mut sealed: Vec<_> = batch.iter().map(|(index, entry)| (index, entry.to_vec())).collect();
        let (index, one) = at.get_mut(&mut sealed);
        assert_eq!(KEYS.open_entry("log@b", *index, one).unwrap().expose(), entries[index]);
        prop_assert_eq!(one.len(), entries[index].len() + 48);
        refused!(KEYS.open_entry("log@a", *index ^ 1, one), Unauthentic);
        refused!(KEYS.open_entry("other@a", *index, one), Unauthentic);
        *one = KEYS.seal_entry("log@b", *index, &entries[index]).unwrap();

        sealed.reverse();
        let opened = KEYS.open_entries("log@a", sealed.clone()).unwrap();
        prop_assert!(opened.iter().eq(entries.iter().rev().map(|(index, entry)| (*index, &entry[..]))));
        let (_, one) = at.get_mut(&mut sealed);
        *one = flipped(one, at.index(one.len()));
        prop_assert!(KEYS.open_entries("log@a", sealed).is_err());
    }
}

#[test]
fn sealed_bytes_are_sealed_again_like_any_input() {
    let inner = KEYS.seal("t", "r", b"v").unwrap();
    assert_eq!(KEYS.open("t", "r", &KEYS.seal("t", "r", &inner).unwrap()).unwrap().expose(), inner);
}

#[test]
fn no_nonce_repeats_within_a_batch_or_after_a_truncation() {
    refused!(KEYS.seal_entries("log@a", [(2, "a"), (2, "b")]), Misuse(NotIncreasing { .. }));
    refused!(KEYS.seal_entries("log@a", [(2, "a"), (1, "b")]), Misuse(NotIncreasing { .. }));
    let [one, other] = [(); 2].map(|()| KEYS.seal_entry("log@a", 2, b"a").unwrap());
    assert_ne!(one[16..32], other[16..32]);
    assert_eq!(KEYS.seal_entries("log@a", [(0, ""); 0]).unwrap().iter().len(), 0);
}

#[test]
fn each_batch_of_values_has_its_own_prefix_and_each_value_its_own_nonce() {
    let sealed = [(); 2].map(|()| KEYS.seal_values("t", [("r", "v"); 300]).unwrap()).concat();
    let distinct = |end| BTreeSet::from_iter(sealed.iter().map(|it| &it[16..end])).len();
    assert_eq!((distinct(32), distinct(40)), (2, 600));
}

#[test]
fn one_bad_row_fails_a_batch_of_values() {
    let long = "r".repeat((64 << 10) + 1);
    refused!(KEYS.seal_values("t", [("r", "v"), (&long, "v")]), Misuse(TooLarge { .. }));
    refused!(KEYS.seal_values("undeclared", [("r", "v"); 0]), DataKeys(Undeclared(_)));
}

#[test]
fn a_batch_opens_across_a_rotation() {
    let mut node = Node::new(&NAMES);
    let old = node.keys.seal_entry("log@a", 1, b"old").unwrap();
    node.change(KeyChange::Rotate);
    let new = node.keys.seal_entry("log@a", 2, b"new").unwrap();
    let opened = node.keys.open_entries("log@a", [(1, &old), (2, &new)]).unwrap();
    assert!(opened.iter().eq([(1, &b"old"[..]), (2, b"new")]));
    refused!(node.keys.open_entry("log@a", 1, &old[..47]), Corrupted { .. });
    refused!(node.keys.open_entry("log@a", 1, b"plain"), DataKeys(Unsealed));
}

#[test]
fn one_kind_never_opens_as_another() {
    let value = KEYS.seal("t", "", &[7; 32]).unwrap();
    let header = &stream(b"")[..88];
    refused!(KEYS.open_entry("t@a", 0, &value), Corrupted { .. });
    refused!(KEYS.open("state@a", "", header), Corrupted { .. });
    refused!(KEYS.open("state@a", "", &[&value[..8], &header[8..]].concat()), Unauthentic);
}

#[test]
fn a_value_moves_to_another_label_and_row() {
    let sealed = KEYS.seal("t", "r", b"v").unwrap();
    let moved = KEYS.rebind(("t", "r"), ("tr", [1]), &sealed).unwrap();
    assert_eq!(KEYS.open("tr", [1], &moved).unwrap().expose(), b"v");
    refused!(KEYS.open("t", "r", &moved), Unauthentic);
    refused!(KEYS.rebind(("t", "x"), ("tr", "r"), &sealed), Unauthentic);
    refused!(KEYS.rebind(("t", "r"), ("u", "r"), &sealed), DataKeys(Undeclared(_)));
}

#[test]
fn oversized_input_is_refused() {
    // Zeroed pages cost nothing until they are read.
    let huge = vec![0; (1 << 30) + 1];
    refused!(KEYS.seal("t", "r", &huge), Misuse(TooLarge { .. }));
    refused!(KEYS.seal_entry("log@a", 1, &huge), Misuse(TooLarge { .. }));
    refused!(KEYS.seal("t", &huge[..CHUNK + 1], b""), Misuse(TooLarge { .. }));
}

fn stream(plain: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::new();
    let write = |out: &mut dyn Write| plain.chunks(50_000).try_for_each(|part| out.write_all(part));
    KEYS.seal_stream("state@a", &mut sealed, write).unwrap();
    sealed
}

fn read(sealed: &[u8]) -> Result<Vec<u8>> {
    let mut plain = Vec::new();
    KEYS.open_stream("state@a", sealed, |input| input.read_to_end(&mut plain)).map(|_| plain)
}

#[test]
fn a_stream_opens_only_whole() {
    for len in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK] {
        let plain: Vec<u8> = (0..=250).cycle().take(len).collect();
        let sealed = stream(&plain);
        assert_eq!(sealed.len(), len + 120 + len / CHUNK * 32);
        assert!(read(&sealed).unwrap() == plain);
        for at in [0, 87, 88, 100, 120 + CHUNK, sealed.len() - 1] {
            if at < sealed.len() {
                assert!(read(&sealed[..at]).is_err() && read(&flipped(&sealed, at)).is_err());
            }
        }
        refused!(read(&[&sealed[..], &[0]].concat()), Unauthentic);
        refused!(KEYS.open_stream("other@a", &sealed[..], |_| Ok(())), Unauthentic);
    }
    let mut swapped = stream(&[0; 2 * CHUNK]);
    swapped[88..88 + 2 * (CHUNK + 32)].rotate_left(CHUNK + 32);
    refused!(read(&swapped), Unauthentic);
}

#[test]
fn a_stream_fails_although_the_caller_stops_early_or_ignores_errors() {
    let sealed = stream(&[0; 2 * CHUNK]);
    let cut = &sealed[..sealed.len() - 32];
    refused!(KEYS.open_stream("state@a", cut, |input| input.read(&mut [0])), Corrupted { .. });
    let ignore = |input: &mut dyn io::Read| Ok(io::copy(input, &mut io::sink()).is_err());
    refused!(KEYS.open_stream("state@a", &flipped(&sealed, CHUNK + 200)[..], ignore), Unauthentic);

    let careless = |out: &mut dyn Write| Ok([(); 3].map(|()| out.write(&[0; CHUNK]).is_ok()));
    refused!(KEYS.seal_stream("state@a", &mut [0; 100][..], careless), Stream(_));
    let mut partial = Vec::new();
    let fails =
        |out: &mut dyn Write| out.write_all(&[0; CHUNK]).and(Err::<(), _>(io::Error::other("no")));
    refused!(KEYS.seal_stream("state@a", &mut partial, fails), Stream(_));
    refused!(read(&partial), Corrupted { .. });
}

#[test]
fn a_row_with_the_longest_name_opens() {
    let (node, row) = (Node::new(&["t"]), vec![b'r'; 64 << 10]);
    let sealed = node.keys.seal("t", &row, b"v").unwrap();
    assert_eq!(node.keys.open("t", &row, &sealed).unwrap().expose(), b"v");
}
