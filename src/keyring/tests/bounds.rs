//! Tests of values at a limit, and just beyond it.

use super::*;
use crate::key::Dek;
use crate::keyring::format::MAX_FILE;
use crate::keyring::live::OVERDRAFT;
use crate::length::wide;
use crate::secret::GuardedBytes;

/// Returns the size and the limit that an error reports.
#[track_caller]
pub(super) fn too_large<T>(result: Result<T>) -> (u64, u64) {
    match result.map(drop) {
        Err(Error::Misuse(Misuse::TooLarge { actual, limit, .. })) => (actual, limit),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_lock_record_is_followed_up_to_the_last_version_and_the_longest_step() {
    let at = |version| {
        let protector = Protector::lock_record(&LockRecord::off(version));
        Keyring::create(place(&SimFs::new()), &me(), protector, &[])
    };
    assert_eq!(at(MAX_VERSION).unwrap().status().applied_version, MAX_VERSION);
    assert!(matches!(at(u64::MAX), Err(Error::Misuse(Misuse::OutOfBounds(_)))));
    for (from, last) in [(5, 5 + MAX_STEP), (MAX_VERSION - 1, MAX_VERSION)] {
        let keyring = at(from).unwrap();
        let beyond = keyring.reconcile(&LockRecord::off(last + 1));
        assert!(matches!(beyond, Err(Error::Misuse(Misuse::OutOfBounds(_)))), "{beyond:?}");
        let _ = keyring.reconcile(&LockRecord::off(last)).unwrap();
        assert_eq!(keyring.status().applied_version, last);
    }
}

#[test]
fn attachments_share_a_mebibyte_and_a_replaced_one_counts_once() {
    let (old, new) = (vec![1; 64 << 10], vec![2; 64 << 10]);
    let names: Vec<String> = (0..16).map(|n| format!("a{n}")).collect();
    let full: Vec<(&str, &[u8])> = names.iter().map(|name| (&**name, &*old)).collect();
    let create = |all| Keyring::create(place(&SimFs::new()), &me(), Protector::none(), all);
    let beyond = ((1 << 20) + 3, 1 << 20);
    let more = [&full[..], &[("more", b"abc")]].concat();
    assert_eq!(too_large(create(&more)), beyond);

    let keyring = create(&full).unwrap();
    assert_eq!(too_large(keyring.attach("more", b"abc")), beyond);
    assert_eq!(too_large(keyring.swap_attachment("more", None, Some(b"abc"))), beyond);
    keyring.attach("a0", &new).unwrap();
    assert!(keyring.swap_attachment("a0", Some(&new), Some(&old)).unwrap());
}

#[test]
fn the_largest_file_that_is_written_can_be_read() {
    let mut set = create(&SimFs::new(), Protector::none()).shared().writer().set.clone();
    let mut file = |epoch: u64, padding: usize| {
        set.kept = vec![(0x80, Arc::new(GuardedBytes::key(&vec![0; padding])))];
        shared::encode(&me(), epoch, &set)
    };
    // Three bytes of padding add four to the file, and the digits of the epoch make up the rest.
    let room = MAX_FILE - file(1, 0).unwrap().len();
    let (epoch, padding) = (10_u64.pow(u32::try_from(room % 4).unwrap()), room / 4 * 3);
    let mut largest = file(epoch, padding).unwrap();
    assert_eq!(largest.len(), MAX_FILE);
    KeyFile::parse(&largest).unwrap();

    assert_eq!(too_large(file(epoch * 10, padding)), (wide(MAX_FILE + 1), wide(MAX_FILE)));
    largest.extend_from_slice(b"\n");
    let error = KeyFile::parse(&largest).map(drop).unwrap_err();
    assert!(error.to_string().contains("larger than its format allows"), "{error}");
}

/// On a full disk, one thread must not take the uses that the others need.
#[test]
fn the_last_reserved_uses_of_a_dek_are_not_leased_ahead() {
    for (reserved, ahead) in [(2, false), (OVERDRAFT, false), (OVERDRAFT + 1, true)] {
        let dek = LiveDek::new(Dek::generate(|_| false).unwrap(), 0);
        dek.allow(reserved);
        assert_eq!(dek.left(), reserved);
        assert!(dek.count(1));
        assert_eq!((dek.used(), dek.left() < reserved - 1), (1, ahead), "{reserved}");
    }
}
