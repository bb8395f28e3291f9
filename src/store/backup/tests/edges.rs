//! The most that a backup holds, what it lacks, and the files beside it.

use super::*;

#[test]
fn the_most_metadata_is_restored() {
    let disk = SimFs::new();
    let (store, mut change) = (create(&disk, Protector::none()), Change::new());
    for n in 0..64 {
        change.put_meta(&format!("{n:02}"), &[7; (16 << 10) - 2]);
    }
    store.apply(change).unwrap();
    store.backup(PATH).unwrap();
    let new = restore(open(&disk).unwrap().read_unlocked().unwrap(), Protector::none());
    assert_eq!(new.meta("63").unwrap().expose(), [7; (16 << 10) - 2]);
}

/// Found by fuzzing. Anyone can write a backup that is not locked.
#[test]
fn a_length_gets_memory_only_as_its_bytes_arrive() {
    struct Watched<'a>(&'a [u8], usize);
    impl Read for Watched<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.1 = self.1.max(buffer.len());
            self.0.read(buffer)
        }
    }
    // An empty head, and an entry that announces 64 MiB.
    let plain = [0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 64 << 20].map(u64::to_le_bytes).concat();
    let mut watched = Watched(&plain, 0);
    let error = create(&SimFs::new(), Protector::none()).fill(&mut watched).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupted);
    assert!(watched.0.is_empty() && watched.1 <= 1 << 20, "{}", watched.1);
}

#[test]
fn entries_that_are_read_in_parts_are_restored() {
    let disk = SimFs::new();
    let store = create(&disk, Protector::none());
    for (index, len) in (1..).zip([(2 << 20) + 1, 0, 1 << 20, 9]) {
        let entry: Vec<_> = (0..251).cycle().take(len).collect();
        let mut change = Change::new();
        change.push(id(index, 1), |out| out.extend_from_slice(&entry)).unwrap();
        store.apply(change).unwrap();
    }
    store.backup(PATH).unwrap();
    assert!(restored(&disk) == Held::by(&store));
}

#[test]
fn entries_are_replayed_only_without_a_gap() {
    let disk = SimFs::new();
    let (store, mut change) = (create(&disk, Protector::none()), Change::new());
    append(&store, (1..=5).map(|index| id(index, 1)), 20);
    change.committed(id(5, 1)).purge(id(2, 1));
    store.apply(change).unwrap();
    store.backup(PATH).unwrap();
    let mut backup = open(&disk).unwrap().read_unlocked().unwrap();
    let replayed = [1, 2, 4].map(|after| {
        let mut found = Vec::new();
        let each = |LogId { index, .. }, _: &[u8]| {
            found.push(index);
            Ok(())
        };
        backup.entries(Some(after), each).ok().map(|()| found)
    });
    assert_eq!(replayed, [None, Some(vec![3, 4, 5]), Some(vec![5])]);
}

#[test]
fn only_unfinished_backups_are_named_for_removal() {
    let disk = SimFs::new();
    let store = create(&disk, Protector::none());
    for finished in ["/whole.tmp", "/other.0123abcd.tmp"] {
        store.backup(finished).unwrap();
    }
    disk.write_file(Path::new("/notes.0123abcd.tmp"), b"no backup").unwrap();
    let named = store.backup("/new.20260101.tmp").unwrap().temporary;
    assert_eq!(named, [Path::new("/other.0123abcd.tmp")]);
}

#[test]
fn a_restore_is_a_later_loss_than_any_in_the_backup() {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::none());
    apply(&store, Change::stamp_loss);
    let time = store.backup(PATH).unwrap().time;
    assert!(!store.last_loss().follows(time));
    let new = restore(open(&disk).unwrap().read_unlocked().unwrap(), Protector::none());
    assert!(new.last_loss().follows(time));
}
