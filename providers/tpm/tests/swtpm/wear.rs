//! A TPM that protects its flash memory.

use std::sync::atomic::{AtomicU32, Ordering};

use nodeseal::keyring::Anchor;
use nodeseal_tpm::TpmAnchor;

use crate::bus::{Bus, NV_INCREMENT};
use crate::device::Device;

#[test]
#[ignore = "needs swtpm"]
fn a_rate_limit_is_waited_out() {
    static INCREMENTS: AtomicU32 = AtomicU32::new(0);
    let device = Device::start();
    let bus = Bus::new(&device, |code, command, tpm| {
        match (code == NV_INCREMENT).then(|| INCREMENTS.fetch_add(1, Ordering::Relaxed) % 3) {
            // TPM_RC_NV_RATE and TPM_RC_NV_UNAVAILABLE.
            Some(0) => vec![0x80, 1, 0, 0, 0, 10, 0, 0, 9, 0x20],
            Some(1) => vec![0x80, 1, 0, 0, 0, 10, 0, 0, 9, 0x23],
            _ => tpm(command),
        }
    });
    let anchor = TpmAnchor::create(&bus.tcti(), 0x0180_0123, 10).unwrap();
    anchor.raise(12).unwrap();
    assert_eq!(anchor.epoch().unwrap(), 12);
}
