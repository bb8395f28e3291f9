//! Opens what release 964e6d2f stored. `tests/data/964e6d2f/README.md` describes the fixture.

use std::fs;
use std::sync::Arc;

use nodeseal::Error;
use nodeseal::keyring::{Anchor, Provider};
use nodeseal_provider_testing::PATIENCE;
use nodeseal_provider_testing::release::{check, unlock, unpack};
use nodeseal_tpm::{Policy, SignedPolicy, TpmAnchor, TpmProvider};
use tempfile::TempDir;

use crate::device::Device;

/// Starts the release's TPM, and returns it with the other files.
fn boot(software: &str) -> (TempDir, Device) {
    let [dir, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    unpack(dir.path());
    let name = "tpm2-00.permall";
    fs::copy(dir.path().join("tpm").join(name), state.path().join(name)).unwrap();
    let device = Device::with_state(state);
    device.measure(software);
    (dir, device)
}

fn measured(device: &Device) -> Arc<dyn Provider> {
    Arc::new(TpmProvider::new(&device.tcti(), Policy::Measured(vec![7, 11])))
}

#[test]
#[ignore = "needs swtpm"]
fn a_measured_slot_opens() {
    let (dir, device) = boot("kernel 1");
    check(dir.path(), "measured", &measured(&device), false);
}

#[test]
#[ignore = "needs swtpm"]
fn a_signed_slot_opens_with_the_signature_of_an_update() {
    let (dir, device) = boot("kernel 2");
    let read = |name| <[u8; 64]>::try_from(fs::read(dir.path().join(name)).unwrap()).unwrap();
    let signatures = vec![SignedPolicy { pcrs: vec![11], signature: read("signature") }];
    let policy = Policy::Signed { key: read("public-key"), signatures };
    let signed: Arc<dyn Provider> = Arc::new(TpmProvider::new(&device.tcti(), policy));
    check(dir.path(), "signed", &signed, false);
}

#[test]
#[ignore = "needs swtpm"]
fn the_anchor_refuses_the_older_file_and_follows_the_current_one() {
    let (dir, device) = boot("kernel 1");
    let epoch: u64 = fs::read_to_string(dir.path().join("epoch")).unwrap().parse().unwrap();
    let open = |node: &str| {
        let keyring = unlock(&dir.path().join(node), "measured", &measured(&device), false);
        let stored = keyring.attachment("anchor").unwrap();
        (keyring, Arc::new(TpmAnchor::from_bytes(&device.tcti(), stored.expose()).unwrap()))
    };
    let (older, anchor) = open("older");
    assert_eq!(anchor.epoch().unwrap(), epoch);
    let refused = older.set_anchor(anchor, PATIENCE);
    assert!(matches!(refused, Err(Error::RolledBack { .. })), "{refused:?}");

    let (keyring, anchor) = open("node");
    assert_eq!(keyring.epoch(), epoch);
    keyring.set_anchor(anchor, PATIENCE).unwrap();
    keyring.attach("later", b"attached later").unwrap();
    drop(keyring);

    let (keyring, anchor) = open("node");
    assert!(keyring.epoch() > epoch);
    assert_eq!(anchor.epoch().unwrap(), keyring.epoch());
    keyring.set_anchor(anchor, PATIENCE).unwrap();
    assert_eq!(keyring.attachment("later").unwrap().expose(), b"attached later");
}
