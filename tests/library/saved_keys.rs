//! Keys, shares, cards and passphrases as people save and type them.

use std::collections::BTreeSet;
use std::io::{self, Read};

use base64ct::{Base64, Encoding};
use nodeseal::key::{MAX_SAVED, RecoveryCard, RecoveryShare};
use nodeseal::keyring::{Order, Way};
use nodeseal::secret::{SecretBytes, SecretKey};
use nodeseal::{
    Costs, Error, Identity, KeyTextFault, Keyring, LockPolicy, Opened, Passphrase, Protector,
    RecoveryFault, RecoveryKey, SavedFault, UnlockKey,
};

fn unlock(byte: u8) -> String {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte))).to_text().to_string()
}

fn recovery() -> RecoveryKey {
    RecoveryKey::from_key(SecretKey::init(|key| key.fill(0xa7)))
}

fn wrapped(text: &str, width: usize, between: &str) -> String {
    let lines = text.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap());
    lines.collect::<Vec<_>>().join(between)
}

fn encodings(text: &str) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for text in [text.to_owned(), format!("\u{feff}{text}")] {
        all.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
        all.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
        all.push(text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect());
        all.push(text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect());
        all.push(text.into_bytes());
    }
    all
}

/// Returns files that hold `key`. `old` is another key of its kind.
fn files(key: &str, old: &str) -> Vec<Vec<u8>> {
    let mut texts = vec![
        format!(
            "To unlock a manager, run `docker swarm unlock` with:\n\n    {key}\n\nKeep it safe.\n"
        ),
        format!("\"{key}\"\r\n"),
        format!("“{key}”"),
        format!("# {old}\r\n{key}"),
        format!("Ключ, 密钥 🔑\r\n{key}\r\nСпасибо, 谢谢"),
        format!("“{}” is the key", wrapped(key, 20, "\r\n")),
        format!("export SWMKEY='{key}' # prod"),
        format!("{{\"key\": \"{}\\n\"}}", key.replace('/', "\\/")),
        format!("# Schlüssel\r# {old}\r  // {old}\r{key}\r"),
        format!("The key ({}…) is {key}. Again:\n{key}\nDone", &key[..9]),
        format!("\u{a0}\t{key}\u{200b}\u{3000}\n\n"),
        key.replace('-', "\u{2011}"),
        wrapped(key, 4, " "),
        wrapped(key, 20, "\r\n> "),
        wrapped(key, 20, " \\\n\t"),
        wrapped(key, 20, " # note\n# more\n"),
    ];
    texts.extend([1, 7, 30, key.len() - 1].map(|width| wrapped(key, width, "\n") + "\nThanks"));
    let mut files: Vec<_> = texts.iter().flat_map(|text| encodings(text)).collect();
    // Latin-1 has the control characters in whose place Windows-1252 has quotes and dashes.
    let windows_1252 = [
        format!("Schlüssel:\u{a0}\u{93}{key}\u{94}"),
        format!("\u{a0}# {old}\r\nClé{key}\u{a0}ici"),
        format!("\u{93}{}\u{94} is the key", wrapped(key, 20, "\r\n")),
    ];
    files.extend(windows_1252.map(|text| text.chars().map(|it| it.try_into().unwrap()).collect()));
    files.push([key.as_bytes(), &[0; 400]].concat());
    files
}

