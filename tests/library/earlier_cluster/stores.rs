//! Whole data directories, compared with what the release's command printed and delivered.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nodeseal::audit_file::FileSink;
use nodeseal::cluster::{Filter, Found, Leak, LeakFinding, Replica, Request, TaskState};
use nodeseal::id::{NodeId, TaskId};
use nodeseal::time::Time;
use nodeseal::upgrade::{DataDirUpgrade, KeyFileUpgrade, UpgradeNote};
use nodeseal::{Error, Identity, Misuse, UnlockKey};
use serde_json::Value;

use super::{DATA, delivered, files, key_in, store, unpack};

fn upgrade<'a>(dir: &Path, key: Option<&'a UnlockKey>) -> DataDirUpgrade<'a> {
    key.into_iter().fold(DataDirUpgrade::new(dir), DataDirUpgrade::unlock_key)
}

fn open(dir: &Path, key: Option<&UnlockKey>) -> Replica {
    Replica::open(store(|part| dir.join(part).into(), key).unwrap(), dir.join("audit.log")).unwrap()
}

/// Fails unless `found` has all of `expected`. The payload key may have been replaced.
fn assert_has(found: &Value, expected: &Value) {
    match expected {
        Value::Object(all) if !all.is_empty() => all
            .iter()
            .filter(|(name, _)| *name != "Key")
            .for_each(|(name, value)| assert_has(&found[name], value)),
        Value::Array(all) => {
            assert_eq!(found.as_array().unwrap().len(), all.len());
            all.iter().enumerate().for_each(|(at, value)| assert_has(&found[at], value));
        }
        _ => assert_eq!(found, expected),
    }
}

/// Converts one of `stores.tar.xz`, compares it with the release's answers, and returns the notes.
fn converts(name: &str, stays_locked: bool) -> Vec<UpgradeNote> {
    let root = unpack("cluster/stores.tar.xz");
    let (dir, key) = (root.path().join(name), key_in(&root.path().join(format!("{name}.key"))));
    let said = |file| fs::read_to_string(root.path().join(format!("{name}.said/{file}"))).unwrap();
    let before = files(&dir);
    let planned = upgrade(&dir, key.as_ref()).dry_run().run(|_| ()).unwrap();
    assert!(files(&dir) == before);
    let done = upgrade(&dir, key.as_ref()).run(|_| ()).unwrap();
    assert_eq!((planned.contents, planned.notes.len()), (done.contents, done.notes.len()));
    // Only the files that `audit restart` had moved aside are not in the old copy.
    let mut kept = files(&dir);
    kept.retain(|name, _| {
        name.to_str().unwrap().starts_with("audit.log.") && before.contains_key(name)
    });
    kept.extend(files(&done.old_copy.unwrap()));
    assert!(kept == before);

    let replica = open(&dir, key.as_ref().filter(|_| stays_locked));
    let state = replica.view();
    assert_eq!(replica.duties(replica.store()), []);
    let objects = |text: String| {
        let arrays = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        arrays.map(|array| array.unwrap()[0].clone()).collect::<Vec<_>>()
    };
    let secrets = serde_json::to_value(state.secrets(&Filter::default())).unwrap();
    assert_has(&secrets, &objects(said("secrets.json")).into());
    let mut nodes = state.nodes();
    nodes.retain(|node| node.id != *replica.keyring().identity().node_id());
    let names = |nodes: &[Value]| {
        Vec::from_iter(
            nodes.iter().map(|it| [&it["ID"], &it["Spec"], &it["CreatedAt"]].map(Clone::clone)),
        )
    };
    let nodes = serde_json::to_value(nodes).unwrap();
    assert_eq!(names(nodes.as_array().unwrap()), names(&objects(said("nodes.json"))));

    let listed = |text: String, prefix: &str| -> BTreeMap<_, _> {
        let pairs = text.lines().map(|line| line.split_once(' ').unwrap());
        pairs
            .map(|(file, payload)| (format!("{prefix}{file}"), payload.as_bytes().to_vec()))
            .collect()
    };
    assert_eq!(delivered(&state, "w1"), listed(said("delivered"), ""));

    // The release recorded the same events at its next start, after an unlock.
    let (audit_key, anchor) = Replica::audit_key(replica.store()).unwrap();
    let (_, history) =
        FileSink::history(dir.join("audit.log"), &audit_key, anchor.as_ref()).unwrap();
    let applied = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        let fields =
            ["index", "time", "action", "secret", "version", "task"].map(|it| line[it].clone());
        (!fields[0].is_null()).then_some(fields)
    };
    let expected: Vec<_> = said("audit.log").lines().filter_map(applied).collect();
    assert!(Vec::from_iter(history.iter().filter_map(|it| applied(it))).starts_with(&expected));
    assert_eq!(fs::read(dir.join("audit.log.1")).unwrap(), before[Path::new("audit.log")]);

    let Found::One(web) = state.find_service("web") else { panic!() };
    let (task, node) = (TaskId::new("new").unwrap(), NodeId::new("w1").ok());
    let run = Request::create_task(task, web.id.clone(), node, TaskState::Running);
    for request in [Request::rollback_service(web.id, web.index), run] {
        replica.propose("", request).unwrap().result.unwrap();
    }
    let mut files = delivered(&replica.view(), "w1");
    files.retain(|name, _| name.starts_with("new/"));
    assert_eq!(files, listed(said("rolled-back"), "new/"));
    done.notes
}

