//! Readers, new unlock keys, leaks and restores.

use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Waker};
use std::thread;

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use nodeseal::{Costs, Passphrase, RecoveryKey};

use super::super::slots::Token;
use super::*;

const WITHIN: Duration = Duration::from_secs(600);

fn put(keys: &SharedKeys<Memory>) -> nodeseal::Result<()> {
    block_on(keys.put("secrets", "0", b"0"))
}

#[test]
fn readers_on_one_handle_all_follow_a_rotation_and_a_restore() {
    let (db, keys) = filled();
    let (reader, before) = (start(&db, options(1).max_age(NEVER)), backup(&db));
    let read =
        |id| assert_eq!(ok(owner(&reader, id).get("secrets", id)).unwrap().expose(), id.as_bytes());
    retire(&keys);
    ok(keys.destroy(&[NOW]));
    thread::scope(|scope| ROWS.iter().for_each(|id| drop(scope.spawn(|| read(id)))));
    *db.rows() = before;
    thread::scope(|scope| ROWS.iter().for_each(|id| drop(scope.spawn(|| read(id)))));
}

#[test]
fn a_reader_hears_of_a_disabled_dek_once_its_keys_are_old() {
    let (db, keys) = filled();
    let age = Duration::from_millis(20);
    let (reader, old) = (start(&db, options(1).max_age(age)), row(&db, "secrets", "0"));
    retire(&keys);
    thread::sleep(age);
    refused!(block_on(reader.open("secrets", "0", &old)), DataKeys(Disabled(_)));
}

#[test]
fn the_unlock_key_changes_under_running_nodes() {
    let (db, keys) = filled();
    let (told, missed) = (start(&db, options(1)), start(&db, options(1)));
    ok(keys.change(KeyChange::AddUnlockKey(&key(2))));
    assert_eq!(ok(keys.duties()), [DatabaseDuty::KeepUnlockKey]);
    let before = backup(&db);
    put(&missed).unwrap();
    told.accept(key(2));
    ok(keys.change(KeyChange::KeepUnlockKey(&key(2))));
    put(&told).unwrap();
    refused!(put(&missed), DataKeys(NewUnlockKey));
    refused!(block_on(missed.get("secrets", "1")), DataKeys(NewUnlockKey));
    missed.accept(key(2));
    put(&missed).unwrap();

    assert_eq!(ok(keys.maintain()).replaced, 8);
    assert_eq!(opened(&db, &before, 1), 0);
    assert_whole(&db, 2);
}

#[test]
fn a_leak_has_duties_until_no_earlier_copy_opens_a_row() {
    let (db, keys) = filled();
    ok(keys.change(KeyChange::SetRecovery(&RecoveryKey::generate().unwrap().card())));
    let before = backup(&db);
    ok(keys.change(KeyChange::Leaked(&key(2))));
    refused!(put(&keys.tenant("acme")), DataKeys(TenantExposed));
    let duties = ok(keys.maintain()).duties;
    let [DatabaseDuty::ReplaceSlot(slot), DatabaseDuty::Maintain] = &duties[..] else { panic!() };
    ok(keys.tenant("acme").change(KeyChange::Rotate));
    // The recovery key opens this copy.
    let between = backup(&db);

    let keys = start(&db, options(2));
    ok(keys.change(KeyChange::RemoveSlot(slot)));
    assert!(matches!(ok(keys.maintain()).duties[..], [DatabaseDuty::Destroy(_)]));
    assert_eq!((opened(&db, &before, 1), opened(&db, &between, 2)), (0, 0));
    assert_eq!((ok(keys.destroy(&[NOW])), ok(keys.duties())), (4, Vec::new()));
    assert_whole(&db, 2);
}

#[test]
fn nothing_is_sealed_for_a_dropped_key_until_the_operator_decides() {
    let (two, three) = (key(2), key(3));
    let routine = [KeyChange::AddUnlockKey(&three), KeyChange::KeepUnlockKey(&three)];
    let leaks = [KeyChange::Leaked(&two), KeyChange::Leaked(&three)];
    for (changes, repeated) in
        [(routine, &routine[..]), (leaks, &leaks[1..]), (routine, &[]), (leaks, &[])]
    {
        let (db, keys) = filled();
        let before = backup(&db);
        changes.into_iter().for_each(|change| ok(keys.change(change)));
        let later = start(&db, options(3).max_age(NEVER));
        *db.rows() = before.clone();
        for node in [&keys, &later] {
            refused!(put(node), DataKeys(Restored));
            refused!(block_on(node.maintain()), DataKeys(Restored));
            assert!(ok(node.tenant("acme").get("secrets", "acme/0")).is_some());
        }
        assert_eq!((ok(keys.status()).returned.len(), &backup(&db)), (1, &before));

        if repeated.is_empty() {
            later.accept(key(1));
            [&keys, &later].iter().for_each(|node| ok(node.accept_restore()));
            ok(keys.change(KeyChange::Rotate));
        }
        repeated.iter().for_each(|change| ok(keys.change(*change)));
        put(&later).and(put(&keys)).unwrap();
        assert_whole(&db, if repeated.is_empty() { 1 } else { 3 });
    }
}

