//! Data keys, their tenants and census, and the data that they sealed.

use std::sync::Arc;
use std::time::Duration;

use nodeseal::data_keys::DekState::{Active, Disabled, Retired, Staged};
use nodeseal::data_keys::{DataKeysError, KeyChange};
use nodeseal::keyring::{SlotKind, Way};
use nodeseal::secret::SecretKey;
use nodeseal::time::Time;
use nodeseal::{DataKeys, Error, Passphrase, RecoveryKey, UnlockKey};

use super::keys::Token;
use super::{expected, fixture, number};

fn read(name: &str) -> Vec<u8> {
    std::fs::read(fixture(&format!("5043cca3/data-keys/{name}"))).unwrap()
}

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

fn unlock(stored: &[u8]) -> DataKeys {
    DataKeys::unlock(stored, "prod", &key(2)).unwrap()
}

/// Opens the file `NAME.value`, whose row and plaintext are that name.
fn open(keys: &DataKeys, name: &str) -> Result<(), Error> {
    let opened = keys.open("secrets", name, &read(&format!("{name}.value")))?;
    assert_eq!(opened.expose(), name.as_bytes());
    Ok(())
}

/// Compares the value, the batch of entries and the stream of this name.
fn assert_opens(keys: &DataKeys, name: &str, stream_len: usize) {
    open(keys, name).unwrap();
    for index in [7, 8] {
        let entry = keys.open_entry("raft@m1", index, &read(&format!("{name}.{index}.entry")));
        assert_eq!(entry.unwrap().expose(), format!("entry {index}").as_bytes());
    }
    let (sealed, mut plain) = (read(&format!("{name}.stream")), Vec::new());
    keys.open_stream("state@m1", &sealed[..], |input| input.read_to_end(&mut plain)).unwrap();
    assert!(plain.into_iter().eq((0..251).cycle().take(stream_len)));
}

#[test]
fn every_slot_opens_the_data_before_and_after_a_change() {
    let recovery = RecoveryKey::from_key(SecretKey::init(|key| key.fill(7)));
    let passphrase = Passphrase::new(b"correct horse"[..].into()).unwrap();
    let released = read("keys");
    for stored in [&released, &unlock(&released).change(&released, KeyChange::Rotate).unwrap()] {
        let token = Way::provider("token", Arc::new(Token)).within(Duration::from_secs(600));
        for keys in [
            unlock(stored),
            DataKeys::unlock(stored, "prod", &key(3)).unwrap(),
            DataKeys::unlock(stored, "prod", &recovery).unwrap(),
            DataKeys::unlock(stored, "prod", &passphrase).unwrap(),
            DataKeys::unlock_by(stored, "prod", token).unwrap(),
        ] {
            assert_opens(&keys, "active", 65_636);
        }
    }
}

#[test]
fn the_keys_keep_their_names_states_and_exposure() {
    let (status, reported) =
        (unlock(&read("keys")).status(), expected("5043cca3/data-keys/keys.json"));
    assert_eq!((status.generation, status.leaks), (number(&reported["generation"]), 1));
    assert_eq!(status.names, ["raft@m1", "secrets", "state@m1", "tenants"]);
    let deks: Vec<_> = status.deks.iter().map(|dek| (dek.state, dek.exposed)).collect();
    assert_eq!(deks, [(Disabled, true), (Retired, true), (Active, false), (Staged, false)]);
    let age = Time::now().seconds().saturating_sub(number(&reported["time"]));
    assert!(status.deks.iter().all(|dek| dek.age.as_secs().abs_diff(age) < 3600));
    let slots: Vec<_> = status.slots.iter().map(|slot| (slot.kind, slot.exposed)).collect();
    let given = [
        (SlotKind::RecoveryKey, true),
        (SlotKind::UnlockKey, false),
        (SlotKind::Passphrase, false),
        (SlotKind::Provider, false),
        (SlotKind::PendingUnlockKey, false),
    ];
    assert_eq!(slots, given);
}

#[test]
fn a_value_opens_as_the_state_of_its_dek_allows() {
    let stored = read("keys");
    let keys = unlock(&stored);
    open(&keys, "retired").unwrap();
    assert!(matches!(open(&keys, "destroyed"), Err(Error::UnknownDek(_))));
    assert!(matches!(open(&keys, "disabled"), Err(Error::DataKeys(DataKeysError::Disabled(_)))));
    let enabled = keys.change(&stored, KeyChange::Enable(&keys.deks(Disabled))).unwrap();
    open(&unlock(&enabled), "disabled").unwrap();
}

#[test]
fn the_keys_know_their_lineage_and_their_spent_unlock_key() {
    let stored = read("keys");
    let [mut first, mut branch] = ["first.keys", "branch.keys"]
        .map(|name| DataKeys::unlock(&read(name), "prod", &key(1)).unwrap());
    assert!(first.reload(&stored, &key(2)).unwrap());
    let diverged = branch.reload(&stored, &key(2));
    assert!(matches!(diverged, Err(Error::DataKeys(DataKeysError::Diverged))), "{diverged:?}");
    assert!(matches!(first.change(&stored, KeyChange::Leaked(&key(1))), Err(Error::Misuse(_))));
    first.change(&stored, KeyChange::Leaked(&key(4))).unwrap();
}

#[test]
fn a_tenant_opens_its_data_and_seals_only_if_it_rotated_after_the_leak() {
    let keys = unlock(&read("keys"));
    let [exposed, rotated] = ["exposed.tenant", "rotated.tenant"]
        .map(|name| keys.tenant("tenants", "acme", &read(name)).unwrap());
    assert_opens(&exposed, "acme", 100);
    assert_opens(&rotated, "acme", 100);
    let refused = exposed.seal("secrets", "row", b"");
    assert!(matches!(refused, Err(Error::DataKeys(DataKeysError::TenantExposed))));
    rotated.seal("secrets", "row", b"").unwrap();
}

#[test]
fn a_census_keeps_its_counts_and_allows_a_destruction() {
    let stored = read("keys");
    let keys = unlock(&stored);
    let mut census = keys.census(&stored).unwrap();
    census.merge(&read("census")).unwrap();
    let tally = census.tally("secrets").unwrap();
    assert_eq!([tally.under(keys.deks(Active)[0]), tally.plaintext(), tally.unknown()], [3, 2, 1]);
    census.ignore_strays();
    keys.change(&stored, KeyChange::Destroy(&keys.deks(Disabled), &census)).unwrap();
}
