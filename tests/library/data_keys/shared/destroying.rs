//! The refusals of a destruction.

use nodeseal::data_keys::{DataKeysError, DekState};
use sha2::{Digest, Sha256};

use super::super::{scan, unlock};
use super::conformance::{Flaw, flawed};
use super::*;

/// Moves the time of each record's last DEK back, by the documented layout: five bytes before the revision, which is 0.
fn age(db: &Memory, days: i64) {
    for (_, record) in db.rows().iter_mut().filter(|((label, _), _)| label == RECORDS) {
        record.truncate(record.len() - 32);
        let time = &mut record.last_chunk_mut::<6>().unwrap()[..5];
        let seconds = time.iter().rev().fold(0, |sum, byte| sum << 7 | i64::from(byte & 0x7f));
        for (at, byte) in time.iter_mut().enumerate() {
            *byte =
                *byte & 0x80 | u8::try_from((seconds - days * 86400) >> (7 * at) & 0x7f).unwrap();
        }
        record.extend(Sha256::digest(&record));
    }
}

#[test]
fn each_dek_waits_its_own_week() {
    let (db, keys) = filled();
    assert_eq!(ok(keys.destroy(&[])), 0);
    assert!(matches!(retire(&keys)[..], [DatabaseDuty::Destroy(_)]));
    age(&db, 6);
    refused!(block_on(keys.destroy(&[])), DataKeys(TooEarly(_)));
    age(&db, 1);
    // These are more changes than a tenant's lineage holds.
    (0..7).for_each(|_| drop(retire(&keys)));
    assert_eq!(ok(start(&db, options(1)).destroy(&[])), 2);
    assert_eq!(ok(keys.destroy(&[NOW])), 14);
    assert!(db.rows().keys().all(|(label, _)| label != RECORDS));
    assert_whole(&db, 1);
}

#[test]
fn a_clock_that_was_ahead_shows_in_what_is_left_of_the_wait() {
    let (db, keys) = filled();
    retire(&keys);
    age(&db, -365);
    let days = |left: Duration| (left.as_secs() + 43_200) / 86_400;
    for expected in [372, 272] {
        let refused = block_on(keys.destroy(&[]));
        let Err(nodeseal::Error::DataKeys(DataKeysError::TooEarly(left))) = refused else {
            panic!("{refused:?}")
        };
        let [DatabaseDuty::Destroy(duty)] = ok(keys.duties())[..] else { panic!() };
        assert_eq!([days(left), days(duty)], [expected; 2]);
        age(&db, 100);
    }
    refused!(block_on(keys.destroy(&[Permit::After(NEVER)])), DataKeys(TooEarly(_)));
    assert_eq!(ok(keys.destroy(&[NOW])), 2);
    assert_whole(&db, 1);
}

#[test]
fn the_week_starts_again_without_a_matching_record() {
    for case in ["missing", "damaged", "enabled", "restored"] {
        let db = Memory::default();
        let keys = start(&db, options(1));
        ok(keys.change(KeyChange::Rotate));
        ok(keys.put("secrets", "a", b""));
        let (before, old) = (row(&db, KEYS, ""), [ok(keys.status()).deks[0].id]);
        ok(keys.change(KeyChange::Disable(&old)));
        age(&db, 8);
        let (id, record) =
            backup(&db).into_iter().find(|((label, _), _)| label == RECORDS).unwrap();
        match case {
            "missing" => drop(db.rows().remove(&id)),
            "damaged" => drop(db.rows().insert(id, flipped(&record, record.len() - 38))),
            "enabled" => change_by_hand(&db, KeyChange::Enable(&old)),
            _ => set(&db, KEYS, "", &before),
        }
        change_by_hand(&db, KeyChange::Disable(&old));
        refused!(block_on(keys.destroy(&[])), DataKeys(TooEarly(_)));
        age(&db, 7);
        assert_eq!(ok(keys.destroy(&[])), 1, "{case}");
    }
}

#[test]
fn a_pass_names_the_labels_without_rows() {
    let keys = start(&Memory::default(), options(1));
    ok(keys.put("secrets", "0", b"0"));
    ok(keys.change(KeyChange::Rotate));
    assert_eq!(ok(keys.maintain()).empty, ["tenants"]);
}

