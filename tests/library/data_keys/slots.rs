//! Changing the unlock key, leaks, and the other ways to unlock.

use std::sync::Arc;
use std::time::Duration;

use nodeseal::data_keys::{DekState, KeyChange};
use nodeseal::keyring::{Provider, SlotKind, Way, WayError};
use nodeseal::secret::SecretKey;
use nodeseal::{Costs, DataKeys, Passphrase, RecoveryKey};

use super::{Node, dek_of, key, refused, unlock};

const WITHIN: Duration = Duration::from_secs(600);

/// Masks the secret with its byte. Like a real one, it refuses a blob of another context.
pub(super) struct Token(pub(super) u8);

impl Provider for Token {
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Ok([context, &secret.expose().map(|byte| byte ^ self.0)].concat())
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let masked = blob.strip_prefix(context).ok_or(WayError::Refused("context".into()))?;
        Ok(SecretKey::init(|key| *key = std::array::from_fn(|at| masked[at] ^ self.0)))
    }
}

fn set_provider(node: &mut Node, name: &str, byte: u8) -> Result<(), WayError> {
    let token: Arc<dyn Provider> = Arc::new(Token(byte));
    node.stored = node.keys.set_provider(&node.stored, name, &token, WITHIN)?;
    Ok(node.keys.advance(by_provider(node, name, byte)?)?)
}

fn by_provider(node: &Node, name: &str, byte: u8) -> Result<DataKeys, WayError> {
    DataKeys::unlock_by(
        &node.stored,
        "prod",
        Way::provider(name, Arc::new(Token(byte))).within(WITHIN),
    )
}

fn slots(node: &Node) -> Vec<(SlotKind, bool)> {
    node.keys.status().slots.iter().map(|slot| (slot.kind, slot.exposed)).collect()
}

/// Checks that `before`, opened with the first key, has no DEK for what the node seals now.
fn is_shut_out(before: &[u8], node: &Node) {
    let sealed = node.keys.seal("t", "r", b"v").unwrap();
    assert!(unlock(before).status().deks.iter().all(|dek| dek.id != dek_of(&sealed)));
}

#[test]
fn both_unlock_keys_are_valid_until_one_is_kept() {
    let mut node = Node::new(&["t"]);
    let old = node.keys.seal("t", "r", b"v").unwrap();
    refused!(node.try_change(KeyChange::AddUnlockKey(&key(1))), Misuse(State(_)));
    refused!(node.try_change(KeyChange::KeepUnlockKey(&key(2))), Misuse(State(_)));
    node.change(KeyChange::AddUnlockKey(&key(2)));
    node.change(KeyChange::AddUnlockKey(&key(2)));
    refused!(node.try_change(KeyChange::AddUnlockKey(&key(3))), Misuse(State(_)));
    assert_eq!(slots(&node), [(SlotKind::UnlockKey, false), (SlotKind::PendingUnlockKey, false)]);
    node.unlock_key = key(2);
    node.change(KeyChange::Stage);
    let (before, staged) = (node.stored.clone(), node.keys.deks(DekState::Staged)[0]);

    node.change(KeyChange::KeepUnlockKey(&key(2)));
    is_shut_out(&before, &node);
    refused!(DataKeys::unlock(&node.stored, "prod", &key(1)), WrongKey);
    refused!(node.try_change(KeyChange::Activate(staged)), Misuse(State(_)));
    refused!(node.try_change(KeyChange::AddUnlockKey(&key(1))), Misuse(State(_)));
    assert_eq!(node.keys.open("t", "r", &old).unwrap().expose(), b"v");
    assert!(node.keys.status().deks.iter().all(|dek| !dek.exposed));
}

#[test]
fn a_pending_unlock_key_is_withdrawn() {
    let mut node = Node::new(&["t"]);
    node.change(KeyChange::AddUnlockKey(&key(2)));
    let before = node.stored.clone();
    node.change(KeyChange::KeepUnlockKey(&key(1)));
    is_shut_out(&before, &node);
    refused!(DataKeys::unlock(&node.stored, "prod", &key(2)), WrongKey);
}

