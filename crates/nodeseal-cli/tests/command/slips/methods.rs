//! Unlock methods in the build without hardware providers.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{Costs, Keyring, Passphrase, UnlockKey};

use super::remove_lock::typed;
use super::*;

const PHRASE: &str = "correct horse";
const KEY: &str = "--unlock-key-file key";

fn keyring(place: &Place) -> Keyring {
    let (dir, key) = (place.path("data/keys"), UnlockKey::from_saved(&place.read("key")).unwrap());
    Keyring::unlock(&dir, &Keyring::inspect(&dir).unwrap().identity, &key).unwrap()
}

/// Returns a store with a passphrase that is quick to try, in the file `phrase`.
fn with_passphrase() -> Place {
    with_slot_for(PHRASE.as_bytes())
}

/// Like [`with_passphrase`]. The library adds the slot, so it is for these very bytes.
fn with_slot_for(phrase: &[u8]) -> Place {
    let place = Place::locked();
    let passphrase = Passphrase::new(SecretBytes::from(phrase)).unwrap();
    keyring(&place).add_passphrase(&passphrase, Costs::FLOOR).unwrap();
    place.write("phrase", phrase);
    place
}

fn opens(place: &Place, file: &[u8]) -> bool {
    place.write("phrase", file);
    place.code("secret ls --passphrase-file phrase") == 0
}

/// Returns `text` in UTF-16 with a byte order mark.
fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(order).collect()
}

/// Stands in for the other build's TPM.
struct Bare;

impl Provider for Bare {
    fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Ok(secret.expose().to_vec())
    }

    fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        Ok(SecretKey::init(|key| key.copy_from_slice(blob)))
    }
}

fn add_tpm(place: &Place) {
    let provider: Arc<dyn Provider> = Arc::new(Bare);
    keyring(place).add_provider("tpm", &provider, Duration::from_secs(60)).unwrap();
    let settings = br#"{"version":1,"timeout":10,"device":{"tpm":{"pcrs":[7],"tcti":"none"}}}"#;
    fs::create_dir(place.path("methods")).unwrap();
    chmod(place, "methods", 0o700);
    place.write("methods/tpm.method", settings);
    chmod(place, "methods/tpm.method", 0o600);
}

fn chmod(place: &Place, name: &str, mode: u32) {
    fs::set_permissions(place.path(name), fs::Permissions::from_mode(mode)).unwrap();
}

fn changes(place: &Place) -> usize {
    text(&place.read("data/audit.log")).matches("unlock-method.change").count()
}

#[test]
fn an_added_passphrase_opens_the_store() {
    let place = Place::locked();
    let add = format!("unlock-method add passphrase {KEY}");
    place.write("phrase", format!("\u{feff}{PHRASE}\r\n").as_bytes());
    place.ok(&format!("{add} <phrase"));
    assert_eq!(changes(&place), 1);
    assert_eq!(typed(&place, "node add w1", [format!("{PHRASE}\n").as_bytes()]), 0);
    assert_eq!(typed(&place, "secret ls", [&place.read("key")]), 0);
    assert_eq!(place.code("secret ls"), 3);
    // A second one would leave the first in force.
    assert_eq!(place.code(&format!("{add} <phrase")), 1);

    let status = place.json(&format!("status --json {KEY}"));
    assert_eq!(status["methods"][0]["kind"], "passphrase");
    assert!(status["memory"]["locked"].is_u64());
    let status = place.ok(&format!("status {KEY}"));
    let starts: Vec<_> = status.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(starts.contains(&"method") && starts.contains(&"memory"), "{status}");
}

#[test]
fn a_passphrase_in_utf_16_opens_the_same_slot() {
    // The limit is for the UTF-8.
    for phrase in [PHRASE, " Grüße, 世界 🔑 ", "зелёныйчайник", &"a".repeat(1024)]
    {
        let place = with_slot_for(phrase.as_bytes());
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            for end in ["\r\n", ""] {
                assert!(opens(&place, &utf16(&format!("{phrase}{end}"), order)), "{phrase}{end:?}");
            }
        }
    }
    for saved in [&format!("{PHRASE}\r\n"), "зелёныйчайник"] {
        let place = Place::locked();
        place.write("phrase", &utf16(saved, u16::to_le_bytes));
        place.ok(&format!("unlock-method add passphrase {KEY} <phrase"));
        assert!(opens(&place, saved.trim_end().as_bytes()));
    }
}

