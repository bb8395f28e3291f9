//! The census that a destruction demands.

use nodeseal::Error;
use nodeseal::data_keys::{DekState, KeyChange};

use super::{Node, dek_of, flipped, refused, scan, unlock};

#[test]
fn every_name_must_be_scanned_and_found_free() {
    let mut node = Node::new(&["a", "b"]);
    let row = node.keys.seal("b", "r", b"v").unwrap();
    let old = node.disable_all();
    let census = node.census(&[("a", &[])]);
    refused!(node.try_change(KeyChange::Destroy(&old, &census)), DataKeys(NotScanned(name)) if name == "b");
    let census = node.census(&[("a", &[]), ("b", &[&row, &row[..48]])]);
    refused!(node.try_change(KeyChange::Destroy(&old, &census)), DataKeys(InUse { count: 2, .. }));

    let new = node.keys.seal("b", "r", b"v").unwrap();
    let mut census = node.census(&[("a", &[&node.stored]), ("b", &[&new])]);
    node.change(KeyChange::Declare(&["c"]));
    refused!(node.try_change(KeyChange::Destroy(&old, &census)), DataKeys(NotScanned(name)) if name == "c");
    census.merge(&node.census(&[("c", &[])]).to_bytes()).unwrap();
    node.change(KeyChange::Destroy(&old, &census));
    assert_eq!(node.keys.status().deks.len(), 1);
}

#[test]
fn a_later_page_or_another_nodes_empty_table_hides_no_row() {
    let mut node = Node::new(&["t"]);
    let row = node.keys.seal("t", "r", b"v").unwrap();
    let old = node.disable_all();
    let mut census = node.census(&[("t", &[&row, b"plain"]), ("t", &[&row]), ("t", &[])]);
    census.merge(&node.census(&[("t", &[])]).to_bytes()).unwrap();
    assert_eq!(census.tally("t").unwrap().plaintext(), 1);
    refused!(node.try_change(KeyChange::Destroy(&old, &census)), DataKeys(InUse { count: 2, .. }));
    refused!(node.try_change(KeyChange::Destroy(&[], &census)), Misuse(State(_)));
}

#[test]
fn a_census_counts_only_since_the_dek_was_last_disabled() {
    let mut node = Node::new(&["t"]);
    node.change(KeyChange::Rotate);
    let (early, snapshot) = (node.census(&[("t", &[])]), node.stored.clone());
    let old = node.keys.deks(DekState::Retired);
    node.change(KeyChange::Disable(&old));
    refused!(node.try_change(KeyChange::Destroy(&old, &early)), DataKeys(NotScanned(_)));
    refused!(node.keys.census(&snapshot), DataKeys(Older));

    let between = node.census(&[("t", &[])]);
    node.change(KeyChange::Enable(&old));
    node.change(KeyChange::Disable(&old));
    refused!(node.try_change(KeyChange::Destroy(&old, &between)), DataKeys(NotScanned(_)));
}

#[test]
fn a_census_of_other_keys_or_of_a_lost_branch_does_not_count() {
    let mut node = Node::new(&["t"]);
    node.change(KeyChange::Rotate);
    let old = node.keys.deks(DekState::Retired);
    let branch = node.keys.change(&node.stored, KeyChange::Disable(&old)).unwrap();
    let mut lost = unlock(&branch).census(&branch).unwrap();
    scan(&mut lost, "t", &[]);
    node.change(KeyChange::Disable(&old));
    refused!(node.try_change(KeyChange::Destroy(&old, &lost)), DataKeys(NotScanned(_)));

    let foreign = Node::new(&["t"]).census(&[("t", &[])]);
    refused!(node.try_change(KeyChange::Destroy(&old, &foreign)), DataKeys(Foreign));
    refused!(lost.merge(&foreign.to_bytes()), DataKeys(Foreign));
}

#[test]
fn bytes_that_may_hide_sealed_data_hold_off_a_destruction() {
    let mut node = Node::new(&["t"]);
    let row = node.keys.seal("t", "r", b"v").unwrap();
    let foreign = Node::new(&["t"]).keys.seal("t", "r", b"v").unwrap();
    let old = node.disable_all();
    let (tagged, in_hex) = ([&[1], &row[..]].concat(), crate::keyring_format::hex(&row));
    let rows: [&[u8]; 5] = [&tagged, &foreign, &row[..9], in_hex.as_bytes(), b""];
    for row in rows {
        let census = node.census(&[("t", &[row])]);
        refused!(
            node.try_change(KeyChange::Destroy(&old, &census)),
            DataKeys(Strays { count: 1, .. })
        );
    }
    let mut census = node.census(&[("t", &[&row, b"plain"])]);
    census.ignore_strays();
    refused!(node.try_change(KeyChange::Destroy(&old, &census)), DataKeys(InUse { .. }));
    let mut census = node.census(&[("t", &rows)]);
    census.ignore_strays();
    let tally = census.tally("t").unwrap();
    assert_eq!((tally.under(dek_of(&row)), tally.unknown(), tally.plaintext()), (0, 4, 1));
    node.change(KeyChange::Destroy(&old, &census));
}

