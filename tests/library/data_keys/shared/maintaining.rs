//! Maintenance that cannot do all of its work does the rest.

use nodeseal::data_keys::DekState;

use super::conformance::{Flaw, flawed};
use super::*;

#[test]
fn the_label_of_a_rolled_back_release_holds_up_no_leak() {
    let (db, keys) = filled();
    change_by_hand(&db, KeyChange::Declare(&["newer"]));
    let before = backup(&db);
    ok(keys.change(KeyChange::Leaked(&key(2))));
    let duties = ok(keys.maintain()).duties;
    assert_eq!(duties, [DatabaseDuty::Unmapped("newer".into())]);
    assert_eq!((ok(keys.duties()), opened(&db, &before, 1)), (duties, 0));
    ok(keys.tenant("acme").put("secrets", "acme/0", b"acme/0"));
    assert_whole(&db, 2);

    for owner in [&keys, &keys.tenant("acme")] {
        let old = ok(owner.status()).deks.remove(0);
        assert_eq!(old.state, DekState::Retired);
        refused!(block_on(owner.change(KeyChange::Disable(&[old.id]))), DataKeys(Unmapped(_)));
    }
    refused!(block_on(keys.destroy(&[NOW])), DataKeys(Unmapped(_)));
    refused!(block_on(keys.repair(&[])), DataKeys(Unmapped(_)));
    db.rows().remove(&at(KEYS, ""));
    refused!(block_on(keys.repair(&[])), DataKeys(Unmapped(_)));
    assert!(!db.rows().contains_key(&at(KEYS, "")));
}

#[test]
fn a_node_without_the_tenants_label_does_not_take_them_for_erased() {
    let (db, keys) = filled();
    retire(&keys);
    let before = backup(&db);
    let node = start(&flawed(&db, Flaw::NoLabel("tenants")), StartOptions::new("prod").key(key(1)));
    let duties = ok(node.maintain()).duties;
    assert!(matches!(duties[..], [DatabaseDuty::Unmapped(_), DatabaseDuty::Destroy(_)]));
    assert_eq!(backup(&db), before);
}

#[test]
fn tenants_write_again_before_the_rows_are_counted() {
    let (db, keys) = filled();
    ok(keys.change(KeyChange::Leaked(&key(2))));
    let node = start(&flawed(&db, Flaw::NoScan("secrets")), options(2));
    refused!(block_on(node.maintain()), Database(_));
    ok(keys.tenant("acme").put("secrets", "acme/0", b"acme/0"));
    assert_whole(&db, 2);
}
