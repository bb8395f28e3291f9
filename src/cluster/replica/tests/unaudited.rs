//! Revocations and leaks while the audit file fails.

use super::*;
use crate::cluster::Duty;
use crate::fs::RealFs;

fn leak(cluster: &Cluster) -> Request {
    let record = cluster.lock_record().unwrap().with_key(&key(2)).unwrap();
    Request::replace_unlock_key(record.with_leak())
}

#[test]
fn an_audit_file_that_does_not_open_blocks_neither_a_revocation_nor_a_leak() {
    for restarts in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let [keys, log, audit] = ["keys", "log", "audit.log"].map(|name| dir.path().join(name));
        let keyring = Keyring::create(&keys, &me(), Protector::unlock_key(&key(1)), &[]).unwrap();
        let replica = Replica::open(Store::create(&log, &keyring, options()).unwrap(), &audit);
        let replica = replica.unwrap();
        add(&replica, "a").unwrap();
        let checked = replica.view().applied();
        replica.close().unwrap();
        drop(keyring);
        let store =
            |byte| Store::open(&log, &Keyring::unlock(&keys, &me(), &key(byte))?, options());
        let whole = std::fs::read(&audit).unwrap();
        crate::fs::replace(&RealFs, &audit, b"junk\n").unwrap();
        Replica::open(store(1).unwrap(), &audit).unwrap_err();
        let (_, anchor) = Replica::audit_key(&store(1).unwrap()).unwrap();

        let (replica, failed) =
            Replica::open_to_withdraw(store(1).unwrap(), &audit, false).unwrap();
        assert!(failed.is_some());
        assert!(matches!(add(&replica, "b"), Err(Error::Poisoned)));
        for request in [Request::remove_secret(secret("a")), leak(&replica.view())] {
            replica.propose("alice", request).unwrap().result.unwrap();
        }
        replica.maintain().unwrap();
        assert_eq!(Replica::audit_key(replica.store()).unwrap().1, anchor);
        assert_eq!(replica.duties(replica.store()).first(), Some(&Duty::RepairAudit));
        drop(replica);
        assert!(matches!(store(1), Err(Error::WrongKey)));

        let replica = if restarts {
            Replica::restart_audit(store(2).unwrap(), &audit, "alice").unwrap().0
        } else {
            crate::fs::replace(&RealFs, &audit, &whole).unwrap();
            Replica::open(store(2).unwrap(), &audit).unwrap()
        };
        assert!(names(&replica.view()).is_empty());
        // The log may have been an older copy, whose next indices the nodes have seen.
        assert_eq!(replica.view().lost_after(), Some(checked));
        let text = std::fs::read_to_string(&audit).unwrap();
        let counts = ["secret.remove", "lock.change"].map(|action| text.matches(action).count());
        // A new file cannot repeat the first lock, which is in the snapshot.
        assert_eq!(counts, [1, 2 - usize::from(restarts)], "{text}");
    }
}

#[test]
fn an_audit_file_that_cannot_be_written_still_refuses_an_older_log() {
    let dir = tempfile::tempdir().unwrap();
    let [keys, log, audit] = ["keys", "log", "audit.log"].map(|name| dir.path().join(name));
    let keyring = Keyring::create(&keys, &me(), Protector::none(), &[]).unwrap();
    let replica = Replica::open(Store::create(&log, &keyring, options()).unwrap(), &audit).unwrap();
    let mut later = replica.view();
    let lost = Command::new(Time::now(), "", Request::remove_secret(secret("a")));
    replica.audit().record_applied(&later.apply(later.applied() + 1, lost).events).unwrap();
    drop(replica);
    // Opening replaces the end mark through this name.
    std::fs::create_dir(dir.path().join("audit.log.end.tmp")).unwrap();
    let store = Store::open(&log, &keyring, options()).unwrap();
    let opened = Replica::open_to_withdraw(store, &audit, false);
    assert!(matches!(opened, Err(Error::RolledBack { what: "log", .. })), "{opened:?}");
}

#[test]
fn a_revocation_follows_an_event_that_could_not_be_written() {
    let base = SimFs::new();
    create(&base, Protector::none()).unwrap().close().unwrap();
    let fails = |n| {
        let disk = base.after_kill();
        let replica = open(&disk).unwrap();
        disk.fail_at(n, std::io::ErrorKind::Other);
        let error = add(&replica, "a").err()?;
        error.to_string().contains(AUDIT).then_some((disk, replica))
    };
    let (disk, replica) = (0..40).find_map(fails).unwrap();
    replica.propose("alice", Request::remove_secret(secret("a"))).unwrap().result.unwrap();
    let disk = disk.after_power_cut(Loss::Dropped, 0);
    assert!(names(&open(&disk).unwrap().view()).is_empty());
    let actions = lines(&disk).into_iter().map(|(action, _)| action);
    let actions: Vec<_> = actions.filter(|action| action.starts_with("secret.")).collect();
    assert_eq!(actions, ["secret.create", "secret.remove"]);
}

#[test]
fn behind_an_engine_the_key_file_follows_a_leak_that_could_not_be_applied() {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::unlock_key(&key(1)), &[]);
    let managers = [Replica::with_engine(&keyring.unwrap(), AUDIT, None, 0).unwrap()];
    let mut index = 0;
    settle(&managers, &mut index);
    let [replica] = &managers;
    let requests = [Request::remove_secret(secret("a")), leak(&replica.view())];
    let [first, second] = requests.map(|request| Command::new(Time::now(), "", request).encode());
    disk.fail_at(0, std::io::ErrorKind::Other);
    let entries = [first.expose(), &[], second.expose()];
    replica.apply_committed((index + 1..).zip(entries), drop).unwrap_err();
    assert_eq!(replica.view().applied(), index + 1);
    let disk = disk.after_power_cut(Loss::Dropped, 0);
    assert!(matches!(self::keyring(&disk, &[key(1)]), Err(Error::WrongKey)));
    self::keyring(&disk, &[key(2)]).unwrap();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test's own files")]
fn an_audit_file_that_is_rotated_under_a_replica_is_a_duty() {
    for name in ["audit.log", "audit.log.end"] {
        let dir = tempfile::tempdir().unwrap();
        let [keys, log, audit, file, aside] =
            ["keys", "log", "audit.log", name, "aside"].map(|it| dir.path().join(it));
        let keyring = Keyring::create(keys, &me(), Protector::unlock_key(&key(1)), &[]).unwrap();
        let replica =
            Replica::open(Store::create(log, &keyring, options()).unwrap(), audit).unwrap();
        let is_due = || replica.duties(replica.store()).first() == Some(&Duty::RestoreAudit);
        add(&replica, "a").unwrap();
        assert!(!is_due());
        std::fs::rename(&file, &aside).unwrap();
        assert!(is_due());
        std::fs::File::create(&file).unwrap();
        assert!(is_due());
        std::fs::rename(&aside, &file).unwrap();
        assert!(!is_due());
        // As logrotate's `copytruncate` does.
        std::fs::File::create(&file).unwrap();
        assert!(is_due());
    }
}
