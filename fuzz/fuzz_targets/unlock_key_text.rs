//! The unlock key's text: what is accepted is the one text of its key, with or without a line end.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::secret::SecretKey;
use nodeseal::{Error, UnlockKey};
use nodeseal_fuzz::take;

fuzz_target!(|data: &[u8]| {
    if let Ok(text) = str::from_utf8(data) {
        match UnlockKey::from_text(text) {
            Ok(key) => {
                let end = text.strip_prefix(&**key.to_text()).expect("its text");
                assert!(matches!(end, "" | "\n" | "\r\n"));
            }
            Err(error) => assert!(matches!(error, Error::KeyText(_))),
        }
    }
    // The lenient reader agrees with the strict parser, and invents no digit.
    let strict = str::from_utf8(data).ok().and_then(|text| UnlockKey::from_text(text).ok());
    match UnlockKey::from_saved(data) {
        Ok(key) => {
            assert!(strict.is_none_or(|strict| strict.ct_eq(&key)));
            let mut bytes = data.iter();
            let is_in_order =
                key.to_text().bytes().skip(9).all(|digit| bytes.any(|it| *it == digit));
            assert!(is_in_order || !data.is_ascii() || data.contains(&b'\\'));
        }
        Err(error) => {
            assert!(strict.is_none() && matches!(error, Error::KeyText(_) | Error::Saved(_)));
        }
    }
    let mut rest = data;
    let key = UnlockKey::from_key(SecretKey::init(|bytes| *bytes = take(&mut rest)));
    let again = UnlockKey::from_text(&key.to_text()).expect("what was printed parses");
    assert!(again.ct_eq(&key));
    // The rest of the input chooses the characters that are escaped.
    let text = key.to_text();
    let pieces = text.bytes().zip(rest.iter().chain([0].iter().cycle())).map(|(byte, how)| {
        if how % 2 == 1 { format!("\\u{byte:04X}") } else { char::from(byte).to_string() }
    });
    let json = format!("\"{}\"", pieces.collect::<String>());
    assert!(UnlockKey::from_saved(json.as_bytes()).expect("a JSON string is read").ct_eq(&key));
});
