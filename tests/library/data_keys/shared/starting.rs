//! First starts, migration and misuse.

use std::sync::{Arc, Mutex};

use base64ct::{Base64, Encoding};

use super::conformance::{Flaw, flawed};
use super::*;

pub(super) fn in_plaintext() -> Memory {
    let db = Memory::default();
    ROWS.iter().for_each(|id| set(&db, "secrets", id, id.as_bytes()));
    db
}

pub(super) fn tenant_of(_: &str, id: &[u8]) -> Option<Vec<u8>> {
    id.starts_with(b"acme").then(|| b"acme".into())
}

fn disguises(sealed: &[u8]) -> [Vec<u8>; 3] {
    let text = Base64::encode_string(sealed);
    [[b"k8s:enc:v1:", sealed].concat(), format!(r#"{{"data":"{text}"}}"#).into(), text.into()]
}

#[test]
fn no_keys_are_created_beside_a_sealed_row() {
    let sealed = row(&filled().0, "secrets", "0");
    for stored in disguises(&sealed).into_iter().chain([sealed]) {
        let db = in_plaintext();
        set(&db, "secrets", "last", &stored);
        let before = backup(&db);
        refused!(block_on(SharedKeys::start(db.clone(), migrating())), DataKeys(NeedsRepair));
        assert_eq!(backup(&db), before);
    }
}

#[test]
fn keys_are_created_beside_old_rows_once_some_have_opened() {
    let db = in_plaintext();
    let before = backup(&db);
    for options in [options(2), options(2).unsealed(|_, _, _| None)] {
        refused!(block_on(SharedKeys::start(db.clone(), options)), DataKeys(NoRowOpens));
    }
    let keys = start(&db, options(1).unsealed(|_, id, row| (id == b"acme/2").then(|| row.into())));
    assert_eq!(ok(keys.get("secrets", "acme/2")).unwrap().expose(), b"acme/2");
    refused!(block_on(keys.get("secrets", "0")), Unauthentic);
    refused!(block_on(start(&db, options(1)).get("secrets", "0")), DataKeys(Unsealed));
    refused!(block_on(SharedKeys::start(db.clone(), options(2))), WrongKey);
    db.rows().remove(&at(KEYS, ""));
    assert_eq!(backup(&db), before);
}

/// A wrong key of AES-CBC leaves valid padding in one row of 256.
#[test]
fn a_first_start_demands_one_row_in_twenty_of_some_label() {
    for (rows, opening, starts) in [(5000, 18, false), (101, 5, false), (100, 5, true)] {
        let db = Memory::default();
        (0..rows).for_each(|n| set(&db, "secrets", &n.to_string(), &[u8::from(n < opening)]));
        (0..300).for_each(|n| set(&db, "tenants", &n.to_string(), &[0]));
        let options = options(1).unsealed(|_, _, row| (row == [1]).then(|| row.into()));
        let started = block_on(SharedKeys::start(db.clone(), options));
        assert_eq!(db.rows().contains_key(&at(KEYS, "")), starts);
        if !starts {
            refused!(started, DataKeys(NoRowOpens));
        }
    }
}

#[test]
fn a_migration_under_a_wrong_old_key_writes_nothing() {
    let db = Memory::default();
    (0..1024).for_each(|n| set(&db, "secrets", &n.to_string(), &[u8::try_from(n % 256).unwrap()]));
    let right = start(&db, options(1).unsealed(|_, id, row| (id != b"7").then(|| row.into())));
    let wrong = start(&db, options(1).unsealed(|_, _, row| (row == [1]).then(|| row.into())));
    let (before, report) = (backup(&db), ok(wrong.migrate(|_, _| None)));
    assert_eq!((report.replaced, report.left), (0, 1024));
    assert!(backup(&db) == before);

    for replaced in [1023, 0] {
        let report = ok(right.migrate(|_, _| None));
        assert_eq!((report.replaced, report.left, &*report.listed[0].1), (replaced, 1, &b"7"[..]));
    }
}

#[test]
fn a_late_row_beside_damaged_ones_is_sealed_by_hand_or_after_their_deletion() {
    for deletes in [false, true] {
        let (db, _) = filled();
        (100..125).for_each(|n| set(&db, "secrets", &n.to_string(), b"damaged"));
        set(&db, "secrets", "0", b"0");
        let keys = start(&db, options(1).unsealed(|_, _, row| (row == b"0").then(|| row.into())));
        let report = ok(keys.migrate(|_, _| None));
        assert_eq!((report.replaced, report.left), (0, 26));
        for (label, id, why) in report.listed {
            use nodeseal::data_keys::DataKeysError::NoRowOpens;
            match (matches!(why, nodeseal::Error::DataKeys(NoRowOpens)), deletes) {
                (true, false) => {
                    ok(keys.put(&label, &id, ok(keys.get(&label, &id)).unwrap().expose()))
                }
                (false, true) => drop(db.rows().remove(&(label, id))),
                _ => {}
            }
        }
        assert_eq!(ok(keys.migrate(|_, _| None)).left, if deletes { 0 } else { 25 });
        assert_whole(&db, 1);
    }
}

#[test]
fn an_empty_row_is_no_evidence_for_or_against_the_old_key() {
    for (filled, is_right, starts) in [(3, true, true), (3, false, false), (0, true, true)] {
        let db = Memory::default();
        (0..100).for_each(|n| set(&db, "secrets", &n.to_string(), &[1][..usize::from(n < filled)]));
        // The right key opens only the filled rows. With the wrong one, only the empty ones pass.
        let options =
            options(1).unsealed(move |_, _, row| (row.is_empty() != is_right).then(|| row.into()));
        assert_eq!(block_on(SharedKeys::start(db.clone(), options)).is_ok(), starts);
        assert_eq!(db.rows().contains_key(&at(KEYS, "")), starts);
    }
}

#[test]
fn sealed_rows_move_to_their_tenant_and_are_erased_with_it() {
    let db = in_plaintext();
    assert_eq!(ok(start(&db, migrating()).migrate(|_, _| None)).replaced, 9);
    let (keys, before) = (start(&db, options(1)), backup(&db));
    assert_eq!((ok(keys.move_to_tenants(tenant_of)).left, backup(&db)), (3, before));

    ok(keys.create_tenant("acme"));
    assert_eq!(ok(start(&db, migrating()).migrate(tenant_of)).replaced, 0);
    refused!(block_on(keys.tenant("acme").get("secrets", "acme/0")), DataKeys(Foreign));
    for moved in [3, 0] {
        let report = ok(keys.move_to_tenants(tenant_of));
        assert_eq!((report.replaced, report.left), (moved, 0));
        assert_whole(&db, 1);
    }
    ok(keys.erase_tenant("acme"));
    refused!(block_on(keys.get("secrets", "acme/0")), DataKeys(Foreign));
    assert_eq!(opened(&db, &backup(&db), 1), 6);
}

#[test]
fn a_move_lists_each_row_that_an_erasure_would_miss() {
    let (db, keys) = filled();
    ok(keys.create_tenant("other"));
    db.rows().remove(&at("secrets", "acme/0"));
    ok(keys.tenant("other").put("secrets", "acme/0", b""));
    set(&db, "secrets", "acme/1", b"plaintext");
    set(&db, "secrets", "acme/2", &row(&db, "secrets", "0"));
    let before = backup(&db);
    assert_eq!((ok(keys.move_to_tenants(tenant_of)).left, backup(&db)), (3, before));
}

#[test]
fn a_migration_seals_for_each_owner_reports_and_resumes() {
    let (db, seen) = (in_plaintext(), Arc::new(Mutex::new(Vec::new())));
    let log = seen.clone();
    let keys =
        start(&db, migrating().progress(move |it| log.lock().unwrap().push((it.seen, it.total))));
    let report = ok(keys.migrate(tenant_of));
    assert_eq!((report.replaced, report.left), (6, 3));
    assert_eq!(report.duties, [DatabaseDuty::Migrate("secrets".into(), 3)]);
    assert_eq!(*seen.lock().unwrap(), [(7, 9), (9, 9)]);

    ok(keys.create_tenant("acme"));
    let report = ok(keys.migrate(tenant_of));
    assert_eq!((report.replaced, report.left, report.duties), (3, 0, Vec::new()));
    assert_whole(&db, 1);

    let sealed = row(&db, "secrets", "acme/0");
    for stored in disguises(&sealed).into_iter().chain([sealed[..58].into()]) {
        set(&db, "secrets", "acme/0", &stored);
        assert_eq!(ok(keys.migrate(tenant_of)).listed[0].1, b"acme/0");
        assert!(block_on(keys.tenant("acme").get("secrets", "acme/0")).is_err());
        assert_eq!(row(&db, "secrets", "acme/0"), stored);
    }
}

#[test]
fn a_column_that_cuts_or_pads_keeps_its_rows() {
    for width in [4, 64, 128] {
        let db = Memory::default();
        ROWS.iter().for_each(|id| set(&db, "secrets", id, &vec![7; width]));
        let options = options(1).unsealed(|_, _, _| Some([7; 32][..].into()));
        let keys = start(&flawed(&db, Flaw::Width("secrets", width)), options);
        let before = backup(&db);
        refused!(block_on(keys.migrate(|_, _| None)), Database(_));
        assert_eq!(backup(&db), before);
    }
    let (db, _) = filled();
    let keys = start(&flawed(&db, Flaw::Width(KEYS, row(&db, KEYS, "").len())), options(1));
    refused!(block_on(keys.change(KeyChange::Rotate)), Database(_));
    assert_whole(&db, 1);
}

#[test]
fn misuse_changes_nothing() {
    let (db, keys) = filled();
    ok(keys.change(KeyChange::Rotate));
    let (before, old) = (backup(&db), [ok(keys.status()).deks[0].id]);
    refused!(block_on(keys.put("tenants", "acme", b"")), Misuse(_));
    refused!(block_on(keys.put(KEYS, "", b"")), DataKeys(Unmapped(_)));
    refused!(block_on(keys.tenant("nobody").put("secrets", "0", b"")), DataKeys(NoTenant));
    refused!(block_on(keys.change(KeyChange::Disable(&old))), Misuse(_));
    refused!(block_on(keys.change(KeyChange::Leaked(&key(1)))), Misuse(_));
    refused!(block_on(keys.tenant("acme").destroy(&[NOW])), Misuse(_));
    refused!(block_on(keys.tenant("acme").change(KeyChange::Leaked(&key(2)))), Misuse(_));
    refused!(block_on(start(&flawed(&db, Flaw::SamePage), options(1)).maintain()), Misuse(_));
    assert!(!ok(keys.create_tenant("acme")));
    assert_eq!(backup(&db), before);

    change_by_hand(&db, KeyChange::Disable(&old));
    refused!(block_on(keys.change(KeyChange::DestroyUnchecked(&old))), Misuse(_));
}
