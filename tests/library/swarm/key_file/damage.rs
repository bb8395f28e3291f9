//! Tests that corruption is distinguished from a wrong key wherever the format allows it.

use nodeseal::swarm::{DekHeader, DekSlot, KeyFile, KeyFileFinding, NodeKeys};
use nodeseal::{Error, UnlockKey};
use nodeseal_testkit::sample::Sample;
use proptest::prelude::*;

use super::support::{Case, Parts, base64, flips, same_deks, sealed};

fn open(text: &[u8], key: Option<&UnlockKey>) -> Result<NodeKeys, Error> {
    KeyFile::parse(text)?.unlock(key)
}

fn damage(text: &[u8], key: Option<&UnlockKey>) -> &'static str {
    match open(text, key) {
        Err(Error::Corrupted { what, .. }) => what,
        other => panic!("{other:?}"),
    }
}

fn findings(text: &[u8]) -> Vec<KeyFileFinding> {
    KeyFile::parse(text).unwrap().findings().to_vec()
}

/// Docker says "invalid key provided" to every one of these (W9).
#[test]
fn a_flipped_bit_in_the_dek_record_is_no_wrong_key() {
    let case = Case::genuine("1-autolocked");
    let parts = Parts::of(&case.text);
    let mut sample = Sample::one_in(5);
    for (bit, record) in flips(&parts.record("raft-dek")).filter(|_| sample.takes()) {
        let text = parts.clone().with_record("raft-dek", &record).text();
        match open(&text, case.key.as_ref()) {
            Err(Error::Corrupted { .. }) => (),
            // Another algorithm's number: it may be a later version's.
            Err(Error::Unsupported { .. }) if bit / 8 == 1 => (),
            other => panic!("bit {bit}: {other:?}"),
        }
    }
}

/// The positions of the TLS key's numbers in the 138 bytes of its DER.
fn in_the_numbers(at: usize) -> bool {
    (36..68).contains(&at) || (74..138).contains(&at)
}

/// The body has no MAC. A flip is seen if it breaks the form; what passes changes the numbers of
/// the TLS key alone, never anything else. It never looks like a wrong key.
fn flip_the_body(case: &Case, flipped: impl Fn(usize) -> bool) -> usize {
    let parts = Parts::of(&case.text);
    let original = open(&case.text, case.key.as_ref()).unwrap();
    let mut passed = 0;
    for (bit, body) in flips(&parts.body).filter(|(bit, _)| flipped(*bit)) {
        let text = Parts { body, ..parts.clone() }.text();
        match open(&text, case.key.as_ref()) {
            // Parameters that name another algorithm or take too long.
            Err(Error::Corrupted { .. } | Error::Unsupported { .. }) => (),
            Ok(keys) => {
                passed += 1;
                assert!(same_deks(&keys, &original));
                let (was, is) = (original.tls_key.expose(), keys.tls_key.expose());
                assert_eq!(was.len(), is.len());
                for (at, (was, is)) in was.iter().zip(is).enumerate() {
                    assert!(was == is || in_the_numbers(at), "bit {bit} changed byte {at}");
                }
            }
            Err(other) => panic!("bit {bit}: {other:?}"),
        }
    }
    passed
}

/// The ciphertext has 9 blocks. A flip scrambles its own block and flips the same bit of the next,
/// so it passes if both are numbers: in 10 bytes of the 4th block (6 fall on the point's head), in
/// the 6th and 7th, and in 10 bytes of the 8th (6 fall on the padding).
const PASSING_BYTES: usize = 10 + 16 + 16 + 10;

#[test]
fn a_flipped_bit_in_the_body_is_no_wrong_key() {
    let one_iteration = Case::made("pkcs8-one-iteration");
    assert_eq!(flip_the_body(&one_iteration, |_| true), 8 * PASSING_BYTES);
    let one_bit_a_byte = |bit: usize| bit / 8 % 8 == bit % 8;
    assert_eq!(flip_the_body(&Case::genuine("1-autolocked"), one_bit_a_byte), PASSING_BYTES);
}

#[test]
#[ignore = "slow: derives a key for each bit of three files"]
fn a_flipped_bit_in_any_genuine_body_is_no_wrong_key() {
    for name in ["1-autolocked", "4-dek-rotated", "docker-26"] {
        assert_eq!(flip_the_body(&Case::genuine(name), |_| true), 8 * PASSING_BYTES, "{name}");
    }
}

