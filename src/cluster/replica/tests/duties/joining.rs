//! A manager that learns of the keys only from snapshots or a backup.

use super::*;
use crate::cluster::procedure::{Facts, next_step};
use crate::cluster::{KeyIntent, KeyRefusal, KeyStep};
use crate::keyring::Exposed;
use crate::store::StoreBackup;

fn first() -> Cluster {
    create(&SimFs::new(), Protector::unlock_key(&key(1))).unwrap().view()
}

fn then(state: &Cluster, next: impl FnOnce(&LockRecord) -> Result<LockRecord>) -> Cluster {
    after(state.clone(), Request::set_lock(next(state.lock_record().unwrap()).unwrap()))
}

fn joined_at(state: &Cluster) -> (Replica<Engine>, Store) {
    let (replica, store) = joined(state.lock_record().unwrap());
    replica.install(state.encode().expose()).unwrap();
    (replica, store)
}

fn pending_leak(old: &LockRecord) -> Result<LockRecord> {
    Ok(old.with_pending(&key(2))?.with_leak())
}

#[test]
fn it_knows_that_the_current_key_of_a_pending_leak_has_leaked() {
    let routine = then(&first(), |old| old.with_pending(&key(2)));
    for (state, is_leak) in [(then(&first(), pending_leak), true), (routine, false)] {
        let (late, store) = joined(state.lock_record().unwrap());
        assert!(late.keyring().status().slots.iter().map(|slot| slot.exposed).eq([is_leak, false]));
        late.install(state.encode().expose()).unwrap();
        let withdraw = Request::withdraw_unlock_key(record(&late).version());
        let refusal = late.check_request(&store, &withdraw).unwrap().err();
        assert_eq!(refusal, is_leak.then_some(KeyRefusal::KeepsLeakedKey));
    }
}

#[test]
fn it_replaces_what_a_leaked_key_opened_beside_a_second_pending_one() {
    let pending = then(&then(&first(), pending_leak), |old| old.with_pending(&key(3)));
    let (late, store) = joined(pending.lock_record().unwrap());
    late.keyring().attach("tls", b"key").unwrap();
    late.install(then(&pending, |old| old.with_key(&key(4))).encode().expose()).unwrap();
    late.upkeep(&store).unwrap();
    assert!(late.duties(&store).contains(&Duty::Replace(Exposed::Attachment("tls".to_owned()))));

    let (late, store) = joined_at(&pending);
    late.upkeep(&store).unwrap();
    assert!(late.keyring().status().exposed().contains(&Exposed::UnlockKey));
}

#[test]
fn it_saves_a_leak_once_and_follows_it_with_a_full_key_file() {
    let state = first();
    let (late, store) = joined_at(&state);
    while late.keyring().rotate_dek(Reason::Leaked).is_ok() {}
    late.install(then(&state, |old| Ok(old.with_key(&key(2))?.with_leak())).encode().expose())
        .unwrap();
    assert!(late.save_notes(&store, &mut Change::new()));
    late.upkeep(&store).unwrap();
    assert!(late.keyring().lock_record().is_for(&key(2)));
    assert!(!late.save_notes(&store, &mut Change::new()));
}

#[test]
fn it_repeats_a_change_that_a_snapshot_does_not_show() {
    let pending = then(&first(), |old| old.with_pending(&key(2)));
    let later = then(&then(&pending, LockRecord::renewed), LockRecord::renewed);
    for intent in [KeyIntent::confirm(&key(2)), KeyIntent::leak(&key(3))] {
        let (late, store) = joined(pending.lock_record().unwrap());
        for state in [&pending, &later] {
            late.install(state.encode().expose()).unwrap();
            assert!(matches!(late.next_step(&store, &intent), Ok(Ok(KeyStep::Propose(_)))));
        }
    }
}

#[test]
fn its_backup_says_that_a_leak_which_it_has_not_followed_opens_it() {
    let (state, dir) = (first(), tempfile::tempdir().unwrap());
    let (late, _store) = joined_at(&state);
    let (leaked, keys) = (then(&state, pending_leak), late.keyring().status());
    let info = Backup::replace(
        dir.path().join("backup"),
        &leaked,
        &me(),
        leaked.lock_record().unwrap(),
        &keys,
    );
    assert!(info.unwrap().exposed);
}

#[test]
fn a_restore_keeps_the_keys_only_if_they_opened_the_backup() {
    let [held, other] = [2, 3].map(|byte| then(&first(), |old| old.with_key(&key(byte))));
    let (_late, store) = joined_at(&held);
    store.backup("/backup").unwrap();
    let restores = |state: &Cluster, new| {
        let backup = StoreBackup::open_in(&*store.keyring().shared().fs(), Path::new("/backup"));
        let mut backup = backup.unwrap().unlock(&key(2)).unwrap();
        state.clone().replay_backup(&mut backup, None, |_, _| Ok(None), new).is_ok()
    };
    let used = key(2);
    assert!(restores(&held, None) && !restores(&other, None) && !restores(&other, Some(&used)));
}

#[test]
fn it_does_not_replace_a_first_lock_that_its_key_file_has_yet_to_follow() {
    let (me, held) = (me(), LockRecord::off(0));
    let facts = Facts {
        me: me.node_id(),
        held: &held,
        is_held_back: false,
        is_unsettled: true,
        must_stay_locked: false,
    };
    let step = next_step(&then(&first(), LockRecord::renewed), &facts, &KeyIntent::lock(&key(2)));
    assert_eq!(step.unwrap().err(), Some(KeyRefusal::AlreadyLocked));
}
