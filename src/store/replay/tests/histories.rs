//! Tests of what replay makes of a stored history: the entries that it keeps, loses or refuses.
//!
//! A history is a list of words:
//!
//! | word | meaning |
//! |---|---|
//! | `3.2` | entry 3 of term 2, after an entry of the same term |
//! | `3.2<1` | the same after an entry of term 1 |
//! | `c3` | a state that ends a change and has committed entry 3 |
//! | `~2` | a corrupted range with room for two entries |
//! | `x` | the end of a segment that is not the one written |
//! | `/` | the next segment |
//! | `?` | the next segment, after one that is gone |

use super::super::change::Gap;
use super::*;
use crate::fs::SimFs;
use crate::seal::LogState;
use crate::store::table::Part;

/// The number of entries that the files of a history have room for.
const ROOM: u64 = 6;
const MISSING: &str = "entries are missing";
const OTHER: &str = "an entry of another history";
const REPLACED: &str = "entries that may have been replaced";

fn committed(state: &[u8]) -> u64 {
    state.first().map_or(0, |index| u64::from(*index) + 1)
}

fn reading(accept: bool) -> Reading<'static> {
    Reading {
        keyspace: KeyspaceId::from_bytes(Default::default()),
        reached: 0,
        accept,
        beside: false,
        committed: &committed,
        authentic: &|_, _, _| true,
    }
}

fn damage() -> Corruption {
    Corruption::in_file("damage", Path::new("/log"))
}

fn entry(word: &str, segment: u32) -> (LogId, Era, FrameRef) {
    let numbers: Vec<u64> = word.split(['.', '<']).map(|number| number.parse().unwrap()).collect();
    let (era, prev) = (numbers[1], numbers[numbers.len() - 1]);
    let slot = FrameRef { era, segment, place: 0, len: 80 };
    (LogId::new(numbers[0], Era::term(era)), Era::term(prev), slot)
}

fn replayed(history: &str, reading: &Reading<'_>) -> Found {
    let mut found = Found { room: ROOM, ..Found::default() };
    let mut change = StoredChange::default();
    found.index.segments.insert(0, Segment::new(PathBuf::new(), 0));
    for word in history.split(' ') {
        match word.split_at(1) {
            ("c", index) => {
                change.state = vec![index.parse().unwrap()];
                found.take(found.last, core::mem::take(&mut change), reading);
            }
            ("~", room) => {
                change.gaps.push(Gap { before: change.records.len(), room: room.parse().unwrap() });
                change.damage = Some(damage());
            }
            ("x", _) => {
                let changes = vec![core::mem::take(&mut change)];
                let mut read = change::Segment { changes, clean: true, chain: [0; 32] };
                read.is_other();
                change = read.changes.remove(0);
            }
            ("/" | "?", _) => {
                found.take(found.last, core::mem::take(&mut change), reading);
                let number = found.named + if word == "?" { 2 } else { 1 };
                found.miss(None, number, Path::new("/log"), reading);
                (found.last, found.named) = (found.last + 1, number);
                found.index.segments.insert(found.last, Segment::new(PathBuf::new(), number));
            }
            _ => change.records.push(entry(word, found.last)),
        }
    }
    found.take(found.last, change, reading);
    found
}

