//! Tests of operator overrides and read-only access.

use nodeseal_testkit::sample::extent;

use super::*;
use crate::fs::Fs;

mod read_only;

/// All files of the store, to see that nothing was changed.
fn files(disk: &SimFs) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = disk.paths().into_iter().filter(|path| path.starts_with("/raft"));
    paths.map(|path| (path.clone(), disk.read_file(&path).unwrap())).collect()
}

pub(super) fn names(disk: &SimFs) -> Vec<PathBuf> {
    files(disk).into_iter().map(|(path, _)| path).collect()
}

/// Every file is there that was there before.
pub(super) fn none_gone(before: &[PathBuf], disk: &SimFs) -> bool {
    let now = names(disk);
    before.iter().all(|path| now.contains(path))
}

fn open_with(disk: &SimFs, options: Options<'_>) -> Result<(Keyring, Store)> {
    let keyring = open_keyring(disk)?;
    let store = Store::open(place(disk), &keyring, options)?;
    Ok((keyring, store))
}

pub(super) fn accepting(disk: &SimFs, what: &[Accept]) -> Result<(Keyring, Store)> {
    open_with(disk, what.iter().fold(options(), |options, one| options.accept(*one)))
}

/// Returns the surviving entries, reading them one at a time.
pub(super) fn left(store: &Store) -> Vec<LogId> {
    let state = store.state();
    let of = |index| match store.entry(index) {
        Ok(Some((id, plain))) => {
            assert_eq!(plain.expose(), payload(id.index, id.era.get()));
            Some(id)
        }
        Ok(None) => panic!("entry {index} is not even lost"),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Corrupted, "{error}");
            None
        }
    };
    (state.purged.index + 1..=state.last.index).filter_map(of).collect()
}

/// Entries 1 to 16 of term 1, then 14 to 17 of term 2 in place of the last ones, all in one
/// segment. `committed` lists the commits along the way.
fn replaced(committed: &[(u64, u64)]) -> SimFs {
    let disk = SimFs::new();
    let keyring = new_keyring(&disk);
    let store = Store::create(place(&disk), &keyring, Options::new(NAME)).unwrap();
    for n in 0..4 {
        store.apply(entries(n * 4 + 1..=n * 4 + 4, 1)).unwrap();
        let mut change = Change::new();
        for (index, term) in committed.iter().filter(|(index, _)| *index <= n * 4 + 4) {
            change.committed(id(*index, *term));
        }
        store.apply(change).unwrap();
    }
    let mut change = Change::new();
    change.truncate(14);
    store.apply(change).unwrap();
    for index in 14..=17 {
        store.apply(entries(index..=index, 2)).unwrap();
    }
    let mut change = Change::new();
    change.committed(id(17, 2));
    store.apply(change).unwrap();
    drop((store, keyring));
    disk.after_kill()
}

/// Returns the offset of each entry frame in the only segment, in file order.
pub(super) fn frames(disk: &SimFs) -> (PathBuf, Vec<(u64, u64)>) {
    let path = segments(disk).pop().unwrap();
    let file = disk.open_read(&path).unwrap();
    let mut reader = crate::wal::SegmentReader::new(&*file, &path, true, Some(0)).unwrap();
    let mut found = Vec::new();
    while let Some(crate::wal::SegmentItem::Record(record)) = reader.next().unwrap() {
        if record.kind == format::RECORD {
            let (id, _, _) = format::parse_record(reader.data()).unwrap();
            found.push((id.index, record.offset));
        }
    }
    (path, found)
}

pub(super) fn overwrite(disk: &SimFs, path: &Path, from: u64, to: u64) {
    let mut bytes = disk.read_file(path).unwrap();
    let [from, to] = [from, to].map(|at| usize::try_from(at).unwrap());
    bytes[from..to].iter_mut().for_each(|byte| *byte ^= 0x5a);
    disk.write_file(path, &bytes).unwrap();
}