#[test]
fn refused_commands_and_odd_names_keep_their_meaning() {
    let notes = converts("odd", false);
    let [UpgradeNote::Renamed(me), rest @ ..] = &notes[..] else { panic!("{notes:?}") };
    assert_eq!((me.cluster(), me.node()), ("x_prod", "x.m1"));
    let services = rest.iter().map(|note| match note {
        UpgradeNote::Undeliverable { service, .. } => service.as_str(),
        other => panic!("{other}"),
    });
    assert_eq!(Vec::from_iter(services), ["deep", "taken"]);
}

#[test]
fn a_store_converts_amid_the_rotation_of_all_its_keys() {
    assert!(converts("rotating", true).is_empty());
}

#[test]
fn a_store_converts_while_it_is_locked_or_its_lock_is_removed() {
    assert!(converts("locking", true).is_empty());
    assert!(matches!(converts("unlocking", false)[..], [UpgradeNote::LockRemoved]));
}

#[test]
fn a_key_file_behind_the_log_keeps_its_key() {
    assert!(matches!(converts("behind", true)[..], [UpgradeNote::KeyChangeDropped]));
}

#[test]
fn a_snapshot_and_later_entries_convert_with_every_version() {
    for name in ["unlocked", "rotated"] {
        let (root, fixture) = (unpack(&format!("{name}/state.tar.xz")), Path::new(DATA).join(name));
        let (dir, key) = (root.path().join("data"), key_in(&fixture.join("unlock.key")));
        let expected: Value =
            serde_json::from_slice(&fs::read(fixture.join("expected.json")).unwrap()).unwrap();
        let done = upgrade(&dir, key.as_ref()).run(|_| ()).unwrap();
        let state = open(&dir, key.as_ref()).view();
        let hex =
            |bytes: &[u8]| nodeseal::hazmat::sha256(bytes).map(|it| format!("{it:02x}")).concat();
        let hashes = delivered(&state, "w1").into_iter().map(|(name, it)| (name, hex(&it).into()));
        assert_eq!(Value::Object(hashes.collect()), expected["delivered"]);
        for secret in expected["inspect"].as_array().unwrap() {
            let Found::One(found) = state.find_secret(secret["ID"].as_str().unwrap()) else {
                panic!()
            };
            assert_eq!(
                found.versions.len(),
                expected["secrets"][&found.name].as_array().unwrap().len()
            );
            assert_has(&serde_json::to_value(found).unwrap(), secret);
        }
        assert_eq!((done.contents.unwrap().secrets, done.notes.len()), (3, 0));

        let before = files(&dir);
        let again = upgrade(&dir, None).run(|_| ()).unwrap();
        assert!(!again.is_needed && again.old_copy == done.old_copy && files(&dir) == before);
    }
}

