//! Entries that were replaced by others which are lost without a trace, or by a frame that is read as
//! something else: what fuzzing found in a rescue.

use super::rescue::{accepting, frames, left, names, none_gone, overwrite};
use super::*;
use crate::fs::Fs;
use crate::wal::{Frames, RecordType, SegmentItem, SegmentReader};

/// Entries 1 to 6 of term 1 in the first segments, 4 to 9 of term 2 in place of the last ones after
/// them, each change in a segment of its own; what was committed comes before the truncation.
fn one_change_each(committed: u64) -> (SimFs, Vec<PathBuf>) {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    // Every change but the first finds the segment full.
    let options = Options::new(NAME).segment_size(512).prepare_ahead(false);
    let store = Store::create(place(&disk), &keyring, options).unwrap();
    let mut first = entries(1..=3, 1);
    first.committed(id(committed, 1));
    store.apply(first).unwrap();
    store.apply(entries(4..=6, 1)).unwrap();
    for index in 4..=9 {
        let mut change = entries(index..=index, 2);
        if index == 4 {
            change.truncate(4);
        }
        change.vote(&[7; 400]);
        store.apply(change).unwrap();
    }
    drop((store, keyring));
    let disk = disk.after_kill();
    let segments = segments(&disk);
    (disk, segments)
}

/// Returns the segments in which entries of `term` with these indices are stored.
fn holding(disk: &SimFs, segments: &[PathBuf], wanted: &[LogId]) -> Vec<PathBuf> {
    let holds = |path: &&PathBuf| {
        let file = disk.open_read(path).unwrap();
        let mut reader = SegmentReader::new(&*file, path, false, Some(0)).unwrap();
        let mut found = false;
        while let Some(step) = reader.next().unwrap() {
            if let SegmentItem::Record(record) = step
                && record.kind == format::RECORD
            {
                found |= wanted.contains(&format::parse_record(reader.data()).unwrap().0);
            }
        }
        found
    };
    segments.iter().filter(holds).cloned().collect()
}

/// Returns a segment with the frames that `keep` selects and edits, and valid CRCs.
fn forged(disk: &SimFs, path: &Path, keep: impl Fn(RecordType, &mut [u8]) -> bool) -> Vec<u8> {
    let file = disk.open_read(path).unwrap();
    let mut reader = SegmentReader::new(&*file, path, false, Some(0)).unwrap();
    let mut frames = Frames::new(0);
    frames.put_crc().unwrap();
    while let Some(SegmentItem::Record(record)) = reader.next().unwrap() {
        let mut data = reader.data().to_vec();
        if record.kind != RecordType::Crc && keep(record.kind, &mut data) {
            frames.put(record.kind, &[&data]).unwrap();
        }
    }
    frames.into_bytes()
}

/// Returns the entries that survive with `accept`, and checks that a second open agrees.
fn rescued(disk: &SimFs) -> Vec<LogId> {
    assert!(reopen(disk).is_err(), "it is not whole");
    let before = names(disk);
    let opened = [(), ()].map(|()| {
        let (_keyring, store) = accepting(disk, &[Accept::Corruption]).unwrap();
        assert_eq!(store.accepted(), [Accept::Corruption]);
        assert_eq!(store.state().last, id(9, 2));
        assert!(!store.corruptions().is_empty());
        left(&store)
    });
    assert!(none_gone(&before, disk));
    assert_eq!(opened[0], opened[1]);
    opened[0].clone()
}

/// No frame tells that a segment is gone. What was stored before it was replaced, which the entry
/// after it shows: it names the term of another one as that of the entry before it.
#[test]
fn a_segment_that_is_gone_may_have_replaced_what_comes_before_it() {
    for committed in [1, 2] {
        let (disk, segments) = one_change_each(committed);
        let gone = holding(&disk, &segments, &[id(4, 2), id(5, 2), id(6, 2)]);
        assert!(gone.iter().all(|path| path != segments.last().unwrap()));
        for path in gone {
            disk.remove(&path).unwrap();
        }
        let found = rescued(&disk);
        assert!(found.ends_with(&ids(7..=9, 2)), "{found:?}");
        assert!(found.starts_with(&ids(1..=committed, 1)), "{found:?}");
        assert!(
            !found.iter().any(|found| found.index > 3 && found.era == Era::term(1)),
            "{found:?}"
        );
    }
}

/// The same where something else is damaged, so that entries that are missing count as lost.
#[test]
fn an_entry_behind_a_gap_vouches_for_its_own_term_only() {
    let (disk, segments) = one_change_each(2);
    for path in holding(&disk, &segments, &ids(4..=7, 2)) {
        disk.remove(&path).unwrap();
    }
    // The state that the first segment begins with.
    overwrite(&disk, &segments[0], 120, 121);
    let found = rescued(&disk);
    assert!(found.ends_with(&ids(8..=9, 2)), "{found:?}");
    assert!(found.iter().all(|found| found.index <= 3 || found.era == Era::term(2)), "{found:?}");
}