#[test]
fn an_entry_that_may_have_been_replaced_is_not_given() {
    for (committed, expected) in [
        // Nothing says that what is before the gap is the log's.
        (&[][..], vec![id(17, 2)]),
        // A state before the gap does, up to here.
        (&[(10, 1)][..], [ids(1..=10, 1), ids(17..=17, 2)].concat()),
        (&[(12, 1)][..], [ids(1..=12, 1), ids(17..=17, 2)].concat()),
        // This one is in the gap.
        (&[(13, 1)][..], vec![id(17, 2)]),
    ] {
        let disk = replaced(committed);
        let (path, frames) = frames(&disk);
        // From the first 15 up to the last 17.
        let from = frames.iter().find(|(index, _)| *index == 15).unwrap().1;
        let to = frames.iter().rfind(|(index, _)| *index == 17).unwrap().1;
        overwrite(&disk, &path, from, to);
        assert_eq!(reopen(&disk).map(drop).unwrap_err().kind(), ErrorKind::Corrupted);
        let before = names(&disk);
        let mut seen = Vec::new();
        for _ in 0..3 {
            let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
            assert_eq!(left(&store), expected, "{committed:?}");
            assert_eq!(store.state().last, id(17, 2));
            assert_eq!(store.accepted(), [Accept::Corruption]);
            seen.push(store.corruptions().to_vec());
        }
        assert!(seen.iter().all(|corruptions| *corruptions == seen[0] && corruptions.len() >= 2));
        assert!(none_gone(&before, &disk));
    }
}

/// Any one contiguous range: what is given is the log's, and a second opening gives the same.
#[test]
fn whatever_is_lost_nothing_is_given_that_is_not_the_logs() {
    let disk = replaced(&[(3, 1), (10, 1)]);
    let (path, _) = frames(&disk);
    let len = u64::try_from(disk.read_file(&path).unwrap().len()).unwrap();
    let end = {
        let bytes = disk.read_file(&path).unwrap();
        u64::try_from(bytes.iter().rposition(|byte| *byte != 0).unwrap()).unwrap().min(len) + 1
    };
    let log = [ids(1..=13, 1), ids(14..=17, 2)].concat();
    let (mut opened, mut all_of_it) = (0, 0);
    for from in (0..end).step_by(extent(5 * 83, 83)) {
        for length in [1, 40, 700, 2500, 6000] {
            let disk = disk.after_kill();
            overwrite(&disk, &path, from, (from + length).min(end));
            let accepted = accepting(&disk, &[Accept::Corruption]);
            let Ok((keyring, store)) = accepted else { continue };
            let found = left(&store);
            assert!(found.iter().all(|id| log.contains(id)), "{from} {length}: {found:?}");
            assert_eq!(store.state().last, id(17, 2));
            drop((keyring, store));
            let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
            assert_eq!(left(&store), found, "{from} {length}");
            opened += 1;
            all_of_it += usize::from(found.len() == log.len());
        }
    }
    assert!(opened > extent(15, 100), "{opened} of them opened, {all_of_it} with all entries");
}

