//! Tests of rotation, and of tampering with earlier files.

use super::*;

fn verify(disk: &SimFs, key: &AuditKey, anchor: Option<&AuditAnchor>) -> Result<Verified> {
    FileSink::verify_on(disk, &log(), key, anchor)
}

fn number(n: u64) -> PathBuf {
    earlier::name(&log(), n)
}

/// A disk with five events, each in a file of its own.
fn row() -> SimFs {
    let disk = SimFs::new();
    let sink = create(&disk).rotate_at(1);
    (1..=5).for_each(|n| sink.record(&event(n)).unwrap());
    disk
}

fn whole(lines: u64, deleted: u64) -> Verified {
    Verified { lines, unfinished: 0, deleted }
}

#[test]
fn a_file_ends_at_a_size_or_an_age_and_lines_are_numbered_on() {
    let disk = row();
    let names =
        ["", ".1", ".2", ".3", ".4", ".end", ".lock"].map(|suffix| with_suffix(&log(), suffix));
    assert_eq!(disk.paths(), names);
    for n in 1..=4 {
        let line: serde_json::Value = serde_json::from_slice(&bytes(&disk, &number(n))).unwrap();
        assert_eq!((&line["n"], &line["file"]), (&n.into(), &n.into()));
    }
    assert_eq!(verify(&disk, &key(), None).unwrap(), whole(5, 0));
    assert_eq!(open(&disk).unwrap().anchor().lines(), 5);

    let disk = SimFs::new();
    let sink = create(&disk).rotate_after(Duration::from_secs(10));
    for n in [1, 5, 10] {
        sink.record(&event(n)).unwrap();
    }
    drop(sink);
    let sink = open(&disk).unwrap().rotate_after(Duration::from_secs(10));
    assert!(disk.read_file(&number(1)).is_none());
    sink.record_all(&[event(11), event(40)]).unwrap();
    assert_eq!(bytes(&disk, &number(1)).split(|byte| *byte == b'\n').count(), 4);
    assert!(disk.read_file(&number(2)).is_none(), "the events of one call are in one file");

    // By default at a mebibyte.
    let disk = SimFs::new();
    let sink = create(&disk);
    let events: Vec<Event> = (1..=50).map(event).collect();
    while disk.read_file(&number(1)).is_none() {
        sink.record_all(&events).unwrap();
    }
    let len = disk.read_file(&number(1)).unwrap().len();
    assert!((1 << 20..(1 << 20) + (16 << 10)).contains(&len), "{len}");
}

#[test]
fn an_earlier_file_that_is_altered_cut_exchanged_or_missing_shows() {
    let disk = row();
    let genuine = [1, 2, 3, 4].map(|n| bytes(&disk, &number(n)));
    let damaged = |file: u64| match verify(&disk, &key(), None) {
        Err(Error::Corrupted { location, .. }) => assert_eq!(location.file, Some(number(file))),
        other => panic!("{other:?}"),
    };
    for (n, bytes) in (1..).zip(&genuine) {
        for at in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[at] ^= 1;
            disk.write_file(&number(n), &altered).unwrap();
            damaged(n);
        }
        for other in [&bytes[..bytes.len() - 1], b"", &[&bytes[..], bytes].concat()] {
            disk.write_file(&number(n), other).unwrap();
            damaged(n);
        }
        assert!(open(&disk).is_ok(), "opening reads the current file alone");
        disk.write_file(&number(n), bytes).unwrap();
    }
    disk.write_file(&number(2), &genuine[2]).unwrap();
    disk.write_file(&number(3), &genuine[1]).unwrap();
    damaged(3);
    disk.write_file(&number(3), &genuine[2]).unwrap();
    disk.remove(&number(2)).unwrap();
    assert!(matches!(verify(&disk, &key(), None), Err(Error::Missing(path)) if path == number(2)));

    // The oldest may go.
    disk.remove(&number(1)).unwrap();
    assert_eq!(verify(&disk, &key(), None).unwrap(), whole(3, 2));
    open(&disk).unwrap().record(&event(6)).unwrap();
    disk.remove(&number(3)).unwrap();
    disk.remove(&number(4)).unwrap();
    assert_eq!(verify(&disk, &key(), None).unwrap(), whole(2, 4));
}