#[test]
fn a_passphrase_that_is_one_line_of_bytes_is_not_decoded() {
    let phrases: [&[u8]; 8] = [
        " Grüße\taus Köln ".as_bytes(),
        b"Gr\xfc\xdfe aus K\xf6ln",
        b"\xff\xfecorrect horse!",
        b"\xfe\xffcorrect horse",
        b"\xef\xbbcorrect horse",
        // Slots exist for these too: UTF-16 that has neither a NUL nor a line ending.
        &utf16("парольпароль", u16::to_le_bytes),
        &utf16("парольпароль", u16::to_be_bytes),
        &[0xff; 1024],
    ];
    for phrase in phrases {
        let place = with_slot_for(phrase);
        for (mark, end) in [("", ""), ("", "\n"), ("\u{feff}", "\r\n\r\n")] {
            let file = [mark.as_bytes(), phrase, end.as_bytes()].concat();
            assert!(opens(&place, &file), "{file:?}");
        }
    }
    let place = with_slot_for("\u{feff}correct horse".as_bytes());
    assert!(opens(&place, "\u{feff}\u{feff}correct horse".as_bytes()));
}

#[test]
fn a_doubtful_passphrase_is_not_added() {
    let place = Place::locked();
    let add = format!("unlock-method add passphrase {KEY}");
    let (key, long) = (place.read("key"), [b'a'; 1025]);
    let wide = |text: &str| utf16(text, u16::to_le_bytes);
    for bad in [
        wide("\r\n"),
        wide("two lines\r\nof text"),
        wide(&"é".repeat(513)),
        wide(&text(&key)),
        // Half a code unit, half a surrogate pair, and UTF-32.
        [wide(PHRASE), b"\n".to_vec()].concat(),
        [wide(PHRASE), b"\x3d\xd8".to_vec()].concat(),
        format!("\u{feff}{PHRASE}").chars().flat_map(|it| u32::from(it).to_le_bytes()).collect(),
    ] {
        place.write("phrase", &bad);
        assert!([1, 3].contains(&place.code(&format!("{add} <phrase"))), "{bad:?}");
    }
    for bad in [&b""[..], b"short\n", b"two lines\nof text", b"u\0t\0f\0-\0x\0", &long, &key] {
        place.write("phrase", bad);
        assert!([1, 3].contains(&place.code(&format!("{add} <phrase"))), "{bad:?}");
    }
    assert_eq!(typed(&place, &add, [b"correct horse\n", b"correct house\n"]), 1);
    for line in [format!("{add} --new-passphrase-file"), "status --passphrase-file".to_owned()] {
        let output = place.run(&format!("{line} hunter2hunter2"));
        assert!(code(&output) == 3 && !text(&output.stderr).contains("hunter2"), "{line}");
    }
    assert_eq!(place.ok("unlock-method ls -q"), "");

    let open = Place::open();
    open.write("phrase", PHRASE.as_bytes());
    assert_eq!(open.code("unlock-method add passphrase <phrase"), 1);
}

#[test]
fn a_passphrase_survives_a_rotation_but_does_not_take_keys_away() {
    let place = with_passphrase();
    place.ok(&format!("unlock-key rotate --to new {KEY}"));
    for line in [
        "remove-lock",
        "unlock-key withdraw",
        "unlock-key rotate --leaked --to other",
        "recovery drop",
        "unlock-method rm passphrase",
    ] {
        assert_eq!(place.code(&format!("{line} --passphrase-file phrase")), 3, "{line}");
    }
    assert_eq!(place.code(&format!("status --passphrase-file phrase {KEY}")), 2);
    place.ok(&format!("unlock-key confirm --new-key-file new {KEY}"));
    let mut verify = place.command(
        "store verify --dir data/log --keys data/keys --name cluster --passphrase-file phrase",
    );
    assert_eq!(code(&verify.env("NODESEAL_UNLOCK_KEY_FILE", "key").output().unwrap()), 0);
    place.write("wrong", b"correct house");
    assert_eq!(place.code("unlock-method test --passphrase-file wrong"), 3);
    assert_eq!(place.code("unlock-method test"), 3);
}

