//! The key files of ad94381. `tests/data/releases/ad94381/keys/generate.rs` shows what they were given.

#[cfg(feature = "upgrade")]
mod convert;
#[cfg(feature = "upgrade")]
mod held;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nodeseal::keyring::KeyFileInspection;
use nodeseal::secret::SecretKey;
use nodeseal::{Error, ErrorKind, Identity, Keyring, LockPolicy, LockRecord, Protector, UnlockKey};

fn unpack(archive: &str) -> tempfile::TempDir {
    let temp = tempfile::tempdir().unwrap();
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/releases/ad94381");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf"]).arg(fixtures.join(archive)).arg("-C").arg(temp.path());
    assert!(tar.status().unwrap().success(), "{archive}");
    temp
}

/// Returns a copy of one directory of the key files.
fn case(name: &str) -> (tempfile::TempDir, PathBuf) {
    let temp = unpack("keys/files.tar.xz");
    let dir = temp.path().join(name);
    (temp, dir)
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

fn assert_refused(dir: &Path) {
    let (before, file) = (files(dir), dir.join("node.keys"));
    for (n, refusal) in [
        Keyring::open(dir, &me(), LockPolicy::Any).err(),
        Keyring::open_read_only(dir, &me(), LockPolicy::Any).err(),
        Keyring::open_or_create(dir, &me(), &key(1), None).err(),
        Keyring::create(dir, &me(), Protector::none(), &[]).err(),
        Keyring::inspect(dir).err(),
        Keyring::restore_spare(dir).err(),
        KeyFileInspection::read(&file).err(),
    ]
    .into_iter()
    .enumerate()
    {
        let Some(error @ Error::EarlierRelease { path: Some(path), .. }) = &refusal else {
            panic!("call {n} on {dir:?}: {refusal:?}");
        };
        assert_eq!((path, error.kind()), (&file, ErrorKind::Unsupported));
        assert!(error.advice().is_some());
    }
    assert!(files(dir) == before, "{dir:?}");
}

#[test]
fn every_call_recognizes_an_old_key_file_and_changes_nothing() {
    let temp = unpack("keys/files.tar.xz");
    // `older` has no lock file.
    for name in ["clear", "locked", "passphrases", "unlocking", "odd-names", "older"] {
        assert_refused(&temp.path().join(name));
    }
    for archive in ["unlocked/state.tar.xz", "rotated/state.tar.xz"] {
        assert_refused(&unpack(archive).path().join("data/keys"));
    }
}

#[test]
fn an_old_key_file_is_not_healed_from_a_spare() {
    let (temp, dir) = case("clear");
    Keyring::create(temp.path().join("new"), &me(), Protector::none(), &[]).unwrap();
    fs::copy(temp.path().join("new/node.keys"), dir.join("node.keys.spare")).unwrap();
    assert_refused(&dir);
}

#[test]
fn old_lock_records_are_recognized() {
    for name in ["off", "on", "retrievable"] {
        let (_temp, file) = case(&format!("{name}.lock-record"));
        let decoded = LockRecord::decode(&fs::read(file).unwrap());
        assert!(matches!(decoded, Err(Error::EarlierRelease { .. })), "{name}");
    }
}

#[test]
fn a_new_key_file_cannot_claim_to_hold_old_deks() {
    let dir = tempfile::tempdir().unwrap();
    let made = Keyring::create(&dir, &me(), Protector::none(), &[("nodeseal.earlier-deks", b"a")]);
    assert!(matches!(made, Err(Error::Misuse(nodeseal::Misuse::State(_)))));
    assert!(files(dir.path()).is_empty());
}