#[test]
fn a_scan_or_a_sync_that_fails_leaves_the_name_unscanned() {
    let node = Node::new(&["t", "log@a"]);
    let mut census = node.census(&[]);
    refused!(census.scan("t", |_| Err(Error::Poisoned)), Poisoned);
    let scanned = std::cell::Cell::new(false);
    let sync = || Err(if scanned.get() { Error::Poisoned } else { Error::Random });
    let items = |_: &mut _| {
        scanned.set(true);
        Ok(())
    };
    refused!(census.scan_copy("log@a", items, sync), Poisoned);
    refused!(census.scan("log@a", |_| Ok::<_, Error>(())), Misuse(State(_)));
    refused!(census.scan("u", |_| Ok::<_, Error>(())), DataKeys(Undeclared(_)));
    assert!(census.tally("t").is_none() && census.tally("log@a").is_none());
}

#[test]
fn each_place_reports_its_own_copy() {
    let mut node = Node::new(&["log@a", "log@b", "state@b"]);
    let entry = node.keys.seal_entry("log@a", 1, b"entry").unwrap();
    let mut snapshot = Vec::new();
    node.keys.seal_stream("state@b", &mut snapshot, |_| Ok(())).unwrap();
    let old = node.disable_all();
    let newer = node.keys.seal_entry("log@b", 2, b"entry").unwrap();
    let mut destroy_after = |log: &[&[u8]], snapshots: &[&[u8]]| {
        let mut census = node.census(&[("log@a", &[])]);
        let mut of_b = unlock(&node.stored).census(&node.stored).unwrap();
        scan(&mut of_b, "log@b", log);
        scan(&mut of_b, "state@b", snapshots);
        let sent = of_b.to_bytes();
        refused!(census.merge(&flipped(&sent, 60)), Corrupted { .. });
        census.merge(&sent).unwrap();
        node.try_change(KeyChange::Destroy(&old, &census))
    };
    refused!(destroy_after(&[&entry], &[]), DataKeys(InUse { name, .. }) if name == "log@b");
    refused!(destroy_after(&[], &[&snapshot]), DataKeys(InUse { name, .. }) if name == "state@b");
    destroy_after(&[&newer], &[]).unwrap();
}

#[test]
fn no_damaged_count_is_merged() {
    let node = Node::new(&["a"]);
    let row = node.keys.seal("a", "r", b"v").unwrap();
    assert!(nodeseal::DataKeys::is_sealed(&row));
    let bytes = node.census(&[("a", &[&row])]).to_bytes();
    for at in 0..bytes.len() {
        let error = node.census(&[]).merge(&flipped(&bytes, at)).unwrap_err();
        assert_eq!(error.kind(), nodeseal::ErrorKind::Corrupted);
    }
}

#[test]
fn an_empty_census_destroys_nothing() {
    let mut node = Node::new(&["t", "tenants"]);
    let old = node.disable_all();
    let census = node.census(&[("t", &[]), ("tenants", &[&node.stored])]);
    refused!(node.try_change(KeyChange::Destroy(&old, &census)), DataKeys(NoRows));

    let (keys, stamp) = (&node.keys, &node.stored);
    let change = |row: &[u8], change| keys.change_tenant(stamp, "tenants", "acme", row, change);
    let row = keys.create_tenant(stamp, "tenants", "acme").unwrap();
    let old = keys.tenant("tenants", "acme", &row).unwrap().deks(DekState::Active);
    let row = change(&change(&row, KeyChange::Rotate).unwrap(), KeyChange::Disable(&old)).unwrap();
    let mut census = keys.tenant("tenants", "acme", &row).unwrap().census(&row).unwrap();
    scan(&mut census, "t", &[]);
    scan(&mut census, "tenants", &[&row]);
    refused!(change(&row, KeyChange::Destroy(&old, &census)), DataKeys(NoRows));
    change(&row, KeyChange::DestroyUnchecked(&old)).unwrap();
}
