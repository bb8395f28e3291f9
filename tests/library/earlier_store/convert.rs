//! Tests what the reader accepts, and what a conversion keeps.

use std::io::Read;
use std::path::Path;

use nodeseal::fs::{Fs, SimFs};
use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, StoreAnchor};
use nodeseal::upgrade::{KeyFileUpgrade, OldStore, StoreUpgrade, StoreUpgraded, UpgradeStep};
use nodeseal::{Error, Keyring, Misuse, Store};

use super::{FIXTURES, at, disk_with, files, me, options, unpack};

fn id(index: u64, term: u64) -> LogId {
    LogId::new(index, Era::term(term))
}

/// Returns a fixture whose key file is converted.
pub(super) fn fixture(name: &str) -> (SimFs, Keyring) {
    let disk = disk_with(name, |_| true);
    let keyring = KeyFileUpgrade::new().run(at(&disk, "/keys"), &me()).unwrap();
    (disk, keyring)
}

pub(super) fn convert(disk: &SimFs, keyring: &Keyring) -> nodeseal::Result<StoreUpgraded> {
    StoreUpgrade::new(at(disk, "/raft"), keyring, options()).run()
}

/// Checks the entries, given as first index, last index and term, and the snapshot with its length.
fn assert_holds(store: &Store, terms: &[(u64, u64, u64)], snapshot: Option<(LogId, usize)>) {
    let ids =
        terms.iter().flat_map(|&(first, last, term)| (first..=last).map(move |n| id(n, term)));
    let text = |id: LogId| format!("entry {} of term {}", id.index, id.era.get()).into_bytes();
    let mut found = Vec::new();
    let read = store.read(.., |id, entry| {
        found.push((id, entry.to_vec()));
        Ok::<(), Error>(())
    });
    read.unwrap();
    assert_eq!(found, ids.map(|id| (id, text(id))).collect::<Vec<_>>());
    assert_eq!(store.snapshot_at(), snapshot.map(|(at, _)| at));
    if let Some((_, len)) = snapshot {
        let (mut reader, mut bytes) = (store.snapshot().unwrap().unwrap(), Vec::new());
        reader.read_to_end(&mut bytes).unwrap();
        assert!(bytes.into_iter().eq((0..251).cycle().take(len)));
        assert_eq!(reader.info().meta, b"members");
    }
    assert_eq!(store.accepted(), []);
}

pub(super) fn assert_busy(store: &Store) {
    assert_holds(
        store,
        &[(8, 11, 1), (12, 20, 2), (21, 26, 3), (27, 30, 4)],
        Some((id(9, 1), 700)),
    );
    let state = store.state();
    assert_eq!((state.purged, state.committed), (id(7, 1), id(24, 3)));
    assert_eq!(state.vote, b"term 4, for m2");
    assert_eq!(store.meta("kept").unwrap().expose(), b"second");
    assert!(store.meta("gone").is_none());
}

