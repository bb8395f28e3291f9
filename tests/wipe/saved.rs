//! The lenient reader for keys, shares and cards.

use base64ct::{Base64, Encoding};
use nodeseal::UnlockKey;
use nodeseal::key::{RecoveryCard, RecoveryKey, RecoveryShare};

use super::watch::wiped;

/// Returns `text` in UTF-8, in UTF-16 of both byte orders, and in UTF-32.
fn encodings(text: &str) -> [Vec<u8>; 4] {
    [
        text.as_bytes().to_vec(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.chars().flat_map(|it| u32::from(it).to_le_bytes()).collect(),
    ]
}

/// Reads `text` from files that are good, cut short, commented out or too long. `raw` is what its digits stand for.
fn leaves_no_copy(text: &str, raw: &[u8], reads: impl Fn(&[u8]) -> bool) {
    // No line break below falls into these digits.
    let digits = &text[text.len() - 30..][..16];
    let forms = encodings(digits);
    let mut secrets = vec![("the bytes", raw)];
    secrets.extend(forms[..3].iter().map(|form| ("the digits", &**form)));
    let (head, tail) = text.split_at(text.len() - 32);
    let files = [
        (true, format!("\u{feff}# production\r\n\"{text}\"\r\n")),
        (true, format!("\u{feff}{head}\r\n  {tail}\r\n")),
        (true, format!("\u{feff}\"{head}\\r\\n{tail}\"")),
        (false, format!("\u{feff}\"{head}\\n{}\"", &tail[..22])),
        (false, format!("\u{feff}{}", &text[..text.len() - 10])),
        (false, format!("\u{feff}{text}{}", " ".repeat(64 << 10))),
    ];
    for (n, (is_good, file)) in files.iter().enumerate() {
        for file in encodings(file) {
            wiped(&format!("file {n}"), &secrets, || {
                assert_eq!(reads(&file), *is_good, "file {n}")
            });
        }
    }
    // The readers of the other kinds see it too, and so does one that finds it in a comment.
    for file in encodings(&format!("\u{feff}# {text}\n")) {
        wiped("another reader", &secrets, || {
            assert!(
                UnlockKey::from_saved(&file).is_err() && RecoveryCard::from_saved(&file).is_err()
            );
        });
    }
}

/// Returns the bytes of some hexadecimal digits in the middle of the secret part of `text`.
fn unhex(text: &str) -> Vec<u8> {
    let digits: String = text.chars().filter(|it| *it != '-').collect();
    let digits = &digits[digits.len() - 48..][..32];
    (0..16).map(|at| u8::from_str_radix(&digits[2 * at..][..2], 16).unwrap()).collect()
}

#[test]
fn an_unlock_key_as_people_save_it() {
    let raw = b"%3%: an unlock key, 32 bytes %3%";
    let text = format!("SWMKEY-1-{}", Base64::encode_string(raw).trim_end_matches('='));
    leaves_no_copy(&text, raw, |file| UnlockKey::from_saved(file).is_ok());
    leaves_no_copy(&text, raw, |file| UnlockKey::read_saved(file).is_ok());
    let other = UnlockKey::generate().unwrap().to_text();
    for file in encodings(&format!("\u{feff}{text}\n{}\n", *other)) {
        let secrets: [(&str, &[u8]); 2] =
            [("the bytes", raw), ("the digits", &text.as_bytes()[9..])];
        wiped("two keys", &secrets, || assert!(UnlockKey::from_saved(&file).is_err()));
    }
}

#[test]
fn a_recovery_key_its_shares_and_its_card_as_people_save_them() {
    let key = RecoveryKey::generate().unwrap();
    let (text, share) = (key.to_text(), key.split(2, 2).unwrap()[0].to_text());
    leaves_no_copy(&text, &unhex(&text), |file| RecoveryKey::from_saved(file).is_ok());
    leaves_no_copy(&share, &unhex(&share), |file| RecoveryShare::all_from_saved(file).is_ok());
    let card = key.card().to_bytes();
    let text = Base64::encode_string(card.expose());
    leaves_no_copy(&text, &card.expose()[1216..1248], |file| {
        RecoveryCard::from_saved(file).is_ok()
    });
}