#[test]
fn a_file_that_is_put_in_the_place_of_the_current_one_shows() {
    let disk = row();
    let (current, mark) = (bytes(&disk, &log()), end_mark::path(&log()));
    for n in 1..=4 {
        disk.write_file(&log(), &bytes(&disk, &number(n))).unwrap();
        assert!(matches!(open(&disk), Err(Error::Corrupted { .. })), "{n}");
    }
    // One that claims to be later than the mark, by a writer without the key.
    let text = String::from_utf8(current).unwrap();
    for later in [text.replace("\"file\":5", "\"file\":6"), text.replace("ops 5", "ops 6")] {
        disk.write_file(&log(), later.as_bytes()).unwrap();
        assert!(matches!(open(&disk), Err(Error::Corrupted { .. })));
    }
    // Together with the mark of its time: only the anchor knows.
    let disk = row();
    let old = [log(), mark].map(|path| (path.clone(), bytes(&disk, &path)));
    let sink = open(&disk).unwrap().rotate_at(1);
    sink.record(&event(6)).unwrap();
    let anchor = sink.anchor();
    drop(sink);
    for (path, bytes) in old {
        disk.write_file(&path, &bytes).unwrap();
    }
    assert!(verify(&disk, &key(), None).is_ok(), "this is what the anchor is for");
    let found = verify(&disk, &key(), Some(&anchor));
    assert!(matches!(found, Err(Error::RolledBack { found: 5, expected: 6, .. })));
}

/// A crash may come after a rotation and before the anchor is noted.
#[test]
fn an_anchor_in_an_earlier_file_still_holds() {
    let disk = row();
    let open_with = |anchor: &AuditAnchor| {
        FileSink::open_on(Arc::new(disk.clone()), log(), &key(), Some(anchor))
    };
    let line = |n| line::read(bytes(&disk, &number(n)).trim_ascii_end()).unwrap().chain;
    let anchor = AuditAnchor { file: 3, lines: 3, chain: line(3) };
    open_with(&anchor).unwrap();
    assert!(open_with(&AuditAnchor { chain: [7; 32], ..anchor.clone() }).is_err());
    let kept = bytes(&disk, &number(4));
    disk.write_file(&number(4), b"").unwrap();
    assert!(open_with(&anchor).is_err(), "what leads to it is checked");
    disk.write_file(&number(4), &kept).unwrap();
    // The anchor's file may be deleted along with the oldest files.
    (1..=3).for_each(|n| disk.remove(&number(n)).unwrap());
    open_with(&anchor).unwrap();
}

/// The attacker has the key, and writes a history whose first file has a higher number than the anchor's.
#[test]
fn a_history_that_never_reaches_the_anchor_is_refused() {
    let anchor = open(&row()).unwrap().anchor();
    let (disk, mut new) = (SimFs::new(), None);
    disk.write_file(&number(anchor.file + 1), &bytes(&with_lines(1), &log())).unwrap();
    let keep = |key: &AuditKey| AuditKey::from_bytes(key.expose()).map(|key| new = Some(key));
    drop(FileSink::restart_on(Arc::new(disk.clone()), log(), &event(9), keep).unwrap());
    let new = new.unwrap();
    assert_eq!(verify(&disk, &new, None).unwrap(), whole(1, 0));
    assert!(matches!(verify(&disk, &new, Some(&anchor)), Err(Error::Corrupted { .. })));
    assert!(FileSink::open_on(Arc::new(disk), log(), &new, Some(&anchor)).is_err());
}

