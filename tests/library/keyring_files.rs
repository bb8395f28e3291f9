//! The key file on a real disk, through the public API.
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, unused_imports, reason = "for the tests that need Linux")
)]

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nodeseal::key::LockRecord;
use nodeseal::seal::{Era, LogId, RECORD_OVERHEAD};
use nodeseal::store::{Change, Options, RotationStep};
use nodeseal::{
    Error, Identity, Keyring, LockPolicy, Opened, Protector, Reason, Result, Store, UnlockKey,
};

#[cfg(target_os = "linux")]
const NOBODY: u32 = 65534;
/// Names the directory for a child that runs as that user.
#[cfg(target_os = "linux")]
const SHARED: &str = "NODESEAL_TEST_SHARED";

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn unlock(dir: &Path, key: &UnlockKey) -> Result<Keyring> {
    match Keyring::open(dir, &me(), LockPolicy::Locked)? {
        Opened::Locked(locked) => Ok(locked.unlock(key)?),
        Opened::Unlocked(_) => panic!("opened without a key"),
    }
}

/// The files in `dir`, each of them its owner's alone.
fn files(dir: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| {
            let entry = entry.unwrap();
            assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            entry.file_name().into_string().unwrap()
        })
        .collect();
    names.sort();
    names
}

#[test]
fn only_its_owner_reads_it_and_nothing_lies_about() {
    let above = tempfile::tempdir().unwrap();
    let dir = &above.path().join("a/b");
    let key = UnlockKey::generate().unwrap();
    let expected = ["node.keys", "node.keys.lock", "node.keys.spare"];
    let keyring = Keyring::create(dir, &me(), Protector::none(), &[]).unwrap();
    assert_eq!(fs::metadata(dir).unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(files(dir), expected);
    let lock = fs::metadata(dir.join("node.keys.lock")).unwrap().ino();
    let _ = keyring.reconcile(&LockRecord::locked(1, &key)).unwrap();
    keyring.attach("tls", b"pem").unwrap();
    drop(keyring);
    // Leftovers of a killed process are removed.
    fs::copy(dir.join("node.keys"), dir.join("node.keys.tmp")).unwrap();
    drop(unlock(dir, &key).unwrap());
    assert_eq!(files(dir), expected);
    assert_eq!(fs::metadata(dir.join("node.keys.lock")).unwrap().ino(), lock, "never replaced");
}

#[test]
fn one_handle_at_a_time_until_the_last_one_goes() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let key = UnlockKey::generate().unwrap();
    let keyring = Keyring::create(dir, &me(), Protector::unlock_key(&key), &[]).unwrap();
    let raft = keyring.keyspace("raft").unwrap();
    let (log, cells, streams) = (raft.log(), raft.cells(), raft.streams());
    drop(raft);
    let busy = || assert!(matches!(unlock(dir, &key), Err(Error::Busy(_))));
    busy();
    drop(keyring);
    busy();
    drop(log);
    busy();
    drop(cells);
    busy();
    // It may be inspected all the while.
    assert!(Keyring::inspect(dir).unwrap().is_locked());
    drop(streams);
    let Opened::Locked(locked) = Keyring::open(dir, &me(), LockPolicy::Locked).unwrap() else {
        panic!("not locked")
    };
    busy();
    drop(locked);
    unlock(dir, &key).unwrap();
}

#[test]
fn a_link_in_place_of_the_temporary_file_is_not_written_through() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, elsewhere) = (dir.path(), tempfile::NamedTempFile::new().unwrap());
    let key = UnlockKey::generate().unwrap();
    let keyring = Keyring::create(dir, &me(), Protector::unlock_key(&key), &[]).unwrap();
    symlink(elsewhere.path(), dir.join("node.keys.tmp")).unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert_eq!(fs::read(elsewhere.path()).unwrap(), b"");
    assert_eq!(files(dir), ["node.keys", "node.keys.lock", "node.keys.spare"]);
}

