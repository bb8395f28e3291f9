//! Tests that distinguish a broken disk from a missing file and from a full disk.

use std::io::ErrorKind::{Other, QuotaExceeded, StorageFull};

use super::*;
use crate::fs::testing::forward;

fn clear() -> SimFs {
    let disk = SimFs::new();
    drop(create(&disk, Protector::none()));
    disk
}

/// Returns `true` for each operation of `call` whose failure with `kind` it tolerates.
fn tolerated(kind: std::io::ErrorKind, call: impl Fn(&SimFs) -> Result<Opened>) -> Vec<bool> {
    let base = clear();
    let calm = base.after_kill();
    call(&calm).unwrap();
    let at = |n| {
        let disk = base.after_kill();
        disk.fail_at(n, kind);
        call(&disk).is_ok()
    };
    (0..calm.operations()).map(at).collect()
}

#[test]
fn opening_needs_no_space_but_a_directory_that_syncs() {
    let open = |disk: &SimFs| Keyring::open(place(disk), &me(), LockPolicy::Any);
    assert!(!tolerated(Other, open).contains(&true));
    for full in [StorageFull, QuotaExceeded] {
        // The last operations write, sync and rename a copy, sync the directory, and read the spare.
        let tolerated = tolerated(full, open);
        assert!(
            tolerated.ends_with(&[true, true, true, false, false, false, false]),
            "{full}: {tolerated:?}"
        );
    }
}

#[test]
fn a_reader_does_not_continue_without_a_lock_that_failed() {
    let read = |disk: &SimFs| Keyring::open_read_only(place(disk), &me(), LockPolicy::Any);
    // The last three operations check the spare, which it does not need.
    assert!(!tolerated(Other, read).iter().rev().skip(3).any(|it| *it));
}

#[test]
fn no_fault_lets_a_new_key_file_replace_an_existing_one() {
    let base = clear();
    for n in 0..12 {
        let disk = base.after_kill();
        disk.fail_at(n, Other);
        assert!(Keyring::create(place(&disk), &me(), Protector::none(), &[]).is_err(), "{n}");
        assert_eq!(bytes(&disk), bytes(&base), "{n}");
    }
}

#[test]
#[cfg(unix)]
fn an_anchor_that_cannot_be_opened_is_not_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("anchor");
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let created = FileAnchor::create(&path);
    assert!(matches!(created, Err(Error::Io { op: "open", .. })), "{created:?}");
}

/// A process whose other threads take the last descriptor just before each sync of a directory.
#[derive(Debug, Default)]
struct Starved(RealFs, std::sync::OnceLock<()>);

impl Fs for Starved {
    forward!(0: create_new, open_read, open_write, rename, remove, create_dir, list, available, try_lock);

    fn open_dir(&self, dir: &Path) -> std::io::Result<Option<Box<dyn crate::fs::Dir>>> {
        self.0.open_dir(dir)
    }

    fn sync_dir(&self, dir: &Path) -> std::io::Result<()> {
        self.1
            .get()
            .map_or_else(|| self.0.sync_dir(dir), |()| Err(std::io::Error::from_raw_os_error(24)))
    }
}

#[test]
fn a_change_outlasts_the_loss_of_the_last_descriptor() {
    let (dir, fs) = (tempfile::tempdir().unwrap(), Arc::new(Starved::default()));
    let (at, key) = (Location::on(fs.clone(), dir.path()), UnlockKey::generate().unwrap());
    let keyring = Keyring::create(at, &me(), Protector::unlock_key(&key), &[]).unwrap();
    fs.1.set(()).unwrap();
    keyring.attach("tls-key", b"new").unwrap();
    drop(keyring);
    assert!(Keyring::unlock(dir.path(), &me(), &key).unwrap().attachment("tls-key").is_some());
}