#[test]
fn every_saved_form_gives_the_same_key() {
    // The second is all slashes, which also begin a comment.
    for byte in [0x5a, 0xff, 0xfb] {
        for file in files(&unlock(byte), &unlock(1)) {
            let key = UnlockKey::from_saved(&file).map(|key| *key.secret().expose());
            assert_eq!(key.ok(), Some([byte; 32]), "{:?}", String::from_utf8_lossy(&file));
        }
    }
    let (key, old) = (recovery().to_text(), RecoveryKey::generate().unwrap().to_text());
    let loose = [key.to_lowercase().replace('-', " "), wrapped(&key, 40, "\n\n")];
    let dashes = key.bytes().map(|byte| if byte == b'-' { 0x96 } else { byte }).collect();
    for file in files(&key, &old).into_iter().chain(loose.map(String::into_bytes)).chain([dashes]) {
        let read = RecoveryKey::from_saved(&file).map(|key| key.to_text());
        assert_eq!(read.ok().as_ref(), Some(&key), "{:?}", String::from_utf8_lossy(&file));
    }
    let shares: Vec<_> = recovery().split(2, 2).unwrap().iter().map(|it| it.to_text()).collect();
    let texts = |file: &[u8]| -> Vec<_> {
        RecoveryShare::all_from_saved(file).unwrap().iter().map(RecoveryShare::to_text).collect()
    };
    for file in files(&shares[0], &shares[1]) {
        assert_eq!(texts(&file), shares[..1]);
    }
    assert_eq!(texts(format!("{}\n{}", *shares[0], *shares[1]).as_bytes()), shares);
}

#[test]
fn a_no_break_space_in_an_unlock_key_is_skipped_or_named() {
    let (key, mut read) = (unlock(0x5a), 0);
    for file in encodings(&wrapped(&key, 20, "\u{a0}")) {
        match UnlockKey::from_saved(&file) {
            Ok(found) => read += usize::from(*found.to_text() == key),
            Err(error) => assert!(matches!(error, Error::KeyText(KeyTextFault::Alphabet))),
        }
    }
    // UTF-8 in both forms, and the three encodings whose mark begins like that of UTF-16.
    assert_eq!(read, 5);
}

#[test]
fn an_inserted_character_or_a_lookalike_gives_no_other_key() {
    let key = unlock(0x5a);
    for (at, own) in key.char_indices() {
        // In UTF-16, most of these have a byte that is a digit or a line ending.
        let inserted = ['é', '\u{200b}', '\u{202f}', '\u{3000}', '\u{441}', '上', '🔑'];
        let full_width = char::from_u32(u32::from(own) + 0xfee0).unwrap();
        let lookalikes = ['é', '\u{3bf}', '\u{430}', '\u{441}', full_width];
        let changes =
            inserted.map(|it| (it, at)).into_iter().chain(lookalikes.map(|it| (it, at + 1)));
        for (foreign, rest) in changes {
            for file in encodings(&format!("{}{foreign}{}\n", &key[..at], &key[rest..])) {
                let read = UnlockKey::from_saved(&file).ok();
                assert!(read.is_none_or(|read| *read.to_text() == key), "{file:?}");
            }
        }
    }
}

#[test]
fn anything_else_is_refused_with_its_cause() {
    let (key, other) = (unlock(0x5a), unlock(1));
    let refused = |file: &str| UnlockKey::from_saved(file.as_bytes()).unwrap_err();
    for (file, expected) in [
        (String::new(), SavedFault::Empty),
        ("\u{feff} \r\n".to_owned(), SavedFault::Empty),
        (key.clone() + &" ".repeat(MAX_SAVED), SavedFault::TooLong),
        ("\u{7f}ELF\u{2}\u{1}".to_owned(), SavedFault::NotText),
        (format!("old: {other}\nnew: {key}"), SavedFault::Several),
        (format!("# {key}"), SavedFault::Commented),
    ] {
        assert!(matches!(refused(&file), Error::Saved(fault) if fault == expected), "{expected:?}");
    }
    assert!(matches!(refused(&recovery().to_text()), Error::Saved(SavedFault::OtherKind(_))));
    for (file, expected) in [
        (key.to_lowercase(), KeyTextFault::Prefix),
        (format!("{key}A"), KeyTextFault::Length),
        (format!("{}_{}", &key[..30], &key[31..]), KeyTextFault::Alphabet),
        (format!("{other}\n{}", &key[..40]), KeyTextFault::Length),
        // Each of these words would complete a well-formed key.
        (format!("{}\n\nLook", &key[..48]), KeyTextFault::Length),
        (format!("{}\nLook after it.", &key[..48]), KeyTextFault::Length),
    ] {
        assert!(matches!(refused(&file), Error::KeyText(fault) if fault == expected), "{file}");
    }
    let text = recovery().to_text();
    for (file, expected) in [
        (text.replacen("a7", "a1", 1), RecoveryFault::Misread),
        (text.replacen("a7", "aO", 1), RecoveryFault::Digit),
        (text.replacen("a7", "a", 1) + "\n\nKeep it.", RecoveryFault::Length),
    ] {
        let read = RecoveryKey::from_saved(file.as_bytes());
        assert!(matches!(read, Err(Error::Recovery(fault)) if fault == expected), "{file}");
    }
}