#[test]
fn a_whole_life() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (first, second) = (UnlockKey::generate().unwrap(), UnlockKey::generate().unwrap());
    let (id, prev) = (LogId::new(1, Era::term(1)), Era::NONE);
    let keyring = Keyring::create(dir, &me(), Protector::unlock_key(&first), &[]).unwrap();
    let mut record = [vec![0; RECORD_OVERHEAD], b"entry".to_vec()].concat();
    keyring.keyspace("raft").unwrap().log().seal_in_place(id, prev, &mut record).unwrap().durable();
    drop(keyring);

    let keyring = unlock(dir, &first).unwrap();
    let _ = keyring.reconcile(&LockRecord::locked(1, &second)).unwrap();
    let log = keyring.keyspace("raft").unwrap().log();
    if let Some(sealed) = log.reseal(id, prev, &mut record).unwrap() {
        sealed.durable();
    }
    let mut sweep = keyring.sweep().unwrap();
    sweep.see(&record).unwrap();
    sweep.shown("raft");
    assert_eq!(sweep.finish_after(|| Ok(())).unwrap(), []);
    drop((log, keyring));

    assert!(matches!(unlock(dir, &first), Err(Error::WrongKey)));
    let keyring = unlock(dir, &second).unwrap();
    let log = keyring.keyspace("raft").unwrap().log();
    assert_eq!(log.open_in_place(id, prev, &mut record).unwrap(), b"entry");
    keyring.destroy().unwrap();
    assert!(matches!(unlock(dir, &second), Err(Error::Missing(_))));
    assert_eq!(files(dir), ["node.keys.lock"]);
}

/// Creates keys and a store in `dir`, and has the store write each kind of file.
fn use_a_store(dir: &Path) {
    let keyring = Keyring::create(dir, &me(), Protector::none(), &[]).unwrap();
    let options = || Options::new("log").segment_size(4096);
    let store = Store::create(dir, &keyring, options()).unwrap();
    let id = |index| LogId::new(index, Era::term(1));
    for index in 1..=4 {
        let mut change = Change::new();
        change.push(id(index), |out| out.extend_from_slice(&[7; 3000])).unwrap();
        store.apply(change).unwrap();
    }
    store
        .install(store.write_snapshot().unwrap().finish(id(1), b"").unwrap(), Change::new())
        .unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    let mut rotation = store.rotation();
    while rotation.step().unwrap() != RotationStep::Done {}
    drop((rotation, store));
    Store::open(dir, &keyring, options()).unwrap();
}

#[test]
#[ignore = "needs root"]
#[cfg(target_os = "linux")]
fn root_leaves_a_users_files_to_them_and_a_user_can_share_roots_directory() {
    if let Some(dir) = std::env::var_os(SHARED) {
        return use_a_store(Path::new(&dir));
    }
    let (users, roots) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    chown(&users, Some(NOBODY), Some(NOBODY)).expect("this test needs root");
    let assert_are_nobodys = |dir: &Path| {
        // A lock file is created once, with the store.
        for name in files(dir).iter().filter(|name| !name.ends_with("lock")) {
            assert_eq!(fs::metadata(dir.join(name)).unwrap().uid(), NOBODY, "{name}");
        }
    };
    use_a_store(users.path());
    assert_are_nobodys(users.path());

    fs::set_permissions(&roots, fs::Permissions::from_mode(0o777)).unwrap();
    // The path of this program may lead through a private directory.
    let mut child = Command::new("/proc/self/exe");
    child
        .args(["root_leaves_a_users_files", "--ignored"])
        .env(SHARED, roots.path())
        .uid(NOBODY)
        .gid(NOBODY);
    let said = String::from_utf8(child.output().unwrap().stdout).unwrap();
    assert!(said.contains(" 1 passed"), "{said}");
    let Ok(Opened::Unlocked(keyring)) = Keyring::open(roots.path(), &me(), LockPolicy::Any) else {
        panic!("not opened")
    };
    Store::open(roots.path(), &keyring, Options::new("log")).unwrap();
    assert_are_nobodys(roots.path());
}

#[test]
#[ignore = "needs root"]
#[cfg(target_os = "linux")]
fn a_group_that_cannot_be_kept_leaves_its_rights_to_no_other() {
    if let Some(dir) = std::env::var_os(SHARED) {
        return drop(Keyring::open(Path::new(&dir), &me(), LockPolicy::Any).unwrap());
    }
    let dir = tempfile::tempdir().unwrap();
    chown(&dir, Some(NOBODY), Some(NOBODY)).expect("this test needs root");
    drop(Keyring::create(dir.path(), &me(), Protector::none(), &[]).unwrap());
    let file = dir.path().join("node.keys");
    fs::remove_file(file.with_extension("keys.lock")).unwrap();
    chown(&file, Some(NOBODY), Some(1234)).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    let mut child = Command::new("/proc/self/exe");
    child
        .args(["a_group_that_cannot_be_kept", "--ignored"])
        .env(SHARED, dir.path())
        .uid(NOBODY)
        .gid(NOBODY);
    let said = String::from_utf8(child.output().unwrap().stdout).unwrap();
    assert!(said.contains(" 1 passed"), "{said}");
    assert_eq!(fs::metadata(file).unwrap().mode() & 0o777, 0o600);
}
