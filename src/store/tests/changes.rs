//! The limits of a change: its sizes, and where entries and truncations may begin.

use super::*;
use crate::length::wide;

const MIB: usize = 1 << 20;

/// Returns the size and the limit that the error reports.
fn excess(result: Result<()>) -> (u64, u64) {
    match result {
        Err(Error::Misuse(Misuse::TooLarge { actual, limit, .. })) => (actual, limit),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_entry_has_at_most_64_mib() {
    let bytes = vec![0; 64 * MIB + 1];
    let mut change = Change::new();
    let refused = change.push(id(1, 1), |out| out.extend_from_slice(&bytes));
    assert_eq!(excess(refused), ((64 << 20) + 1, 64 << 20));
    change.push(id(1, 1), |out| out.extend_from_slice(&bytes[1..])).unwrap();
}

#[test]
fn the_longest_vote_and_metadata_name_are_read_back() {
    let (disk, _keyring, store) = fresh();
    let name = "n".repeat(256);
    assert_eq!(excess(store.apply(change(|c| c.vote(&[7; 4001])))), (4001, 4000));
    assert_eq!(excess(store.apply(change(|c| c.put_meta(&name, b"v")))), (256, 255));
    store.apply(change(|c| c.vote(&[7; 4000]).put_meta(&name[1..], b"v"))).unwrap();
    let (_keyring, store) = reopen(&disk.after_kill()).unwrap();
    assert_eq!(store.state().vote, [7; 4000]);
    assert_eq!(store.meta(&name[1..]).unwrap().expose(), b"v");
}

#[test]
fn all_metadata_with_its_names_has_at_most_1_mib() {
    let (disk, _keyring, store) = fresh();
    let bytes = vec![7; MIB + 1];
    let over = (wide(MIB + 1), wide(MIB));
    assert_eq!(excess(store.apply(change(|c| c.put_meta("abc", &bytes)))), over);
    assert_eq!(excess(store.apply(change(|c| c.put_meta("abc", &bytes[3..])))), over);
    store.apply(change(|c| c.put_meta("", &bytes[1..]))).unwrap();
    // What is already stored counts, until it is removed.
    assert_eq!(excess(store.apply(change(|c| c.put_meta("a", b"")))), over);
    store.apply(change(|c| c.remove_meta("").put_meta("abc", &bytes[4..]))).unwrap();
    let (_keyring, store) = reopen(&disk.after_kill()).unwrap();
    assert!(store.meta("").is_none());
    assert_eq!(store.meta("abc").unwrap().len(), MIB - 3);
}

#[test]
fn a_truncation_reaches_back_to_the_first_entry_and_no_further() {
    for (first, from, last) in [
        (0, 0, Some(LogId::START)),
        (0, 1, Some(id(0, 1))),
        (1, 0, Some(LogId::START)),
        (1, 1, Some(LogId::START)),
        (10, 10, Some(LogId::new(9, Era::NONE))),
        (10, 9, None),
        (10, 0, None),
    ] {
        let (_disk, _keyring, store) = fresh();
        store.apply(entries(first..first + 3, 1)).unwrap();
        let found = match store.apply(change(|c| c.truncate(from))) {
            Ok(()) => Some(store.state().last),
            Err(Error::Misuse(Misuse::OutOfBounds(_))) => None,
            Err(error) => panic!("{first} {from}: {error}"),
        };
        assert_eq!(found, last, "{first} {from}");
    }
}

#[test]
fn the_first_entry_may_overlap_the_snapshot_but_leaves_no_gap_after_it() {
    for (first, taken) in [(1, true), (4, true), (5, true), (6, true), (7, false)] {
        let (_disk, _keyring, store) = fresh();
        store.install(take_snapshot(&store, id(5, 1), b"state"), Change::new()).unwrap();
        assert_eq!(store.apply(entries(first..=8, 1)).is_ok(), taken, "{first}");
        assert_eq!(all(&store).unwrap(), if taken { ids(first..=8, 1) } else { vec![] });
    }
}

#[test]
fn a_change_cannot_commit_an_entry_that_it_truncates() {
    let (_disk, _keyring, store) = fresh();
    store.apply(entries(1..=5, 1)).unwrap();
    let before = store.state();
    let refused = store.apply(change(|c| c.truncate(4).committed(id(4, 1))));
    assert!(matches!(refused, Err(Error::Misuse(Misuse::State(_)))), "{refused:?}");
    assert_eq!(store.state(), before);
    store.apply(change(|c| c.truncate(4).committed(id(3, 1)))).unwrap();
    assert_eq!(store.state().committed, id(3, 1));
}

#[test]
fn a_store_keeps_at_most_four_buffers_and_no_large_one() {
    let (_disk, _keyring, store) = fresh();
    let kept = || {
        let changes = std::iter::repeat_with(|| store.change());
        changes.take_while(|change| change.buffer.capacity() > 0).count()
    };
    (1..=6).for_each(|n| store.apply(entries(n..=n, 1)).unwrap());
    assert_eq!(kept(), 4);
    let mut large = Change::new();
    large.push(id(7, 1), |out| out.extend_from_slice(&vec![0; 4 * MIB])).unwrap();
    store.apply(large).unwrap();
    assert_eq!(kept(), 0);
}

#[test]
fn entry_zero_can_be_committed_and_then_not_truncated() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries(0..=1, 1)).unwrap();
    store.apply(change(|c| c.committed(id(0, 2)))).unwrap_err();
    store.apply(change(|c| c.committed(id(0, 1)))).unwrap();
    let (_keyring, store) = reopen(&disk.after_kill()).unwrap();
    assert_eq!(store.state().committed, id(0, 1));
    store.apply(change(|c| c.truncate(0))).unwrap_err();
    store.apply(change(|c| c.truncate(1))).unwrap();
}
