//! Tests of the TPM anchor: rollbacks, interruptions and attacks.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::scope;

use nodeseal::keyring::{Anchor, WayError};
use nodeseal::{Error, Identity, Keyring, LockPolicy, Opened, Protector};
use nodeseal_provider_testing::PATIENCE;
use nodeseal_tpm::TpmAnchor;
use tss_esapi::attributes::NvIndexAttributesBuilder;
use tss_esapi::constants::NvIndexType;
use tss_esapi::handles::NvIndexTpmHandle;
use tss_esapi::interface_types::algorithm::HashingAlgorithm;
use tss_esapi::interface_types::resource_handles::{NvAuth, Provision};
use tss_esapi::structures::NvPublic;

use crate::bus::{Bus, NV_INCREMENT, NV_READ, NV_READ_PUBLIC};
use crate::device::Device;

const INDEX: u32 = 0x0180_0123;

/// Removes the index, as anybody can who may use the TPM.
fn remove(device: &Device) {
    let mut context = device.connect();
    let index = NvIndexTpmHandle::new(INDEX).unwrap();
    let index = context.execute_without_session(|context| context.tr_from_tpm_public(index.into()));
    context.nv_undefine_space(Provision::Owner, index.unwrap().into()).unwrap();
}

/// Defines an index that holds 1, or the first value of a counter.
fn define(device: &Device, kind: NvIndexType) {
    define_at(device, INDEX, kind, 1);
}

fn define_at(device: &Device, index: u32, kind: NvIndexType, value: u64) {
    let attributes = NvIndexAttributesBuilder::new()
        .with_nv_index_type(kind)
        .with_auth_read(true)
        .with_auth_write(true)
        .with_no_da(true);
    let public = NvPublic::builder()
        .with_nv_index(NvIndexTpmHandle::new(index).unwrap())
        .with_index_name_algorithm(HashingAlgorithm::Sha256)
        .with_index_attributes(attributes.build().unwrap())
        .with_data_area_size(8);
    let mut context = device.connect();
    let index = context.nv_define_space(Provision::Owner, None, public.build().unwrap()).unwrap();
    if kind == NvIndexType::Counter {
        context.nv_increment(NvAuth::NvIndex(index), index).unwrap();
    } else {
        let value = value.to_be_bytes().to_vec().try_into().unwrap();
        context.nv_write(NvAuth::NvIndex(index), index, value, 0).unwrap();
    }
}

#[test]
#[ignore = "needs swtpm"]
fn an_epoch_only_grows() {
    let mut device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 700).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 700);
    anchor.raise(703).unwrap();
    anchor.raise(701).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 703);

    device.stop();
    assert!(matches!(anchor.epoch(), Err(WayError::Gone(_))));
    assert!(matches!(anchor.raise(704), Err(WayError::Gone(_))));
    device.restart();
    let stored = TpmAnchor::from_bytes(&device.tcti(), &anchor.to_bytes()).unwrap();
    assert_eq!(stored.epoch().unwrap(), 703);
}

#[test]
#[ignore = "needs swtpm"]
fn a_long_way_takes_several_calls() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 700).unwrap();
    let far = anchor.raise(700 + 257);
    assert!(matches!(&far, Err(WayError::Refused(why)) if why.contains(" 1 epoch")), "{far:?}");
    anchor.raise(700 + 257).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 700 + 257);
}

#[test]
#[ignore = "needs swtpm"]
fn an_anchor_that_was_not_finished_leaves_no_index() {
    let device = Device::start();
    let bus = Bus::new(&device, |code, command, tpm| match code {
        NV_INCREMENT => vec![0x80, 1, 0, 0, 0, 10, 0, 0, 1, 1],
        _ => tpm(command),
    });
    let unfinished = TpmAnchor::create(&bus.tcti(), INDEX, 10);
    assert!(matches!(unfinished, Err(WayError::Gone(_))), "{unfinished:?}");
    TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
}