/// A log of several segments, two of them lost: the head, one during, each with everything in it.
/// Even if no entry after it has the era of those before it: each is of its own, as after a process
/// that starts for every one. A re-sealed segment has no states that say what was committed.
#[test]
fn one_lost_entry_takes_no_other_with_it() {
    for rotated in [false, true] {
        let disk = SimFs::new();
        let keyring = new_keyring(&disk);
        let store = Store::create(place(&disk), &keyring, Options::new(NAME)).unwrap();
        for n in 1..=12 {
            store.apply(entries(n..=n, n)).unwrap();
        }
        if rotated {
            let _ = keyring.rotate_dek(Reason::Requested).unwrap();
            rotate(&store);
        }
        store.apply(entries(13..=13, 13)).unwrap();
        drop((store, keyring));
        let whole: Vec<LogId> = (1..=13).map(|n| id(n, n)).collect();
        let path = segments(&disk).remove(0);
        let file = disk.open_read(&path).unwrap();
        let mut reader = crate::wal::SegmentReader::new(&*file, &path, !rotated, Some(0)).unwrap();
        let mut tried = 0;
        while let Some(crate::wal::SegmentItem::Record(record)) = reader.next().unwrap() {
            if record.kind != format::RECORD {
                continue;
            }
            let lost = format::parse_record(reader.data()).unwrap().0;
            let disk = disk.after_kill();
            overwrite(&disk, &path, reader.position() - 9, reader.position() - 8);
            for _ in 0..2 {
                let (_keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
                let found = left(&store);
                let gone: Vec<_> = whole.iter().filter(|id| !found.contains(id)).collect();
                // In a log that was not rotated a longer frame leaves room for more.
                let few = if rotated && lost.index != 1 { 1 } else { 6 };
                assert!(gone.contains(&&lost) && gone.len() <= few, "{rotated} {lost:?} {gone:?}");
            }
            tried += 1;
        }
        assert!(tried >= 12, "{tried}");
    }
}

#[test]
fn segments_that_are_lost_whole_stay_where_they_are() {
    for lost in [0, 1, 2] {
        for gone in [false, true] {
            let (disk, keyring, store) = fresh();
            for n in 1..=60 {
                store.apply(entries(n..=n, 1)).unwrap();
            }
            let slots = |segment| {
                let index = store.inner.index();
                (1..=60).filter(|n| index.get(*n).unwrap().segment == segment).collect::<Vec<_>>()
            };
            let lost_entries = slots(lost);
            drop((store, keyring));
            let disk = disk.after_kill();
            let path = segments(&disk)[usize::try_from(lost).unwrap()].clone();
            if gone {
                disk.remove(&path).unwrap();
            } else {
                let len = u64::try_from(disk.read_file(&path).unwrap().len()).unwrap();
                overwrite(&disk, &path, 0, len);
            }
            assert!(reopen(&disk).is_err());
            let expected: Vec<LogId> = ids((1..=60).filter(|n| !lost_entries.contains(n)), 1);
            let before = names(&disk);
            for n in 0..3 {
                let (_keyring, store) = accepting(&disk, &[Accept::Corruption])
                    .unwrap_or_else(|e| panic!("{lost} {gone} {n}: {e}"));
                assert_eq!(left(&store), expected, "{lost} {gone} {n}");
                assert!(none_gone(&before, &disk));
                // In use, too, nothing goes that holds a part of the log.
                let next = store.state().last.index + 1;
                if n == 1 {
                    store.apply(entries(next..=next, 2)).unwrap();
                    let mut change = Change::new();
                    change.truncate(next);
                    store.apply(change).unwrap();
                    assert!(
                        none_gone(&before, &disk),
                        "{lost} {gone} {before:?} {:?}",
                        names(&disk)
                    );
                }
            }
        }
    }
}

/// Crash leftovers are kept too, and do not interfere.
#[test]
fn a_rescue_leaves_temporary_files_and_makes_its_own() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=5, 1)).unwrap();
    drop((store, keyring));
    for n in [0, 1, 7] {
        disk.write_file(Path::new(&format!("/raft/store.{n}.tmp")), b"left over").unwrap();
    }
    let before = names(&disk);
    let (_keyring, store) = accepting(&disk, &[Accept::HighWater]).unwrap();
    for n in 0..3 {
        store.apply(entries(n * 9 + 6..=n * 9 + 14, 1)).unwrap();
        store.install(take_snapshot(&store, id(n + 1, 1), b"state"), Change::new()).unwrap();
    }
    assert!(none_gone(&before, &disk));
    assert_eq!(store.accepted(), [], "nothing had to be accepted");
}

/// A damaged log can be left behind: by a snapshot that covers what is lost.
#[test]
fn a_peers_snapshot_ends_a_rescue() {
    let (disk, keyring, store) = fresh();
    for n in 1..=40 {
        store.apply(entries(n..=n, 1)).unwrap();
    }
    drop((store, keyring));
    let path = segments(&disk)[1].clone();
    let len = u64::try_from(disk.read_file(&path).unwrap().len()).unwrap();
    overwrite(&disk, &path, 0, len);
    let (keyring, store) = accepting(&disk, &[Accept::Corruption]).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let mut rotation = store.rotation();
    let refused = (0..100).find_map(|_| rotation.step().err()).unwrap();
    assert_eq!(refused.kind(), ErrorKind::Corrupted, "{refused}");
    let mut change = Change::new();
    change.purge(id(50, 3)).clear_accepted();
    store.install(take_snapshot(&store, id(50, 3), b"a peer's"), change).unwrap();
    assert_eq!(store.accepted(), []);
    rotate(&store);
    drop((keyring, store, rotation));
    let (_keyring, store) = reopen(&disk).unwrap();
    assert_eq!(store.accepted(), []);
    assert_eq!(store.state().last, id(50, 3));
}

