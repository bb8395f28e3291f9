//! Read-only access and inspection.

use super::*;

#[test]
fn read_only_changes_nothing_and_refuses_what_would() {
    let (disk, keyring, store) = fresh();
    for n in 1..=20 {
        store.apply(entries(n..=n, 1)).unwrap();
    }
    store.install(take_snapshot(&store, id(9, 1), b"state"), Change::new()).unwrap();
    // Never durable, and torn.
    drop(store.write(entries(21..=21, 1)).unwrap());
    let path = segments(&disk).pop().unwrap();
    let end = store.inner.writer().out.end();
    drop((store, keyring));
    overwrite(&disk, &path, end - 8, end);
    let disk = disk.after_kill();
    let before = files(&disk);
    let keyring = match Keyring::open_read_only(keys(&disk), &me("m1"), LockPolicy::Locked).unwrap()
    {
        Opened::Locked(locked) => locked.unlock(&unlock_key()).unwrap(),
        Opened::Unlocked(_) => panic!("not locked"),
    };
    let store = Store::open(place(&disk), &keyring, options().read_only().verify(|_| {})).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=20, 1));
    assert_eq!(read_snapshot(&store).unwrap().unwrap().1, b"state");
    let refused = |result: Result<()>| {
        let error = result.unwrap_err();
        assert!(matches!(error, Error::Misuse(Misuse::State(_))), "{error}");
    };
    refused(store.apply(entries(21..=21, 1)));
    refused(store.apply(Change::new()));
    refused(store.write_snapshot().map(drop));
    refused(store.rotation().step().map(drop));
    refused(keyring.rotate_dek(Reason::Requested).map(drop));
    refused(keyring.attach("tls", b"pem"));
    refused(keyring.keyspace("raft").unwrap().cells().seal("mine", b"row", b"x").map(drop));
    // A writer waits for readers to end; readers share.
    let other = Store::open(place(&disk), &keyring, options().read_only()).unwrap();
    drop(store);
    let writing = open_keyring(&disk);
    assert!(matches!(writing, Err(Error::Busy(_))), "the keyring is shared by readers");
    drop((other, keyring));
    assert_eq!(files(&disk), before, "nothing was written");
    let (_keyring, store) = reopen(&disk).unwrap();
    assert_eq!(all(&store).unwrap(), ids(1..=20, 1));
}

/// Beside a writer: what is read was durable at one moment.
#[test]
fn beside_a_writer_only_what_is_durable_is_read() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=4, 1)).unwrap();
    let pending = store.write(entries(5..=5, 1)).unwrap();
    let look = || Store::open(place(&disk), &keyring, options().read_only());
    assert_eq!(all(&look().unwrap()).unwrap(), ids(1..=4, 1));
    pending.wait().unwrap();
    assert_eq!(all(&look().unwrap()).unwrap(), ids(1..=5, 1));

    // Also one who sees no lock.
    let pending = store.write(entries(6..=6, 1)).unwrap();
    disk.remove(Path::new("/raft/store.lock")).unwrap();
    assert_eq!(all(&look().unwrap()).unwrap(), ids(1..=5, 1));
    pending.wait().unwrap();
    drop((store, keyring));
    let (keyring, store) = reopen(&disk.after_kill()).unwrap();
    drop((store, keyring));
    let disk = disk.after_kill();
    let (keyring, store) = reopen(&disk).unwrap();
    let look = || Store::open(place(&disk), &keyring, options().read_only());

    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in 7..=300 {
                let mut change = entries(n..=n, 1);
                change.committed(id(n, 1));
                store.apply(change).unwrap();
                if n % 40 == 0 {
                    let mut change = Change::new();
                    change.purge(id(n - 10, 1));
                    let snapshot = take_snapshot(&store, id(n - 10, 1), b"state");
                    store.install(snapshot, change).unwrap();
                }
            }
            done.store(true, Ordering::Release);
        });
        let mut last = 0;
        while !done.load(Ordering::Acquire) {
            let seen = match look() {
                Ok(store) => store,
                Err(Error::Busy(_)) => continue,
                Err(error) => panic!("{error}"),
            };
            let state = seen.state();
            assert!(state.last.index >= last, "it goes back");
            last = state.last.index;
            match all(&seen) {
                Ok(found) => assert_eq!(found, ids(state.purged.index + 1..=last, 1)),
                Err(Error::Busy(_)) => {}
                Err(error) => panic!("{error}"),
            }
        }
    });
}