/// Opens the key file as a node does when it starts.
fn start(node: &Path, device: &Device) -> nodeseal::Result<(Keyring, TpmAnchor)> {
    let me = Identity::new("prod", "m1")?;
    let Opened::Unlocked(keyring) = Keyring::open(node, &me, LockPolicy::Any)? else { panic!() };
    let stored = keyring.attachment("anchor").unwrap();
    let anchor = TpmAnchor::from_bytes(&device.tcti(), stored.expose()).unwrap();
    keyring.set_anchor(Arc::new(anchor.clone()), PATIENCE)?;
    Ok((keyring, anchor))
}

fn set_up(node: &Path, device: &Device) {
    let me = Identity::new("prod", "m1").unwrap();
    let keyring = Keyring::create(node, &me, Protector::none(), &[]).unwrap();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, keyring.epoch()).unwrap();
    keyring.attach_public("anchor", &anchor.to_bytes()).unwrap();
    keyring.set_anchor(Arc::new(anchor), PATIENCE).unwrap();
}

#[test]
#[ignore = "needs swtpm"]
fn yesterdays_directory_is_refused() {
    let device = Device::start();
    let dir = tempfile::tempdir().unwrap();
    let [node, yesterday] = ["node", "yesterday"].map(|name| dir.path().join(name));
    set_up(&node, &device);
    start(&node, &device).unwrap();
    assert!(Command::new("cp").arg("-r").args([&node, &yesterday]).status().unwrap().success());
    start(&node, &device).unwrap().0.attach("token", b"revoked the old one").unwrap();
    let back = start(&yesterday, &device);
    assert!(matches!(back, Err(Error::RolledBack { .. })), "{back:?}");
    start(&node, &device).unwrap();
}

#[test]
#[ignore = "needs swtpm"]
fn a_crash_before_the_tpm_was_reached_locks_nobody_out() {
    let mut device = Device::start();
    let dir = tempfile::tempdir().unwrap();
    set_up(dir.path(), &device);
    let (keyring, anchor) = start(dir.path(), &device).unwrap();
    let before = anchor.epoch().unwrap();
    device.stop();
    let changed = keyring.attach("token", b"new");
    assert!(matches!(changed, Err(Error::Unanchored(_))), "{changed:?}");
    drop(keyring);
    device.restart();
    assert_eq!(anchor.epoch().unwrap(), before);
    let (keyring, _) = start(dir.path(), &device).unwrap();
    assert!(keyring.attachment("token").is_some());
    assert_eq!(anchor.epoch().unwrap(), keyring.epoch());
}

#[test]
#[ignore = "needs swtpm"]
fn threads_do_not_raise_it_too_far() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 0).unwrap();
    scope(|threads| {
        for _ in 0..4 {
            threads.spawn(|| anchor.raise(20).unwrap());
        }
    });
    assert_eq!(anchor.epoch().unwrap(), 20);
}

#[test]
#[ignore = "needs swtpm"]
fn a_raise_that_was_interrupted_continues() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 0).unwrap();
    let bus = Bus::new(&device, |code, command, tpm| {
        static INCREMENTS: AtomicU32 = AtomicU32::new(0);
        let answer = tpm(command);
        if code == NV_INCREMENT && INCREMENTS.fetch_add(1, Ordering::Relaxed) == 4 {
            // It is done, but says that the TPM failed.
            return vec![0x80, 1, 0, 0, 0, 10, 0, 0, 1, 1];
        }
        answer
    });
    let raised = TpmAnchor::from_bytes(&bus.tcti(), &anchor.to_bytes()).unwrap().raise(20);
    assert!(matches!(raised, Err(WayError::Gone(_))), "{raised:?}");
    assert_eq!(anchor.epoch().unwrap(), 5);
    anchor.raise(20).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 20);
}