#[test]
fn a_flipped_bit_anywhere_in_the_file_is_no_wrong_key() {
    for name in ["pkcs8-one-iteration", "rfc1423-aes-256-cbc", "rfc1423-des-ede3-cbc"] {
        let case = Case::made(name);
        let original = open(&case.text, case.key.as_ref()).unwrap();
        for (bit, text) in flips(&case.text) {
            match open(&text, case.key.as_ref()) {
                Err(Error::Corrupted { .. } | Error::Unsupported { .. }) => (),
                Ok(keys) if keys.current.is_none() => {
                    let findings = findings(&text);
                    assert!(findings.contains(&KeyFileFinding::NoDek), "{name} bit {bit}");
                }
                Ok(keys) => assert!(same_deks(&keys, &original), "{name} bit {bit}"),
                Err(other) => panic!("{name} bit {bit}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_file_that_was_cut_is_damaged() {
    for case in [Case::genuine("1-autolocked"), Case::genuine("3-unlocked"), Case::made("sec1")] {
        let whole = case.text.len();
        for len in 0..whole - 1 {
            damage(&case.text[..len], case.key.as_ref());
        }
        assert!(open(&case.text[..whole - 1], case.key.as_ref()).is_ok());
    }
}

#[test]
fn a_body_that_was_cut_or_has_no_whole_blocks_is_damaged() {
    let case = Case::made("rfc1423-des-cbc");
    let parts = Parts::of(&case.text);
    for len in 0..parts.body.len() {
        let body = parts.body[..len].to_vec();
        damage(&Parts { body, ..parts.clone() }.text(), case.key.as_ref());
    }
}

#[test]
fn strange_files_are_told_apart() {
    let case = Case::genuine("1-autolocked");
    let key = case.key.as_ref();
    let parts = || Parts::of(&case.text);
    let current = DekSlot::Current;

    assert_eq!(damage(b"", key), "no PEM block");
    assert_eq!(damage(b"nonsense\n", key), "no PEM block");
    let other_body = Parts { body: b"nonsense".to_vec(), ..parts() }.text();
    assert_eq!(
        damage(&other_body, key),
        "the PEM block's body is not a private key in a known form"
    );

    let not_base64 = parts().with("raft-dek", "%").text();
    assert_eq!(damage(&not_base64, key), "header raft-dek is not base64");
    assert_eq!(findings(&not_base64), [KeyFileFinding::NotBase64(current)]);
    let not_a_record = parts().with_record("raft-dek", b"\xff").text();
    assert_eq!(damage(&not_a_record, key), "header raft-dek is not a record");
    assert_eq!(findings(&not_a_record), [KeyFileFinding::NotARecord(current)]);

    let clear = parts().with_record("raft-dek", &[&[0x12, 32][..], &[5; 32]].concat()).text();
    assert_eq!(damage(&clear, key), "the current DEK is unencrypted in a locked file");
    assert_eq!(findings(&clear), [KeyFileFinding::ClearDekInLockedFile(current)]);

    let missing = parts().without("raft-dek").text();
    assert_eq!(findings(&missing), [KeyFileFinding::NoDek]);
    assert!(open(&missing, key).unwrap().current.is_none());

    let record = parts().record("raft-dek");
    let pending = parts().without("raft-dek").with_record("raft-dek-pending", &record).text();
    assert_eq!(damage(&pending, key), "a pending DEK without a current one");
    assert_eq!(findings(&pending), [KeyFileFinding::PendingWithoutCurrent]);
    for strange in [not_base64, not_a_record, clear, missing, pending] {
        assert!(matches!(open(&strange, None), Err(Error::KeyRequired)));
    }
}

#[test]
fn one_dek_that_opens_proves_the_key_against_the_other() {
    let case = Case::made("rotating");
    let parts = Parts::of(&case.text);
    let stranger = UnlockKey::generate().unwrap();
    let foreign = sealed(&stranger, &[5; 32]);
    let texts = [
        ("raft-dek", "the current DEK does not open, but another part does"),
        ("raft-dek-pending", "the pending DEK does not open, but another part does"),
    ];
    for (name, what) in texts {
        let text = parts.clone().with_record(name, &foreign).text();
        assert_eq!(damage(&text, case.key.as_ref()), what);
    }
    // With the stranger's key one DEK opens, too: then the rest is damaged.
    let text = parts.with_record("raft-dek", &foreign).text();
    let what = damage(&text, Some(&stranger));
    assert_eq!(what, "the private key does not open, but the DEK does");
}

/// As upstream's `TestDecryptTLSKeyFalsePositive`: a wrong key may pass the padding of the body.
#[test]
fn a_body_that_decrypts_by_chance_proves_nothing() {
    let case = Case::made("rfc1423-aes-256-cbc");
    let file = KeyFile::parse(&case.text).unwrap();
    // About ten of these pass the padding.
    for n in 0..2560_u32 {
        let key = nodeseal::secret::SecretKey::init(|k| k[..4].copy_from_slice(&n.to_be_bytes()));
        let opened = file.unlock(Some(&UnlockKey::from_key(key)));
        assert!(matches!(opened, Err(Error::WrongKey)), "{n}: {opened:?}");
    }
}

#[test]
fn a_dek_of_another_length_is_refused() {
    let case = Case::genuine("1-autolocked");
    let parts = Parts::of(&case.text);
    let key = case.key.unwrap();
    for len in [0, 1, 16, 31, 33, 64] {
        let record = sealed(&key, &vec![5; len]);
        let text = parts.clone().with_record("raft-dek", &record).text();
        assert_eq!(damage(&text, Some(&key)), "the current DEK is not 32 bytes", "{len}");
    }
    let record = sealed(&key, &[5; 32]);
    assert!(open(&parts.with_record("raft-dek", &record).text(), Some(&key)).is_ok());
}

#[test]
fn kek_version_is_a_decimal_number_or_ignored() {
    let case = Case::genuine("1-autolocked");
    let parts = Parts::of(&case.text);
    let version = |value: &str| {
        let text = parts.clone().with("kek-version", value).text();
        let file = KeyFile::parse(&text).unwrap();
        assert!(file.unlock(case.key.as_ref()).is_ok());
        assert_eq!(file.findings().is_empty(), file.kek_version().is_some());
        file.kek_version()
    };
    assert_eq!(version("0012"), Some(12));
    assert_eq!(version("18446744073709551615"), Some(u64::MAX));
    for bad in ["", "+1", "-1", "1_0", "0x1", "1 2", "18446744073709551616", "\u{b2}"] {
        assert_eq!(version(bad), None, "{bad}");
    }
    let unreadable = findings(&parts.clone().with("kek-version", "x").text());
    assert_eq!(unreadable, [KeyFileFinding::KekVersionUnreadable]);
    assert_eq!(findings(&parts.without("kek-version").text()), [KeyFileFinding::NoKekVersion]);
}

#[test]
fn leftovers_are_named() {
    let case = Case::genuine("1-autolocked");
    let mut parts = Parts::of(&case.text);
    parts.headers.insert(0, ("raft-dek".to_owned(), "%".to_owned()));
    parts.headers.push(("proxy".to_owned(), "x: y".to_owned()));
    let text = [b"junk\n", &parts.text()[..]].concat();
    let file = KeyFile::parse(&text).unwrap();
    let expected = [
        KeyFileFinding::RepeatedHeader,
        KeyFileFinding::UnknownHeader,
        KeyFileFinding::TextAroundBlock,
    ];
    assert_eq!(file.findings(), expected);
    assert_eq!(file.unknown_headers().collect::<Vec<_>>(), [b"proxy"]);
    assert!(file.unlock(case.key.as_ref()).is_ok());
}

#[test]
fn only_the_presence_of_the_rotation_mark_counts() {
    let case = Case::genuine("1-autolocked");
    for value in ["true", "false", ""] {
        let text = Parts::of(&case.text).with("raft-dek-needs-rotation", value).text();
        assert!(KeyFile::parse(&text).unwrap().needs_rotation(), "{value:?}");
    }
}

#[test]
fn a_clear_key_that_is_said_to_be_encrypted_is_damaged() {
    let case = Case::made("sec1");
    let text = Parts::of(&case.text).with("DEK-Info", "DES-CBC,0011223344556677").text();
    let what = damage(&text, case.key.as_ref());
    assert_eq!(what, "the private key is marked as encrypted but is not");
}

proptest! {
    #[test]
    fn arbitrary_bytes_do_no_harm(
        header in proptest::collection::vec(any::<u8>(), 0..100),
        body in proptest::collection::vec(any::<u8>(), 0..200),
        text in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let case = Case::made("pkcs8-one-iteration");
        let key = case.key.as_ref();
        prop_assert!(open(&text, key).is_err());
        let parts = Parts::of(&case.text);
        let other_body = Parts { body, ..parts.clone() }.text();
        prop_assert!(open(&other_body, key).is_err());
        let altered = parts.clone().with_record("raft-dek", &header).text();
        prop_assert!(open(&altered, key).is_err());
        let with_pending = parts.with("raft-dek-pending", &base64(&header)).text();
        let pending = KeyFile::parse(&with_pending).unwrap().dek(DekSlot::Pending);
        prop_assert!(pending != DekHeader::Absent);
        prop_assert!(open(&with_pending, key).is_err());
    }
}
