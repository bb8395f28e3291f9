//! Repairs and rescues.

use nodeseal::data_keys::{DatabaseResult, GuardedWrite};

use super::super::unlock;
use super::*;

#[test]
fn a_running_node_repairs_the_keys_and_keeps_the_damaged_bytes() {
    let (db, keys) = filled();
    let stored = row(&db, KEYS, "");
    let flips = [0, 6, 7, 10, 26, 35, 100, stored.len() - 1].map(|at| flipped(&stored, at));
    let cuts = [0, 20, 40, 255].map(|len| stored[..len].to_vec());
    for damaged in flips.into_iter().chain(cuts).map(Some).chain([None]) {
        db.rows().remove(&at(KEYS, ""));
        damaged.iter().for_each(|bytes| set(&db, KEYS, "", bytes));
        assert!(ok(keys.get("secrets", "0")).is_some());
        refused!(block_on(keys.put("secrets", "0", b"lost")), DataKeys(NeedsRepair));
        assert!(block_on(SharedKeys::start(db.clone(), options(1))).is_err());

        let duties = ok(keys.repair(&[])).duties;
        let [DatabaseDuty::ReviewRepair(record)] = &duties[..] else { panic!("{duties:?}") };
        assert_eq!(ok(start(&db, options(1)).dismiss(record)), damaged.unwrap_or_default());
        assert_whole(&db, 1);
    }
}

#[test]
fn a_node_that_missed_a_change_does_not_repair() {
    for shown_by in ["the stamp", "the key file", "a row"] {
        let (db, keys) = filled();
        let stale = start(&db, options(1));
        ok(keys.change(KeyChange::Rotate));
        let damaged = match shown_by {
            "the stamp" => row(&db, KEYS, "")[..255].into(),
            "the key file" => flipped(&row(&db, KEYS, ""), 0),
            _ => block_on(keys.put("secrets", "0", b"0")).map(|()| Vec::new()).unwrap(),
        };
        set(&db, KEYS, "", &damaged);
        let before = backup(&db);
        refused!(block_on(stale.repair(&[])), DataKeys(Outdated));
        assert_eq!(backup(&db), before);

        // Even after the override, the newer node has what is missing.
        let _ = (ok(stale.repair(&[Permit::Outdated])), ok(keys.repair(&[])));
        assert_whole(&db, 1);
    }
}

#[test]
fn rows_survive_a_restore_of_the_keys_alone() {
    let (db, keys) = filled();
    let stored = row(&db, KEYS, "");
    retire(&keys);
    set(&db, KEYS, "", &stored);
    refused!(block_on(keys.get("secrets", "0")), DataKeys(Abandoned));
    refused!(block_on(keys.tenant("acme").get("secrets", "acme/0")), DataKeys(Abandoned));
    assert_eq!(retire(&keys)[0], DatabaseDuty::Repair);
    assert_eq!(ok(keys.repair(&[])).replaced, 7);
    assert_whole(&db, 1);
}

#[test]
fn a_set_that_was_made_by_accident_takes_over_the_rows() {
    let (db, first) = filled();
    set(&db, KEYS, "", &DataKeys::create("prod", &["secrets"], &key(1)).unwrap());
    refused!(block_on(first.put("secrets", "0", b"lost")), DataKeys(Replaced));
    refused!(block_on(first.repair(&[])), DataKeys(Replaced));
    let second = start(&db, options(1));
    ok(second.put("secrets", "0", b"0"));

    let report = ok(second.rescue(&unlock(&first.stored_keys()), &[]));
    assert_eq!((report.replaced, report.left), (5, 1));
    assert_eq!(
        ok(second.rescue(&unlock(&first.stored_keys()), &[Permit::Tenant(b"acme")])).left,
        0
    );
    assert_whole(&db, 1);
}

#[test]
fn a_backups_keys_rescue_its_rows_but_not_an_erased_tenant() {
    let (db, keys) = filled();
    let (parent, its_row) = (unlock(&row(&db, KEYS, "")), row(&db, "tenants", "acme"));
    let (tenant, before) = (parent.tenant("tenants", "acme", &its_row).unwrap(), backup(&db));
    let restore_rows =
        || db.rows().extend(before.clone().into_iter().filter(|(at, _)| at.0 == "secrets"));
    ok(keys.change(KeyChange::Leaked(&key(2))));
    retire(&keys);
    ok(keys.destroy(&[NOW]));
    restore_rows();
    for (other, rows) in [(&parent, 6), (&tenant, 3)] {
        refused!(block_on(keys.rescue(other, &[])), DataKeys(BeforeLeak));
        assert_eq!(ok(keys.rescue(other, &[Permit::BeforeLeak])).replaced, rows);
    }
    assert_whole(&db, 2);

    assert!(ok(keys.erase_tenant("acme")) && !ok(keys.erase_tenant("acme")));
    restore_rows();
    set(&db, "tenants", "acme", &its_row);
    let permits = [Permit::BeforeLeak, Permit::Tenant(b"acme")];
    assert_eq!(ok(keys.rescue(&parent, &permits)).left, 1);
    refused!(block_on(keys.rescue(&tenant, &permits)), DataKeys(NoTenant));
    assert_eq!(opened(&db, &backup(&db), 2), 6);
}