#[test]
fn a_removed_passphrase_opens_nothing_with_an_old_key_file() {
    let place = with_passphrase();
    assert_eq!(place.ok("unlock-method test --passphrase-file phrase"), "passphrase");
    let deks = || place.json(&format!("status --json {KEY}"))["keys"]["deks"].take();
    let (old, before) = (place.read("data/keys/node.keys"), deks());
    place.ok(&format!("unlock-method rm passphrase {KEY}"));
    let after = deks();
    assert!(after[1].is_null() && after[0]["id"] != before[0]["id"], "{after}");
    assert_eq!(changes(&place), 1);
    assert_eq!(place.code("secret ls --passphrase-file phrase"), 3);
    assert_eq!(place.code(&format!("unlock-method rm passphrase {KEY}")), 1);
    place.write("data/keys/node.keys", &old);
    assert!([3, 4].contains(&place.code("secret ls --passphrase-file phrase")));
}

#[test]
fn a_leak_removes_every_method_and_replaces_the_payload_key() {
    let place = with_passphrase();
    add_tpm(&place);
    // Without a place for the new key, nothing changes.
    assert_eq!(place.code(&format!("unlock-key rotate --leaked --to phrase {KEY}")), 1);
    assert_eq!(place.ok("unlock-method ls -q"), "passphrase\ntpm");
    place.ok(&format!("unlock-key rotate --leaked --to new {KEY}"));
    let status = place.json("status --json --unlock-key-file new");
    assert!(status["methods"][0].is_null() && status["exposed"][0].is_null(), "{status}");
    assert_eq!(status["payload_keys"][0]["version"], 2);
    assert!(changes(&place) == 2 && !place.path("methods/tpm.method").exists());
}

#[test]
fn this_build_lists_and_removes_a_device_but_does_not_use_it() {
    let place = Place::locked();
    add_tpm(&place);
    let kind = || place.ok("unlock-method ls --format {{.Kind}}");
    assert_eq!(kind(), "tpm");
    assert_eq!((place.code("secret ls"), place.code("unlock-method test")), (3, 3));
    assert_eq!(
        place.code(&format!("unlock-method add tpm --name b --pcrs 7 --tcti none {KEY}")),
        1
    );
    assert_eq!(place.code("unlock-method add tpm --name ../b --pcrs 7 --tcti none"), 2);
    for (name, open, closed) in [("methods/tpm.method", 0o620, 0o600), ("methods", 0o777, 0o700)] {
        chmod(&place, name, open);
        assert_eq!(kind(), "unknown", "{name}");
        chmod(&place, name, closed);
    }
    place.write("methods/tpm.method", b"{");
    assert_eq!(kind(), "unknown");
    place.ok(&format!("unlock-method rm tpm {KEY}"));
    assert!(kind().is_empty() && !place.path("methods/tpm.method").exists());
}

#[test]
fn a_key_or_passphrase_is_typed_after_a_device_has_failed() {
    // The first message is the device's error, and the second one the prompt.
    let place = Place::locked();
    add_tpm(&place);
    assert_eq!(typed(&place, "secret ls", [b"", &place.read("key")]), 0);
    let place = with_passphrase();
    add_tpm(&place);
    assert_eq!(typed(&place, "secret ls", [b"", format!("{PHRASE}\n").as_bytes()]), 0);
}

#[test]
fn removing_the_lock_removes_every_method() {
    let place = with_passphrase();
    add_tpm(&place);
    place.ok(&format!("remove-lock {KEY}"));
    assert_eq!(place.ok("unlock-method ls -q"), "");
    assert!(changes(&place) == 2 && !place.path("methods/tpm.method").exists());
}

#[test]
fn a_store_without_a_lock_is_refused_where_devices_are_used() {
    let place = Place::open();
    fs::create_dir(place.path("methods")).unwrap();
    for line in
        ["node add w1", "secret ls", "store verify --dir data/log --keys data/keys --name cluster"]
    {
        assert_eq!(place.code(line), 1, "{line}");
    }
    fs::remove_dir(place.path("methods")).unwrap();
    assert_eq!(place.ok("node ls -q").matches("w1").count(), 0);
}

