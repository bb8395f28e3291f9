//! A `NodeDir` with the TPM as its provider and its anchor.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use nodeseal::keyring::WayError;
use nodeseal::store::Change;
use nodeseal::{Alert, Error, UnlockKey};
use nodeseal_provider_testing::Directory;
use nodeseal_tpm::{Policy, TpmAnchor, TpmProvider};

use crate::bus::{Bus, NV_INCREMENT};
use crate::device::Device;

fn made(tcti: &str) -> Directory {
    Directory::made(Arc::new(TpmProvider::new(tcti, Policy::Measured(vec![4, 11]))))
}

#[test]
#[ignore = "needs swtpm"]
fn a_restart_costs_at_most_one_increment() {
    static INCREMENTS: AtomicU32 = AtomicU32::new(0);
    let device = Device::start();
    let bus = Bus::new(&device, |code, command, tpm| {
        INCREMENTS.fetch_add((code == NV_INCREMENT).into(), Ordering::Relaxed);
        tpm(command)
    });
    let (tcti, mut node) = (bus.tcti(), made(&bus.tcti()));
    let store = node.start(false).unwrap();
    let anchor = TpmAnchor::create(&tcti, 0x0180_0123, store.keyring().epoch()).unwrap();
    store.keyring().attach_public("anchor", &anchor.to_bytes()).unwrap();
    drop(store);
    node.dir = node.dir.anchor(move |keyring| {
        let bytes = keyring.attachment("anchor").ok_or(WayError::Gone("no attachment".into()))?;
        Ok(Arc::new(TpmAnchor::from_bytes(&tcti, bytes.expose())?))
    });
    node.start(false).unwrap();
    let costs = [true, true, true, false, false, false].map(|writes| {
        let (before, store) = (INCREMENTS.load(Ordering::Relaxed), node.start(false).unwrap());
        if writes {
            let mut change = Change::new();
            change.put_meta("vote", b"m1");
            store.apply(change).unwrap();
        }
        INCREMENTS.load(Ordering::Relaxed) - before
    });
    assert_eq!(costs, [1, 1, 1, 1, 0, 0]);
    assert!(node.alerted().is_empty());
}

#[test]
#[ignore = "needs swtpm"]
fn after_a_leak_it_is_enrolled_at_its_next_start() {
    let mut device = Device::start();
    let node = made(&device.tcti());
    let store = node.start(false).unwrap();
    device.measure("a later phase");
    let record = store.keyring().lock_record().with_key(&UnlockKey::generate().unwrap()).unwrap();
    let _ = store.keyring().reconcile(&record.with_leak()).unwrap();
    assert!(!node.dir.check(store.keyring()) && node.enroll(&store).is_err());
    drop(store);

    device.stop();
    device.restart();
    node.enroll(&node.start(false).unwrap()).unwrap();
    assert!(matches!(node.alerted()[..], [Alert::Exposed { .. }, Alert::Exposed { .. }]));
    device.stop();
    device.restart();
    assert!(node.dir.check(node.start(false).unwrap().keyring()));
}

#[test]
#[ignore = "needs swtpm"]
fn only_an_operator_in_the_right_phase_enrolls_it_after_an_update() {
    let mut device = Device::start();
    device.measure("kernel 1");
    let node = made(&device.tcti());
    let store = node.start(false).unwrap();
    device.measure("a later phase");
    assert!(matches!(node.enroll(&store), Err(WayError::File(Error::Misuse(_)))));
    drop(store);

    device.stop();
    device.restart();
    device.measure("kernel 2");
    for _ in 0..2 {
        assert!(matches!(node.start(false), Err(WayError::Changed(_))));
        node.start(true).unwrap();
        assert!(matches!(node.alerted()[..], [Alert::Waiting { .. }, Alert::Drill { .. }]));
    }
    node.enroll(&node.start(true).unwrap()).unwrap();
    device.stop();
    device.restart();
    device.measure("kernel 2");
    node.start(false).unwrap();
}