#[test]
#[ignore = "needs swtpm"]
fn an_attacker_cannot_turn_it_back() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    anchor.raise(15).unwrap();
    let taken = TpmAnchor::create(&device.tcti(), INDEX, 1);
    assert!(matches!(taken, Err(WayError::Refused(_))), "{taken:?}");
    remove(&device);
    assert!(matches!(anchor.epoch(), Err(WayError::Gone(_))));
    // The same description, and so the same Name: its epoch is beyond that of every key file.
    define(&device, NvIndexType::Counter);
    assert!(anchor.epoch().unwrap() > 15);
    remove(&device);
    define(&device, NvIndexType::Ordinary);
    assert!(matches!(anchor.epoch(), Err(WayError::Wrong)));
    assert!(matches!(anchor.raise(16), Err(WayError::Wrong)));
}

#[test]
#[ignore = "needs swtpm"]
fn another_tpm_does_not_stand_in() {
    let (device, other) = (Device::start(), Device::start());
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    TpmAnchor::create(&other.tcti(), INDEX, 5).unwrap();
    let moved = TpmAnchor::from_bytes(&other.tcti(), &anchor.to_bytes()).unwrap();
    assert!(matches!(moved.epoch(), Err(WayError::Wrong)));
}

#[test]
#[ignore = "needs swtpm"]
fn an_epoch_that_was_forged_on_the_bus_is_refused() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    let bus = Bus::new(&device, |code, command, tpm| {
        let mut answer = tpm(command);
        if code == NV_READ {
            // After the header and two lengths: the last byte of the counter.
            answer[23] -= 1;
        }
        answer
    });
    let forged = TpmAnchor::from_bytes(&bus.tcti(), &anchor.to_bytes()).unwrap();
    assert!(forged.epoch().is_err());
}

#[test]
#[ignore = "needs swtpm"]
fn an_ordinary_index_that_the_bus_describes_as_the_counter_is_refused() {
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    anchor.raise(15).unwrap();
    remove(&device);
    define(&device, NvIndexType::Ordinary);
    let bus = Bus::new(&device, |code, command, tpm| {
        let mut answer = tpm(command);
        if code == NV_READ_PUBLIC {
            // After the header, a length, the index and the hash: the last byte of the attributes.
            answer[21] |= 0x10;
        }
        answer
    });
    let epoch = TpmAnchor::from_bytes(&bus.tcti(), &anchor.to_bytes()).unwrap().epoch();
    assert!(epoch.is_err(), "{epoch:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn another_index_does_not_stand_in_after_the_first_increment() {
    static INCREMENTS: AtomicU32 = AtomicU32::new(0);
    let device = Device::start();
    let anchor = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap();
    define_at(&device, INDEX + 1, NvIndexType::Ordinary, 1000);
    let bus = Bus::new(&device, |code, command, tpm| {
        let mut command = command.to_vec();
        if code == NV_READ && INCREMENTS.load(Ordering::Relaxed) > 0 {
            // The last bytes of the two handles.
            command[13] += 1;
            command[17] += 1;
        }
        INCREMENTS.fetch_add(u32::from(code == NV_INCREMENT), Ordering::Relaxed);
        let mut answer = tpm(&command);
        if code == NV_READ_PUBLIC {
            // The other index's public area, with the counter's Name.
            answer[15] += 1;
            answer[21] &= !0x10;
        }
        answer
    });
    let raised = TpmAnchor::from_bytes(&bus.tcti(), &anchor.to_bytes()).unwrap().raise(15);
    assert_eq!(anchor.epoch().unwrap(), 11);
    assert!(matches!(raised, Err(WayError::Wrong)), "{raised:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn bytes_of_something_else_are_refused() {
    let device = Device::start();
    let bytes = TpmAnchor::create(&device.tcti(), INDEX, 10).unwrap().to_bytes();
    for length in 0..bytes.len() {
        assert!(TpmAnchor::from_bytes(&device.tcti(), &bytes[..length]).is_err(), "{length}");
    }
    // All but the offset, which only the key file can authenticate.
    for at in 0..bytes.len() - 8 {
        let mut altered = bytes.clone();
        altered[at] ^= 1;
        let anchor = TpmAnchor::from_bytes(&device.tcti(), &altered);
        assert!(anchor.and_then(|anchor| anchor.epoch()).is_err(), "{at}");
    }
}
