//! A withdrawal does not wait for the audit file.

use std::io::ErrorKind;

use super::*;

#[test]
fn a_leaked_unlock_key_stops_working_although_the_audit_file_fails() {
    let base = SimFs::new();
    create(&base, Protector::unlock_key(&key(1))).unwrap().close().unwrap();
    let mut failed = 0;
    for n in 0..40 {
        let disk = base.after_kill();
        let replica = open(&disk).unwrap();
        let record = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
        disk.fail_at(n, ErrorKind::Other);
        let Err(error) = replica.propose("alice", Request::replace_unlock_key(record)) else {
            continue;
        };
        if !error.to_string().contains(AUDIT) {
            continue;
        }
        failed += 1;
        let _ = replica.maintain();
        assert_eq!(replica.keyring().status().deks.len(), 1, "{n}: {error}");
        let disk = disk.after_power_cut(Loss::Dropped, 0);
        assert!(matches!(keyring(&disk, &[key(1)]), Err(Error::WrongKey)), "{n}: {error}");
        let replica = open(&disk).unwrap();
        replica.maintain().unwrap();
        assert_eq!(replica.keyring().status().exposed(), [], "{n}: {error}");
    }
    assert_ne!(failed, 0);
}

#[test]
fn an_event_that_does_not_fit_takes_space_from_the_log() {
    let base = SimFs::new();
    create(&base, Protector::unlock_key(&key(1))).unwrap().close().unwrap();
    let attempt = |n, kind| {
        let disk = base.after_kill();
        // A small segment has nothing but the reserve.
        let (keyring, options) = (keyring(&disk, &[key(1)]), options().segment_size(1 << 20));
        let store = Store::open(at(&disk, "/log"), &keyring.unwrap(), options).unwrap();
        let replica = on(&disk, store).unwrap();
        disk.fail_at(n, kind);
        let added = add(&replica, "a").map_err(|error| error.to_string());
        let log = disk.paths().into_iter().filter(|path| path.starts_with("/log"));
        (added, log.filter_map(|path| disk.read_file(&path)).flatten().count())
    };
    let in_the_audit_file = |n| match attempt(n, ErrorKind::Other) {
        (Err(error), size) if error.contains(AUDIT) => Some((n, size)),
        _ => None,
    };
    let (n, before) = (0..40).find_map(in_the_audit_file).unwrap();
    let (added, after) = attempt(n, ErrorKind::StorageFull);
    assert_eq!(added, Ok(()));
    assert!(after < before, "{after} of {before} bytes");
}