#[test]
fn a_high_water_that_is_lost_can_be_accepted() {
    let high_water = Path::new("/raft/store.high-water");
    let lose: [fn(&SimFs, &Path); 5] = [
        |disk, path| disk.remove(path).unwrap(),
        |disk, path| disk.write_file(path, b"").unwrap(),
        |disk, path| disk.write_file(path, &[0; 1024]).unwrap(),
        |disk, path| disk.write_file(path, &[0; 1025]).unwrap(),
        |disk, path| disk.write_file(path, &[0xaa; 700]).unwrap(),
    ];
    for lose in lose {
        let (disk, keyring, store) = fresh();
        store.apply(entries(1..=5, 1)).unwrap();
        drop((store, keyring));
        lose(&disk, high_water);
        let found = Store::inspect(place(&disk), None, &options(), |_| {}).unwrap();
        let mark = found.files.iter().find(|file| file.path == high_water).unwrap();
        assert!(
            !matches!(mark.condition, Condition::Good | Condition::Unopened),
            "{:?}",
            mark.condition
        );
        for what in [&[][..], &[Accept::Corruption, Accept::Snapshot]] {
            assert!(accepting(&disk, what).is_err());
        }
        let (keyring, store) = accepting(&disk, &[Accept::HighWater]).unwrap();
        assert_eq!(store.accepted(), [Accept::HighWater]);
        assert_eq!(all(&store).unwrap(), ids(1..=5, 1));
        drop((keyring, store));
        let (_keyring, store) = reopen(&disk).unwrap();
        assert_eq!(store.accepted(), [Accept::HighWater], "it is not forgotten");
    }
}

/// The last change is corrupted although it was durable: what is behind the end is kept aside.
#[test]
fn a_log_that_ends_too_early_can_be_accepted_and_nothing_is_thrown_away() {
    let (disk, keyring, store) = fresh();
    for n in 1..=4 {
        store.apply(entries(n..=n, 1)).unwrap();
    }
    let (path, end) = (segments(&disk).pop().unwrap(), store.inner.writer().out.end());
    drop((store, keyring));
    overwrite(&disk, &path, end - 60, end - 59);
    let before = disk.read_file(&path).unwrap();
    assert!(accepting(&disk, &[Accept::Corruption]).is_err());
    let (keyring, store) = accepting(&disk, &[Accept::HighWater]).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=3, 1));
    assert_eq!(store.corruptions().len(), 1);
    drop((store, keyring));
    let mut kept = path.into_os_string();
    kept.push(".broken");
    assert_eq!(disk.read_file(Path::new(&kept)).unwrap(), before);
    let (_keyring, store) = reopen(&disk).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=3, 1));
    assert_eq!(store.accepted(), [Accept::HighWater]);
}

