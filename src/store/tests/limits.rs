//! Tests of cursors, batches and anchors at their exact limits.

use core::ops::ControlFlow;

use super::*;
use crate::length::wide;

/// Reads once, and returns the indices and whether more remain. Stops after entry `stop`.
fn step(cursor: &mut Cursor, stop: u64) -> (Vec<u64>, Result<bool>) {
    let mut seen = Vec::new();
    let more = cursor.read(|id, _| {
        seen.push(id.index);
        Ok(if id.index == stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    });
    (seen, more)
}

#[test]
fn a_cursor_fills_its_limit_and_knows_its_last_entry() {
    let (_disk, _keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let two = wide(payload(1, 1).len() + payload(2, 1).len());
    for (bytes, stop, expected, more) in [
        (two, 0, &[1, 2][..], true),
        (two - 1, 0, &[1], true),
        (u64::MAX, 2, &[1, 2], true),
        (u64::MAX, 3, &[1, 2, 3], false),
    ] {
        let (seen, left) = step(&mut store.cursor(..).unwrap().limit_bytes(bytes), stop);
        assert_eq!((&seen[..], left.unwrap()), (expected, more), "{bytes}, {stop}");
    }
    assert_eq!(format!("{:?}", store.cursor(2..).unwrap()), "Cursor { next: 2, end: 4, .. }");
}

#[test]
fn a_cursor_reads_up_to_a_truncation_and_then_names_it() {
    for (from, rest) in [(2, &[][..]), (4, &[]), (6, &[4, 5])] {
        let (_disk, _keyring, store) = fresh();
        store.apply(entries(1..=9, 1)).unwrap();
        let mut cursor = store.cursor(..).unwrap();
        assert!(step(&mut cursor, 3).1.unwrap());
        store.apply(change(|change| change.truncate(from))).unwrap();
        let (seen, ended) = step(&mut cursor, 0);
        assert_eq!(seen, rest);
        assert!(matches!(ended, Err(Error::Truncated { from: at }) if at == from), "{ended:?}");
    }
}

#[test]
fn a_cursor_does_not_fail_for_an_entry_after_its_stop() {
    let (_disk, _keyring, store) = fresh();
    store.apply(entries(1..=9, 1)).unwrap();
    let mut cursor = store.cursor(..).unwrap();
    store.apply(change(|change| change.truncate(4))).unwrap();
    let (seen, more) = step(&mut cursor, 3);
    assert_eq!((seen, more.unwrap()), (vec![1, 2, 3], true));
}

#[test]
fn one_read_takes_the_entries_of_one_segment_that_fit() {
    let (_disk, _keyring, store, _) = fence::store();
    let slots: Vec<_> = (1..=20).map(|n| store.inner.index().get(n).unwrap()).collect();
    let in_first = slots.iter().filter(|slot| slot.segment == slots[0].segment).count();
    let two = slots[1].offset() + u64::from(slots[1].len) - slots[0].offset();
    for (limit, count) in [(0, 1), (two - 1, 1), (two, 2), (u64::MAX, in_first)] {
        let run = store.inner.run(&read::Span::of_any(1, 21), limit).unwrap().unwrap();
        assert_eq!(run.entries.len(), count, "{limit}");
    }
}

#[test]
fn a_store_opens_at_its_own_anchor_and_at_no_later_one() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let now = store.anchor();
    drop(store);
    let open = |anchor| Store::open(place(&disk), &keyring, options().not_before(anchor));
    let error = open(StoreAnchor { sequence: now.sequence + 1, ..now }).unwrap_err();
    assert!(matches!(error, Error::RolledBack { what: "log", .. }), "{error}");
    let error = open(StoreAnchor { epoch: now.epoch + 1, ..now }).unwrap_err();
    assert!(matches!(error, Error::RolledBack { what: "key file", .. }), "{error}");
    open(now).unwrap();
}

#[test]
fn an_entry_past_the_limit_is_not_buffered() {
    use std::io::Write;
    const PIECES: usize = 3 << 10;
    let (piece, id) = (vec![7; 64 << 10], LogId::new(1, Era::term(1)));
    let is_too_large = |pushed| matches!(pushed, Err(Error::Misuse(Misuse::TooLarge { .. })));
    let mut change = Change::new();
    assert!(is_too_large(
        change.push(id, |out| (0..PIECES).for_each(|_| out.extend_from_slice(&piece)))
    ));
    let mut taken = 0;
    assert!(is_too_large(change.try_push(id, |out| {
        taken = (0..PIECES).take_while(|_| out.write_all(&piece).is_ok()).count();
        Err(Error::Poisoned)
    })));
    assert_eq!(taken, 1 << 10);
    #[cfg(feature = "bytes")]
    assert!(is_too_large(change.push(id, |out| bytes::BufMut::put_bytes(out, 7, PIECES << 16))));
    assert!(change.buffer.is_empty() && change.buffer.capacity() < 160 << 20);
    change.push(id, |out| out.extend_from_slice(b"small")).unwrap();
}