#[test]
fn a_card_is_read_as_bytes_and_as_text() {
    let card = recovery().card().to_bytes();
    let card = card.expose();
    let base64 = format!("# card\r\n{}\r\n", wrapped(&Base64::encode_string(card), 76, "\r\n"));
    let hex: Vec<_> = card.iter().map(|byte| format!("{byte:02X}")).collect();
    let mut files = encodings(&base64);
    files.extend(encodings(&format!("“{}”", Base64::encode_string(card))));
    files.push([b"# f\xfcr m1\r\n\x93", Base64::encode_string(card).as_bytes(), b"\x94"].concat());
    files.extend([card.to_vec(), [card, b"\r\n"].concat(), hex.join(" ").into_bytes()]);
    for file in files {
        assert_eq!(RecoveryCard::from_saved(&file).unwrap().to_bytes().expose(), card);
    }
    for file in [&card[1..], &[card, b"x"].concat(), &base64.as_bytes()[..900]] {
        assert!(matches!(RecoveryCard::from_saved(file), Err(Error::Corrupted { .. })));
    }
}

/// Returns `text` as a JSON string: as `serde_json` writes it, with the escapes of PHP and .NET, and all in escapes.
fn in_json(text: &str) -> [String; 3] {
    let usual = serde_json::to_string(text).unwrap();
    let units: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
    let all = [usual.replace('/', "\\/").replace('+', "\\u002B"), usual, format!("\"{units}\"")];
    for json in &all {
        assert_eq!(serde_json::from_str::<String>(json).unwrap(), text);
    }
    all
}

/// Returns JSON files that hold `key`.
fn json_files(key: &str) -> Vec<Vec<u8>> {
    let breaks = ["\n", "\r\n", "\r", "\t", "\u{c}", " \\\n", "\u{2009}", "\u{200b}"];
    let mut texts = breaks.map(|between| wrapped(key, 20, between)).to_vec();
    texts.push(format!("🔑 C:\\new \"{}\"\u{8}\n", key.replace('-', "\u{2011}")));
    let strings = texts.iter().flat_map(|text| in_json(text));
    strings.flat_map(|string| encodings(&format!("{{\"notes\": {string}}}\n"))).collect()
}

#[test]
fn a_json_string_gives_the_same_key() {
    for byte in [0x5a, 0xff, 0xfb] {
        for file in json_files(&unlock(byte)) {
            let key = UnlockKey::from_saved(&file).map(|key| *key.secret().expose());
            assert_eq!(key.ok(), Some([byte; 32]), "{:?}", String::from_utf8_lossy(&file));
        }
    }
    let key = recovery().to_text();
    for file in json_files(&key) {
        assert_eq!(RecoveryKey::from_saved(&file).unwrap().to_text(), key);
    }
    let shares: Vec<_> = recovery().split(2, 2).unwrap().iter().map(|it| it.to_text()).collect();
    let texts = |file: &[u8]| -> Vec<_> {
        RecoveryShare::all_from_saved(file).unwrap().iter().map(RecoveryShare::to_text).collect()
    };
    for file in json_files(&shares[0]) {
        assert_eq!(texts(&file), shares[..1]);
    }
    let pages = [wrapped(&shares[0], 40, "\n"), shares[1].to_string()];
    assert_eq!(texts(&serde_json::to_vec(&pages).unwrap()), shares);
    let card = recovery().card().to_bytes();
    for file in in_json(&wrapped(&Base64::encode_string(card.expose()), 76, "\r\n")) {
        let read = RecoveryCard::from_saved(file.as_bytes()).unwrap();
        assert_eq!(read.to_bytes().expose(), card.expose());
    }
}

