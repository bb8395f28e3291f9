//! Tenants that share a table.

use super::*;

#[test]
fn a_tenant_overwrites_any_row_but_another_tenants() {
    let (db, keys) = filled();
    let (acme, globex) = (keys.tenant("acme"), keys.tenant("globex"));
    ok(keys.create_tenant("globex"));
    ok(acme.change(KeyChange::Rotate));
    refused!(block_on(globex.put("secrets", "acme/0", b"new")), DataKeys(Foreign));
    assert_whole(&db, 1);

    set(&db, "secrets", "unsealed", b"old");
    for id in ["absent", "unsealed", "0", "acme/0"] {
        ok(acme.put("secrets", id, b"new"));
        assert_eq!(ok(acme.get("secrets", id)).unwrap().expose(), b"new");
    }

    ok(keys.erase_tenant("acme"));
    refused!(block_on(globex.put("secrets", "acme/0", b"new")), DataKeys(Foreign));
    db.rows().remove(&at("secrets", "acme/0"));
    ok(globex.put("secrets", "acme/0", b"new"));
}