#[test]
fn no_row_is_rescued_for_a_key_that_was_dropped() {
    let (db, keys) = filled();
    let restored = row(&db, KEYS, "");
    ok(keys.change(KeyChange::Leaked(&key(2))));
    retire(&keys);
    let newer = DataKeys::unlock(&keys.stored_keys(), "prod", &key(2)).unwrap();
    for stored in [DataKeys::create("prod", &[], &key(1)).unwrap(), restored] {
        set(&db, KEYS, "", &stored);
        refused!(block_on(start(&db, options(1)).rescue(&newer, &[])), Misuse(_));
    }
    // The manual's order for a node that kept running.
    ok(keys.change(KeyChange::Leaked(&key(2))));
    assert_eq!(ok(keys.repair(&[Permit::BeforeLeak])).left, 0);
    assert_whole(&db, 2);
}

#[test]
fn a_damaged_tenant_is_listed() {
    let (db, keys) = filled();
    set(&db, "tenants", "acme", &flipped(&row(&db, "tenants", "acme"), 100));
    let report = ok(keys.maintain());
    assert!(report.duties.contains(&DatabaseDuty::Unreadable("tenants".into(), 1)));
    assert_eq!(report.listed[0].1, b"acme");
}

#[test]
fn an_erased_tenant_that_comes_back_is_a_duty() {
    let (db, keys) = filled();
    let its_row = row(&db, "tenants", "acme");
    ok(keys.erase_tenant("acme"));
    set(&db, "tenants", "acme", &its_row);
    assert_eq!(ok(keys.duties()).len(), 1);
}

#[test]
fn after_a_whole_restore_no_error_asks_for_a_repair() {
    let (db, keys) = filled();
    let before = backup(&db);
    retire(&keys);
    *db.rows() = before;
    ok(keys.create_tenant("other"));
    refused!(block_on(keys.tenant("other").get("secrets", "acme/0")), UnknownDek(_));
}

#[test]
fn a_database_that_was_emptied_for_a_restore_is_not_believed_or_repaired() {
    let (db, keys) = filled();
    db.rows().clear();
    refused!(block_on(keys.repair(&[])), Misuse(_));
    refused!(block_on(keys.get("secrets", "0")), DataKeys(NeedsRepair));
    assert!(db.rows().is_empty());
    let _ = ok(keys.repair(&[Permit::NoRows]));
    assert!(ok(keys.get("secrets", "0")).is_none());
}

#[test]
fn no_duty_gives_up_the_rows_that_a_repair_saves() {
    let (db, keys) = filled();
    let stored = row(&db, KEYS, "");
    retire(&keys);
    set(&db, KEYS, "", &stored);
    assert_eq!(ok(keys.duties()), [DatabaseDuty::Repair]);
}

#[test]
fn a_node_does_not_write_under_damaged_keys_whose_stamp_is_whole() {
    let (db, keys) = filled();
    set(&db, KEYS, "", &row(&db, KEYS, "")[..255]);
    refused!(block_on(keys.put("secrets", "0", b"lost")), DataKeys(NeedsRepair));
}

#[test]
fn a_node_that_was_not_told_of_tenants_still_rotates_them() {
    let (db, _) = filled();
    let before = backup(&db);
    retire(&start(&db, StartOptions::new("prod").key(key(1)).max_age(Duration::ZERO)));
    assert_eq!(opened(&db, &before, 1), 0);
    assert_whole(&db, 1);
}

/// A database whose policy shows the caller only secrets, and no keys.
#[derive(Clone)]
struct Filtered(Memory);

impl Database for Filtered {
    fn labels(&self) -> Vec<String> {
        self.0.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        Ok(self.0.get(label, id).await?.filter(|_| label == "secrets"))
    }

    async fn get_unfiltered(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        self.0.get(label, id).await
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        self.0.page(label, after).await
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.0.write(write).await
    }
}

#[test]
fn a_caller_has_no_access_to_a_tenant_that_its_policy_hides() {
    let (db, keys) = filled();
    let caller = start(&Filtered(db), options(1));
    retire(&keys);
    assert_eq!(ok(caller.get("secrets", "0")).unwrap().expose(), b"0");
    refused!(block_on(caller.tenant("acme").get("secrets", "acme/0")), DataKeys(NoTenant));
}
