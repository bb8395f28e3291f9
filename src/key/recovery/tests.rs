//! Tests of recovery keys, their shares and their text forms.

use super::*;
use crate::error::{Error, Misuse, RecoveryFault};

fn key(byte: u8) -> RecoveryKey {
    RecoveryKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

fn fault<T: fmt::Debug>(result: Result<T>) -> RecoveryFault {
    match result {
        Err(Error::Recovery(fault)) => fault,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_text_is_read_however_it_was_typed() {
    let key = key(0xab);
    let text = key.to_text();
    assert!(text.starts_with("NSRECOVERY-1-abab-abab-") && text.len() == 102, "{}", *text);
    let lines = text.replace("abab-abab-abab", "\r\n\tabab abab\u{a0}ABAB  ");
    let typed = [text.to_lowercase(), text.to_uppercase(), text.replace('-', ""), lines];
    for typed in typed {
        assert!(RecoveryKey::from_text(&typed).unwrap().secret().ct_eq(key.secret()), "{typed}");
    }
}

#[test]
fn each_fault_of_a_text_has_an_error_of_its_own() {
    let text = key(0xab).to_text();
    let share = key(1).split(2, 2).unwrap()[0].to_text();
    let read = |text: &str| fault(RecoveryKey::from_text(text));
    assert_eq!(read(&share), RecoveryFault::Name);
    assert_eq!(read("NSRECOV"), RecoveryFault::Name);
    assert_eq!(read("SWMKEY-1-"), RecoveryFault::Name);
    assert_eq!(fault(RecoveryShare::from_text(&text)), RecoveryFault::Name);
    assert_eq!(read(&text.replacen("ab", "ob", 1)), RecoveryFault::Digit);
    assert_eq!(read(&text.replacen("ab", "äb", 1)), RecoveryFault::Digit);
    assert_eq!(read(&text[..text.len() - 1]), RecoveryFault::Length);
    assert_eq!(read(&format!("{}0", *text)), RecoveryFault::Length);
    // Every digit counts, and so do two that changed places.
    for at in (13..text.len()).filter(|at| text.as_bytes()[*at] != b'-') {
        let mut other = text.as_bytes().to_vec();
        other[at] = if other[at] == b'0' { b'1' } else { b'0' };
        assert_eq!(read(str::from_utf8(&other).unwrap()), RecoveryFault::Misread, "{at}");
    }
    assert_eq!(read(&text.replacen("abab", "baab", 1)), RecoveryFault::Misread);
}

#[test]
fn shares_give_the_key_back_and_each_mistake_has_an_error_of_its_own() {
    let secret = key(7);
    let read = |share: &RecoveryShare| RecoveryShare::from_text(&share.to_text()).unwrap();
    let shares = secret.split(3, 5).unwrap();
    let chosen =
        |numbers: &[usize]| -> Vec<_> { numbers.iter().map(|n| read(&shares[n - 1])).collect() };
    for numbers in [&[1, 2, 3][..], &[5, 3, 1], &[2, 3, 4, 5]] {
        let combined = RecoveryKey::combine(&chosen(numbers)).unwrap();
        assert!(combined.secret().ct_eq(secret.secret()), "{numbers:?}");
    }
    let combine = |shares: &[RecoveryShare]| fault(RecoveryKey::combine(shares));
    assert_eq!(combine(&[]), RecoveryFault::TooFew { given: 0, needed: 2 });
    assert_eq!(combine(&chosen(&[1, 2])), RecoveryFault::TooFew { given: 2, needed: 3 });
    assert_eq!(combine(&chosen(&[1, 2, 1])), RecoveryFault::Twice);
    // Of the same key, but split another time.
    let other = secret.split(3, 5).unwrap();
    assert_ne!(other[0].fingerprint(), shares[0].fingerprint());
    let mixed = [read(&shares[0]), read(&shares[1]), read(&other[2])];
    assert_eq!(combine(&mixed), RecoveryFault::OtherSet);
    // Forged, with a checksum that is right.
    let mut forged = chosen(&[1, 2, 3]);
    let mut bytes = text::read::<50>("NSSHARE-1", &forged[1].to_text()).unwrap();
    bytes.expose_mut()[1] = 4;
    forged[1] = RecoveryShare::from_text(&text::write("NSSHARE-1", bytes.expose())).unwrap();
    assert_eq!(combine(&forged), RecoveryFault::Altered);

    for (threshold, count) in [(0, 3), (1, 3), (4, 3), (2, 1)] {
        let refused = secret.split(threshold, count);
        assert!(matches!(refused, Err(Error::Misuse(Misuse::OutOfBounds(_)))));
    }
    assert_eq!(secret.split(2, 255).unwrap().len(), 255);
}

#[test]
fn a_card_is_read_again_and_is_no_other_keys() {
    let card = key(1).card();
    let again = RecoveryCard::from_bytes(card.to_bytes().expose()).unwrap();
    assert!(again.card().same(card.card()) && !again.card().same(key(2).card().card()));
    assert!(!card.card().same(&Card::of_unlock_key(key(1).secret())));
    let bytes = card.to_bytes();
    assert!(RecoveryCard::from_bytes(&bytes.expose()[1..]).is_err());
    for at in [0, 1216, 1247, 1279] {
        let mut other = bytes.expose().to_vec();
        other[at] ^= 1;
        assert!(RecoveryCard::from_bytes(&other).is_err(), "{at}");
    }
}

#[test]
fn a_share_has_a_threshold_from_two_and_a_number_from_one() {
    let read = |threshold: u8, number: u8| {
        let bytes = [&[threshold, number][..], &[7; 48]].concat();
        RecoveryShare::from_text(&text::write("NSSHARE-1", &bytes))
    };
    for (threshold, number) in [(2, 1), (3, 255)] {
        let share = read(threshold, number).unwrap();
        assert_eq!((share.threshold(), share.number()), (threshold, number));
    }
    for (threshold, number) in [(0, 1), (1, 1), (2, 0)] {
        assert_eq!(fault(read(threshold, number)), RecoveryFault::Misread);
    }
}

#[test]
fn a_dash_from_a_word_processor_is_a_wrong_digit_and_not_a_wrong_length() {
    let text = key(0xab).to_text().replacen("ab-ab", "ab\u{2013}ab", 1);
    assert_eq!(fault(RecoveryKey::from_text(&text)), RecoveryFault::Digit);
}

#[test]
#[cfg(target_os = "linux")]
fn the_check_of_a_card_leaves_no_auth_on_the_stack() {
    use crate::crypto::stack::tests::{assert_none, key};

    let auth = key();
    let card = [&[0; 1216], &auth.expose()[..]].concat();
    assert_none(&[auth.expose()], || assert_ne!(check(&card), [0; 32]));
}