#[test]
fn a_store_in_the_middle_of_a_rotation_is_converted_whole() {
    let dir = unpack();
    let (keys, raft) = (dir.path().join("busy/keys"), dir.path().join("busy/raft"));
    std::fs::File::create(raft.join("mine.tmp")).unwrap();
    let keyring = KeyFileUpgrade::new().run(&keys, &me()).unwrap();
    let mut steps = Vec::new();
    let upgrade = StoreUpgrade::new(&raft, &keyring, options());
    let done = upgrade.progress(|it| steps.push((it.step, it.done, it.of))).run().unwrap();
    assert_eq!((done.was_needed, done.entries), (true, 23));
    let entries = [UpgradeStep::Write, UpgradeStep::Verify].map(|step| (step, 23, 23));
    assert_eq!(steps, [&entries[..], &[(UpgradeStep::Switch, 0, 1)]].concat());

    let again = StoreUpgrade::new(&raft, &keyring, options()).run().unwrap();
    assert_eq!((again.was_needed, &again.old_copy), (false, &done.old_copy));
    let copy = done.old_copy.unwrap();
    for (path, bytes) in &*FIXTURES {
        if let Ok(name) = path.strip_prefix("busy/raft")
            && name != Path::new("store.lock")
        {
            assert!(std::fs::read(copy.join(name)).unwrap() == *bytes && !raft.join(name).exists());
        }
    }
    assert!(raft.join("mine.tmp").exists() && !raft.join("upgrade.new").exists());
    std::fs::remove_dir_all(copy).unwrap();
    let mut sweep = keyring.sweep().unwrap();
    sweep.shown("raft");
    sweep.finish_after(|| Ok(())).unwrap();
    assert!(keyring.release_earlier_deks().unwrap());

    // The old release's last anchor.
    let anchor = StoreAnchor { epoch: 1, sequence: 24 };
    let store = Store::open(&raft, &keyring, options().not_before(anchor)).unwrap();
    assert_busy(&store);
    let mut change = Change::new();
    change.push(id(31, 4), |out| out.extend_from_slice(b"new")).unwrap();
    store.apply(change).unwrap();
    drop(store);
    assert_eq!(Store::open(&raft, &keyring, options()).unwrap().state().last, id(31, 4));
}

#[test]
fn logs_of_every_shape_are_converted() {
    for (name, terms, snapshot, committed) in [
        ("zero", &[(0, 3, 1)][..], None, LogId::START),
        ("replaced", &[(41, 42, 2)], Some((id(40, 2), 66_000)), id(40, 2)),
        ("empty", &[], None, LogId::START),
    ] {
        let (disk, keyring) = fixture(name);
        convert(&disk, &keyring).unwrap();
        let store = Store::open(at(&disk, "/raft"), &keyring, options()).unwrap();
        assert_holds(&store, terms, snapshot);
        assert_eq!(store.state().committed, committed, "{name}");
    }
}

/// The oracle is the old release itself.
#[test]
fn damage_is_judged_as_the_old_release_judged_it() {
    let disk = disk_with("busy", |_| true);
    let keys = KeyFileUpgrade::new().read(at(&disk, "/keys"), &me()).unwrap();
    let verdicts = str::from_utf8(&FIXTURES[Path::new("busy/verdicts.txt")]).unwrap();
    assert!(verdicts.lines().count() > 200);
    for line in verdicts.lines() {
        let [name, what, offset, sequence] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let (disk, path) = (disk.after_kill(), Path::new("/raft").join(name));
        let (mut bytes, offset) =
            (disk.read_file(&path).unwrap(), offset.parse::<usize>().unwrap());
        match what {
            "flip" => bytes[offset] ^= 4,
            _ => bytes.truncate(offset),
        }
        disk.write_file(&path, &bytes).unwrap();
        if what == "remove" {
            disk.remove(&path).unwrap();
        }
        let read = OldStore::open(at(&disk, "/raft"), &keys, "raft").and_then(|old| {
            old.read(|_, _| Ok(()))?;
            old.snapshot()?.unwrap().verify().map(|()| old.state().sequence)
        });
        assert_eq!(read.as_ref().unwrap_or(&0).to_string(), sequence, "{line}: {read:?}");
    }
}

