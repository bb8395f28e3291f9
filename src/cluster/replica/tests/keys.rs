//! Changes of the unlock key, and leaks.

use nodeseal_testkit::sample::extent;

use super::*;

/// Lock, change of the key with a confirmation, and no lock again: the key file follows, and at the end of
/// each step nothing exposed is left.
#[test]
fn the_keys_follow_the_cluster() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::none()).unwrap();
    add(&replica, "a").unwrap();
    let lock = |record: LockRecord| {
        let request = Request::SetLock { record: Arc::new(record), rotation: false };
        replica.propose("alice", request).unwrap().result.unwrap();
        replica.maintain().unwrap();
    };
    let record = |replica: &Replica| Arc::clone(replica.view().lock_record().unwrap());
    lock(LockRecord::locked(1, &key(1)));
    assert_eq!(replica.keyring().status().protection, Protection::Locked);
    // The first payload key was stored in a log that anyone could read.
    let keys = replica.view().payload_keys();
    assert_eq!((keys.len(), keys[0].version, keys[0].exposed), (1, 2, false));
    // The record itself is in what was sealed before.
    assert_eq!(replica.view().unlock_key_task(), Some(UnlockKeyTask::Change));
    lock(record(&replica).with_pending(&key(2)).unwrap());
    assert_eq!(replica.view().unlock_key_task(), Some(UnlockKeyTask::Confirm));
    let confirm = replica.view().confirm_unlock_key(&key(2)).unwrap();
    replica.propose("alice", confirm).unwrap().result.unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.view().unlock_key_task(), None);
    assert_eq!(replica.keyring().status().exposed(), []);
    let next = record(&replica).turned_off().unwrap();
    drop(replica);
    assert!(matches!(keyring(&disk, &[key(1)]), Err(Error::WrongKey)));
    let replica = open(&disk).unwrap();
    let request = Request::SetLock { record: Arc::new(next), rotation: false };
    replica.propose("alice", request).unwrap().result.unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.keyring().status().protection, Protection::Clear);
}

/// Power fails at any point during or after the first lock. In the end, keys that were stored in a readable log are
/// replaced or reported as due.
#[test]
fn no_power_cut_hides_that_the_first_lock_was_in_an_open_log() {
    for cut in (0..).step_by(extent(17, 3)) {
        let disk = SimFs::new();
        let replica = create(&disk, Protector::none()).unwrap();
        add(&replica, "a").unwrap();
        disk.cut_at(cut);
        let request = Request::set_lock(LockRecord::locked(1, &key(1)));
        let locked = replica.propose("alice", request).and_then(|_| replica.maintain());
        drop(replica);
        for (loss, up) in disk.power_cuts([cut]) {
            let replica = open(&up).unwrap();
            let view = replica.view();
            if !view.lock_record().is_some_and(|record| record.is_locked()) {
                assert!(locked.is_err());
                continue;
            }
            replica.maintain().unwrap();
            let (view, what) = (replica.view(), format!("{cut}, {loss}"));
            assert_eq!(replica.keyring().status().protection, Protection::Locked, "{what}");
            assert_eq!(view.unlock_key_task(), Some(UnlockKeyTask::Change), "{what}");
            assert!(view.payload_keys().iter().all(|key| key.version > 1 && !key.exposed));
        }
        if locked.is_ok() {
            break;
        }
    }
}

/// This happens after an operator accepts the loss of the log's tail.
#[test]
fn a_cluster_behind_its_key_file_takes_up_the_lock_record() {
    for leaked in [false, true] {
        let disk = SimFs::new();
        let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
        let next = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap();
        let next = if leaked { next.with_leak() } else { next };
        let _ = replica.keyring().reconcile(&next).unwrap();
        drop(replica);

        let replica = open(&disk).unwrap();
        let record = Arc::clone(replica.view().lock_record().unwrap());
        assert!(record.is_for(&key(2)) && record.version() >= next.version());
        let third = key(3);
        let request =
            Request::SetLock { record: Arc::new(record.with_key(&third).unwrap()), rotation: true };
        replica.propose("alice", request).unwrap().result.unwrap();
        replica.maintain().unwrap();
        assert_eq!(replica.keyring().status().exposed(), []);
        drop(replica);
        assert!(matches!(keyring(&disk, &[key(2)]), Err(Error::WrongKey)));
        let store = Store::open(at(&disk, "/log"), &keyring(&disk, &[third]).unwrap(), options());
        on(&disk, store.unwrap()).unwrap();
    }
}