#[test]
#[ignore = "needs root"]
fn root_does_not_trust_the_settings_of_another_user() {
    let place = Place::locked();
    add_tpm(&place);
    assert_eq!(place.ok("unlock-method ls --format {{.Kind}}"), "tpm");
    std::os::unix::fs::chown(place.path("methods/tpm.method"), Some(1000), None).unwrap();
    assert_eq!(place.ok("unlock-method ls --format {{.Kind}}"), "unknown");
}

fn with_phrase() -> Place {
    let place = Place::locked();
    place.write("phrase", b"a long phrase");
    place.ok("unlock-method add passphrase --unlock-key-file key <phrase");
    place
}

#[test]
fn a_passphrase_replaces_a_pending_key_that_was_lost() {
    let place = with_phrase();
    place.ok("unlock-key rotate --to lost --passphrase-file phrase");
    assert_eq!(place.code("unlock-key rotate --to new --unlock-key-file key"), 1);
    place.ok("unlock-key rotate --to new --passphrase-file phrase");
    assert_eq!(place.code("secret ls --unlock-key-file lost"), 3);
    place.ok("unlock-key confirm --new-key-file new --unlock-key-file new");
    place.ok("backup saved --passphrase-file phrase");
    place.ok("restore saved --verify --unlock-key-file new");
}

#[test]
fn a_plan_is_incomplete_if_a_passphrase_opened_more_than_the_key() {
    let place = with_phrase();
    let plan = |what: &str, at: nodeseal::time::Time, key: &str| {
        place.code(&format!("plan leak --what {what} --at {at} --unlock-key-file {key}"))
    };
    let first = nodeseal::time::Time::now();
    assert_eq!(plan("unlock-key", first, "key"), 0);
    place.ok("unlock-key rotate --to second --unlock-key-file key");
    place.ok("unlock-key confirm --new-key-file second --unlock-key-file key");
    assert_eq!(plan("unlock-key", first, "second"), 4);
    let second = nodeseal::time::Time::now();
    place.ok("unlock-key rotate --leaked --to third --unlock-key-file second");
    for what in ["unlock-key", "key-file", "disk"] {
        assert_eq!(plan(what, first, "third"), 4, "{what}");
    }
    assert_eq!(plan("unlock-key", second, "third"), 0);
    assert_eq!(plan("node", first, "third"), 0);
    assert_eq!(plan("disk", nodeseal::time::Time::now(), "third"), 0);
}

#[test]
fn a_new_passphrase_that_is_not_utf_8_gets_a_warning() {
    let [usual, latin] = ["Grüße aus Köln".as_bytes(), b"Gr\xfc\xdfe aus K\xf6ln"].map(|phrase| {
        let place = Place::locked();
        place.write("phrase", phrase);
        place.messages("unlock-method add passphrase --unlock-key-file key <phrase")
    });
    assert_eq!(latin, usual + 1);
}

#[test]
fn a_plan_says_to_add_the_methods_again_that_it_removes() {
    let place = with_passphrase();
    add_tpm(&place);
    place.ok(&format!("node add w1 {KEY}"));
    let at = nodeseal::time::Time::now();
    let adds = |what: &str| {
        let plan = place.json(&format!("plan leak --what {what} --at {at} --json {KEY}"));
        let commands = plan["commands"].as_array().unwrap().iter().filter_map(Value::as_str);
        let adds = commands.filter(|it| it.starts_with("nodeseal unlock-method add "));
        Vec::from_iter(adds.map(|it| it["nodeseal ".len()..].to_owned()))
    };
    assert!(adds("node --node w1").is_empty());
    let steps = adds("unlock-key");
    assert_eq!(
        Vec::from_iter(steps.iter().filter_map(|it| it.split(' ').nth(2))),
        ["passphrase", "tpm"]
    );
    assert_eq!(adds("unlock-key --do --to second"), steps);

    place.ok("unlock-key rotate --to third --unlock-key-file second");
    place.ok("unlock-key confirm --new-key-file third --unlock-key-file second");
    place.ok(&steps[0].replace("FILE", "phrase --unlock-key-file third"));
    place.ok("secret ls --passphrase-file phrase");
}