/// Entries in one segment: 1 to 3 of term 1, then 3 to 6 of term 2.
fn in_one_segment() -> SimFs {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    let store = Store::create(place(&disk), &keyring, Options::new(NAME)).unwrap();
    store.apply(entries(1..=3, 1)).unwrap();
    for index in 3..=6 {
        let mut change = entries(index..=index, 2);
        change.truncate(3);
        store.apply(if index == 3 { change } else { entries(index..=index, 2) }).unwrap();
    }
    drop((store, keyring));
    disk.after_kill()
}

/// No CRC covers a frame's kind: one that became another was never written by another version.
#[test]
fn a_frame_whose_kind_was_altered_is_lost_and_no_more() {
    for kind in [1, 2, 14, 17, 18, 19, 99] {
        let disk = in_one_segment();
        let (path, frames) = frames(&disk);
        let at = frames.iter().rfind(|(index, _)| *index == 4).unwrap().1 + 9;
        let mut bytes = disk.read_file(&path).unwrap();
        let at = usize::try_from(at).unwrap();
        assert_eq!(bytes[at], 16, "an entry");
        bytes[at] = kind;
        disk.write_file(&path, &bytes).unwrap();
        assert!(reopen(&disk).is_err(), "{kind}");
        for _ in 0..2 {
            let (_keyring, store) =
                accepting(&disk, &[Accept::Corruption]).unwrap_or_else(|e| panic!("{kind}: {e}"));
            let found = left(&store);
            assert!(found.ends_with(&ids(5..=6, 2)), "{kind}: {found:?}");
            assert!(found.iter().all(|found| found.era == Era::term(2) || found.index < 3));
        }
    }
}

/// After a gap the CRC chain begins again with a frame that nothing has checked. This one says, by
/// one flipped bit, that what was replaced is the log's.
#[test]
fn an_entry_that_is_not_authentic_vouches_for_nothing() {
    let disk = in_one_segment();
    let (path, frames) = frames(&disk);
    let offset = |wanted: u64| frames.iter().rfind(|(index, _)| *index == wanted).unwrap().1;
    overwrite(&disk, &path, offset(3), offset(4));
    let mut bytes = disk.read_file(&path).unwrap();
    let head = format::record_head(id(4, 2), Era::term(2));
    let at = bytes.windows(head.len()).position(|window| window == head).unwrap();
    bytes[at + 16] = 1;
    disk.write_file(&path, &bytes).unwrap();
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    assert_eq!(left(&store), ids(5..=6, 2));
}

/// Draws numbers that are the same each time.
struct Draw(u64);

