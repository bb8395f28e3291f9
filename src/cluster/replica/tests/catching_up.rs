//! Managers behind an engine whose key files know more, or less, than the cluster.

use super::*;
use crate::key::RecoveryKey;

fn manager(name: &str, record: &LockRecord) -> Replica<Engine> {
    let (me, protector) = (Identity::new("prod", name).unwrap(), Protector::lock_record(record));
    let keyring = Keyring::create(at(&SimFs::new(), "/keys"), &me, protector, &[]).unwrap();
    Replica::with_engine(&keyring, AUDIT, None, 0).unwrap()
}

fn record(manager: &Replica<Engine>) -> Arc<LockRecord> {
    Arc::clone(manager.view().lock_record().unwrap())
}

/// Applies a request on all managers. Their key files do not follow yet.
fn commit(managers: &[Replica<Engine>], index: &mut u64, request: Request) {
    *index += 1;
    let command = Command::new(Time::from_seconds(1), "alice", request).encode();
    for manager in managers {
        assert_eq!(manager.apply(*index, command.expose()).unwrap().result, Ok(()));
    }
}

/// The entry with the second key was lost, and the operator repeats the change before the cluster has adopted it.
#[test]
fn a_manager_lags_while_the_lock_record_reuses_a_lost_version() {
    let (managers, mut index) = ([manager("m1", &LockRecord::locked(1, &key(1)))], 0);
    settle(&managers, &mut index);
    let [manager] = &managers;
    let change = |byte| record(manager).with_key(&key(byte)).unwrap();
    let _ = manager.keyring().reconcile(&change(2)).unwrap();
    commit(&managers, &mut index, Request::replace_unlock_key(change(3)));
    let refused = manager.follow_lock().unwrap_err();
    assert!(matches!(refused, Error::Misuse(Misuse::ConflictingLockRecord { .. })), "{refused}");
    while let (Some(request), _) = manager.due(true).unwrap() {
        commit(&managers, &mut index, request);
    }
    assert_eq!(manager.view().lagging_nodes().len(), 1);

    commit(&managers, &mut index, Request::replace_unlock_key(change(4)));
    manager.follow_lock().unwrap();
    settle(&managers, &mut index);
    assert!(manager.view().lagging_nodes().is_empty());
}

/// The steps of the manual, for a manager that joins after a leak.
#[test]
fn a_manager_that_joined_after_a_leak_is_cleaned_in_the_documented_order() {
    let card = || RecoveryKey::generate().unwrap().card();
    let first = LockRecord::locked(1, &key(1)).with_recovery(&card()).unwrap();
    let (mut managers, mut index) = (vec![manager("m1", &first)], 0);
    let mut step = |managers: &[Replica<Engine>], request: Option<Request>| {
        if let Some(request) = request {
            commit(managers, &mut index, request);
        }
        managers.iter().for_each(|manager| drop(manager.follow_lock()));
        for manager in managers {
            manager.keyring().sweep().unwrap().finish_after(|| Ok(())).unwrap();
        }
        settle(managers, &mut index);
    };
    let change = |manager: &Replica<Engine>, byte| record(manager).with_key(&key(byte)).unwrap();
    step(&managers, None);
    step(&managers, Some(Request::replace_unlock_key(change(&managers[0], 2).with_leak())));
    step(&managers, Some(Request::replace_unlock_key(change(&managers[0], 3))));
    let late = manager("m2", &record(&managers[0]));
    late.install(managers[0].view().encode().expose()).unwrap();
    managers.push(late);
    step(&managers, None);
    assert!(managers[1].view().recovery_is_exposed());

    step(&managers, Some(set_recovery(&managers[0].view(), None)));
    let _ = managers[1].keyring().rotate_dek(Reason::Leaked).unwrap();
    step(&managers, None);
    step(&managers, Some(Request::replace_unlock_key(change(&managers[0], 4))));
    step(&managers, None);
    step(&managers, Some(set_recovery(&managers[0].view(), Some(&card()))));
    let view = managers[0].view();
    assert!(view.lagging_nodes().is_empty() && !view.recovery_is_exposed());
    assert!(view.payload_keys().iter().all(|key| !key.exposed));
}
