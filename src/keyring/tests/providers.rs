//! Tests of what a provider's slot is bound to, and of its place among the other slots.

use std::time::Duration;

use super::bounds::too_large;
use super::*;
use crate::key::RecoveryKey;
use crate::keyring::slot::With;

const PATIENCE: Duration = Duration::from_secs(60);

/// A provider whose blobs are the secret and the context, padded to this length.
struct Plain(usize);

impl Provider for Plain {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let mut blob = [secret.expose(), context].concat();
        blob.resize(self.0.max(blob.len()), 0);
        Ok(blob)
    }

    fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        Ok(SecretKey::init(|key| key.copy_from_slice(&blob[..32])))
    }
}

fn add(keyring: &Keyring, name: &str, len: usize) -> Result<(), WayError> {
    let provider: Arc<dyn Provider> = Arc::new(Plain(len));
    keyring.add_provider(name, &provider, PATIENCE)
}

fn unlock_by(disk: &SimFs, name: &str) -> Keyring {
    let opened = Keyring::open(place(disk), &me(), LockPolicy::Locked).unwrap();
    let Opened::Locked(file) = opened else { panic!("not locked") };
    let way = Way::provider(name, Arc::new(Plain(0))).within(PATIENCE);
    file.unlock_any(vec![way], Order::InTurn).unwrap().keyring
}

#[test]
fn the_longest_blob_is_stored_and_opens() {
    let (disk, keyring) = locked();
    let Err(WayError::File(error)) = add(&keyring, "tpm", MAX_BLOB + 1) else { panic!("added") };
    assert_eq!(too_large::<()>(Err(error)), (4097, 4096));
    add(&keyring, "tpm", MAX_BLOB).unwrap();
    drop(keyring);
    unlock_by(&disk, "tpm");
}

#[test]
fn a_providers_secret_is_bound_to_the_node_and_the_slot() {
    let (_, keyring) = locked();
    add(&keyring, "tpm", 0).unwrap();
    add(&keyring, "kms", 0).unwrap();
    let [tpm, kms] = [1, 2].map(|at| keyring.shared().writer().set.slots[at].head.clone());
    let parts: [&[u8]; 5] = [b"nodeseal/v1/provider", b"prod", b"m1", b"tpm", &tpm.id];
    assert_eq!(tpm.blob[32..], crate::crypto::hkdf::encode(&parts));

    let (file, secret) = (keyring.shared().read_file().unwrap(), Plain(0).unwrap(&[], &tpm.blob));
    let secret = secret.unwrap();
    let opens = |id| file.file_key(With::Provided(id, &secret), &Costs::CEILING).is_ok();
    assert_eq!([tpm.id, kms.id].map(opens), [true, false]);
}

#[test]
fn a_provider_is_enrolled_again_only_while_its_own_slot_is_exposed() {
    let (disk, keyring) = locked();
    add(&keyring, "tpm", 0).unwrap();
    let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
    drop(keyring);
    let renewed = unlock_by(&disk, "tpm").status();
    assert_eq!(renewed.slots.iter().map(|slot| slot.exposed).collect::<Vec<_>>(), [true, false]);
    let written = unlock_by(&disk, "tpm").shared().read_file().unwrap().header.epoch;
    assert_eq!(written, renewed.epoch + 1);
}

#[test]
fn each_kind_of_slot_is_counted_and_reported_by_itself() {
    let record = LockRecord::locked(1, &key(1)).with_pending(&key(2)).unwrap();
    let keyring = create(&SimFs::new(), Protector::lock_record(&record));
    let card = || RecoveryKey::generate().unwrap().card();
    add(&keyring, "tpm", 0).unwrap();
    keyring.add_recovery(&card()).unwrap();
    assert_eq!(too_large(keyring.add_recovery(&card())), (2, 1));
    let kinds: Vec<SlotKind> = keyring.status().slots.iter().map(|slot| slot.kind).collect();
    let unlock = [SlotKind::UnlockKey, SlotKind::PendingUnlockKey];
    assert_eq!(kinds, [unlock, [SlotKind::Provider, SlotKind::OwnRecoveryKey]].concat());
}

#[test]
fn a_provider_is_not_enrolled_again_beside_a_newer_spare() {
    let (disk, keyring) = locked();
    add(&keyring, "tpm", 0).unwrap();
    let [older, newer] = [(); 2].map(|()| {
        let _ = keyring.rotate_dek(Reason::Leaked).unwrap();
        bytes(&disk)
    });
    drop(keyring);
    disk.write_file(Path::new(FILE), &older).unwrap();
    drop(unlock_by(&disk, "tpm"));
    assert!(disk.read_file(Path::new(SPARE)) == Some(newer));
}