impl Draw {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// A log with a past: terms that replaced what others had written, in segments of a few entries,
/// some of them re-sealed. Returns its entries.
fn history(draw: &mut Draw) -> (SimFs, Vec<LogId>) {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    let options = Options::new(NAME).segment_size(700 << draw.below(4)).prepare_ahead(false);
    let store = Store::create(place(&disk), &keyring, options).unwrap();
    let (mut log, mut committed) = (Vec::<LogId>::new(), 0);
    for term in 1..=4 + draw.below(4) {
        let mut change = Change::new();
        if log.len() > committed && draw.below(3) != 0 {
            let from = committed + usize::try_from(draw.below(4)).unwrap();
            if from < log.len() {
                change.truncate(log[from].index);
                log.truncate(from);
            }
        }
        for _ in 0..1 + draw.below(4) {
            for _ in 0..draw.below(4) {
                let next = id(u64::try_from(log.len()).unwrap() + 1, term);
                let bytes = payload(next.index, term);
                change.push(next, |out| out.extend_from_slice(&bytes)).unwrap();
                log.push(next);
            }
            store.apply(core::mem::take(&mut change)).unwrap();
        }
        let last = committed + usize::try_from(draw.below(6)).unwrap();
        if let Some(last) = log.get(last).filter(|_| draw.below(3) == 0) {
            change.committed(*last);
            committed = usize::try_from(last.index).unwrap();
            store.apply(change).unwrap();
        }
        if draw.below(6) == 0 {
            let _ = keyring.rotate_dek(Reason::Requested).unwrap();
            rotate(&store);
        }
    }
    assert_eq!(all(&store).unwrap(), log);
    drop((store, keyring));
    (disk.after_kill(), log)
}

/// Corrupts a file as a failing disk would.
fn damage(draw: &mut Draw, disk: &SimFs) -> String {
    let segments = segments(disk);
    let path = &segments[usize::try_from(draw.below(segments.len().try_into().unwrap())).unwrap()];
    let Some(mut bytes) = disk.read_file(path).filter(|bytes| !bytes.is_empty()) else {
        return String::new();
    };
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let from = usize::try_from(draw.below(used.try_into().unwrap())).unwrap();
    let kind = draw.below(6);
    match kind {
        0 if path != segments.last().unwrap() => {
            disk.remove(path).unwrap();
            return format!("{} is gone", path.display());
        }
        1 => bytes.truncate(from),
        2 => bytes[from..].fill(0),
        3 => bytes[from] ^= 1 << draw.below(8),
        _ => {
            let to = used.min(from + usize::try_from(draw.below(3000)).unwrap());
            bytes[from..to].fill(if kind == 4 { 0 } else { 0xa5 });
        }
    }
    disk.write_file(path, &bytes).unwrap();
    format!("{} from {from} of {used}: {kind}", path.display())
}

/// `NODESEAL_ROUNDS=20000` looks closer.
#[test]
fn no_damage_to_any_history_brings_back_what_was_replaced() {
    let rounds = std::env::var("NODESEAL_ROUNDS").map_or(40, |rounds| rounds.parse().unwrap());
    let (mut opened, mut left_over) = (0, 0);
    for seed in 0..rounds {
        let mut draw = Draw(seed);
        let (disk, log) = history(&mut draw);
        for round in 0..8 {
            let disk = disk.after_kill();
            let told: Vec<String> =
                (0..1 + draw.below(3)).map(|_| damage(&mut draw, &disk)).collect();
            let Ok((_keyring, store)) = accepting(&disk, &[Accept::Corruption]) else {
                continue;
            };
            let found = left(&store);
            let wrong: Vec<_> = found.iter().filter(|id| !log.contains(id)).collect();
            assert!(wrong.is_empty(), "{seed} {round}: {told:#?}\n{log:?}\n{wrong:?}");
            (opened, left_over) = (opened + 1, left_over + found.len());
        }
    }
    assert!(opened > rounds * 2 && left_over > 0, "{opened} opened, {left_over} entries left");
}

/// Only the third segment says that the first entries were committed, and a copy of the second in place of the fourth
/// leaves it without a live entry.
#[test]
fn a_segment_without_entries_stays_while_it_vouches_for_others() {
    let disk = SimFs::new();
    let options = Options::new(NAME).segment_size(512).prepare_ahead(false);
    let store = Store::create(place(&disk), &new_keyring(&disk), options).unwrap();
    for (range, term) in [(1..=3, 1), (4..=4, 1), (5..=5, 1), (6..=6, 2), (7..=9, 2)] {
        let mut change = entries(range.clone(), term);
        if range.contains(&5) {
            change.committed(id(3, 1));
        }
        change.vote(&[7; 400]);
        store.apply(change).unwrap();
    }
    drop(store);
    let disk = disk.after_kill();
    let [second, fourth] =
        [id(4, 1), id(6, 2)].map(|id| holding(&disk, &segments(&disk), &[id]).remove(0));
    disk.write_file(&fourth, &forged(&disk, &second, |kind, _| kind != format::STATE)).unwrap();
    assert_eq!(rescued(&disk), [ids(1..=3, 1), ids(7..=9, 2)].concat());
}

/// A state without metadata has 0 as its sequence.
#[test]
fn lost_metadata_is_not_looked_for_in_a_frame_with_the_sequence_zero() {
    let (disk, keyring, store) = fresh();
    store.apply(change(|c| c.put_meta("name", b"value"))).unwrap();
    drop((store, keyring));
    let path = &segments(&disk)[0];
    let bytes = forged(&disk, path, |kind, data| {
        if kind == format::META {
            data[..8].fill(0);
        }
        kind != RecordType::Metadata
    });
    disk.write_file(path, &bytes).unwrap();
    for _ in 0..2 {
        let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
        assert!(store.meta("name").is_none());
    }
}

/// The entries that a forged index skips count as lost. They must not hide the last one that is left.
#[test]
fn an_entry_of_the_last_term_survives_lost_entries_after_it() {
    let disk = in_one_segment();
    let (keyring, store) = reopen(&disk).unwrap();
    store.apply(change(|c| c.put_meta("name", b"value"))).unwrap();
    drop((store, keyring));
    let [first, _] = &segments(&disk)[..] else { panic!("the change begins a segment") };
    let bytes = forged(&disk, first, |kind, data| {
        if kind == format::RECORD && data[0] == 6 {
            data[0] = 9;
        }
        true
    });
    disk.write_file(first, &bytes).unwrap();
    let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    assert_eq!(left(&store), [ids(1..=2, 1), ids(3..=5, 2)].concat());
}
