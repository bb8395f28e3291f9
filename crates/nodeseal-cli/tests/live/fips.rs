//! A directory that is sealed as a node in FIPS mode does it, and a dockerd that reads it.
//!
//! Docker's own build has no FIPS mode to be switched on, but reads fernet wherever it reads secretboxes:
//! that shows that what is written here is what Swarm takes for fernet.

use std::fs;
use std::path::Path;

use crate::daemon;
use crate::daemon::Docker;
use nodeseal::keyring::KeyFileInspection;
use nodeseal::store::{Change, Options};
use nodeseal::swarm::{self, Algorithm, DekHeader, DekSlot, Directory, KeyFile, Plan};
use nodeseal::{Keyring, LockPolicy, Opened, Store, UnlockKey};

fn entries(dir: &Path, key: &UnlockKey) -> (u64, u64) {
    let state = Directory::open(dir, Some(key)).and_then(|it| it.state()).unwrap();
    assert!(state.is_complete(), "{:?}", state.findings);
    let entries = state.raft.entries;
    (entries.by_algorithm.get("fernet").copied().unwrap_or(0), entries.total)
}

/// Returns how the key file's DEK is wrapped.
fn wrapped(dir: &Path) -> DekHeader {
    let text = fs::read(dir.join("certificates/swarm-node.key")).unwrap();
    KeyFile::parse(&text).unwrap().dek(DekSlot::Current)
}

#[test]
#[ignore = "needs root and dockerd"]
fn dockerd_starts_from_what_is_sealed_as_in_fips_mode() {
    let docker = Docker::find();
    let mut daemon = docker.daemon(1);
    daemon.init(&["--autolock"]);
    for n in 0..5_u8 {
        daemon.create_secret(&format!("before{n}"), "env=prod", &[n + 1; 100]);
    }
    let text = daemon.docker(&["swarm", "unlock-key", "-q"]);
    let key = UnlockKey::from_text(&text).unwrap();
    daemon.stop();

    // Into the native store, where it is noted what the node seals with, and back.
    let dir = daemon.swarm();
    let native = dir.with_file_name("native");
    Directory::open(&dir, Some(&key)).and_then(|it| it.export(&native)?.apply()).unwrap();
    {
        let identity = KeyFileInspection::read(native.join("node.keys")).unwrap().identity;
        let opened = Keyring::open(&native, &identity, LockPolicy::Locked).unwrap();
        let Opened::Locked(locked) = opened else { panic!("it is locked") };
        let keyring = locked.unlock(&key).unwrap();
        let store = Store::open(native.join("raft"), &keyring, Options::new("raft")).unwrap();
        let mut change = Change::new();
        change.put_meta("swarm.cipher", b"fernet");
        store.apply(change).unwrap();
    }
    fs::remove_dir_all(&dir).unwrap();
    Directory::import(&native, &dir, Some(&key)).and_then(Plan::apply).unwrap();
    let fernet = DekHeader::Record(Algorithm::Fernet);
    let (sealed, all) = entries(&dir, &key);
    assert!(sealed == all && all > 5 && wrapped(&dir) == fernet);

    let names = |daemon: &daemon::Daemon<'_>| daemon.docker(&["secret", "ls", "-q"]);
    let continues = |daemon: &mut daemon::Daemon<'_>, name: &str, count: usize| {
        daemon.start();
        assert!(daemon.unlock(&text));
        daemon.ready();
        daemon.create_secret(name, "env=prod", &[9; 100]);
        assert_eq!(names(daemon).lines().count(), count);
        daemon.stop();
        entries(&dir, &key)
    };
    // It continues in its own way, so that the log is mixed.
    let (sealed, all) = continues(&mut daemon, "after1", 6);
    assert!(sealed > 5 && sealed < all);
    // A change, and a salvage, are fernet again: snapshot, entries and key file.
    let directory = Directory::open(&dir, Some(&key)).unwrap();
    directory.change(swarm::ManagerChange::RotateDek).and_then(Plan::apply).unwrap();
    let state = Directory::open(&dir, Some(&key)).and_then(|it| it.state()).unwrap();
    assert_eq!(state.raft.snapshots[0].algorithm, Some("fernet"));
    assert_eq!(wrapped(&dir), fernet);
    continues(&mut daemon, "after2", 7);
    let saved = dir.with_file_name("saved");
    Directory::open(&dir, Some(&key)).unwrap().salvage(&saved, &[]).and_then(Plan::apply).unwrap();
    assert_eq!(wrapped(&saved), fernet);
    fs::remove_dir_all(&dir).unwrap();
    // Nothing else is stored under that name any more.
    #[expect(clippy::disallowed_methods, reason = "the directories are the test's own")]
    fs::rename(&saved, &dir).unwrap();
    continues(&mut daemon, "after3", 8);
}
