//! The attacker has the old key and can write to the disk.

use sha2::{Digest as _, Sha256};

use super::*;

fn rekeyed() -> Event {
    Event::new(Action::AuditKeyRotated, Time::from_seconds(951_782_400))
}

fn copy(key: &AuditKey) -> AuditKey {
    AuditKey::from_bytes(key.expose()).unwrap()
}

fn open_under(disk: &SimFs, key: &AuditKey, anchor: Option<&AuditAnchor>) -> Result<FileSink> {
    FileSink::open_on(Arc::new(disk.clone()), log(), key, anchor)
}

/// Replaces the key and returns the new one.
fn rekey(sink: &FileSink) -> AuditKey {
    let mut new = None;
    sink.rekey(&rekeyed(), |key| {
        new = Some(copy(key));
        Ok(())
    })
    .unwrap();
    new.unwrap()
}

/// A disk with three lines under the leaked key, then three under the one that is returned.
fn dealt_with() -> (SimFs, AuditKey) {
    let disk = with_lines(3);
    let sink = open(&disk).unwrap();
    let new = rekey(&sink);
    sink.record_all(&[event(4), event(5)]).unwrap();
    (disk, new)
}

/// The lines and the end mark that the leaked key makes of these events.
fn forge(disk: &SimFs, numbers: &[u64]) -> Vec<u8> {
    let forged = SimFs::new();
    let sink = create(&forged);
    numbers.iter().for_each(|n| sink.record(&event(*n)).unwrap());
    for path in [log(), end_mark::path(&log())] {
        disk.write_file(&path, &bytes(&forged, &path)).unwrap();
    }
    bytes(disk, &log())
}

