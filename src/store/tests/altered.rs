//! Tests of entries whose frames are altered while the store is open.

use super::rescue::frames;
use super::*;

/// The offsets of an entry's index and of its DEK's id in its frame.
const INDEX: usize = crate::wal::HEAD;
const DEK: usize = INDEX + format::RECORD_HEAD + 1;

/// Returns the offset and the bytes of an entry's frame.
fn frame(disk: &SimFs, store: &Store, index: u64) -> (u64, Vec<u8>) {
    let slot = store.inner.index().get(index).unwrap();
    let mut bytes = vec![0; slot.len.try_into().unwrap()];
    disk.open_read(&frames(disk).0).unwrap().read_at(&mut bytes, slot.offset()).unwrap();
    (slot.offset(), bytes)
}

fn put(disk: &SimFs, offset: u64, bytes: &[u8]) {
    disk.open_write(&segments(disk)[0]).unwrap().write_all_at(bytes, offset).unwrap();
}

/// Flips a bit in the frame of entry 2, and returns the frame as it was.
fn flip(disk: &SimFs, store: &Store, at: usize) -> (u64, Vec<u8>) {
    let (offset, intact) = frame(disk, store, 2);
    let mut bytes = intact.clone();
    bytes[at] ^= 1;
    put(disk, offset, &bytes);
    (offset, intact)
}

#[test]
fn a_frame_of_another_kind_or_index_is_reported_with_its_location() {
    for at in [9, INDEX] {
        let (disk, _keyring, store) = fresh();
        store.apply(entries(1..=3, 1)).unwrap();
        let (offset, _) = flip(&disk, &store, at);
        let Err(Error::Corrupted { what, location, .. }) = all(&store) else { panic!("{at}") };
        assert_eq!(what, "the entry is not the one that was written");
        assert_eq!((location.offset, location.index), (Some(offset), Some(2)));
    }
}

#[test]
fn an_entry_with_the_same_id_after_another_predecessor_does_not_open() {
    let (disk, _keyring, store) = fresh();
    store.apply(entries([1], 1)).unwrap();
    store.apply(entries([2], 3)).unwrap();
    let (_, replaced) = frame(&disk, &store, 2);
    store.apply(change(|change| change.truncate(1))).unwrap();
    store.apply(entries([1], 2)).unwrap();
    store.apply(entries([2], 3)).unwrap();
    put(&disk, frame(&disk, &store, 2).0, &replaced);
    assert!(matches!(store.entry(2), Err(Error::Unauthentic)));
}

#[test]
fn an_unknown_dek_fails_a_read_unless_the_segment_was_rewritten_meanwhile() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=3, 1)).unwrap();
    let (offset, intact) = flip(&disk, &store, DEK);
    assert!(matches!(all(&store), Err(Error::UnknownDek(_))));
    let mut seen = Vec::new();
    let read = store.read(.., |id, _| {
        if id.index == 1 {
            put(&disk, offset, &intact);
            let _ = keyring.rotate_dek(Reason::Requested)?;
            rotate(&store);
        }
        seen.push(id.index);
        Ok::<(), Error>(())
    });
    read.unwrap();
    assert_eq!(seen, [1, 2, 3]);
}