#[test]
fn a_view_that_hides_all_rows_loses_none() {
    let (db, keys) = filled();
    let blind = start(&flawed(&db, Flaw::NoPage), options(1));
    retire(&blind);
    refused!(block_on(blind.destroy(&[NOW])), DataKeys(NoRows));
    refused!(block_on(keys.destroy(&[NOW, Permit::NoRows])), DataKeys(InUse { count: 6, .. }));
    refused!(block_on(keys.get("secrets", "0")), DataKeys(Disabled(_)));
    for duty in ok(keys.duties()) {
        if let DatabaseDuty::Enable(dek, None) = duty {
            ok(keys.change(KeyChange::Enable(&[dek])));
        }
    }
    assert_whole(&db, 1);

    let empty = start(&Memory::default(), options(1));
    retire(&empty);
    assert_eq!(ok(empty.destroy(&[NOW, Permit::NoRows])), 1);
}

#[test]
fn what_the_second_count_finds_holds_it_off() {
    let (db, keys) = filled();
    let old = row(&db, "secrets", "acme/0");
    retire(&keys);
    set(&db, "secrets", "acme/0", &old);
    refused!(block_on(keys.destroy(&[NOW])), DataKeys(InUse { count: 1, .. }));
    set(&db, "secrets", "acme/0", b"plain");
    refused!(block_on(keys.destroy(&[NOW])), DataKeys(Strays { count: 1, .. }));
    assert!(ok(keys.erase_tenant("acme")));
    refused!(block_on(keys.destroy(&[NOW, Permit::Strays])), DataKeys(DataKeysError::Orphans(_)));
    assert_eq!(ok(keys.destroy(&[NOW, Permit::Strays, Permit::Orphans])), 1);
}

#[test]
fn a_place_needs_its_own_census() {
    let db = Memory::default();
    let keys = start(&db, options(1));
    ok(keys.put("secrets", "a", b""));
    ok(keys.change(KeyChange::Declare(&["raft@m1"])));
    let handle = || unlock(&row(&db, KEYS, ""));
    let entry = handle().seal_entry("raft@m1", 1, b"").unwrap();
    let census = |entries: &[&[u8]]| {
        let mut census = handle().census(&row(&db, KEYS, "")).unwrap();
        scan(&mut census, "raft@m1", entries);
        census.to_bytes()
    };
    assert_eq!(retire(&keys), [DatabaseDuty::ResealPlaces(vec!["raft@m1".into()])]);
    handle().open_entry("raft@m1", 1, &entry).unwrap();
    let early = census(&[]);
    ok(keys.change(KeyChange::Disable(&handle().deks(DekState::Retired))));

    let destroy = |census: &[u8]| block_on(keys.destroy(&[NOW, Permit::Census(census)]));
    refused!(block_on(keys.destroy(&[NOW])), DataKeys(NotScanned(_)));
    refused!(destroy(&early), DataKeys(NotScanned(_)));
    refused!(destroy(&census(&[&entry])), DataKeys(InUse { .. }));
    assert_eq!(destroy(&census(&[])).unwrap(), 1);
}

#[test]
fn a_row_whose_head_is_damaged_holds_it_off() {
    let (db, keys) = filled();
    let old = row(&db, "secrets", "0");
    retire(&keys);
    set(&db, "secrets", "0", &flipped(&old, 0));
    assert_eq!(ok(keys.duties())[0], DatabaseDuty::Unreadable("secrets".into(), 1));
    refused!(block_on(keys.destroy(&[NOW])), DataKeys(Strays { count: 1, .. }));
}

#[test]
fn rows_under_a_retired_dek_are_a_duty_beside_places_and_disabled_deks() {
    let keys = start(&Memory::default(), options(1));
    retire(&keys);
    ok(keys.put("secrets", "a", b""));
    ok(keys.change(KeyChange::Declare(&["raft@m1"])));
    ok(keys.change(KeyChange::Rotate));
    assert!(ok(keys.duties()).contains(&DatabaseDuty::Maintain));
}