#[test]
fn it_continues_under_the_new_key_alone() {
    let (disk, new) = dealt_with();
    let sink = open_under(&disk, &new, None).unwrap();
    assert_eq!((sink.anchor().lines(), sink.last_index()), (6, Some(5)));
    let newer = rekey(&sink);
    sink.record(&event(6)).unwrap();
    drop(sink);
    for old in [&key(), &new] {
        assert!(matches!(open_under(&disk, old, None), Err(Error::Corrupted { .. })));
    }
    assert_eq!(open_under(&disk, &newer, None).unwrap().anchor().lines(), 8);

    // The hash is the documented one, of the lines as they are in the file.
    let whole = String::from_utf8(bytes(&disk, &log())).unwrap();
    let (before, _) = whole.split_at(whole.find("{\"n\":4,").unwrap());
    let line: serde_json::Value = serde_json::from_str(whole.lines().nth(3).unwrap()).unwrap();
    let sha256: String =
        Sha256::digest(before.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!((&line["action"], &line["sha256"]), (&"audit-key.rotate".into(), &sha256.into()));
}

#[test]
fn every_byte_that_is_altered_shows_in_earlier_lines_too() {
    let (disk, new) = dealt_with();
    let whole = bytes(&disk, &log());
    for at in 0..whole.len() {
        let mut altered = whole.clone();
        altered[at] ^= 1;
        disk.write_file(&log(), &altered).unwrap();
        assert!(open_under(&disk, &new, None).is_err(), "byte {at}");
    }
    disk.write_file(&log(), &whole).unwrap();
    open_under(&disk, &new, None).unwrap();
}

#[test]
fn what_the_leaked_key_forges_afterwards_shows() {
    let (disk, new) = dealt_with();
    let mark = end_mark::path(&log());
    let (whole, marked) = (bytes(&disk, &log()), bytes(&disk, &mark));
    let text = String::from_utf8(whole.clone()).unwrap();
    let (_, genuine) = text.split_at(text.find("{\"n\":4,").unwrap());

    // Another file, with an end mark that fits it.
    let forged = forge(&disk, &[1, 7, 3]);
    assert!(open(&disk).is_ok(), "it is as good as a genuine one to the leaked key");
    assert!(open_under(&disk, &new, None).is_err());
    // The same beside the genuine end mark, then with the genuine lines behind it.
    disk.write_file(&mark, &marked).unwrap();
    assert!(open_under(&disk, &new, None).is_err());
    disk.write_file(&log(), &[&forged, genuine.as_bytes()].concat()).unwrap();
    match open_under(&disk, &new, None) {
        Err(Error::Corrupted { location, .. }) => assert_eq!(location.index, Some(1)),
        other => panic!("{other:?}"),
    }
    // The chain that the new key's first line continues is in the file: they can leave it there.
    disk.write_file(&log(), text.replacen("ops 2", "ops 7", 1).as_bytes()).unwrap();
    assert!(open_under(&disk, &new, None).is_err());
    // Lines of the leaked key in place of later ones, and behind them.
    let longer = forge(&disk, &[1, 2, 3, 4, 5, 6]);
    disk.write_file(&mark, &marked).unwrap();
    let later = longer.split_inclusive(|byte| *byte == b'\n').next_back().unwrap();
    let (kept, _) = text.split_at(text.find("{\"n\":6,").unwrap());
    disk.write_file(&log(), &[kept.as_bytes(), later].concat()).unwrap();
    assert!(open_under(&disk, &new, None).is_err());
    disk.write_file(&log(), &[&whole, later].concat()).unwrap();
    drop(open_under(&disk, &new, None).unwrap());
    assert_eq!(bytes(&disk, &log()), whole, "it counts as a write that did not finish");
}

/// The attacker is faster than the new key. An anchor that they cannot replace holds the lines before it.
#[test]
fn what_the_leaked_key_forged_earlier_shows_by_the_anchor_alone() {
    let disk = with_lines(3);
    let anchor = check(&disk, None).unwrap().tail.at;
    open(&disk).unwrap().record(&event(4)).unwrap();
    forge(&disk, &[1, 7, 3, 4]);
    assert!(open(&disk).is_ok(), "this is what the anchor is for");
    assert!(matches!(open_under(&disk, &key(), Some(&anchor)), Err(Error::Corrupted { .. })));

    // It also holds under the new key.
    let (disk, new) = dealt_with();
    drop(open_under(&disk, &new, Some(&anchor)).unwrap());
    let other = AuditAnchor { chain: [7; 32], ..anchor };
    assert!(matches!(open_under(&disk, &new, Some(&other)), Err(Error::Corrupted { .. })));
}

#[test]
fn while_it_is_unknown_which_key_was_stored_nothing_is_taken_and_both_open() {
    let disk = with_lines(3);
    let sink = open(&disk).unwrap();
    let mut new = None;
    let failed = sink.rekey(&rekeyed(), |key| {
        new = Some(copy(key));
        Err(Error::Random)
    });
    assert!(matches!(failed, Err(Error::Random)));
    assert!(matches!(sink.record(&event(4)), Err(Error::Poisoned)));
    assert!(matches!(sink.rekey(&rekeyed(), |_| Ok(())), Err(Error::Poisoned)));
    drop(sink);
    let (old, new) = (disk.after_kill(), new.unwrap());
    assert_eq!(open_under(&disk, &new, None).unwrap().anchor().lines(), 4);
    assert_eq!(open(&old).unwrap().anchor().lines(), 3);
    assert!(open_under(&old, &new, None).is_err(), "one that opened it with the old key chose it");
}

/// The key is kept in a file beside the log. Wherever the power goes, it opens the log with all that was
/// recorded.
#[test]
fn what_was_recorded_survives_a_power_cut_while_the_key_is_replaced() {
    let kept = Path::new("/key");
    let stored = |disk: &SimFs| AuditKey::from_bytes(&fs::read(disk, kept, 32)?);
    let replace = |sink: &FileSink, disk: &SimFs| {
        sink.rekey(&rekeyed(), |key| fs::replace(disk, kept, key.expose()))
    };
    let prepared = || {
        let disk = with_lines(3);
        disk.write_file(kept, key().expose()).unwrap();
        disk.after_power_cut(Loss::Kept, 0)
    };
    let life = |disk: &SimFs, recorded: &mut u64| -> Result<()> {
        let sink = open(disk)?;
        replace(&sink, disk)?;
        for n in 4..=6 {
            sink.record(&event(n))?;
            *recorded = n;
        }
        drop(sink);
        replace(&open_under(disk, &stored(disk)?, None)?, disk)
    };
    let whole = prepared();
    life(&whole, &mut 0).unwrap();
    for at in 0..=whole.operations() {
        for fails in [false, true] {
            let disk = prepared();
            if fails {
                disk.fail_at(at, std::io::ErrorKind::Other)
            } else {
                disk.cut_at(at)
            }
            let mut recorded = 3;
            let _ = life(&disk, &mut recorded);
            let found = disk.power_cuts(0..4).map(|(_, disk)| disk);
            for disk in found.chain(fails.then(|| disk.after_kill())) {
                let sink = open_under(&disk, &stored(&disk).unwrap(), None)
                    .unwrap_or_else(|error| panic!("at {at}, {recorded} recorded: {error}"));
                assert!(sink.last_index() >= Some(recorded), "at {at}: {recorded} recorded");
                // It continues from there, also for what the next power cut leaves.
                replace(&sink, &disk).unwrap();
                sink.record(&event(9)).unwrap();
                let disk = disk.after_power_cut(Loss::Dropped, 0);
                let sink = open_under(&disk, &stored(&disk).unwrap(), None).unwrap();
                assert_eq!(sink.last_index(), Some(9));
            }
        }
    }
}
