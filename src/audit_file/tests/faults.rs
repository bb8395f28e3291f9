//! Every fault at every file operation of a rotation.
//!
//! The oracle is the list of events for which `record` returned `Ok`. The search is small enough to always run in full.

use std::collections::BTreeSet;

use super::*;
use crate::fs::Fault;
use crate::length::wide;

/// Opens the file so that every event rotates it.
fn rotating(disk: &SimFs) -> Result<FileSink> {
    Ok(open(disk)?.rotate_at(1))
}

/// Returns the events in all files, read without the library. An interrupted rotation can leave a copy of some.
fn stored(disk: &SimFs) -> BTreeSet<u64> {
    let paths = (1..10).map(|n| with_suffix(&log(), &format!(".{n}"))).chain([log()]);
    let text: Vec<u8> = paths.filter_map(|path| disk.read_file(&path)).flatten().collect();
    let lines = serde_json::Deserializer::from_slice(&text).into_iter::<serde_json::Value>();
    lines.map(|line| line.unwrap()["index"].as_u64().unwrap()).collect()
}

/// Checks that the next process can rotate, and that even after a power cut one chain has each event once.
fn check_next(disk: &SimFs, acknowledged: &BTreeSet<u64>, what: &str) -> Result<()> {
    const NEXT: u64 = 100;
    rotating(disk)?.record(&event(NEXT))?;
    let disk = disk.after_power_cut(Loss::Dropped, 0);
    let found = stored(&disk);
    assert!(found.is_superset(acknowledged) && found.contains(&NEXT), "{what}: {found:?}");
    let whole = Verified { lines: wide(found.len()), unfinished: 0, deleted: 0 };
    assert_eq!(FileSink::verify_on(&disk, &log(), &key(), None)?, whole, "{what}");
    Ok(())
}

#[test]
fn no_fault_in_a_rotation_loses_an_acknowledged_event() {
    let mut base = with_lines(2);
    // The first rotation, and one that follows another.
    for number in [3, 4] {
        let calm = base.after_kill();
        rotating(&calm).unwrap().record(&event(number)).unwrap();
        assert!(calm.read_file(&earlier::name(&log(), number - 2)).is_some());
        let (operations, mut faults, mut disks) = (calm.operations(), 0, 0);
        for (n, fault) in Fault::at_each(0..=operations) {
            let disk = base.after_kill();
            disk.inject(n, fault);
            let mut acknowledged: BTreeSet<u64> = (1..number).collect();
            if let Ok(sink) = rotating(&disk) {
                // A daemon continues after an error.
                acknowledged
                    .extend((number..number + 2).filter(|at| sink.record(&event(*at)).is_ok()));
            }
            for (loss, up) in disk.power_cuts([n]).chain([("killed".to_owned(), disk.after_kill())])
            {
                let what = format!("event {number}: {fault:?} at {n}, {loss}");
                check_next(&up, &acknowledged, &what).expect(&what);
                disks += 1;
            }
            faults += 1;
        }
        println!("event {number}: {operations} operations, {faults} faults, {disks} disks");
        base = calm;
    }
}

#[test]
fn a_batch_that_fails_reports_the_cause() {
    let events = [event(1), event(2)];
    let mut failures = 0;
    for n in 0..10 {
        let disk = SimFs::new();
        let sink = create(&disk);
        disk.fail_at(n, std::io::ErrorKind::Other);
        if let Some(first) = sink.record_each(&events).into_iter().find_map(Result::err) {
            assert!(matches!(first, Error::Io { .. }), "{n}: {first:?}");
            failures += 1;
        }
    }
    assert!(failures > 0);
}

/// On ext4, a block whose first write failed reads as zeros after the next mount, even if it is rewritten.
#[test]
fn a_line_whose_sync_failed_is_moved_to_a_new_file() {
    let disk = with_lines(2);
    let sink = open(&disk).unwrap();
    disk.fail_at(1, std::io::ErrorKind::Other);
    sink.record(&event(3)).unwrap_err();
    drop(sink);
    let before = disk.id_of(&log()).unwrap();
    drop(open(&disk).unwrap());
    assert_ne!(disk.id_of(&log()).unwrap(), before);
    assert_eq!(stored(&disk.after_power_cut(Loss::Dropped, 0)), [1, 2, 3].into());
}

#[test]
fn nothing_is_recorded_behind_a_failed_sync_on_a_full_disk() {
    let base = with_lines(2);
    let sink = open(&base).unwrap();
    base.fail_at(1, std::io::ErrorKind::Other);
    sink.record_all(&Vec::from_iter((3..20).map(event))).unwrap_err();
    drop(sink);
    let mut in_place = 0;
    for n in 0..40 {
        let disk = base.after_kill();
        let file = disk.id_of(&log()).unwrap();
        disk.fail_at(n, std::io::ErrorKind::StorageFull);
        let Ok(sink) = open(&disk) else { continue };
        if sink.record(&event(50)).is_ok() {
            in_place += u32::from(disk.id_of(&log()).is_ok_and(|now| now == file));
            let (up, what) = (disk.after_power_cut(Loss::Dropped, 0), format!("full at {n}"));
            check_next(&up, &[1, 2, 50].into(), &what).expect(&what);
        }
    }
    assert_ne!(in_place, 0);
}

