//! Tests of signed policies.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;

use nodeseal::keyring::{Provider, WayError};
use nodeseal_provider_testing::{Node, PATIENCE};
use nodeseal_tpm::{Policy, SignedPolicy, TpmProvider};
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use sha2::{Digest, Sha256};

use crate::device::Device;

fn key(seed: u8) -> SigningKey {
    SigningKey::from_slice(&[seed; 32]).unwrap()
}

/// Returns the message for the value that PCR 11 has after a boot with this software.
fn message(software: &str) -> Vec<u8> {
    let value = Sha256::new().chain_update([0; 32]).chain_update(Sha256::digest(software));
    let expected = BTreeMap::from([(11, value.finalize().into())]);
    SignedPolicy::message(&expected).unwrap()
}

fn signed(key: &SigningKey, software: &str) -> SignedPolicy {
    sign(key, &message(software))
}

fn sign(key: &SigningKey, message: &[u8]) -> SignedPolicy {
    let signature: Signature = key.sign(message);
    SignedPolicy { pcrs: vec![11], signature: signature.to_bytes().into() }
}

fn provider(device: &Device, key: &SigningKey, signatures: &[SignedPolicy]) -> Arc<dyn Provider> {
    let point = key.verifying_key().to_sec1_point(false);
    let policy = Policy::Signed {
        key: point.as_bytes()[1..].try_into().unwrap(),
        signatures: signatures.to_vec(),
    };
    Arc::new(TpmProvider::new(&device.tcti(), policy))
}

#[test]
#[ignore = "needs swtpm"]
fn an_update_that_was_signed_needs_no_enrollment() {
    let mut device = Device::start();
    let key = key(1);
    let (old, new) = (signed(&key, "kernel 1"), signed(&key, "kernel 2"));
    device.measure("kernel 1");
    let node = Node::enroll(&provider(&device, &key, from_ref(&old))).unwrap();

    device.stop();
    device.restart();
    device.measure("kernel 2");
    let tried = node.open(&provider(&device, &key, from_ref(&old)), PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Refused(_)))), "{tried:?}");
    assert!(tried.enrolled.is_none(), "{tried:?}");
    let unusable = SignedPolicy { pcrs: vec![24], ..new.clone() };
    let tried = node.open(&provider(&device, &key, &[unusable, old, new]), PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
    assert!(tried.enrolled.is_none(), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn a_signature_by_another_key_or_for_another_purpose_counts_for_nothing() {
    let device = Device::start();
    device.measure("kernel 1");
    let node = Node::enroll(&provider(&device, &key(1), &[signed(&key(1), "kernel 1")])).unwrap();
    let garbage = |byte| SignedPolicy { pcrs: vec![11], signature: [byte; 64] };
    // As systemd signs its policies, with the same key.
    let other_purpose = sign(&key(1), &message("kernel 1")[..32]);
    let by_another = signed(&key(2), "kernel 1");
    let forged = [by_another, other_purpose, garbage(0), garbage(1), garbage(0xff)];
    let tried = node.open(&provider(&device, &key(1), &forged), PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Refused(_)))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn another_signing_key_is_enrolled_again() {
    let device = Device::start();
    device.measure("kernel 1");
    let old = provider(&device, &key(1), &[signed(&key(1), "kernel 1")]);
    let new = provider(&device, &key(2), &[signed(&key(2), "kernel 1")]);
    let node = Node::enroll(&old).unwrap();
    let tried = node.open(&new, PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Changed(_)))), "{tried:?}");
    assert!(matches!(tried.enrolled, Some(Ok(()))), "{tried:?}");
    let tried = node.open(&new, PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
    let tried = node.open(&old, PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Changed(_)))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn a_slot_moves_from_measurements_to_a_key() {
    let device = Device::start();
    device.measure("kernel 1");
    let measured = TpmProvider::new(&device.tcti(), Policy::Measured(vec![11]));
    let node = Node::enroll(&(Arc::new(measured) as Arc<dyn Provider>)).unwrap();
    let signed = provider(&device, &key(1), &[signed(&key(1), "kernel 1")]);
    let tried = node.open(&signed, PATIENCE);
    assert!(matches!((&tried.opened, &tried.enrolled), (Some(Ok(())), Some(Ok(())))), "{tried:?}");
    let tried = node.open(&signed, PATIENCE);
    assert!(matches!((&tried.opened, &tried.enrolled), (Some(Ok(())), None)), "{tried:?}");
}

#[test]
fn a_policy_names_pcrs_that_exist() {
    for measured in [BTreeMap::from([(24, [0; 32])]), BTreeMap::new()] {
        assert!(matches!(SignedPolicy::message(&measured), Err(WayError::Refused(_))));
    }
}