#[test]
fn a_dry_run_reads_everything_and_writes_nothing() {
    let (disk, keyring) = fixture("busy");
    disk.remove(Path::new("/raft/store.lock")).unwrap();
    let dry_run = || StoreUpgrade::new(at(&disk, "/raft"), &keyring, options()).dry_run().run();
    let before = files(&disk);
    let found = dry_run().unwrap();
    assert_eq!((found.was_needed, found.entries, found.old_copy), (true, 23, None));
    assert!(files(&disk) == before);

    let is_snapshot = |path: &Path| path.extension().is_some_and(|it| it == "snap");
    let (path, mut bytes) = before.into_iter().find(|(path, _)| is_snapshot(path)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.write_file(&path, &bytes).unwrap();
    assert!(matches!(dry_run(), Err(Error::Unauthentic)));
}

#[test]
fn a_refusal_leaves_the_directory_and_the_name_as_they_were() {
    let old = |disk: &SimFs| files(disk).split_off(Path::new("/raft"));
    let (disk, keyring) = fixture("gap");
    let before = old(&disk);
    assert!(matches!(convert(&disk, &keyring), Err(Error::Misuse(Misuse::State(_)))));
    assert!(old(&disk) == before);
    assert!(!keyring.forget("raft").unwrap());

    let (disk, keyring) = fixture("busy");
    let before = old(&disk);
    let running = disk.try_lock(Path::new("/raft/store.lock")).unwrap();
    assert!(matches!(convert(&disk, &keyring), Err(Error::Busy(_))));
    drop(running);

    let anchored = options().not_before(StoreAnchor { epoch: 1, sequence: 25 });
    let refused = StoreUpgrade::new(at(&disk, "/raft"), &keyring, anchored).run();
    assert!(matches!(refused, Err(Error::RolledBack { what: "log", found: 24, .. })));
    // The conversion of the key file has raised its epoch to that.
    let anchored = options().not_before(StoreAnchor { epoch: 3, sequence: 24 });
    let refused = StoreUpgrade::new(at(&disk, "/raft"), &keyring, anchored).run();
    assert!(matches!(refused, Err(Error::RolledBack { found: 2, expected: 3, .. })));

    let other = keyring.keyspace("raft").unwrap().id();
    let refused = convert(&disk, &keyring);
    assert!(matches!(refused, Err(Error::Misuse(Misuse::KeyspaceRegistered(_)))));
    assert_eq!(keyring.existing_keyspace("raft").unwrap().id(), other);
    assert!(old(&disk) == before);
}

#[cfg(feature = "cluster")]
#[test]
fn a_log_of_commands_is_not_merely_sealed_again() {
    // The second is refused by its snapshot, as a compacted log must be.
    for (name, reason) in [("unlocked", "commands"), ("rotated", "snapshot")] {
        let fixture =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/releases/ad94381").join(name);
        let (dir, mut tar) = (tempfile::tempdir().unwrap(), std::process::Command::new("tar"));
        tar.args(["--no-same-owner", "-xpJf"]).arg(fixture.join("state.tar.xz"));
        assert!(tar.arg("-C").arg(dir.path()).status().unwrap().success());
        let saved = std::fs::read(fixture.join("unlock.key")).ok();
        let key = saved.map(|saved| nodeseal::UnlockKey::from_saved(&saved).unwrap());
        let keys = key.iter().fold(KeyFileUpgrade::new(), KeyFileUpgrade::unlock_key);
        let me = nodeseal::Identity::new("default", "node").unwrap();
        let keyring = keys.run(dir.path().join("data/keys"), &me).unwrap();
        let options = nodeseal::store::Options::new("cluster");
        let refused =
            StoreUpgrade::new(dir.path().join("data/log"), &keyring, options).dry_run().run();
        let Err(Error::Misuse(Misuse::State(why))) = refused else { panic!("{refused:?}") };
        assert!(why.contains(reason), "{why}");
    }
}

#[cfg(unix)]
#[test]
fn the_new_files_belong_to_the_owner_of_the_old_ones() {
    use std::os::unix::fs::{MetadataExt, chown};

    let dir = unpack();
    let raft = dir.path().join("zero/raft");
    let keyring = KeyFileUpgrade::new().run(dir.path().join("zero/keys"), &me()).unwrap();
    let convert = || StoreUpgrade::new(&raft, &keyring, options()).run();
    let paths = || nodeseal_testkit::tmpfs::files(&raft).into_keys();
    let mut owner = raft.metadata().unwrap().uid();
    if owner == 0 {
        owner = 4321;
        paths().chain([raft.clone()]).for_each(|path| chown(path, Some(owner), None).unwrap());
        assert!(matches!(convert(), Err(Error::Misuse(Misuse::State(_)))));
        chown(&raft, Some(0), None).unwrap();
    }
    convert().unwrap();
    assert!(paths().all(|path| path.metadata().unwrap().uid() == owner));
}
