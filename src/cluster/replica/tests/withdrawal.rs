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