#[test]
fn a_leak_replaces_the_unlock_keys_and_flags_the_rest() {
    let mut node = Node::new(&["t"]);
    let recovery = RecoveryKey::generate().unwrap();
    node.change(KeyChange::SetRecovery(&recovery.card()));
    set_provider(&mut node, "kms", 7).unwrap();
    node.change(KeyChange::AddUnlockKey(&key(2)));
    node.change(KeyChange::Stage);
    let before = node.stored.clone();
    for used in [1, 2] {
        refused!(node.try_change(KeyChange::Leaked(&key(used))), Misuse(State(_)));
    }

    node.unlock_key = key(3);
    node.change(KeyChange::Leaked(&key(3)));
    is_shut_out(&before, &node);
    for used in [1, 2] {
        refused!(DataKeys::unlock(&node.stored, "prod", &key(used)), WrongKey);
        refused!(node.try_change(KeyChange::AddUnlockKey(&key(used))), Misuse(State(_)));
    }
    refused!(node.keys.follow(&before, &recovery), RolledBack { .. });
    let status = node.keys.status();
    assert_eq!(status.deks.iter().map(|dek| dek.exposed).collect::<Vec<_>>(), [true, true, false]);
    assert_eq!((status.leaks, node.keys.deks(DekState::Staged)), (1, Vec::new()));
    let kinds =
        [(SlotKind::RecoveryKey, true), (SlotKind::Provider, true), (SlotKind::UnlockKey, false)];
    assert_eq!(slots(&node), kinds);

    refused!(node.try_change(KeyChange::SetRecovery(&recovery.card())), Misuse(State(_)));
    node.change(KeyChange::SetRecovery(&RecoveryKey::generate().unwrap().card()));
    set_provider(&mut node, "kms", 7).unwrap();
    assert!(slots(&node).iter().all(|(_, exposed)| !exposed));
}

#[test]
fn a_recovery_key_replaces_a_lost_unlock_key_and_cannot_remove_itself() {
    let mut node = Node::new(&["t"]);
    let (recovery, other) = (RecoveryKey::generate().unwrap(), RecoveryKey::generate().unwrap());
    node.change(KeyChange::SetRecovery(&recovery.card()));
    node.keys = DataKeys::unlock(&node.stored, "prod", &recovery).unwrap();
    for slot in node.keys.status().slots {
        refused!(node.try_change(KeyChange::RemoveSlot(&slot)), Misuse(State(_)));
    }
    refused!(node.try_change(KeyChange::SetRecovery(&other.card())), Misuse(State(_)));

    node.unlock_key = key(2);
    node.change(KeyChange::AddUnlockKey(&key(2)));
    let before = node.stored.clone();
    node.change(KeyChange::RemoveSlot(&node.keys.status().slots[1]));
    is_shut_out(&before, &node);
    refused!(DataKeys::unlock(&node.stored, "prod", &recovery), WrongKey);
}

#[test]
fn a_second_recovery_key_does_not_void_the_first() {
    let mut node = Node::new(&["t"]);
    let (first, second) = (RecoveryKey::generate().unwrap(), RecoveryKey::generate().unwrap());
    node.change(KeyChange::SetRecovery(&first.card()));
    for key in [&second, &first] {
        refused!(node.try_change(KeyChange::SetRecovery(&key.card())), Misuse(State(_)));
    }
    DataKeys::unlock(&node.stored, "prod", &first).unwrap();

    node.change(KeyChange::RemoveSlot(&node.keys.status().slots[1]));
    node.change(KeyChange::SetRecovery(&second.card()));
    refused!(DataKeys::unlock(&node.stored, "prod", &first), WrongKey);
    DataKeys::unlock(&node.stored, "prod", &second).unwrap();
}

#[test]
fn providers_are_replaced_by_name_up_to_four() {
    let mut node = Node::new(&["t"]);
    ["a", "b", "c", "d"].iter().for_each(|name| set_provider(&mut node, name, 1).unwrap());
    assert!(matches!(set_provider(&mut node, "e", 1), Err(WayError::File(_))));
    let before = node.stored.clone();
    set_provider(&mut node, "a", 2).unwrap();
    is_shut_out(&before, &node);
    assert!(matches!(by_provider(&node, "a", 1), Err(WayError::Wrong)));
    assert!(matches!(by_provider(&node, "e", 1), Err(WayError::NoSlot)));
}

#[test]
fn a_passphrase_unlocks_within_its_limits() {
    let mut node = Node::new(&["t"]);
    let phrase = |text: &str| Passphrase::new(text.as_bytes().into()).unwrap();
    let (weak, good) = (phrase("short"), phrase("correct horse"));
    refused!(
        node.try_change(KeyChange::SetPassphrase(&weak, Costs::FLOOR)),
        Misuse(TooWeak { .. })
    );
    let costly = Costs::new(1 << 20, 2, 1).unwrap();
    refused!(node.try_change(KeyChange::SetPassphrase(&good, costly)), Misuse(OutOfBounds(_)));
    node.change(KeyChange::SetPassphrase(&good, Costs::FLOOR));
    DataKeys::unlock(&node.stored, "prod", &good).unwrap().check(&node.stored).unwrap();
}

