//! The keys that open a store's backup, and those that a restore brings back.

use core::time::Duration;

use super::*;
use crate::key::{Reason, RecoveryKey, UnlockKey};
use crate::keyring::{
    Exposed, LockPolicy, Opened, Order, PEER_SHARES, Provider, SlotInfo, Way, WayError,
};
use crate::secret::SecretKey;

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

/// A provider whose blob is the secret.
struct Plain;

impl Provider for Plain {
    fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Ok(secret.expose().to_vec())
    }

    fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        Ok(SecretKey::init(|bytes| bytes.copy_from_slice(blob)))
    }
}

#[test]
fn a_backup_opens_with_the_slots_of_its_key_file_and_restores_none() {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::unlock_key(&key(1)));
    let (keyring, recovery) = (store.keyring(), RecoveryKey::generate().unwrap());
    let provider: Arc<dyn Provider> = Arc::new(Plain);
    keyring.add_recovery(&recovery.card()).unwrap();
    keyring.add_provider("tpm", &provider, Duration::from_secs(600)).unwrap();
    keyring.attach("tls-key", b"secret").unwrap();
    keyring.attach("kept", b"old").unwrap();
    keyring.attach(PEER_SHARES, b"of others").unwrap();
    store.backup(PATH).unwrap();

    let backup = || open(&disk).unwrap();
    assert!(matches!(backup().read_unlocked(), Err(Error::KeyRequired)));
    assert!(matches!(backup().unlock(&key(2)), Err(Error::WrongKey)));
    backup().unlock(&recovery).unwrap();
    let ways = vec![Way::provider("tpm", provider)];
    let by_provider =
        |locked: LockedKeyring| locked.unlock_any(ways, Order::InTurn).unwrap().keyring;
    backup().unlock_with(|locked| Ok::<_, Error>(by_provider(locked))).unwrap();

    let verified = backup().unlock(&key(1)).unwrap();
    let dek = keyring.status().deks[0].id;
    assert!(verified.keyring().status().deks.iter().all(|other| other.id != dek));
    let (new, other) = (SimFs::new(), Identity::new("test", "m7").unwrap());
    let protector = Protector::unlock_key(&key(2));
    let keys = Keyring::create(at(&new, "/keys"), &other, protector, &[("kept", b"new")]).unwrap();
    drop(verified.restore(at(&new, "/log"), &keys, options()).unwrap());
    drop(keys);

    assert_eq!(Keyring::inspect(at(&new, "/keys")).unwrap().slots, [SlotInfo::Unlock]);
    let keys = Keyring::unlock(at(&new, "/keys"), &other, &key(2)).unwrap();
    let attached = |name| keys.attachment(name).map(|bytes| bytes.expose().to_vec());
    let expected = [Some(b"secret".to_vec()), Some(b"new".to_vec()), None];
    assert_eq!(["tls-key", "kept", PEER_SHARES].map(attached), expected);
    assert_eq!(keys.status().exposed(), []);
    assert_eq!(
        Held::by(&Store::open(at(&new, "/log"), &keys, options()).unwrap()),
        Held::by(&store)
    );
}

#[test]
fn no_leaked_key_opens_a_later_backup() {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::unlock_key(&key(1)));
    let (keyring, recovery) = (store.keyring(), RecoveryKey::generate().unwrap());
    keyring.add_recovery(&recovery.card()).unwrap();
    keyring.attach("tls-key", b"secret").unwrap();
    keyring.attach_public("certificate", b"public").unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    assert_eq!(refusal(&store, &disk, PATH), BackupRefusal::ExposedKey);
    store.backup_with(PATH, Protector::unlock_key(&key(9))).unwrap();
    assert!(matches!(open(&disk).unwrap().unlock(&key(1)), Err(Error::WrongKey)));
    open(&disk).unwrap().unlock(&key(9)).unwrap();

    keyring.change_unlock_key(&key(2)).unwrap();
    store.backup(PATH).unwrap();
    assert_eq!(open(&disk).unwrap().keys().kek_version, keyring.status().kek_version);
    assert!(matches!(open(&disk).unwrap().unlock(&recovery), Err(Error::WrongKey)));
    let verified = open(&disk).unwrap().unlock(&key(2)).unwrap();
    let protector = Protector::lock_record(&verified.keyring().lock_record());
    let restored = restore(verified, protector);
    assert_eq!(restored.keyring().status().exposed(), [Exposed::Attachment("tls-key".to_owned())]);
    assert_eq!(restored.keyring().attachment("certificate").unwrap().expose(), b"public");
}

#[test]
fn a_read_only_store_is_backed_up_beside_its_writer() {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::none());
    let opened = Keyring::open_read_only(at(&disk, "/keys"), &me(), LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { panic!("it is not locked") };
    let reader = Store::open(at(&disk, "/log"), &keyring, options().read_only()).unwrap();
    reader.backup(PATH).unwrap();
    assert_eq!(restored(&disk), Held::by(&store));
    // Anyone could have written it.
    assert!(matches!(open(&disk).unwrap().unlock(&key(1)), Err(Error::ExpectedLocked)));
}
