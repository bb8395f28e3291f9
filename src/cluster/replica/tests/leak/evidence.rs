//! Evidence that only the audit file has, or only the state.

use super::*;
use crate::cluster::KeyReport;
use crate::key::RecoveryKey;

fn commit(replica: &Replica, request: Request) {
    replica.propose("", request).unwrap().result.unwrap();
}

fn unseen(found: &[LeakFinding]) -> usize {
    found.iter().filter(|found| matches!(found, LeakFinding::Unseen(_))).count()
}

#[test]
fn removed_nodes_and_secrets_still_count() {
    let (_, replica) = locked();
    let node = assign(&replica);
    let second = replica.view().payload_key().unwrap().add_version(&secret("a"), 2, b"2", true);
    commit(&replica, second.unwrap());
    commit(&replica, Request::remove_task(TaskId::new("t1").unwrap()));
    commit(&replica, Request::remove_node(node.clone()));
    commit(&replica, Request::remove_service(ServiceId::new("v1").unwrap()));
    commit(&replica, Request::remove_secret(secret("a")));
    let lists = |leak, version| {
        let listed = LeakFinding::Secret { id: secret("a"), name: "a".to_owned(), version };
        replica.assess_leak(&leak, Time::now()).unwrap().contains(&listed)
    };
    assert!(lists(Leak::Node(node), 1) && lists(Leak::UnlockKey, 2));
}

#[test]
fn the_old_key_counts_while_another_manager_lags() {
    let ((_, replica), other) = (locked(), NodeId::new("m2").unwrap());
    commit(&replica, Request::put_node(other.clone(), Labels::new(), None));
    commit(&replica, Request::report_keys(other, KeyReport::from(&replica.keyring().status())));
    let before = Time::now();
    assert_eq!(unseen(&replica.assess_leak(&Leak::UnlockKey, before).unwrap()), 1);
    propose(&replica, declare).unwrap();
    assert!(covers(&replica.assess_leak(&Leak::UnlockKey, before).unwrap(), Time::now()));
}

#[test]
fn a_removal_of_the_lock_counts_before_the_audit_file_has_it() {
    let (_, replica) = locked();
    let off = replica.keyring().lock_record().turned_off().unwrap();
    let state = after(replica.view(), Request::set_lock(off));
    let found =
        Replica::assess_leak_in(replica.store(), &state, AUDIT, &Leak::Disk, Time::now()).unwrap();
    assert_eq!((secrets(&found), unseen(&found)), (["a"].into(), 1));
    assert!(found.contains(&LeakFinding::Lock));
}

#[test]
fn a_key_file_that_lags_is_not_recorded_as_having_followed() {
    let (disk, replica) = locked();
    let record = declare(&replica.keyring().lock_record()).unwrap();
    replica.note_lag(&record);
    replica.note_followed(&record).unwrap();
    assert_eq!(lines(&disk).last().unwrap().0, "lock.behind");
}

#[test]
fn a_plan_has_the_steps_that_are_left() {
    let (_, replica) = locked();
    let before = Time::now();
    let plans = |leak, at, step| replica.assess_leak(&leak, at).unwrap().contains(&step);
    propose(&replica, declare).unwrap();
    assert!(plans(Leak::UnlockKey, before, LeakFinding::ReplacePayloadKey));
    replica.maintain().unwrap();
    assert!(plans(Leak::UnlockKey, before, LeakFinding::RotateUnlockKey));
    for _ in 0..2 {
        propose(&replica, |old| old.with_recovery(&RecoveryKey::generate()?.card())).unwrap();
    }
    for leak in [Leak::RecoveryKey, Leak::UnlockKey] {
        assert!(plans(leak.clone(), Time::now(), LeakFinding::DeclareLeak));
        assert!(!plans(leak, Time::now(), LeakFinding::ReplaceRecoveryKey));
    }
}

#[test]
fn a_recovery_key_counts_until_the_leak_that_removes_it() {
    let (_, replica) = locked();
    let enroll =
        || propose(&replica, |old| old.with_recovery(&RecoveryKey::generate()?.card())).unwrap();
    enroll();
    let during = Time::now();
    replica.change_keys("alice", &crate::cluster::KeyIntent::leak(&key(2))).unwrap().unwrap();
    let after = Time::now();
    for has_successor in [false, true] {
        if has_successor {
            enroll();
        }
        let found = replica.assess_leak(&Leak::RecoveryKey, during).unwrap();
        assert!(
            covers(&found, during) && !covers(&found, after) && secrets(&found) == ["a"].into()
        );
        assert!(
            !found.contains(&LeakFinding::DeclareLeak)
                && !found.contains(&LeakFinding::ReplaceRecoveryKey)
        );
        assert!(replica.assess_leak(&Leak::RecoveryKey, after).is_err());
    }
}

#[test]
fn a_recovery_key_that_a_leak_has_left_is_still_to_be_removed() {
    let (_, replica) = locked();
    propose(&replica, |old| old.with_recovery(&RecoveryKey::generate()?.card())).unwrap();
    let before = Time::now();
    propose(&replica, declare).unwrap();
    assert!(
        replica
            .assess_leak(&Leak::UnlockKey, before)
            .unwrap()
            .contains(&LeakFinding::ReplaceRecoveryKey)
    );
    assert!(covers(&replica.assess_leak(&Leak::RecoveryKey, before).unwrap(), Time::now()));
}