/// Returns a node that has declared a leak, and the recovery key that it still has.
fn after_a_leak() -> (Node, RecoveryKey) {
    let (mut node, recovery) = (Node::new(&["t"]), RecoveryKey::generate().unwrap());
    node.change(KeyChange::SetRecovery(&recovery.card()));
    node.unlock_key = key(2);
    node.change(KeyChange::Leaked(&key(2)));
    (node, recovery)
}

#[test]
fn a_leaked_recovery_key_is_shut_out_of_tenants() {
    for is_replaced in [false, true] {
        let (mut node, leaked) = after_a_leak();
        let row = node.keys.create_tenant(&node.stored, "t", "acme").unwrap();
        let copy = DataKeys::unlock(&node.stored, "prod", &leaked).unwrap();
        let (card, slots) = (RecoveryKey::generate().unwrap().card(), node.keys.status().slots);
        node.change(match is_replaced {
            true => KeyChange::SetRecovery(&card),
            false => KeyChange::RemoveSlot(&slots[0]),
        });

        let seal = |row: &[u8]| node.keys.tenant("t", "acme", row).unwrap().seal("t", "r", b"v");
        refused!(seal(&row), DataKeys(TenantExposed));
        let rotated = node.keys.change_tenant(&node.stored, "t", "acme", &row, KeyChange::Rotate);
        let sealed = seal(&rotated.unwrap()).unwrap();
        assert!(copy.tenant("t", "acme", &row).unwrap().open("t", "r", &sealed).is_err());
        let exposed: Vec<_> = node.keys.status().deks.iter().map(|dek| dek.exposed).collect();
        assert_eq!(exposed, [true, true, false]);
    }
}

#[test]
fn the_status_of_an_exposed_slot_does_not_remove_its_replacement() {
    let (mut node, _) = after_a_leak();
    let (exposed, good) = (node.keys.status().slots.remove(0), RecoveryKey::generate().unwrap());
    node.change(KeyChange::SetRecovery(&good.card()));
    refused!(node.try_change(KeyChange::RemoveSlot(&exposed)), Misuse(State(_)));
    DataKeys::unlock(&node.stored, "prod", &good).unwrap();
}

#[test]
fn a_provider_follows_a_restore_but_not_to_before_a_leak() {
    let mut node = Node::new(&["t"]);
    set_provider(&mut node, "kms", 7).unwrap();
    let way = |byte| Way::provider("kms", Arc::new(Token(byte))).within(WITHIN);
    let backup = node.stored.clone();
    node.change(KeyChange::Rotate);
    node.keys.follow_by(&node.stored, way(0)).unwrap();
    node.keys.follow_by(&backup, way(7)).unwrap().check(&backup).unwrap();

    let leaked = node.keys.change(&backup, KeyChange::Leaked(&key(2))).unwrap();
    node.keys.follow_by(&leaked, way(7)).unwrap();
    refused!(node.keys.follow_by(&backup, way(7)), WayError::File(RolledBack { .. }));
    node.keys.check(&leaked).unwrap();
}

#[test]
fn a_restore_that_a_dropped_key_opens_is_not_followed() {
    let mut node = Node::new(&["t"]);
    let without = node.stored.clone();
    set_provider(&mut node, "kms", 7).unwrap();
    let with = node.stored.clone();
    node.keys = unlock(&with);
    node.change(KeyChange::RemoveSlot(&node.keys.status().slots[1]));
    let changed = |stored: &[u8], change| unlock(stored).change(stored, change).unwrap();
    let slot = unlock(&with).status().slots.remove(1);
    let (dropped, rotated) = (KeyChange::RemoveSlot(&slot), KeyChange::Rotate);
    // The provider opens the active DEK of `without` too, through a copy of `with`.
    let declared = changed(&without, KeyChange::Declare(&["u"]));
    for restored in [&with, &changed(&with, rotated), &without, &declared] {
        refused!(node.keys.follow(restored, &key(1)), DataKeys(Restored));
        node.keys.check(&node.stored).unwrap();
    }
    let newer = node.keys.seal("t", "r", b"v").unwrap();
    for mended in [changed(&without, rotated), changed(&with, dropped)] {
        let mut keys = unlock(&node.stored);
        keys.follow(&mended, &key(1)).unwrap().check(&mended).unwrap();
        assert_eq!(keys.open("t", "r", &newer).unwrap().expose(), b"v");
    }
}

#[test]
fn only_the_named_slot_is_removed() {
    let mut node = Node::new(&[]);
    set_provider(&mut node, "kms", 7).unwrap();
    set_provider(&mut node, "tpm", 8).unwrap();
    node.keys = unlock(&node.stored);
    let slots = node.keys.status().slots;
    node.change(KeyChange::RemoveSlot(&slots[1]));
    assert!(by_provider(&node, "kms", 7).is_err());
    by_provider(&node, "tpm", 8).unwrap();
}