/// Returns a disk with `marked` lines, and one more that the end mark does not cover.
fn with_unmarked_line(marked: u64) -> SimFs {
    let (disk, mark) = (with_lines(marked), end_mark::path(&log()));
    let before = bytes(&disk, &mark);
    open(&disk).unwrap().record(&event(marked + 1)).unwrap();
    disk.write_file(&mark, &before).unwrap();
    disk
}

/// Returns `true` if the file would not open without the lines from `line` on.
fn is_marked(disk: &SimFs, line: u64) -> bool {
    let (disk, text) = (disk.after_kill(), bytes(disk, &log()));
    let lines = text.split_inclusive(|byte| *byte == b'\n').zip(1..line);
    disk.write_file(&log(), &lines.flat_map(|(line, _)| line.to_vec()).collect::<Vec<_>>())
        .unwrap();
    open(&disk).is_err()
}

/// Without space for a copy, lines after the mark are rewritten in place, unless the file's name is new too.
#[test]
fn a_full_disk_keeps_only_a_new_file_from_opening() {
    for (size, opens) in [(u64::MAX, true), (1, false)] {
        let (base, mark) = (with_lines(2), end_mark::path(&log()));
        let before = bytes(&base, &mark);
        open(&base).unwrap().rotate_at(size).record(&event(3)).unwrap();
        base.write_file(&mark, &before).unwrap();
        let in_place = (0..40).any(|n| {
            let disk = base.after_kill();
            let file = disk.id_of(&log()).unwrap();
            disk.fail_at(n, std::io::ErrorKind::StorageFull);
            open(&disk).is_ok() && disk.id_of(&log()).is_ok_and(|now| now == file)
        });
        assert_eq!(in_place, opens);
    }
}

#[test]
fn the_end_mark_survives_a_power_cut_while_it_is_rewritten_on_a_full_disk() {
    let mark = end_mark::path(&log());
    let mut in_place = 0;
    // Only one sector has the last mark: the first after an odd number of lines.
    for (lines, full) in [2, 3].into_iter().flat_map(|lines| (0..40).map(move |n| (lines, n))) {
        let base = with_unmarked_line(lines).after_power_cut(Loss::Kept, 0);
        let calm = base.after_kill();
        let file = calm.id_of(&mark).unwrap();
        calm.fail_at(full, std::io::ErrorKind::StorageFull);
        if open(&calm).is_err() || calm.id_of(&mark).ok() != Some(file) {
            continue;
        }
        in_place += 1;
        for cut in full + 1..=calm.operations() {
            let disk = base.after_kill();
            disk.fail_at(full, std::io::ErrorKind::StorageFull);
            disk.cut_at(cut);
            let _ = open(&disk);
            for (loss, up) in disk.power_cuts([cut]) {
                let what = format!("{lines} lines, full at {full}, cut at {cut}, {loss}");
                assert!(is_marked(&up, lines), "{what}");
                check_next(&up, &(1..=lines).collect(), &what).expect(&what);
            }
        }
    }
    assert_ne!(in_place, 0);
}

#[test]
fn opening_marks_the_last_line_in_place_only_on_a_full_disk() {
    let (base, mark) = (with_unmarked_line(2), end_mark::path(&log()));
    assert!(!is_marked(&base, 3));
    for fault in [Fault::Full, Fault::Broken, Fault::NoDescriptors] {
        let mut in_place = false;
        for n in 0..40 {
            let disk = base.after_kill();
            let file = disk.id_of(&mark).unwrap();
            disk.inject(n, fault);
            if open(&disk).is_ok() {
                assert!(is_marked(&disk.after_power_cut(Loss::Dropped, 0), 3), "{fault:?} at {n}");
                in_place |= disk.id_of(&mark).is_ok_and(|now| now == file);
            }
        }
        assert_eq!(in_place, matches!(fault, Fault::Full), "{fault:?}");
    }
}

#[test]
fn events_that_do_not_fit_are_taken_back() {
    let disk = with_lines(2);
    let sink = open(&disk).unwrap();
    disk.inject(0, Fault::ShortWrite);
    sink.record_all(&[3, 4, 5, 6].map(event)).unwrap_err();
    assert_eq!(stored(&disk), [1, 2].into());
    sink.record(&event(7)).unwrap();
    assert_eq!(stored(&disk.after_power_cut(Loss::Dropped, 0)), [1, 2, 7].into());
}