type Finding = (&'static str, u64);

/// Trims a history to the state `purged last`, and returns the log or the reason for its refusal.
fn trimmed(history: &str, state: &str, accept: bool) -> Result<Found, Finding> {
    let reading = reading(accept);
    let mut found = replayed(history, &reading);
    let (purged, last) = state.split_once(' ').unwrap();
    let [purged, last] = [purged, last].map(|word| entry(word, 0).0);
    match found.trim_to(&LogState { last, purged, ..LogState::default() }, &reading) {
        Ok(()) => Ok(found),
        Err(Error::Corrupted { what, location, .. }) => Err((what, location.index.unwrap())),
        Err(error) => panic!("{history}: {error}"),
    }
}

/// Returns the entries, with a dash for each lost one.
fn log(found: &Found) -> String {
    let word = |index| match found.index.get(index).unwrap() {
        FrameRef { len: 0, .. } => "-".to_owned(),
        FrameRef { era, .. } => format!("{index}.{era}"),
    };
    found.index.range().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn entries_lead_from_the_purge_point_to_the_last_one_of_the_state() {
    for (history, state, expected) in [
        ("1.1<0 2.1", "0.0 2.1", Ok("1.1 2.1")),
        ("0.1<0 1.1", "0.0 1.1", Ok("0.1 1.1")),
        // Entry 0 was truncated, and the log began again at 1.
        ("0.1<0 1.2<0 2.2", "0.0 2.2", Ok("1.2 2.2")),
        ("1.1 2.1", "0.0 2.1", Err((MISSING, 0))),
        ("1.1<0 2.1 3.2<1", "2.1 3.2", Ok("3.2")),
        // The purge went to an entry that the log did not hold.
        ("1.1<0 2.1 3.2", "2.2 3.2", Ok("3.2")),
        // The contradiction was truncated.
        ("1.1<0 2.1 3.2", "0.0 2.1", Ok("1.1 2.1")),
        ("3.1 4.1", "0.0 4.1", Err((MISSING, 1))),
        ("1.1<0 2.1", "0.0 4.1", Err((MISSING, 3))),
        ("3.1 4.1 / 7.1", "2.1 7.1", Err((MISSING, 5))),
        ("0.1<5 1.1", "0.0 1.1", Err((OTHER, 0))),
        ("3.1 4.1", "2.2 4.1", Err((OTHER, 3))),
        ("1.1<0 2.1 3.1 4.1", "2.2 4.1", Err((OTHER, 3))),
        ("1.1<0 2.1", "0.0 2.2", Err((OTHER, 2))),
        ("1.1<0 2.1 3.2", "0.0 3.2", Err((OTHER, 3))),
    ] {
        let found = trimmed(history, state, false).map(|found| log(&found));
        assert_eq!(found, expected.map(str::to_owned), "{history} to {state}");
    }
}

#[test]
fn a_rescue_keeps_the_entries_that_something_vouches_for() {
    let cases: &[(&str, &str, &str, &[Finding])] = &[
        // The entry after the gap is of the same term.
        ("1.1<0 2.1 c1 ~9 4.1", "0.0 4.1", "1.1 2.1 - 4.1", &[]),
        // The gap is too small to have replaced more.
        ("1.1<0 2.1 3.1 c1 ~1 4.2", "0.0 4.2", "1.1 2.1 - 4.2", &[(REPLACED, 3)]),
        ("1.1<0 2.1 3.1 c1 ~1 5.2", "0.0 5.2", "1.1 2.1 3.1 - 5.2", &[]),
        // It is too small to explain the contradiction, so only the commit index counts.
        ("1.1<0 2.1 3.1 c1 ~0 4.2", "0.0 4.2", "1.1 - - 4.2", &[(REPLACED, 2)]),
        ("5.1 6.1 7.1 c6 ? 8.2 9.2", "4.1 9.2", "5.1 6.1 - 8.2 9.2", &[(REPLACED, 7)]),
        ("1.1<0 2.1 c2 ? 5.2", "0.0 5.2", "1.1 2.1 - - 5.2", &[(MISSING, 3)]),
        // Only the state contradicts them, and its commit index is about their replacements.
        ("1.1<0 2.1 3.1 c1 ? c3", "0.0 3.2", "1.1 - -", &[(REPLACED, 2)]),
        // A lost entry may be of the term that its successor names, unless more is gone.
        ("1.1<0 2.1 c1 ~2 5.1 c1 / 4.2", "0.0 4.2", "1.1 2.1 - 4.2", &[]),
        ("1.1<0 2.1 c1 ~2 5.1 c1 ? 4.2", "0.0 4.2", "1.1 - - 4.2", &[(REPLACED, 2)]),
        ("1.1<0 2.1 c1 ~2 5.1 c1 x / 4.2", "0.0 4.2", "1.1 - - 4.2", &[(REPLACED, 2)]),
        // The entries at the purge point and at the end are lost.
        ("1.1<0 ~1 3.1", "2.1 3.1", "3.1", &[]),
        ("~1 1.1 2.1", "0.0 2.1", "- 1.1 2.1", &[(MISSING, 0)]),
        ("~1 c0", "0.0 0.1", "-", &[(MISSING, 0)]),
        ("~1 4.1 5.1", "2.1 5.1", "- 4.1 5.1", &[(MISSING, 3)]),
        ("1.1<0 2.1 c2 / c2", "0.0 4.1", "1.1 2.1 - -", &[(MISSING, 3)]),
    ];
    for (history, state, entries, findings) in cases {
        let found = trimmed(history, state, true).unwrap_or_else(|e| panic!("{history}: {e:?}"));
        let at_index = |one: &Corruption| Some((one.what, one.location.index?));
        let reported: Vec<Finding> = found.corruptions.iter().filter_map(at_index).collect();
        assert_eq!((&*log(&found), &reported[..]), (*entries, *findings), "{history}");
    }
}

#[test]
fn a_rescue_loses_no_more_entries_than_the_files_have_room_for() {
    for (history, state, opens) in [
        ("1.1<0 / 8.1", "0.0 8.1", true),
        ("1.1<0 / 9.1", "0.0 9.1", false),
        ("1.1<0 ~9 8.1", "0.0 8.1", true),
        ("1.1<0 ~9 9.1", "0.0 9.1", false),
        ("1.1<0 / 4.1 / 9.1", "0.0 9.1", true),
        ("1.1<0 / 4.1 / 10.1", "0.0 10.1", false),
    ] {
        let refusal = trimmed(history, state, true).err().map(|(what, _)| what);
        assert_eq!(refusal, (!opens).then_some(MISSING), "{history}");
    }
}

#[test]
fn a_file_has_room_for_one_entry_in_64_bytes() {
    let disk = SimFs::new();
    let name = wal::SegmentName { sequence: 1, first_index: 1 };
    disk.write_file(&Path::new("/log").join(name.to_string()), &[0; 6400]).unwrap();
    assert_eq!(replay(&disk, Path::new("/log"), &reading(true)).unwrap().room, 100);
}

/// A forged table or file name must not make a rescue allocate without bound.
#[test]
fn missing_segments_add_bounded_room() {
    let mut table = Table::default();
    table.add(vec![Part { chains: vec![[0; 32]], ..Part::gone(1) }]);
    let mut found = Found { room: ROOM, ..Found::default() };
    found.miss(Some(&table), 2, Path::new("/log"), &reading(true));
    assert_eq!(found.room, ROOM + GONE);
    assert_eq!(found.corruptions[0].what, "a segment is missing");
    for _ in 0..2 {
        found.miss(None, u64::MAX, Path::new("/log"), &reading(true));
        assert_eq!(found.room, ROOM + ALL_GONE);
    }
}

/// The segment is then not removed while they are part of the log.
#[test]
fn lost_entries_count_for_the_corrupted_segment() {
    let found = trimmed("/ 1.1<0 c1 / ~2 c1 / 4.1", "0.0 4.1", true).unwrap();
    let live: Vec<u64> = found.index.segments.values().map(|segment| segment.live).collect();
    assert_eq!(live, [0, 1, 2, 1]);
}

#[test]
fn the_end_of_the_log_is_clean_only_if_nothing_follows_the_last_change() {
    let empty = StoredChange::default;
    for (n, (rest, clean)) in [
        (empty(), true),
        (StoredChange { records: vec![entry("1.1<0", 0)], ..empty() }, false),
        (StoredChange { damage: Some(damage()), ..empty() }, false),
        // Another process has written it, and it is not known to be durable.
        (StoredChange { sequence: 1, state: vec![0], ..empty() }, false),
    ]
    .into_iter()
    .enumerate()
    {
        let mut found = Found::default();
        let read = change::Segment { changes: vec![rest], clean: true, chain: [0; 32] };
        found.end_of_log(0, read, &Reading { beside: true, ..reading(false) });
        assert_eq!(found.clean, clean, "{n}");
    }
}
