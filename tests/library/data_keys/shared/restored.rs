//! Each sign of a restore suffices alone, and a rescue trusts no more than it must.

use std::sync::Arc;

use nodeseal::RecoveryKey;

use super::super::slots::Token;
use super::*;

fn add_provider(keys: &SharedKeys<Memory>) {
    ok(keys.set_provider("kms", Arc::new(Token(7)), Duration::from_secs(600)));
}

fn remove_second_method(keys: &SharedKeys<Memory>) {
    let mut slots = ok(keys.status()).slots.into_iter();
    let slot = slots.find(|slot| slot.kind != nodeseal::keyring::SlotKind::UnlockKey);
    ok(keys.change(KeyChange::RemoveSlot(&slot.unwrap())));
}

#[track_caller]
fn assert_seals_nothing(keys: &SharedKeys<Memory>) {
    refused!(block_on(keys.put("secrets", "0", b"0")), DataKeys(Restored));
    refused!(block_on(keys.tenant("acme").change(KeyChange::Rotate)), DataKeys(Restored));
}

#[test]
fn a_node_notices_a_recovery_key_that_was_removed_before_it_started() {
    let (db, keys) = filled();
    ok(keys.change(KeyChange::SetRecovery(&RecoveryKey::generate().unwrap().card())));
    let before = backup(&db);
    remove_second_method(&keys);
    let later = start(&db, options(1));
    *db.rows() = before;
    assert_seals_nothing(&later);
    remove_second_method(&later);
    ok(later.put("secrets", "0", b"0"));
}

#[test]
fn the_replacement_of_a_recovery_key_is_repeated_after_a_restore() {
    let (db, keys) = filled();
    let (old, new) = (RecoveryKey::generate().unwrap(), RecoveryKey::generate().unwrap());
    ok(keys.change(KeyChange::SetRecovery(&old.card())));
    let before = backup(&db);
    for _ in 0..2 {
        *db.rows() = before.clone();
        refused!(block_on(keys.change(KeyChange::SetRecovery(&new.card()))), Misuse(State(_)));
        remove_second_method(&keys);
        ok(keys.change(KeyChange::SetRecovery(&new.card())));
        ok(keys.put("secrets", "0", b"0"));
        refused!(DataKeys::unlock(&row(&db, KEYS, ""), "prod", &old), WrongKey);
        DataKeys::unlock(&row(&db, KEYS, ""), "prod", &new).unwrap();
    }
}

#[test]
fn the_count_of_leaks_shows_that_an_exposed_provider_is_back() {
    let (db, keys) = filled();
    add_provider(&keys);
    ok(keys.change(KeyChange::Leaked(&key(2))));
    let before = backup(&db);
    remove_second_method(&keys);
    let later = start(&db, options(2));
    let newer = DataKeys::unlock(&later.stored_keys(), "prod", &key(2)).unwrap();
    *db.rows() = before;
    assert_seals_nothing(&later);
    refused!(block_on(start(&db, options(2)).rescue(&newer, &[])), Misuse(_));
}

#[test]
fn nothing_is_sealed_under_a_dek_that_a_removed_provider_has_seen() {
    let (db, keys) = filled();
    let before = backup(&db);
    add_provider(&keys);
    remove_second_method(&keys);
    *db.rows() = before;
    assert_seals_nothing(&keys);
}

#[test]
fn a_rescue_leaves_the_rows_under_a_disabled_or_exposed_dek() {
    let (db, keys) = filled();
    ok(keys.change(KeyChange::Leaked(&key(2))));
    ok(keys.put("secrets", "0", b"0"));
    let other = DataKeys::unlock(&keys.stored_keys(), "prod", &key(2)).unwrap();
    let old = ["0", "1"].map(|id| (at("secrets", id), row(&db, "secrets", id)));
    retire(&keys);
    let resealed = backup(&db);
    db.rows().extend(old.clone());
    assert_eq!(ok(keys.rescue(&other, &[])).replaced, 0);

    *db.rows() = resealed;
    ok(keys.destroy(&[NOW]));
    db.rows().extend(old);
    let report = ok(keys.rescue(&other, &[]));
    assert_eq!((report.replaced, report.left), (1, 1));
    assert_eq!(report.listed[0].1, b"1");
}
