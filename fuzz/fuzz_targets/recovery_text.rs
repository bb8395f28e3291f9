//! The texts of recovery keys and of their shares, however they were typed, and whatever shares are put together.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::Error;
use nodeseal::key::{MAX_SAVED, RecoveryCard, RecoveryKey, RecoveryShare};
use nodeseal::secret::SecretKey;
use nodeseal_fuzz::take;

fuzz_target!(|data: &[u8]| {
    if let Ok(text) = str::from_utf8(data) {
        match RecoveryKey::from_text(text) {
            Ok(key) => {
                let again =
                    RecoveryKey::from_text(&key.to_text()).expect("what was printed parses");
                assert_eq!(*again.to_text(), *key.to_text());
            }
            Err(error) => assert!(matches!(error, Error::Recovery(_))),
        }
        // Shares in any number, one a line.
        let shares: Vec<_> =
            text.lines().filter_map(|line| RecoveryShare::from_text(line).ok()).collect();
        if let Err(error) = RecoveryKey::combine(&shares) {
            assert!(matches!(error, Error::Recovery(_)));
        }
    }
    // The lenient reader takes whatever the strict parser takes.
    let strict = str::from_utf8(data).ok().and_then(|text| RecoveryKey::from_text(text).ok());
    match RecoveryKey::from_saved(data) {
        Ok(key) => assert!(strict.is_none_or(|strict| strict.to_text() == key.to_text())),
        Err(error) => {
            assert!(strict.is_none() || data.len() > MAX_SAVED);
            assert!(matches!(error, Error::Recovery(_) | Error::Saved(_)));
        }
    }
    match RecoveryShare::all_from_saved(data) {
        Ok(shares) => assert!((1..=255).contains(&shares.len())),
        Err(error) => assert!(matches!(error, Error::Recovery(_) | Error::Saved(_))),
    }
    if let Ok(card) = RecoveryCard::from_saved(data) {
        RecoveryCard::from_bytes(card.to_bytes().expose()).expect("what was read is a card");
    }
    let mut rest = data;
    let key = RecoveryKey::from_key(SecretKey::init(|bytes| *bytes = take(&mut rest)));
    let [threshold, count, first] = take(&mut rest).map(|number| number % 16);
    let Ok(shares) = key.split(threshold, count) else { return };
    let texts = shares.iter().cycle().skip(first.into()).take(threshold.into());
    let typed = texts.map(|share| RecoveryShare::from_text(&share.to_text().to_uppercase()));
    let typed: Vec<_> = typed.collect::<Result<_, _>>().expect("what was printed parses");
    assert_eq!(*RecoveryKey::combine(&typed).expect("enough shares").to_text(), *key.to_text());
});
