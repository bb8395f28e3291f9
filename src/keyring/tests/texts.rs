//! Tests of what operators and logs are shown.

use std::error::Error as _;

use super::*;
use crate::key::{DekId, RecoveryKey};

#[test]
fn debug_output_names_things_and_shows_no_secret() {
    let (disk, keyring) = locked();
    let (identity, id) = (format!("{:?}", me()), format!("KeyspaceId({})", "09".repeat(16)));
    let recovery = RecoveryKey::generate().unwrap();
    let shows = |value: &dyn fmt::Debug, text: &str| assert_eq!(format!("{value:?}"), text);
    shows(&keyring, &format!("Keyring {{ identity: {identity}, .. }}"));
    shows(&raft(&keyring).unwrap(), &format!("Keyspace {{ name: \"raft\", id: {id}, .. }}"));
    let sweep = format!("Sweep {{ named: {{}}, hidden: {{\"raft\": {id}}}, .. }}");
    shows(&keyring.sweep().unwrap(), &sweep);
    shows(&Protector::none(), "Protector { kek_version: 0, locked: false }");
    shows(&Protector::unlock_key(&key(1)), "Protector { kek_version: 0, locked: true }");
    let way = Way::key(key(1)).within(core::time::Duration::from_secs(1));
    assert!(format!("{way:?}").starts_with("Way { provider: None, within: "), "{way:?}");
    shows(&DekId::from_bytes([0xab; 8]), "DekId(abababababababab)");
    shows(&key(1), "UnlockKey(..)");
    shows(&passphrases::phrase("number one"), "Passphrase(..)");
    shows(&recovery, "RecoveryKey(..)");
    shows(&recovery.card(), "RecoveryCard(..)");
    shows(&recovery.split(2, 2).unwrap()[1], "RecoveryShare { number: 2, .. }");
    shows(
        &LockRecord::locked(1, &key(1)).with_recovery(&recovery.card()).unwrap(),
        "LockRecord { version: 2, leaked: 0, locked: true, pending: false, recovery: true, .. }",
    );
    assert_eq!(me().to_string(), "prod/m1");

    drop(keyring);
    let opened = Keyring::open(place(&disk), &me(), LockPolicy::Locked).unwrap();
    let Opened::Locked(file) = opened else { panic!("not locked") };
    shows(&file, &format!("LockedKeyring {{ identity: {identity}, .. }}"));
    shows(&file.unlock(&key(2)).unwrap_err(), "UnlockError { error: WrongKey, .. }");
}

#[test]
fn wrapping_errors_keep_the_source_of_an_io_error() {
    let io = || Error::io("read", Path::new(FILE), std::io::Error::other("the cause"));
    let disk = locked().0;
    let opened = Keyring::open(place(&disk), &me(), LockPolicy::Locked).unwrap();
    let Opened::Locked(locked) = opened else { panic!("not locked") };
    assert_eq!(UnlockError { error: io(), locked }.source().unwrap().to_string(), "the cause");
    assert_eq!(WayError::File(io()).source().unwrap().to_string(), "the cause");
}

#[test]
fn an_exposure_says_what_is_exposed_and_what_ends_it() {
    for (exposed, what, call) in [
        (Exposed::Dek(DekId::from_bytes([1; 8])), "DEK 0101010101010101", "Store::rotation"),
        (Exposed::Attachment("tls".to_owned()), "attachment tls", "Keyring::attach"),
        (Exposed::UnlockKey, "slot of the unlock key", "Keyring::reconcile"),
        (Exposed::RecoveryKey, "slot of a recovery key", "Keyring::add_recovery"),
        (Exposed::Passphrases(2), "slots of 2 passphrases", "LockedKeyring::unlock "),
        (Exposed::Provider("tpm".to_owned()), "slot of the provider tpm", "renew_provider"),
    ] {
        let text = exposed.to_string();
        let (words, calls) = text.split_at(text.find(exposed.ended_by()).unwrap());
        let (found, _) = words.split_once(" was ").or(words.split_once(" were ")).unwrap();
        assert!(found == what && !words.contains("::") && calls.contains(call), "{text}");
    }
}

/// Rotation by age depends on it.
#[test]
fn a_dek_is_dated_by_the_system_clock() {
    let made_at = create(&SimFs::new(), Protector::none()).status().deks[0].made_at;
    assert!(made_at > 1_600_000_000, "{made_at}");
}
