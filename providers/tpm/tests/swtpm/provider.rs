//! Tests of the TPM provider: enrollment, failures and attacks on the bus.

use std::sync::Arc;
use std::thread::scope;
use std::time::{Duration, Instant};

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use nodeseal_provider_testing::{Node, PATIENCE};
use nodeseal_tpm::{Policy, TpmProvider};
use tss_esapi::constants::PropertyTag;
use tss_esapi::handles::AuthHandle;

use crate::bus::{Bus, NO_KEY, START_SESSION, UNSEAL};
use crate::device::Device;

fn provider(tcti: &str, pcrs: &[u8]) -> Arc<dyn Provider> {
    Arc::new(TpmProvider::new(tcti, Policy::Measured(pcrs.to_vec())))
}

fn secret() -> SecretKey {
    SecretKey::init(|bytes| bytes.copy_from_slice(b"0123456789abcdefghijklmnopqrstuv"))
}

#[test]
#[ignore = "needs swtpm"]
fn a_second_handle_opens_what_the_first_enrolled() {
    let device = Device::start();
    device.measure("kernel 1");
    let node = Node::enroll(&provider(&device.tcti(), &[4, 11])).unwrap();
    let tried = node.open(&provider(&device.tcti(), &[4, 11]), PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
    assert!(tried.enrolled.is_none(), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn another_measurement_is_enrolled_again() {
    let device = Device::start();
    let tpm = provider(&device.tcti(), &[4, 11]);
    let node = Node::enroll(&tpm).unwrap();
    device.measure("kernel 2");
    let tried = node.open(&tpm, PATIENCE);
    let Some(Err(error @ WayError::Changed(_))) = &tried.opened else { panic!("{tried:?}") };
    assert!(error.to_string().contains("[4, 11]"), "{error}");
    assert!(matches!(tried.enrolled, Some(Ok(()))), "{tried:?}");
    let tried = node.open(&tpm, PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn other_pcrs_are_enrolled_again_without_another_way() {
    let device = Device::start();
    let node = Node::enroll(&provider(&device.tcti(), &[4])).unwrap();
    let tried = node.open(&provider(&device.tcti(), &[4, 11]), PATIENCE);
    assert!(matches!((&tried.opened, &tried.enrolled), (Some(Ok(())), Some(Ok(())))), "{tried:?}");
    device.measure("kernel 2");
    let tried = node.open(&provider(&device.tcti(), &[4, 11]), PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Changed(_)))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn registers_without_a_measurement_bind_no_secret() {
    let device = Device::start();
    let wrap = |pcrs: &[u8]| provider(&device.tcti(), pcrs).wrap(b"slot", &secret());
    // Register 17 is all ones. The TPM reads at most eight at a time.
    let blank = Vec::from_iter(12..24);
    for pcrs in [&[16][..], &[17], &[16, 17], &blank] {
        assert!(matches!(wrap(pcrs), Err(WayError::Refused(_))), "{pcrs:?}");
    }
    device.measure("kernel 1");
    wrap(&[0, 1, 2, 3, 5, 6, 7, 8, 9, 11]).unwrap();
}

#[test]
#[ignore = "needs swtpm"]
fn a_secret_is_bound_to_every_pcr_that_was_chosen() {
    let mut device = Device::start();
    let wrap = |pcrs: &[u8]| provider(&device.tcti(), pcrs).wrap(b"slot", &secret());
    assert!(matches!(wrap(&[]), Err(WayError::Refused(_))));
    wrap(&[4, 11, 23]).unwrap();

    // TPM2_PCR_Allocate by the platform, with an empty password: all SHA-1 PCRs, and none of SHA-256.
    let mut allocate = vec![0x80, 2, 0, 0, 0, 43, 0, 0, 1, 0x2b, 0x40, 0, 0, 0x0c];
    allocate.extend([0, 0, 0, 9, 0x40, 0, 0, 9, 0, 0, 0, 0, 0]);
    allocate.extend([0, 0, 0, 2, 0, 4, 3, 0xff, 0xff, 0xff, 0, 0x0b, 3, 0, 0, 0]);
    assert_eq!(device.command(&allocate)[6..10], [0; 4]);
    device.stop();
    device.restart();
    let refused = provider(&device.tcti(), &[4]).wrap(b"slot", &secret());
    assert!(matches!(&refused, Err(WayError::Refused(why)) if why.contains("SHA-256")));
}

#[test]
#[ignore = "needs swtpm"]
fn a_tpm_that_is_gone_is_said_to_be_and_opens_when_it_is_back() {
    let mut device = Device::start();
    let tpm = provider(&device.tcti(), &[4]);
    let node = Node::enroll(&tpm).unwrap();
    device.stop();
    let tried = node.open(&tpm, PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Gone(_)))), "{tried:?}");
    device.restart();
    let tried = node.open(&tpm, PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn a_tpm_that_hangs_is_not_waited_for() {
    let device = Device::start();
    let tpm = provider(&device.tcti(), &[4]);
    let node = Node::enroll(&tpm).unwrap();
    device.signal("-STOP");
    let begun = Instant::now();
    let tried = node.open(&tpm, Duration::from_millis(300));
    assert!(matches!(tried.opened, Some(Err(WayError::TimedOut))), "{tried:?}");
    assert!(begun.elapsed() < PATIENCE);
    device.signal("-CONT");
    let tried = node.open(&tpm, PATIENCE);
    assert!(matches!(tried.opened, Some(Ok(()))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn another_tpm_does_not_open_it() {
    let (device, other) = (Device::start(), Device::start());
    let node = Node::enroll(&provider(&device.tcti(), &[4])).unwrap();
    let tried = node.open(&provider(&other.tcti(), &[4]), PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Wrong))), "{tried:?}");
    assert!(tried.enrolled.is_none(), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn a_tpm_that_was_cleared_is_another_one() {
    let device = Device::start();
    let tpm = provider(&device.tcti(), &[4]);
    let node = Node::enroll(&tpm).unwrap();
    device.connect().clear(AuthHandle::Platform).unwrap();
    let tried = node.open(&tpm, PATIENCE);
    assert!(matches!(tried.opened, Some(Err(WayError::Wrong))), "{tried:?}");
}

#[test]
#[ignore = "needs swtpm"]
fn a_password_of_the_owner_is_named_as_the_reason() {
    let device = Device::start();
    let password = b"password".to_vec().try_into().unwrap();
    device.connect().hierarchy_change_auth(AuthHandle::Owner, password).unwrap();
    let refused = provider(&device.tcti(), &[4]).wrap(b"slot", &secret());
    let Err(error @ WayError::Refused(_)) = refused else { panic!("{refused:?}") };
    assert!(error.to_string().contains("password"), "{error}");
}

#[test]
#[ignore = "needs swtpm"]
fn a_blob_opens_whole_and_in_its_own_slot_alone() {
    let device = Device::start();
    let tpm = provider(&device.tcti(), &[4]);
    let blob = tpm.wrap(b"slot 1", &secret()).unwrap();
    assert!(blob.len() < 512, "{}", blob.len());
    assert!(tpm.unwrap(b"slot 1", &blob).unwrap().ct_eq(&secret()));
    assert!(matches!(tpm.unwrap(b"slot 2", &blob), Err(WayError::Wrong)));
    for at in 0..blob.len() {
        assert!(tpm.unwrap(b"slot 1", &blob[..at]).is_err(), "cut at {at}");
        let mut altered = blob.clone();
        altered[at] ^= 1 << (at % 8);
        tpm.is_stale(&altered);
        let opened = tpm.unwrap(b"slot 1", &altered);
        assert!(opened.is_err(), "altered at {at}");
    }
    assert!(tpm.unwrap(b"slot 1", &[blob.as_slice(), &[0]].concat()).is_err());
    // None of this counts as guessing, which would lock the TPM.
    let guesses = device.connect().get_tpm_property(PropertyTag::LockoutCounter).unwrap();
    assert_eq!(guesses, Some(0));
}

#[test]
#[ignore = "needs swtpm"]
fn several_threads_use_it_at_once() {
    let device = Device::start();
    let tpm = provider(&device.tcti(), &[4]);
    scope(|threads| {
        for thread in 0..6_u8 {
            let tpm = &tpm;
            threads.spawn(move || {
                let secret = SecretKey::init(|bytes| bytes.fill(thread));
                for _ in 0..4 {
                    let blob = tpm.wrap(&[thread], &secret).unwrap();
                    assert!(tpm.unwrap(&[thread], &blob).unwrap().ct_eq(&secret));
                }
            });
        }
    });
}

#[test]
#[ignore = "needs swtpm"]
fn the_bus_does_not_carry_the_secret() {
    let device = Device::start();
    let bus = Bus::new(&device, |_, command, tpm| tpm(command));
    let tpm = provider(&bus.tcti(), &[4]);
    let blob = tpm.wrap(b"slot", &secret()).unwrap();
    assert!(tpm.unwrap(b"slot", &blob).unwrap().ct_eq(&secret()));
    assert!(bus.has_read(&UNSEAL));
    for part in secret().expose().chunks(8) {
        assert!(!bus.has_read(part));
    }
    // No session without a key to encrypt its secret, which anybody could decrypt.
    assert!(bus.has_read(&START_SESSION));
    assert!(!bus.has_read(&[START_SESSION, NO_KEY].concat()));
}

#[test]
#[ignore = "needs swtpm"]
fn an_answer_that_was_altered_on_the_bus_is_refused() {
    let device = Device::start();
    let bus = Bus::new(&device, |code, command, tpm| {
        let mut answer = tpm(command);
        if code == UNSEAL {
            // After the header and two lengths: the first byte of the secret.
            answer[16] ^= 1;
        }
        answer
    });
    let tpm = provider(&bus.tcti(), &[4]);
    let blob = tpm.wrap(b"slot", &secret()).unwrap();
    assert!(tpm.unwrap(b"slot", &blob).is_err());
}

#[test]
#[ignore = "needs swtpm"]
fn a_measurement_by_another_program_does_not_disturb() {
    let device = Device::start();
    let bus = Bus::new(&device, |code, command, tpm| {
        static MEASURED: std::sync::Once = std::sync::Once::new();
        if code == UNSEAL {
            MEASURED.call_once(|| {
                // TPM2_PCR_Extend of PCR 10 with an empty password and a SHA-256 hash.
                let mut extend = vec![0x80, 2, 0, 0, 0, 65, 0, 0, 1, 0x82, 0, 0, 0, 10];
                extend.extend([0, 0, 0, 9, 0x40, 0, 0, 9, 0, 0, 0, 0, 0]);
                extend.extend([0, 0, 0, 1, 0, 0x0b]);
                extend.resize(65, 1);
                assert_eq!(tpm(&extend)[6..10], [0; 4]);
            });
        }
        tpm(command)
    });
    let tpm = provider(&bus.tcti(), &[4]);
    let blob = tpm.wrap(b"slot", &secret()).unwrap();
    assert!(tpm.unwrap(b"slot", &blob).unwrap().ct_eq(&secret()));
}