/// The old key is known to an attacker, who can write to the disk.
#[test]
fn after_a_new_key_the_old_one_changes_no_earlier_file() {
    let disk = row();
    let sink = open(&disk).unwrap().rotate_at(1);
    let mut new = None;
    let keep = |key: &AuditKey| {
        new = Some(AuditKey::from_bytes(key.expose())?);
        Ok(())
    };
    sink.rekey(&Event::new(Action::AuditKeyRotated, Time::from_seconds(9)), keep).unwrap();
    let new = new.unwrap();
    (6..=8).for_each(|n| sink.record(&event(n)).unwrap());
    drop(sink);
    assert_eq!(verify(&disk, &new, None).unwrap(), whole(9, 0));
    // Replace the earlier files with a series that verifies under the old key.
    let forged = SimFs::new();
    let sink = create(&forged).rotate_at(1);
    (11..=18).for_each(|n| sink.record(&event(n)).unwrap());
    for n in 1..=7 {
        let genuine = bytes(&disk, &number(n));
        disk.write_file(&number(n), &bytes(&forged, &number(n))).unwrap();
        assert!(matches!(verify(&disk, &new, None), Err(Error::Corrupted { .. })), "{n}");
        disk.write_file(&number(n), &genuine).unwrap();
    }
    assert!(verify(&disk, &new, None).is_ok());
}

#[test]
fn without_room_for_a_copy_the_file_keeps_growing() {
    let disk = row();
    let sink = open(&disk).unwrap().rotate_at(1);
    disk.fail_at(3, std::io::ErrorKind::StorageFull);
    sink.record(&event(6)).unwrap();
    assert!(disk.read_file(&number(5)).is_none());
    sink.record(&event(7)).unwrap();
    assert_eq!(bytes(&disk, &number(5)).split(|byte| *byte == b'\n').count(), 3);
    assert_eq!(verify(&disk, &key(), None).unwrap(), whole(7, 0));
}

/// Every third write starts a new file. After a power cut or failed write at any point, the next process finds all
/// recorded events, with no gap between files.
#[test]
fn what_was_recorded_survives_a_crash_in_a_rotation() {
    let size = 700;
    let life = |disk: &SimFs, recorded: &mut u64| -> Result<()> {
        let sink = open(disk)?.rotate_at(size);
        for n in 1..=5 {
            sink.record_all(&[event(2 * n - 1), event(2 * n)])?;
            *recorded = 2 * n;
        }
        Ok(())
    };
    let prepared = || {
        let disk = SimFs::new();
        drop(create(&disk));
        disk.after_power_cut(Loss::Kept, 0)
    };
    let uncut = prepared();
    life(&uncut, &mut 0).unwrap();
    assert!(uncut.read_file(&number(2)).is_some());
    for at in 0..=uncut.operations() {
        for fails in [false, true] {
            let disk = prepared();
            if fails {
                disk.fail_at(at, std::io::ErrorKind::Other)
            } else {
                disk.cut_at(at)
            }
            let mut recorded = 0;
            let _ = life(&disk, &mut recorded);
            let found = disk.power_cuts(0..4).map(|(_, disk)| disk);
            for disk in found.chain([disk.after_kill()]) {
                let sink = open(&disk).unwrap_or_else(|error| panic!("at {at}: {error}"));
                let lines = sink.anchor().lines();
                assert!(lines >= recorded, "at {at}: {lines} of {recorded}");
                let sink = sink.rotate_at(size);
                sink.record_all(&[event(11), event(12)]).unwrap();
                drop(sink);
                for (loss, seed) in [(Loss::Dropped, 0), (Loss::Reordered, 1), (Loss::Reordered, 2)]
                {
                    let disk = disk.after_power_cut(loss, seed);
                    assert_eq!(open(&disk).unwrap().last_index(), Some(12), "at {at}");
                    assert_eq!(
                        verify(&disk, &key(), None).unwrap(),
                        whole(lines + 2, 0),
                        "at {at}"
                    );
                }
            }
        }
    }
}
