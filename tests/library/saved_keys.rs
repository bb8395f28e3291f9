//! Keys, shares, cards and passphrases as people save and type them.

use std::io::{self, Read};

use base64ct::{Base64, Encoding};
use nodeseal::key::{MAX_SAVED, RecoveryCard, RecoveryShare};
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
    files.push([b"Schl\xfcssel:\xa0\x93", key.as_bytes(), b"\x94"].concat());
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
    for file in files(&key, &old).into_iter().chain(loose.map(String::into_bytes)) {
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
    files.extend([card.to_vec(), [card, b"\r\n"].concat(), hex.join(" ").into_bytes()]);
    for file in files {
        assert_eq!(RecoveryCard::from_saved(&file).unwrap().to_bytes().expose(), card);
    }
    for file in [&card[1..], &[card, b"x"].concat(), &base64.as_bytes()[..900]] {
        assert!(matches!(RecoveryCard::from_saved(file), Err(Error::Corrupted { .. })));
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