/// Answers once for each message that it gets.
struct Gated(Mutex<mpsc::Receiver<()>>);

impl Provider for Gated {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Token(7).wrap(context, secret)
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        self.0.lock().unwrap().recv().map_err(|_| WayError::Gone("closed".into()))?;
        Token(7).unwrap(context, blob)
    }
}

#[test]
fn a_provider_is_asked_once_for_many_tasks_and_blocks_none() {
    let (db, keys) = filled();
    ok(keys.set_provider("kms", Arc::new(Token(7)), WITHIN));
    let (allow, allowed) = mpsc::channel();
    allow.send(()).unwrap();
    let node = start(
        &db,
        StartOptions::new("prod").provider("kms", Arc::new(Gated(allowed.into())), WITHIN),
    );
    ok(keys.set_provider("kms", Arc::new(Token(7)), WITHIN));
    let mut tasks: Vec<_> = (0..8).map(|_| Box::pin(node.put("secrets", "0", b"0"))).collect();
    for task in &mut tasks {
        assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    allow.send(()).unwrap();
    drop((allow, tasks.remove(0)));
    tasks.into_iter().for_each(ok);

    ok(keys.set_provider("kms", Arc::new(Token(7)), WITHIN));
    refused!(put(&node), DataKeys(Provider(_)));
    assert_whole(&db, 1);
}

#[test]
fn a_node_replaces_its_own_passphrase_and_notices_its_return() {
    let phrase = |text: &str| Passphrase::new(text.as_bytes().into()).unwrap();
    let (db, keys) = filled();
    ok(keys.change(KeyChange::SetPassphrase(&phrase("correct horse"), Costs::FLOOR)));
    let (node, before) =
        (start(&db, StartOptions::new("prod").key(phrase("correct horse"))), backup(&db));
    ok(node.change(KeyChange::SetPassphrase(&phrase("battery staple"), Costs::FLOOR)));
    put(&node).unwrap();
    *db.rows() = before;
    refused!(put(&node), DataKeys(Restored));
}

#[test]
fn a_dek_that_a_withdrawn_key_has_seen_does_not_become_active_again() {
    let (db, keys) = filled();
    let before = backup(&db);
    ok(keys.change(KeyChange::AddUnlockKey(&key(2))));
    let copy = backup(&db);
    ok(keys.change(KeyChange::KeepUnlockKey(&key(1))));
    *db.rows() = before;
    refused!(put(&keys), DataKeys(Restored));
    retire(&keys);
    assert_eq!(opened(&db, &copy, 2), 0);
    assert_whole(&db, 1);
}

#[test]
fn a_tenant_rotates_although_a_released_program_has_resealed_its_row() {
    let (db, keys) = filled();
    let (before, place) = (backup(&db), ("tenants", "acme"));
    // A DEK's time is in whole seconds.
    thread::sleep(Duration::from_secs(1));
    ok(keys.change(KeyChange::Rotate));
    let parent = super::super::unlock(&row(&db, KEYS, ""));
    set(
        &db,
        "tenants",
        "acme",
        &parent.rebind(place, place, &before[&at("tenants", "acme")]).unwrap(),
    );
    assert_eq!(ok(keys.maintain()).replaced, 9);
    assert_eq!(opened(&db, &before, 1), 0);
}

#[test]
fn a_node_replaces_its_own_provider() {
    let (db, keys) = filled();
    ok(keys.set_provider("kms", Arc::new(Token(7)), WITHIN));
    let node = start(&db, StartOptions::new("prod").provider("kms", Arc::new(Token(7)), WITHIN));
    ok(node.set_provider("kms", Arc::new(Token(8)), WITHIN));
    put(&node).unwrap();

    // Also if another node was first, so that only the new one unlocks.
    ok(keys.set_provider("kms", Arc::new(Token(9)), WITHIN));
    ok(node.set_provider("kms", Arc::new(Token(9)), WITHIN));
}

#[test]
fn a_node_without_a_passphrase_does_not_keep_the_one_that_it_sets() {
    let (db, keys) = filled();
    let phrase = Passphrase::new(b"correct horse"[..].into()).unwrap();
    ok(keys.change(KeyChange::SetPassphrase(&phrase, Costs::FLOOR)));
    change_by_hand(&db, KeyChange::Leaked(&key(2)));
    refused!(put(&keys), DataKeys(NewUnlockKey));
}
