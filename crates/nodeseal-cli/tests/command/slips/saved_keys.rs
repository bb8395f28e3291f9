//! The command finds the key in a file, whatever else the file holds.

use super::*;

/// Returns a store, its unlock key and its recovery key.
fn with_both_keys() -> (Place, String, String) {
    let place = Place::locked();
    place.ok("recovery new --to paper");
    place.ok("recovery card --recovery-key-file paper --to card");
    place.ok("recovery enroll card --unlock-key-file key");
    let [key, paper] = ["key", "paper"].map(|file| text(&place.read(file)));
    (place, key, paper)
}

#[test]
fn pages_in_json_strings_combine() {
    let (place, _, paper) = with_both_keys();
    place.ok("recovery split --recovery-key-file paper --threshold 2 --shares 2 --to shares");
    for n in ["1", "2"] {
        let page = text(&place.read(&format!("shares/share-{n}.txt")));
        place.write(n, serde_json::json!({ "notes": page }).to_string().as_bytes());
    }
    place.ok("recovery combine 1 2 --to combined");
    assert_eq!(text(&place.read("combined")), paper);
}

#[test]
fn of_two_kinds_of_key_one_must_be_commented_out_or_in_escapes() {
    let (place, key, paper) = with_both_keys();
    let escaped = |key: &str| key.replace('-', "\\u002d");
    for (file, expected) in [
        (format!("{key}\n{paper}"), 3),
        (format!("# {key}\n{paper}"), 0),
        (format!("{key}\n# {paper}"), 0),
        (format!("{}\n{paper}", escaped(&key)), 0),
        (format!("{key}\n{}", escaped(&paper)), 0),
        (escaped(&format!("{key}\n{paper}")), 3),
    ] {
        place.write("both", file.as_bytes());
        assert_eq!(place.code("secret ls --unlock-key-file both"), expected, "{file}");
    }
}

#[test]
fn a_file_of_another_kind_has_one_refusal_in_all_its_forms() {
    use base64ct::{Base64, Encoding};
    let (place, ..) = with_both_keys();
    place.ok("recovery split --recovery-key-file paper --threshold 2 --shares 2 --to shares");
    let refusal = |line: &str, file: &[u8]| {
        place.write("given", file);
        let output = place.run(line);
        assert_eq!(code(&output), 3, "{line}");
        text(&output.stderr)
    };
    let (card, share) = (place.read("card"), place.read("shares/share-1.txt"));
    let split = "recovery split --recovery-key-file given --threshold 2 --shares 2 --to more";
    for line in ["status --unlock-key-file given", "recovery combine given --to new", split] {
        assert_eq!(refusal(line, &card), refusal(line, Base64::encode_string(&card).as_bytes()));
        assert_ne!(refusal(line, &card), refusal(line, &card[1..]));
    }
    let titled = [b"Not the SWMKEY-1- key:\n", &*share].concat();
    assert_eq!(refusal(split, &titled), refusal(split, &share));
}