#[test]
fn a_directory_converts_after_its_key_file_was_converted_alone() {
    let (root, fixture) = (unpack("rotated/state.tar.xz"), Path::new(DATA).join("rotated"));
    let (dir, key) = (root.path().join("data"), key_in(&fixture.join("unlock.key")).unwrap());
    let me = Identity::new("default", "node").unwrap();
    drop(KeyFileUpgrade::new().unlock_key(&key).run(dir.join("keys"), &me).unwrap());
    let before = files(&dir);
    let done = upgrade(&dir, Some(&key)).run(|_| ()).unwrap();
    assert!(matches!(done.notes[..], [UpgradeNote::KeyFileReplaced]));
    assert!(files(&done.old_copy.unwrap()) == before);
    assert!(!dir.join("keys/node.keys.earlier").exists());
    assert_eq!(delivered(&open(&dir, Some(&key)).view(), "w1").len(), 7);
}

#[cfg(target_os = "linux")]
#[test]
fn an_unlocked_key_file_on_its_own_volume_is_reported() {
    use std::os::unix::fs::{MetadataExt, symlink};

    let (root, volume) =
        (unpack("unlocked/state.tar.xz"), tempfile::tempdir_in("/dev/shm").unwrap());
    let (dir, keys) = (root.path().join("data"), root.path().join("data/keys"));
    let before = files(&dir);
    fs::copy(keys.join("node.keys"), volume.path().join("node.keys")).unwrap();
    fs::remove_dir_all(&keys).unwrap();
    symlink(volume.path(), &keys).unwrap();
    let is_apart = dir.metadata().unwrap().dev() != keys.metadata().unwrap().dev();
    let planned = upgrade(&dir, None).dry_run().run(|_| ()).unwrap();
    assert_eq!(matches!(planned.notes[..], [UpgradeNote::KeysCopied]), is_apart);
    let done = upgrade(&dir, None).run(|_| ()).unwrap();
    assert!(files(&done.old_copy.unwrap()) == before && keys.is_symlink());
    assert_eq!(delivered(&open(&dir, None).view(), "w1").len(), 7);
}

#[cfg(unix)]
#[test]
#[ignore = "needs root"]
fn root_does_not_convert_another_users_directory() {
    nodeseal_testkit::needs::root();
    let root = unpack("unlocked/state.tar.xz");
    let (dir, before) = (root.path().join("data"), files(root.path()));
    // The lock files stay root's.
    std::os::unix::fs::chown(&dir, Some(4321), None).unwrap();
    assert!(matches!(upgrade(&dir, None).run(|_| ()), Err(Error::Misuse(Misuse::State(_)))));
    upgrade(&dir, None).dry_run().run(|_| ()).unwrap();
    assert!(files(root.path()) == before);
}

#[test]
fn a_programs_store_is_not_called_corrupted() {
    let root = unpack("store/stores.tar.xz");
    let dir = root.path().join("zero");
    fs::create_dir(dir.join("log")).unwrap();
    for name in files(&dir.join("raft")).into_keys() {
        fs::copy(dir.join("raft").join(&name), dir.join("log").join(name)).unwrap();
    }
    assert!(matches!(upgrade(&dir, None).run(|_| ()), Err(Error::Misuse(Misuse::State(_)))));
}

#[test]
fn nothing_changes_without_the_right_key() {
    let (root, other) = (unpack("rotated/state.tar.xz"), UnlockKey::generate().unwrap());
    let before = files(root.path());
    let run = |key| upgrade(&root.path().join("data"), key).run(|_| ());
    assert!(matches!(run(None), Err(Error::KeyRequired)));
    assert!(matches!(run(Some(&other)), Err(Error::WrongKey)));
    assert!(files(root.path()) == before);
}

#[test]
fn a_leak_from_before_the_upgrade_covers_removed_secrets_and_the_old_copy() {
    let root = unpack("cluster/stores.tar.xz");
    let (dir, key) = (root.path().join("locking"), key_in(&root.path().join("locking.key")));
    upgrade(&dir, key.as_ref()).run(|_| ()).unwrap();
    let replica = open(&dir, key.as_ref());
    let assess = |at| {
        let found = replica.assess_leak(&Leak::Disk, at).unwrap();
        let gone =
            found.iter().any(|it| matches!(it, LeakFinding::Secret { name, .. } if name == "gone"));
        (gone, found.iter().filter(|it| matches!(it, LeakFinding::Unseen(_))).count())
    };
    // The store was not locked then.
    assert_eq!(assess(replica.view().secrets(&Filter::default())[0].created), (true, 1));
    assert_eq!(assess(Time::now()), (false, 1));
}
