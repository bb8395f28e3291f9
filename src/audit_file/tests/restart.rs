//! Tests of restarting a corrupted or missing audit file.

use super::*;
use crate::fs::Fault;

fn restart(disk: &SimFs) -> (FileSink, Option<PathBuf>, AuditKey) {
    let mut new = None;
    let event = Event::new(Action::AuditRestarted, Time::from_seconds(951_782_400));
    let keep = |key: &AuditKey| {
        new = Some(AuditKey::from_bytes(key.expose())?);
        Ok(())
    };
    let fs = Arc::new(disk.clone());
    let (sink, aside) = FileSink::restart_on(fs, log(), &event, keep).unwrap();
    (sink, aside, new.unwrap())
}

#[test]
fn a_restart_is_the_first_event_and_keeps_every_file_before() {
    let disk = with_lines(3);
    let mut first = bytes(&disk, &log());
    first[400] ^= 1;
    disk.write_file(&log(), &first).unwrap();
    assert!(open(&disk).is_err());
    let (sink, aside, _) = restart(&disk);
    assert_eq!(aside, Some(earlier::name(&log(), 1)));
    assert_eq!((sink.anchor().lines(), sink.last_index()), (1, None));
    drop(sink);
    let (sink, aside, key) = restart(&disk);
    assert_eq!(aside, Some(earlier::name(&log(), 2)));
    sink.record(&event(4)).unwrap();
    drop(sink);
    assert_eq!(bytes(&disk, &earlier::name(&log(), 1)), first);
    let line: serde_json::Value =
        serde_json::from_slice(bytes(&disk, &log()).split(|byte| *byte == b'\n').next().unwrap())
            .unwrap();
    assert_eq!((&line["action"], &line["file"]), (&"audit.restart".into(), &3.into()));

    // What was put aside is evidence: it is bound as it was then.
    let verify = || FileSink::verify_on(&disk, &log(), &key, None);
    assert_eq!(verify().unwrap().lines, 2);
    first[400] ^= 1;
    disk.write_file(&earlier::name(&log(), 1), &first).unwrap();
    assert!(verify().is_err());
}

#[test]
fn a_file_that_is_missing_is_recreated() {
    let disk = with_lines(3);
    disk.remove(&log()).unwrap();
    assert!(matches!(open(&disk), Err(Error::Missing(_))));
    let create = FileSink::create_on(Arc::new(disk.clone()), log(), &key());
    assert!(matches!(create, Err(Error::Exists(_))));
    let (sink, aside, key) = restart(&disk);
    assert!(aside.is_none());
    drop(sink);
    assert_eq!(FileSink::verify_on(&disk, &log(), &key, None).unwrap().lines, 1);
}

/// The operator repeats the restart, wherever it was interrupted.
#[test]
fn a_restart_that_was_interrupted_can_be_repeated_and_loses_no_file() {
    let base = with_lines(3);
    let (before, calm) = (bytes(&base, &log()), base.after_kill());
    restart(&calm);
    let (operations, mut faults, mut disks) = (calm.operations(), 0, 0);
    for (n, fault) in Fault::at_each(0..=operations) {
        let (disk, mut stored) = (base.after_kill(), key());
        disk.inject(n, fault);
        let event = Event::new(Action::AuditRestarted, Time::from_seconds(1));
        let keep = |key: &AuditKey| AuditKey::from_bytes(key.expose()).map(|key| stored = key);
        let done = FileSink::restart_on(Arc::new(disk.clone()), log(), &event, keep).is_ok();
        for (loss, up) in disk.power_cuts(0..4).chain([("killed".to_owned(), disk.after_kill())]) {
            let what = format!("{fault:?} at {n}, {loss}");
            if !done {
                stored = restart(&up).2;
            }
            let up = up.after_power_cut(Loss::Dropped, 0);
            FileSink::verify_on(&up, &log(), &stored, None).expect(&what);
            assert!(up.paths().iter().any(|path| bytes(&up, path) == before), "{what}");
            disks += 1;
        }
        faults += 1;
    }
    println!("{operations} operations, {faults} faults, {disks} disks");
}

#[test]
fn the_history_has_the_lines_since_the_restart_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    FileSink::create(&path, &key()).unwrap().record(&event(1)).unwrap();
    let mut new = None;
    let keep = |key: &AuditKey| AuditKey::from_bytes(key.expose()).map(|key| new = Some(key));
    let sink = FileSink::restart(&path, &event(2), keep).unwrap().0.rotate_at(1);
    (3..=5).for_each(|n| sink.record(&event(n)).unwrap());

    let (_, lines) = FileSink::history(&path, &new.unwrap(), None).unwrap();
    let by = |line: &String| serde_json::from_str::<serde_json::Value>(line).unwrap()["by"].take();
    assert_eq!(lines.iter().map(by).collect::<Vec<_>>(), ["ops 2", "ops 3", "ops 4", "ops 5"]);
}

/// The line that binds a file which was set aside looks like one that binds the lines before it in the same file.
#[test]
fn a_restart_vouches_for_no_line_that_is_put_before_it() {
    let (disk, zeros) = (SimFs::new(), "0".repeat(64));
    let forged = format!(
        "{{\"n\":0,\"time\":\"2000-01-01T00:00:00Z\",\"action\":\"lock.change\",\"file\":2,\"applied\":[0,0],\
         \"sha256\":\"{zeros}\",\"chain\":\"{zeros}\"}}\n"
    );
    disk.write_file(&log(), forged.as_bytes()).unwrap();
    let (_, aside, key) = restart(&disk);
    disk.write_file(&log(), &[forged.as_bytes(), &bytes(&disk, &log())].concat()).unwrap();
    disk.remove(&aside.unwrap()).unwrap();
    assert!(FileSink::verify_on(&disk, &log(), &key, None).is_err());
}
