//! Tenants that share a table.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use nodeseal::data_keys::{DatabaseResult, GuardedWrite};

use super::conformance::{Flaw, flawed};
use super::starting::tenant_of;
use super::*;

#[test]
fn a_tenant_overwrites_only_its_own_rows_and_unsealed_ones() {
    let (db, keys) = filled();
    let (acme, globex) = (keys.tenant("acme"), keys.tenant("globex"));
    ok(keys.create_tenant("globex"));
    ok(acme.change(KeyChange::Rotate));
    refused!(block_on(globex.put("secrets", "acme/0", b"new")), DataKeys(Foreign));
    refused!(block_on(globex.put("secrets", "0", b"new")), DataKeys(Foreign));
    assert_whole(&db, 1);

    set(&db, "secrets", "unsealed", b"old");
    for id in ["absent", "unsealed", "acme/0"] {
        ok(acme.put("secrets", id, b"new"));
        assert_eq!(ok(acme.get("secrets", id)).unwrap().expose(), b"new");
    }

    ok(keys.erase_tenant("acme"));
    refused!(block_on(globex.put("secrets", "acme/0", b"new")), DataKeys(Foreign));
    db.rows().remove(&at("secrets", "acme/0"));
    ok(globex.put("secrets", "acme/0", b"new"));
}

fn without_tenants() -> StartOptions {
    StartOptions::new("prod").key(key(1))
}

#[track_caller]
fn assert_spares_acme(db: &Memory, keys: &SharedKeys<impl Database>) {
    let before = backup(db);
    refused!(block_on(keys.put("secrets", "acme/0", b"new")), DataKeys(Foreign));
    assert!(backup(db) == before);
    ok(keys.put("secrets", "0", b"new"));
    assert_eq!(ok(keys.get("secrets", "0")).unwrap().expose(), b"new");
}

#[test]
fn the_cluster_overwrites_no_row_of_a_tenant() {
    let (db, keys) = filled();
    assert_spares_acme(&db, &keys);
    ok(keys.erase_tenant("acme"));
    assert_spares_acme(&db, &keys);
}

#[test]
fn a_node_that_was_not_told_of_tenants_spares_their_rows_and_keys() {
    let (db, keys) = filled();
    // The first page of values shows no tenant.
    ["6", "7"].iter().for_each(|id| ok(keys.put("secrets", id, b"")));
    let untold = start(&db, without_tenants());
    assert_spares_acme(&db, &untold);
    refused!(block_on(untold.put("tenants", "acme", b"new")), DataKeys(Foreign));
    for flaw in [Flaw::NoLabel("tenants"), Flaw::NoScan("tenants")] {
        assert_spares_acme(&db, &start(&flawed(&db, flaw), without_tenants()));
    }
}

#[test]
fn a_running_node_learns_of_tenants_from_their_label_or_from_a_count() {
    let db = Memory::default();
    let lacking = start(&flawed(&db, Flaw::NoLabel("tenants")), without_tenants());
    let (counting, keys) = (start(&db, without_tenants()), start(&db, options(1)));
    ok(keys.create_tenant("acme"));
    ok(keys.tenant("acme").put("secrets", "acme/0", b"acme/0"));
    assert_spares_acme(&db, &lacking);
    assert_eq!(ok(counting.maintain()).duties, []);
    assert_spares_acme(&db, &counting);
}

#[test]
fn during_an_adoption_a_row_changes_hands_but_not_between_tenants() {
    let db = Memory::default();
    let before = start(&db, without_tenants());
    ROWS.iter().for_each(|id| ok(before.put("secrets", id, id.as_bytes())));
    let keys = start(&db, options(1).adopting_tenants());
    ["acme", "globex"].iter().for_each(|id| assert!(ok(keys.create_tenant(id))));
    let acme = keys.tenant("acme");
    for writer in [&acme, &keys, &acme] {
        ok(writer.put("secrets", "acme/0", b"acme/0"));
        assert_eq!(ok(writer.get("secrets", "acme/0")).unwrap().expose(), b"acme/0");
    }
    refused!(block_on(keys.tenant("globex").put("secrets", "acme/0", b"")), DataKeys(Foreign));

    let report = ok(keys.move_to_tenants(tenant_of));
    assert_eq!((report.replaced, report.left), (2, 0));
    assert_whole(&db, 1);
    assert_spares_acme(&db, &start(&db, options(1)));
}

/// Counts the calls that read.
#[derive(Clone, Default)]
struct Counted(Memory, Arc<AtomicUsize>);

impl Database for Counted {
    fn labels(&self) -> Vec<String> {
        self.0.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        self.1.fetch_add(1, Relaxed);
        self.0.get(label, id).await
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        self.1.fetch_add(1, Relaxed);
        self.0.page(label, after).await
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.0.write(write).await
    }
}

#[test]
fn without_tenants_a_put_reads_nothing() {
    let db = Counted::default();
    for _ in 0..2 {
        let keys = start(&db, without_tenants().max_age(NEVER));
        assert_eq!(ok(keys.maintain()).duties, []);
        let reads = db.1.load(Relaxed);
        ["a", "a", "b"].iter().for_each(|id| ok(keys.put("secrets", id, b"value")));
        assert_eq!(db.1.load(Relaxed), reads);
    }
}