/// A keyring of before a rotation does not hold the DEK of what was written since: that is no wrong key.
#[test]
fn beside_a_writer_a_newer_dek_is_busy() {
    let (disk, keyring, store) = fresh();
    store.apply(entries(1..=4, 1)).unwrap();
    let before = match Keyring::open_read_only(keys(&disk), &me("m1"), LockPolicy::Locked).unwrap()
    {
        Opened::Locked(locked) => locked.unlock(&unlock_key()).unwrap(),
        Opened::Unlocked(_) => panic!("not locked"),
    };
    let look = || Store::open(place(&disk), &before, options().read_only());
    assert_eq!(all(&look().unwrap()).unwrap(), ids(1..=4, 1));
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    // What it can tell is that what it can open was durable.
    store.apply(entries(5..=5, 1)).unwrap();
    assert!(matches!(look(), Ok(_) | Err(Error::Busy(_))));
    store.apply(entries(6..=6, 1)).unwrap();
    assert!(matches!(look(), Err(Error::Busy(_))));
}

#[test]
fn an_inspection_names_what_is_wrong_and_writes_nothing() {
    let (disk, keyring, store) = fresh();
    for n in 1..=30 {
        store.apply(entries(n..=n, 1)).unwrap();
    }
    store.install(take_snapshot(&store, id(9, 1), b"state"), Change::new()).unwrap();
    let snapshot = store.inner.snapshot_path(store.state().snapshot.unwrap());
    let slot = store.inner.index().get(12).unwrap();
    let segment = store.inner.index().segments[&slot.segment].path.clone();
    disk.write_file(Path::new("/raft/mine.tmp"), b"x").unwrap();
    disk.write_file(Path::new("/raft/store.4.tmp"), b"x").unwrap();
    let inspect = |keys: Option<&Keyring>| {
        let mut frames = Vec::new();
        let found = Store::inspect(place(&disk), keys, &options(), |frame| {
            frames.push((
                frame.path.to_owned(),
                frame.offset,
                frame.entry,
                frame.condition.clone(),
            ));
        });
        (found.unwrap(), frames)
    };
    // Also while it is open.
    let before = files(&disk);
    let (found, frames) = inspect(Some(&keyring));
    assert!(found.refusal.is_none(), "{:?}", found.refusal);
    let entries: Vec<LogId> = frames.iter().filter_map(|(_, _, id, _)| *id).collect();
    assert_eq!(entries, ids(1..=30, 1));
    assert!(frames.iter().all(|(.., condition)| *condition == Condition::Good));
    for file in &found.files {
        let expected = match file.kind {
            StoreFileKind::Segment | StoreFileKind::Snapshot | StoreFileKind::HighWater => {
                Condition::Good
            }
            _ => Condition::Unused,
        };
        assert_eq!(file.condition, expected, "{file:?}");
    }
    let foreign: Vec<_> =
        found.files.iter().filter(|file| file.kind == StoreFileKind::Foreign).collect();
    assert_eq!(foreign.len(), 1, "mine.tmp");
    let (found, frames) = inspect(None);
    assert!(found.refusal.is_none());
    let judged = frames.iter().filter(|(.., condition)| *condition == Condition::Unopened).count();
    assert!(judged >= 60, "{judged} entries and states");
    drop((store, keyring));
    assert_eq!(files(&disk), before);

    overwrite(&disk, &segment, slot.offset() + 60, slot.offset() + 61);
    disk.remove(&snapshot).unwrap();
    disk.remove(&names::spare(&snapshot)).unwrap();
    disk.remove(Path::new("/raft/store.high-water")).unwrap();
    let keyring = open_keyring(&disk).unwrap();
    for keys in [None, Some(&keyring)] {
        let mut wrong = Vec::new();
        let found = Store::inspect(place(&disk), keys, &options(), |frame| {
            if matches!(frame.condition, Condition::Corrupted(_)) {
                wrong.push((frame.path.to_owned(), frame.offset));
            }
        });
        let found = found.unwrap();
        assert_eq!(wrong, [(segment.clone(), slot.offset())]);
        let of = |path: &Path| found.files.iter().find(|file| file.path == path).unwrap();
        assert!(matches!(of(&segment).condition, Condition::Corrupted(_)));
        assert_eq!(of(Path::new("/raft/store.high-water")).condition, Condition::Missing);
        assert_eq!(found.refusal.is_some(), keys.is_some());
    }
    let found = Store::inspect(
        place(&disk),
        Some(&keyring),
        &options().accept(Accept::HighWater).accept(Accept::Corruption),
        |_| {},
    );
    let found = found.unwrap();
    assert!(matches!(&found.refusal, Some(Error::Missing(path)) if *path == snapshot));
    let missing = found.files.iter().filter(|file| file.condition == Condition::Missing).count();
    assert_eq!(missing, 2);
    let all =
        options().accept(Accept::HighWater).accept(Accept::Corruption).accept(Accept::Snapshot);
    let found = Store::inspect(place(&disk), Some(&keyring), &all, |_| {}).unwrap();
    assert!(found.refusal.is_none(), "as opening says: {:?}", found.refusal);
    Store::open(place(&disk), &keyring, all).unwrap();
}