/// The key file cannot follow while a store is closed, and still opens with the old key.
#[test]
fn a_backup_does_not_open_with_a_key_that_leaked() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    drop(Store::create(at(&disk, "/other"), replica.keyring(), Options::new("other")).unwrap());
    let record = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
    let request = Request::SetLock { record: Arc::new(record), rotation: true };
    let behind = replica.propose("alice", request).unwrap_err();
    assert!(matches!(behind, Error::Misuse(Misuse::Unfenced(_))), "{behind}");
    assert!(replica.keyring().lock_record().is_for(&key(1)));

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    replica.backup(&path).unwrap();
    let unlock = |byte| Backup::open(&path).unwrap().unlock(&key(byte));
    assert!(matches!(unlock(1), Err(Error::WrongKey)));
    unlock(2).unwrap();
}

#[test]
fn a_leak_is_handled_although_no_payload_key_can_be_added() {
    let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    let propose = |request| replica.propose("alice", request).unwrap().result;
    for n in 0.. {
        add(&replica, &format!("s{n}")).unwrap();
        if propose(replica.view().new_payload_key(false).unwrap()).is_err() {
            break;
        }
    }
    let record = replica.view().lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
    propose(Request::set_lock(record)).unwrap();
    replica.maintain().unwrap();
    assert_eq!(replica.view().under_exposed_key(), []);
}

/// Each change of the unlock key that is cut short leaves a DEK.
#[test]
fn a_full_key_file_makes_room_to_follow() {
    let disk = SimFs::new();
    let replica = create(&disk, Protector::unlock_key(&key(1))).unwrap();
    add(&replica, "a").unwrap();
    let fill = |keyring: &Keyring| while keyring.rotate_dek(Reason::Leaked).is_ok() {};
    let leaked = |replica: &Replica, new: &UnlockKey| {
        let record = replica.view().lock_record().unwrap().with_key(new).unwrap().with_leak();
        replica.propose("alice", Request::replace_unlock_key(record))
    };
    fill(replica.keyring());
    leaked(&replica, &key(2)).unwrap().result.unwrap();
    assert_eq!(replica.keyring().status().deks.len(), 2);
    drop(replica);
    let keyring = keyring(&disk, &[key(2)]).unwrap();
    fill(&keyring);
    drop(keyring);
    assert_eq!(names(&open(&disk).unwrap().view()), ["a"]);
}

#[test]
fn a_leak_that_is_applied_beside_maintenance_is_not_declared_again() {
    let replica = create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap();
    let view = replica.view();
    let leak = view.lock_record().unwrap().with_key(&key(2)).unwrap().with_leak();
    replica.propose("alice", Request::replace_unlock_key(leak)).unwrap().result.unwrap();
    assert!(replica.to_join(&view).unwrap().is_none());
}

#[test]
#[cfg(feature = "upgrade")]
fn an_earlier_releases_outdated_resealing_replaces_no_payload() {
    let replica = create(&SimFs::new(), Protector::none()).unwrap();
    add(&replica, "a").unwrap();
    let mut state = after(replica.view(), replica.view().new_payload_key(false).unwrap());
    let other =
        state.payload_key().unwrap().create_secret(NewSecret::new(secret("a"), "a"), b"other");
    let Request::CreateSecret { payload, .. } = other.unwrap() else { panic!("another request") };
    let outdated = crate::cluster::Adopted::Reseal(vec![((secret("a"), 1), 0, payload)]);
    state.adopt((state.applied() + 1, Time::now(), String::new()), Ok(outdated)).result.unwrap();
    assert_eq!(state.payload_keys().len(), 2, "the first key still has its payload");
}
