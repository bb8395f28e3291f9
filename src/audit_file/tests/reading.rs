//! Tests of what is read from the files, and of what is reported about it.

use super::line::MAX_LINE;
use super::read::Reader;
use super::*;
use crate::fs::Fault;

/// Returns a disk with five events, each in its own file, and the anchors before and after each.
fn rotated() -> (SimFs, Vec<AuditAnchor>) {
    let disk = SimFs::new();
    let sink = create(&disk).rotate_at(1);
    let mut anchors = vec![sink.anchor()];
    for n in 1..=5 {
        sink.record(&event(n)).unwrap();
        anchors.push(sink.anchor());
    }
    (disk, anchors)
}

#[test]
fn peeking_returns_the_last_index_while_the_file_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let sink = FileSink::create(&path, &key()).unwrap();
    assert_eq!(FileSink::peek(&path, &key(), None).unwrap(), None);
    sink.record(&event(7)).unwrap();
    assert_eq!(FileSink::peek(&path, &key(), Some(&sink.anchor())).unwrap(), Some(7));
    let other = FileSink::peek(&path, &AuditKey::generate().unwrap(), None);
    assert!(matches!(other, Err(Error::Corrupted { .. })), "{other:?}");
}

#[test]
fn debug_output_shows_the_path_and_no_key() {
    let shown = format!("{:?} {:?}", create(&SimFs::new()), key());
    assert_eq!(shown, "FileSink { path: \"/audit.log\", .. } AuditKey(..)");
}

#[test]
fn the_error_tells_missing_repeated_and_altered_lines_apart() {
    let disk = with_lines(5);
    let whole = String::from_utf8(bytes(&disk, &log())).unwrap();
    let lines: Vec<&str> = whole.split_inclusive('\n').collect();
    for (third, expected) in [
        (lines[3], "audit lines are missing before this one"),
        (lines[4], "audit lines are missing before this one"),
        (lines[1], "an audit line is repeated here"),
        (lines[0], "an audit line is repeated here"),
        (&lines[2].replace("ops", "dev"), "an audit line was altered"),
        ("no line\n", "an audit line was altered"),
    ] {
        disk.write_file(&log(), [lines[0], lines[1], third].concat().as_bytes()).unwrap();
        let Err(Error::Corrupted { what, location, .. }) = check(&disk, None) else {
            panic!("{third}")
        };
        assert_eq!((what, location.index), (expected, Some(3)), "{third}");
    }
}

#[test]
fn only_a_line_that_names_its_file_begins_one() {
    let whole = bytes(&with_lines(2), &log());
    let lines = whole.split(|byte| *byte == b'\n').filter_map(line::read);
    let begins: Vec<bool> = lines.map(|line| Tail::start().next(&line).is_some()).collect();
    assert_eq!(begins, [true, false]);
}

#[test]
fn a_line_number_leaves_room_to_count_on() {
    for (n, read) in [((1 << 62) - 1, true), (1 << 62, false), (u64::MAX, false)] {
        let mut text = Vec::new();
        line::write(&event(1), n, None, &key().for_lines().unwrap(), &[0; 32], &mut text);
        assert_eq!(line::read(text.trim_ascii_end()).is_some(), read, "{n}");
    }
}

#[test]
fn lines_are_read_whole_and_an_endless_one_in_pieces() {
    let lengths = |text: &[u8]| {
        let (disk, path) = (SimFs::new(), log());
        disk.write_file(&path, text).unwrap();
        let file = disk.open_read(&path).unwrap();
        disk.inject(0, Fault::Interrupted);
        let mut reader = Reader::new(&*file, &path);
        core::iter::from_fn(|| reader.line().unwrap().map(<[u8]>::len)).collect::<Vec<_>>()
    };
    // The first block of 64 KiB ends just before the long line's newline.
    let lines = [vec![1024; 48], vec![MAX_LINE + 1, 100]].concat();
    let text: String = lines.iter().map(|len| "x".repeat(len - 1) + "\n").collect();
    assert_eq!(lengths(text.as_bytes()), lines);

    let pieces = lengths(&vec![b'x'; 256 << 10]);
    assert_eq!(pieces.iter().sum::<usize>(), 256 << 10);
    assert!(pieces.iter().all(|len| *len <= 128 << 10), "{pieces:?}");
}

#[test]
fn a_torn_end_mark_falls_back_by_one_write_at_most() {
    let path = end_mark::path(&log());
    for place in [0, 512] {
        let disk = with_lines(5);
        let mut marks = bytes(&disk, &path);
        marks[place] ^= 1;
        disk.write_file(&path, &marks).unwrap();
        let marked = End::read(&disk, &log(), &key().for_end().unwrap()).unwrap();
        assert!(marked.lines() >= 4, "{place}: {marked:?}");
    }
}

/// A crash while they are rewritten must not tear a line that was acknowledged.
#[test]
fn only_lines_after_the_end_mark_are_rewritten_on_opening() {
    let (disk, path) = (with_lines(2), end_mark::path(&log()));
    let (mark, marked) = (bytes(&disk, &path), bytes(&disk, &log()).len());
    open(&disk).unwrap().record(&event(3)).unwrap();
    disk.write_file(&path, &mark).unwrap();
    assert_eq!(check(&disk, None).unwrap().behind, bytes(&disk, &log())[marked..]);
}

#[test]
fn opening_reads_back_to_the_file_of_the_anchor_and_no_further() {
    let (disk, anchors) = rotated();
    let opens = |at: usize| {
        FileSink::open_on(Arc::new(disk.clone()), log(), &key(), Some(&anchors[at])).is_ok()
    };
    assert_eq!([0, 1, 2, 3, 4, 5].map(opens), [true; 6]);
    disk.write_file(&earlier::name(&log(), 2), b"altered\n").unwrap();
    assert_eq!([0, 1, 2, 3, 4, 5].map(opens), [false, false, false, true, true, true]);
}

#[test]
fn lines_from_before_a_restart_are_not_counted() {
    let (disk, _) = rotated();
    let mut new = None;
    let keep = |key: &AuditKey| {
        new = Some(AuditKey::from_bytes(key.expose())?);
        Ok(())
    };
    drop(FileSink::restart_on(Arc::new(disk.clone()), log(), &event(6), keep).unwrap());
    disk.remove(&earlier::name(&log(), 1)).unwrap();
    let verified = FileSink::verify_on(&disk, &log(), &new.unwrap(), None).unwrap();
    assert_eq!(verified, Verified { lines: 1, unfinished: 0, deleted: 1 });
}

#[test]
fn a_broken_disk_is_not_taken_for_a_missing_file_or_a_full_disk() {
    type Call = fn(&SimFs) -> Result<()>;
    let calls: [(&str, SimFs, Call); 3] = [
        ("create", SimFs::new(), |disk| {
            FileSink::create_on(Arc::new(disk.clone()), log(), &key()).map(drop)
        }),
        ("verify", rotated().0, |disk| FileSink::verify_on(disk, &log(), &key(), None).map(drop)),
        ("rotate", with_lines(1), |disk| open(disk)?.rotate_at(1).record(&event(2))),
    ];
    for (name, base, call) in calls {
        let calm = base.after_kill();
        call(&calm).unwrap();
        for n in 0..calm.operations() {
            let disk = base.after_kill();
            disk.fail_at(n, std::io::ErrorKind::Other);
            let result = call(&disk);
            assert!(matches!(result, Err(Error::Io { .. })), "{name} at {n}: {result:?}");
        }
    }
}