#[test]
fn a_fault_in_a_json_string_is_named() {
    let misread = wrapped(&recovery().to_text().replacen("a7", "a1", 1), 40, "\n");
    for file in in_json(&misread) {
        let read = RecoveryKey::from_saved(file.as_bytes());
        assert!(matches!(read, Err(Error::Recovery(RecoveryFault::Misread))), "{file}");
    }
    for file in in_json(&format!("{} {}", unlock(0xfb), unlock(0xef))) {
        let read = UnlockKey::from_saved(file.as_bytes());
        assert!(matches!(read, Err(Error::Saved(SavedFault::Several))), "{file}");
    }
}

#[test]
fn escapes_change_no_other_result() {
    let (key, other) = (unlock(0xfb), unlock(1));
    let read = |file: &str| UnlockKey::from_saved(file.as_bytes());
    assert_eq!(*read(&format!("{other} {}", in_json(&key)[2])).unwrap().to_text(), other);
    for (file, expected) in [
        (format!(r#""{key}\n# {other}""#), SavedFault::Several),
        (format!(r#"// "old": "key:\n{key}""#), SavedFault::Commented),
    ] {
        assert!(matches!(read(&file), Err(Error::Saved(fault)) if fault == expected), "{file}");
    }
    for escape in ["\\", "\\u", "\\u002", "\\u+02B", "\\ud800", "\\x2B", "\\\\u002B"] {
        assert!(matches!(read(&key.replace('+', escape)), Err(Error::KeyText(_))), "{escape}");
    }
    for file in [r"C:\backup\u0000", r"\n", "\\"] {
        assert!(matches!(read(file), Err(Error::KeyText(KeyTextFault::Prefix))), "{file}");
    }
}

#[test]
fn a_file_of_another_kind_is_named() {
    let kinds = |file: &[u8]| {
        let errors = [
            UnlockKey::from_saved(file).err(),
            RecoveryKey::from_saved(file).err(),
            RecoveryShare::all_from_saved(file).err(),
            Way::read_saved(file).err(),
        ];
        let kind = |error| match error {
            Error::Saved(SavedFault::OtherKind(kind)) => kind,
            other => panic!("{other:?}"),
        };
        errors.into_iter().flatten().map(kind).collect::<BTreeSet<_>>()
    };
    let share = recovery().split(2, 2).unwrap()[0].to_text();
    let card = recovery().card().to_bytes();
    let hex: String = card.expose().iter().map(|byte| format!("{byte:02x}")).collect();
    let named = kinds(card.expose());
    for text in [Base64::encode_string(card.expose()), hex] {
        assert_eq!(kinds(text.as_bytes()), named);
    }
    for text in [unlock(1).as_bytes(), recovery().to_text().as_bytes(), share.as_bytes()] {
        assert!(named.len() == 1 && named.is_disjoint(&kinds(text)));
    }
}

#[test]
fn a_way_takes_the_key_that_is_in_effect() {
    let (dir, me) = (tempfile::tempdir().unwrap(), Identity::new("prod", "m1").unwrap());
    let (key, wrong) = (unlock(0xfb), unlock(0xfb).replace('7', "8"));
    let protector = Protector::unlock_key(&key.parse().unwrap());
    let keyring = Keyring::create(dir.path(), &me, protector, &[]).unwrap();
    keyring.add_recovery(&recovery().card()).unwrap();
    drop(keyring);
    let (paper, wrong_paper) = (recovery().to_text(), RecoveryKey::generate().unwrap().to_text());
    let (paper, wrong_paper) = (&*paper, &*wrong_paper);
    for file in [
        format!("# {wrong}\n{paper}"),
        format!("{}\n{paper}", &wrong[..30]),
        format!("{}\n{paper}", in_json(&wrong)[0]),
        format!("{key}\n{wrong_paper}"),
        format!("{wrong}\n{paper}"),
        format!("{key}\n# {wrong_paper}"),
        in_json(&key)[0].clone(),
        in_json(&wrapped(paper, 40, "\n"))[0].clone(),
    ] {
        let opened = Keyring::open(dir.path(), &me, LockPolicy::Locked).unwrap();
        let Opened::Locked(locked) = opened else { panic!("not locked") };
        let way = Way::read_saved(file.as_bytes()).expect(&file);
        assert!(locked.unlock_any(vec![way], Order::InTurn).is_ok(), "{file}");
    }
}

#[test]
fn a_passphrase_opens_in_either_normal_form() {
    // Accents that are reordered, one that is blocked, Hangul, and a letter that never composes again.
    let nfc = "ol\u{e9} \u{1ec7} a\u{305}\u{301} \u{d55c} \u{915}\u{93c} \u{3a9}";
    let nfd = "ole\u{301} e\u{323}\u{302} a\u{305}\u{301} \u{1112}\u{1161}\u{11ab} \u{915}\u{93c} \u{3a9}";
    let mixed = "ol\u{e9} e\u{302}\u{323} a\u{305}\u{301} \u{d558}\u{11ab} \u{958} \u{2126}";
    let passphrase = |text: &str| Passphrase::new(SecretBytes::from(text.as_bytes())).unwrap();
    let me = Identity::new("prod", "m1").unwrap();
    for (set, typed) in [(nfc, nfd), (nfd, nfc), (mixed, nfd), (nfd, mixed)] {
        let dir = tempfile::tempdir().unwrap();
        let protector = Protector::unlock_key(&UnlockKey::generate().unwrap());
        let keyring = Keyring::create(dir.path(), &me, protector, &[]).unwrap();
        keyring.add_passphrase(&passphrase(set), Costs::FLOOR).unwrap();
        drop(keyring);
        let opened = Keyring::open(dir.path(), &me, LockPolicy::Locked).unwrap();
        let Opened::Locked(locked) = opened else { panic!("not locked") };
        let failed = locked.unlock(&passphrase(&nfc.replace('\u{e9}', "e"))).unwrap_err();
        assert!(matches!(failed.error, Error::WrongKey));
        assert!(failed.locked.unlock(&passphrase(typed)).is_ok(), "{set:?}, {typed:?}");
    }
}

/// A pipe that gives one byte at a time, and is interrupted before each.
struct Trickle<R>(R, bool);

impl<R: Read> Read for Trickle<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.1 = !self.1;
        if self.1 { Err(io::ErrorKind::Interrupted.into()) } else { self.0.read(&mut to[..1]) }
    }
}

#[test]
fn a_reader_is_read_to_its_end_or_to_the_limit() {
    let full = format!("{:1$}", unlock(7), MAX_SAVED - 1) + "\n";
    let read = UnlockKey::read_saved(Trickle(full.as_bytes(), false)).unwrap();
    assert_eq!(*read.to_text(), unlock(7));
    let text = recovery().to_text();
    assert_eq!(RecoveryKey::read_saved(text.as_bytes()).unwrap().to_text(), text);
    let endless = UnlockKey::read_saved(full.as_bytes().chain(io::repeat(b' ')));
    assert!(matches!(endless, Err(Error::Saved(SavedFault::TooLong))));
}

#[cfg(unix)]
#[test]
fn a_reader_that_fails_gives_no_key() {
    let directory = std::fs::File::open("/").unwrap();
    let failed = UnlockKey::read_saved(unlock(7).as_bytes().chain(directory));
    assert!(matches!(failed, Err(Error::Stream(_))));
}