/// Each time something else is behind the end; and whatever is cut short, it is in some file.
#[test]
fn what_is_kept_aside_takes_the_place_of_nothing() {
    let (disk, mut keyring, mut store) = fresh();
    let mut lost = Vec::new();
    for round in 0..3 {
        let next = store.state().last.index + 1;
        store.apply(entries(next..=next, round + 1)).unwrap();
        let (path, end) = (segments(&disk).pop().unwrap(), store.inner.writer().out.end());
        drop((store, keyring));
        overwrite(&disk, &path, end - 60, end - 59);
        lost.push(disk.read_file(&path).unwrap());
        // Cut short at any operation.
        for cut in 0..60 {
            let disk = disk.after_kill();
            disk.cut_at(cut);
            let opened = accepting(&disk, &[Accept::HighWater]).is_ok();
            // The high-water mark is not synced: a power cut may leave one that knows of less.
            for up in [disk.after_kill(), disk.after_power_cut(crate::fs::Loss::Kept, 0)] {
                accepting(&up, &[Accept::HighWater]).unwrap();
                let kept: Vec<_> = files(&up).into_iter().map(|(_, bytes)| bytes).collect();
                assert!(lost.iter().all(|lost| kept.contains(lost)), "{round} {cut} {opened}");
            }
        }
        (keyring, store) = accepting(&disk, &[Accept::HighWater]).unwrap();
        store
            .apply(entries(store.state().last.index + 1..=store.state().last.index + 2, 9))
            .unwrap();
    }
    drop((store, keyring));
}

#[test]
fn a_snapshot_that_is_lost_can_be_accepted() {
    for gone in [true, false] {
        let (disk, keyring, store) = fresh();
        store.apply(entries(1..=9, 1)).unwrap();
        let mut change = Change::new();
        change.purge(id(5, 1));
        store.install(take_snapshot(&store, id(5, 1), b"state"), change).unwrap();
        let path = store.inner.snapshot_path(store.state().snapshot.unwrap());
        drop((store, keyring));
        let bytes = disk.read_file(&path).unwrap();
        disk.remove(&names::spare(&path)).unwrap();
        if gone {
            disk.remove(&path).unwrap();
        } else {
            let mut bytes = bytes.clone();
            let at = bytes.len() - 1;
            bytes[at] ^= 1;
            disk.write_file(&path, &bytes).unwrap();
        }
        let with = |accept: bool| {
            let options = options().verify(|_| {});
            open_with(&disk, if accept { options.accept(Accept::Snapshot) } else { options })
        };
        assert!(with(false).is_err());
        for _ in 0..2 {
            let (_keyring, store) = with(true).unwrap();
            assert_eq!(store.accepted(), [Accept::Snapshot]);
            assert_eq!(all(&store).unwrap(), ids(6..=9, 1));
            assert!(read_snapshot(&store).is_err());
            assert_eq!(disk.read_file(&path).is_none(), gone, "it is not removed");
        }
        // Put back, it is there again.
        disk.write_file(&path, &bytes).unwrap();
        let (_keyring, store) = with(false).unwrap();
        assert_eq!(read_snapshot(&store).unwrap().unwrap().1, b"state");
    }
}

/// On a disk that is full from some operation on: what fits not is an error, and no more than that.
#[test]
fn a_change_that_does_not_fit_leaves_the_store_as_it_was() {
    let full = io::ErrorKind::StorageFull;
    for at in 0..12 {
        for count in [1, 2, 3, 40] {
            let (disk, keyring, store) = fresh();
            store.apply(entries(1..=6, 1)).unwrap();
            for n in 0..count {
                disk.fail_at(at + n, full);
            }
            let result = store.apply(entries(7..=9, 1));
            while disk.operations() < 500 {
                // Past what fails.
                let _ = disk.list(Path::new("/raft"));
            }
            let last = match &result {
                Ok(()) => 9,
                Err(Error::Io { .. }) => 6,
                Err(error) => panic!("{at} {count}: {error}"),
            };
            let what = format!("{at} {count}: {result:?}");
            match store.apply(entries(last + 1..=last + 1, 1)) {
                Ok(()) => {
                    assert_eq!(all(&store).unwrap(), ids(1..=last + 1, 1), "{what}");
                    assert_eq!(store.state().last, id(last + 1, 1));
                }
                // A sync that failed.
                Err(Error::Poisoned) => {
                    assert!(
                        matches!(
                            result,
                            Err(Error::Io { op: "sync" | "stat" | "write" | "truncate", .. })
                        ),
                        "{what}"
                    );
                }
                Err(error) => panic!("{what}: {error}"),
            }
            drop((store, keyring));
            let (_keyring, store) =
                reopen(&disk.after_kill()).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert!(all(&store).unwrap().starts_with(&ids(1..=6, 1)), "{what}");
        }
    }
}
