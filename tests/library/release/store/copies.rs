//! Backups and spares, which 5043cca3 made of the contents of 964e6d2f's stores.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use nodeseal::store::{Accept, StoreBackup, VerifiedBackup};
use nodeseal::{Error, Keyring, Protector, Store, UnlockKey};
use serde_json::Value;
use tempfile::TempDir;

use super::{describe, open, options};
use crate::release::{expected, identity, text, unhex, unlock, unpack};

fn copies() -> (TempDir, Value) {
    (unpack("5043cca3/store/copies.tar.xz"), expected("964e6d2f/store/stores.json"))
}

/// Opens a backup and compares its header.
fn backup(dir: &Path, name: &str, given: &Value) -> VerifiedBackup {
    let backup = StoreBackup::open(dir.join(format!("{name}.backup"))).unwrap();
    let (info, header) = (backup.info(), &expected("5043cca3/store/headers.json")[name]);
    assert_eq!((&info.identity, &*info.name), (&identity("m1"), "raft"));
    assert_eq!(info.index, given["stores"][name]["contents"]["last"][0]);
    assert_eq!(info.store.to_bytes()[..], unhex(&header["store"]));
    assert_eq!(info.sequence, header["sequence"]);
    assert_eq!(info.time.nanos(), header["time"]);
    let key = UnlockKey::from_text(text(&given["unlock_key"])).unwrap();
    if name == "created" { backup.read_unlocked() } else { backup.unlock(&key) }.unwrap()
}

/// Returns the contents of a store after a restore, which counts as a loss of the log's end.
fn restored(given: &Value, name: &str) -> Value {
    let mut contents = given["stores"][name]["contents"].clone();
    let losses = contents["accepted"].as_array_mut().unwrap();
    losses.insert(0, "HighWater".into());
    losses.dedup();
    contents
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir.join("raft")).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
}

#[test]
fn backups_are_restored_with_their_attachments() {
    let (temp, given) = copies();
    for name in ["closed", "accepted", "created"] {
        let (backup, dir) = (backup(temp.path(), name, &given), temp.path().join(name));
        let keyring =
            Keyring::create(dir.join("keys"), &identity("m2"), Protector::none(), &[]).unwrap();
        let store = backup.restore(dir.join("raft"), &keyring, options()).unwrap();
        assert_eq!(describe(&store), restored(&given, name), "{name}");
        assert_eq!(keyring.attachment("token").unwrap().expose(), b"attached by the release");
    }
}

#[test]
fn a_killed_restore_counts_as_missing_and_is_repeated() {
    let (temp, given) = copies();
    let keyring = unlock(&temp.path().join("restoring/keys"), "m1", &given);
    let dir = temp.path().join("restoring/raft");
    assert!(matches!(Store::open(&dir, &keyring, options()), Err(Error::Missing(_))));
    let store = backup(temp.path(), "closed", &given).restore(dir, &keyring, options()).unwrap();
    assert_eq!(describe(&store), restored(&given, "closed"));
}

#[test]
fn the_key_file_and_the_snapshot_are_healed_from_their_spares() {
    let (temp, given) = copies();
    let dir = temp.path().join("spares");
    for path in [&dir.join("keys/node.keys"), &files(&dir, "snap")[0]] {
        let file = File::options().write(true).open(path).unwrap();
        file.write_all_at(b"damage", file.metadata().unwrap().len() - 10).unwrap();
    }
    let store = open(&dir, &given, options());
    assert_eq!(describe(&store), restored(&given, "closed"));
    assert!(store.keyring().healed().is_some() && !store.healed().is_empty());
}

#[test]
fn the_copy_of_its_header_opens_a_snapshot_without_the_log() {
    let (temp, given) = copies();
    let dir = temp.path().join("spares");
    files(&dir, "wal").iter().try_for_each(fs::remove_file).unwrap();
    let found = describe(&open(&dir, &given, options().read_only().accept(Accept::Log)));
    assert_eq!(found["snapshot"], given["stores"]["closed"]["contents"]["snapshot"]);
}
