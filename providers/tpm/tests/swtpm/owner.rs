//! A TPM whose owner sets a password.

use std::sync::Arc;

use nodeseal::keyring::{Anchor, Provider, WayError};
use nodeseal_provider_testing::{Node, PATIENCE};
use nodeseal_tpm::{Policy, TpmAnchor, TpmProvider};
use tss_esapi::handles::{AuthHandle, PersistentTpmHandle};
use tss_esapi::interface_types::dynamic_handles::Persistent;
use tss_esapi::interface_types::resource_handles::{Hierarchy, Provision};
use tss_esapi::structures::Public;
use tss_esapi::traits::UnMarshall;

use crate::bus::Bus;
use crate::device::Device;

const INDEX: u32 = 0x0180_0123;
const READ_PUBLIC: [u8; 4] = [0, 0, 1, 0x73];
/// The last byte of a storage key's attributes: `userWithAuth`, `sensitiveDataOrigin`, `fixedParent` and `fixedTPM`.
const FIXED: u8 = 0x72;
/// Without the last two, a key can be copied out of the TPM.
const MOVABLE: u8 = 0x60;

/// Makes a P-256 storage key persistent. With `FIXED` and no `unique`, it is the one of systemd.
fn persist(device: &Device, attributes: u8, unique: u8) {
    let mut key = vec![0, 0x23, 0, 0x0b, 0, 3, 4, attributes, 0, 0];
    key.extend([0, 6, 0, 0x80, 0, 0x43, 0, 0x10, 0, 3, 0, 0x10]);
    key.extend([[0, unique].as_slice(), &vec![0; unique.into()]].concat().repeat(2));
    let (mut context, key) = (device.connect(), Public::unmarshall(&key).unwrap());
    let key = context.create_primary(Hierarchy::Owner, key, None, None, None, None).unwrap();
    let at = Persistent::Persistent(PersistentTpmHandle::new(0x8100_0001).unwrap());
    context.evict_control(Provision::Owner, key.key_handle.into(), at).unwrap();
}

fn set_password(device: &Device, old: &[u8], new: &[u8]) {
    let mut context = device.connect();
    context.tr_set_auth(AuthHandle::Owner.into(), old.to_vec().try_into().unwrap()).unwrap();
    context.hierarchy_change_auth(AuthHandle::Owner, new.to_vec().try_into().unwrap()).unwrap();
}

fn provider(device: &Device) -> Arc<dyn Provider> {
    Arc::new(TpmProvider::new(&device.tcti(), Policy::Measured(vec![4, 11])))
}

fn opens(node: &Node, device: &Device) -> Result<(), WayError> {
    node.open(&provider(device), PATIENCE).opened.unwrap()
}

#[test]
#[ignore = "needs swtpm"]
fn slot_and_anchor_outlast_a_password_with_the_persistent_key() {
    let device = Device::start();
    let node = Node::enroll(&provider(&device)).unwrap();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    persist(&device, FIXED, 0);
    set_password(&device, b"", b"password");
    opens(&node, &device).unwrap();
    anchor.raise(12).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 12);

    device.measure("kernel 2");
    assert!(matches!(opens(&node, &device), Err(WayError::Changed(_))));
    opens(&node, &device).unwrap();
}

#[test]
#[ignore = "needs swtpm"]
fn another_persistent_key_opens_only_what_it_sealed() {
    let device = Device::start();
    let before = Node::enroll(&provider(&device)).unwrap();
    persist(&device, FIXED, 32);
    set_password(&device, b"", b"password");
    assert!(matches!(opens(&before, &device), Err(WayError::Refused(_))));
    let after = Node::enroll(&provider(&device)).unwrap();
    set_password(&device, b"password", b"");
    opens(&before, &device).unwrap();
    opens(&after, &device).unwrap();
}

#[test]
#[ignore = "needs swtpm"]
fn a_persistent_key_that_can_leave_the_tpm_seals_nothing() {
    let device = Device::start();
    persist(&device, MOVABLE, 0);
    set_password(&device, b"", b"password");
    assert!(matches!(Node::enroll(&provider(&device)), Err(WayError::Refused(_))));
}

#[test]
#[ignore = "needs swtpm"]
fn no_session_is_salted_for_a_key_that_only_claims_the_name() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    persist(&device, FIXED, 0);
    set_password(&device, b"", b"password");
    let bus = Bus::new(&device, |code, command, tpm| {
        let mut answer = tpm(command);
        if code == READ_PUBLIC {
            // After the header, the description and two lengths: the point's x.
            answer[40] ^= 1;
        }
        answer
    });
    let epoch = TpmAnchor::from_bytes(&bus.tcti(), &anchor.to_bytes()).unwrap().epoch();
    assert!(matches!(epoch, Err(WayError::Refused(_))), "{epoch:?}");
    assert!(!bus.has_read(&crate::bus::START_SESSION));
}
