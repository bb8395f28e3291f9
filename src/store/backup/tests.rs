//! Tests of a store's backups: what they hold, and what they replace.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::sync::Arc;

use super::*;
use crate::error::ErrorKind;
use crate::fs::SimFs;
use crate::keyring::Location;
use crate::seal::{Era, LogId};
use crate::store::{Accept, Change, Options};

mod edges;
mod faults;
mod keys;
mod live;
mod turns;

const PATH: &str = "/backup";
const META: [&str; 2] = ["a", "b"];

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn options<'a>() -> Options<'a> {
    Options::new("raft").segment_size(8 << 10).prepare_ahead(false)
}

fn new_keys(disk: &SimFs, protector: Protector) -> Keyring {
    Keyring::create(at(disk, "/keys"), &me(), protector, &[]).unwrap()
}

fn create(disk: &SimFs, protector: Protector) -> Store {
    Store::create(at(disk, "/log"), &new_keys(disk, protector), options()).unwrap()
}

fn open(disk: &SimFs) -> Result<StoreBackup> {
    StoreBackup::open_in(disk, Path::new(PATH))
}

fn restore(backup: VerifiedBackup, protector: Protector) -> Store {
    let disk = SimFs::new();
    backup.restore(at(&disk, "/log"), &new_keys(&disk, protector), options()).unwrap()
}

/// Restores the backup that is not locked.
fn restored(disk: &SimFs) -> Held {
    Held::by(&restore(open(disk).unwrap().read_unlocked().unwrap(), Protector::none()))
}

fn id(index: u64, term: u64) -> LogId {
    LogId::new(index, Era::term(term))
}

fn append(store: &Store, ids: impl IntoIterator<Item = LogId>, len: usize) {
    let mut change = Change::new();
    for id in ids {
        let entry = id.index.to_le_bytes().repeat(len / 8);
        change.push(id, |out| out.extend_from_slice(&entry)).unwrap();
    }
    store.apply(change).unwrap();
}

fn apply(store: &Store, build: impl FnOnce(&mut Change) -> &mut Change) {
    let mut change = Change::new();
    build(&mut change);
    store.apply(change).unwrap();
}

fn install(store: &Store, at: LogId, contents: &[u8], change: Change) {
    let mut snapshot = store.write_snapshot().unwrap();
    snapshot.write_all(contents).unwrap();
    store.install(snapshot.finish(at, b"members").unwrap(), change).unwrap();
}

/// A store with something of everything.
fn filled(disk: &SimFs, protector: Protector) -> Store {
    let store = create(disk, protector);
    append(&store, (1..=6).map(|index| id(index, index / 3 + 1)), 2000);
    install(&store, id(3, 2), b"state", Change::new());
    apply(&store, |it| it.purge(id(2, 1)).committed(id(4, 2)).vote(b"m1").put_meta("a", b"1"));
    store
}

fn refusal(store: &Store, disk: &SimFs, path: &str) -> BackupRefusal {
    let before = (disk.paths(), disk.read_file(Path::new(path)));
    let error = store.backup(path).unwrap_err();
    let is_kept = |file: &PathBuf| file.extension().is_some_and(|it| it == "kept");
    let (kept, paths): (Vec<_>, _) = disk.paths().into_iter().partition(is_kept);
    assert_eq!((paths, disk.read_file(Path::new(path))), before);
    let is_newer = matches!(error, Error::BackupRefused { why: BackupRefusal::Newer, .. });
    assert_eq!(kept.len(), usize::from(is_newer));
    match error {
        Error::BackupRefused { why, .. } => why,
        other => panic!("{other}"),
    }
}

/// Everything that a store shows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Held {
    purged: LogId,
    committed: LogId,
    last: LogId,
    vote: Vec<u8>,
    meta: BTreeMap<&'static str, Vec<u8>>,
    entries: Vec<(LogId, Vec<u8>)>,
    snapshot: Option<(LogId, Vec<u8>, Vec<u8>)>,
}

impl Held {
    fn by(store: &Store) -> Self {
        let mut entries = Vec::new();
        let each = |id, entry: &[u8]| {
            entries.push((id, entry.to_vec()));
            Ok::<_, Error>(())
        };
        store.read(.., each).unwrap();
        let snapshot = store.snapshot().unwrap().map(|mut reader| {
            let mut contents = Vec::new();
            reader.read_to_end(&mut contents).unwrap();
            (reader.info().at, reader.info().meta.clone(), contents)
        });
        let value = |name| Some((name, store.meta(name)?.expose().to_vec()));
        let (state, meta) = (store.state(), META.into_iter().filter_map(value).collect());
        let (purged, committed, last) = (state.purged, state.committed, state.last);
        Self { purged, committed, last, vote: state.vote, meta, entries, snapshot }
    }
}

#[test]
fn every_shape_of_log_comes_back() {
    let histories: [&[fn(&Store)]; 4] = [
        &[
            |_| {},
            |store| append(store, [id(0, 1), id(1, 1), id(2, 2)], 0),
            |store| apply(store, |it| it.committed(id(0, 1)).vote(&[7; 4000])),
            |store| apply(store, |it| it.purge(id(0, 1)).put_meta("b", b"")),
            |store| apply(store, |it| it.restart_after(id(9, 3))),
            // More than one batch.
            |store| append(store, (10..14).map(|index| id(index, 3)), 400_000),
        ],
        &[
            |store| append(store, [id(7, 1), id(8, 1)], 8),
            |store| apply(store, |it| it.truncate(7)),
            |store| append(store, [id(7, 2), id(8, 2)], 8),
            |store| install(store, id(7, 2), b"", Change::new()),
        ],
        &[
            |store| install(store, id(5, 1), &vec![5; 1_100_000], Change::new()),
            |store| append(store, [id(6, 1)], 8),
        ],
        &[
            |store| append(store, [id(1, 1), id(2, 1)], 8),
            // A peer's snapshots, before the purge that follows them.
            |store| install(store, id(2, 2), b"contradicts", Change::new()),
            |store| install(store, id(9, 2), b"ahead", Change::new()),
            |store| apply(store, |it| it.purge(id(9, 2))),
        ],
    ];
    for (history, steps) in histories.into_iter().enumerate() {
        let disk = SimFs::new();
        let store = create(&disk, Protector::none());
        for (n, step) in steps.iter().enumerate() {
            step(&store);
            let info = store.backup(PATH).unwrap();
            assert_eq!(open(&disk).unwrap().info(), &info);
            assert!(restored(&disk) == Held::by(&store), "history {history}, step {n}");
        }
    }
}

#[test]
fn a_backup_replaces_only_an_earlier_one_of_its_store() {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::none());
    let older = disk.after_kill();
    append(&store, [id(7, 3)], 8);
    store.backup(PATH).unwrap();
    for path in ["/keys/node.keys", "/log/store.high-water"] {
        assert_eq!(refusal(&store, &disk, path), BackupRefusal::NotABackup);
    }
    assert_eq!(refusal(&store, &disk, "/log"), BackupRefusal::NotAFile);

    let (namesake, drill) = (SimFs::new(), SimFs::new());
    let keys = new_keys(&drill, Protector::none());
    let backup = open(&disk).unwrap().read_unlocked().unwrap();
    let others = [
        (filled(&namesake, Protector::none()), &namesake, BackupRefusal::OtherStore),
        (
            backup.restore(at(&drill, "/log"), &keys, options()).unwrap(),
            &drill,
            BackupRefusal::OtherStore,
        ),
        (faults::reopen(&older).unwrap(), &older, BackupRefusal::Newer),
    ];
    for (other, its, why) in others {
        its.write_file(Path::new(PATH), &disk.read_file(Path::new(PATH)).unwrap()).unwrap();
        assert_eq!(refusal(&other, its, PATH), why);
    }
}

#[test]
fn a_restore_harms_no_other_store() {
    let disk = SimFs::new();
    let store = filled(&disk, Protector::none());
    store.backup(PATH).unwrap();
    let (held, keyring) = (Held::by(&store), store.keyring().clone());
    drop(store);
    disk.create_dir(Path::new("/new")).unwrap();
    disk.write_file(Path::new("/new/store.restoring"), b"").unwrap();
    let created = Store::create(at(&disk, "/new"), &keyring, Options::new("other"));
    assert!(matches!(created, Err(Error::Exists(_))));
    let into = |dir| open(&disk)?.read_unlocked()?.restore(at(&disk, dir), &keyring, options());
    assert!(matches!(into("/log"), Err(Error::Exists(_))));
    assert_eq!(into("/new").unwrap_err().kind(), ErrorKind::Misuse);
    assert_eq!(Held::by(&Store::open(at(&disk, "/log"), &keyring, options()).unwrap()), held);
}

#[cfg(unix)]
#[test]
fn a_restore_fills_an_empty_volume_for_its_owner() {
    use std::os::unix::fs::{MetadataExt, chown};
    let (disk, volume) = (SimFs::new(), tempfile::tempdir().unwrap());
    let (store, dir) = (filled(&disk, Protector::none()), volume.path());
    store.backup(PATH).unwrap();
    std::fs::create_dir(dir.join("lost+found")).unwrap();
    std::fs::File::create(dir.join(".DS_Store")).unwrap();
    // Only root can give it away.
    let _ = chown(dir, Some(12345), None);
    let owner = dir.metadata().unwrap().uid();
    let backup = open(&disk).unwrap().read_unlocked().unwrap();
    let keyring = new_keys(&SimFs::new(), Protector::none());
    assert_eq!(Held::by(&backup.restore(dir, &keyring, options()).unwrap()), Held::by(&store));
    for entry in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap()) {
        let is_owned = entry.metadata().unwrap().uid() == owner;
        assert!(is_owned || crate::fs::is_litter(entry.file_name()), "{entry:?}");
    }
}

#[test]
fn a_restored_store_may_not_vote() {
    let disk = SimFs::new();
    filled(&disk, Protector::none()).backup(PATH).unwrap();
    let store = restore(open(&disk).unwrap().read_unlocked().unwrap(), Protector::none());
    assert_eq!(store.accepted(), [Accept::HighWater]);
    append(&store, [id(7, 3)], 8);
}

#[test]
fn an_altered_or_shortened_backup_does_not_verify() {
    let disk = SimFs::new();
    filled(&disk, Protector::none()).backup(PATH).unwrap();
    let whole = disk.read_file(Path::new(PATH)).unwrap();
    let flipped = (0..150).chain((150..whole.len()).step_by(211)).map(|at| {
        let mut altered = whole.clone();
        altered[at] ^= 1;
        altered
    });
    let cut = (0..whole.len()).step_by(499).map(|len| whole[..len].to_vec());
    for (n, bytes) in flipped.chain(cut).enumerate() {
        disk.write_file(Path::new(PATH), &bytes).unwrap();
        let kind = open(&disk).and_then(StoreBackup::read_unlocked).unwrap_err().kind();
        assert!(
            matches!(kind, ErrorKind::Corrupted | ErrorKind::Unsupported | ErrorKind::Key),
            "{n}"
        );
    }
}

/// The bytes are written out from the specification, so that the layout cannot change unnoticed.
#[test]
fn the_plaintext_has_the_specified_layout() {
    let numbers = |all: &[u64]| all.iter().flat_map(|n| n.to_le_bytes()).collect::<Vec<_>>();
    let plain = [
        &numbers(&[2, 1, 3, 2, 16, 2])[..],
        b"m1",
        &numbers(&[7]),
        b"\x01a\x01\0\0\x001",
        &numbers(&[1, 3, 2, 5]),
        b"entry",
        &numbers(&[0, 1, 2, 1, 4]),
        b"meta",
        &numbers(&[5]),
        b"state",
    ]
    .concat();
    let store = create(&SimFs::new(), Protector::none());
    store.fill(&plain[..]).unwrap();
    let expected = Held {
        purged: id(2, 1),
        committed: id(3, 2),
        last: id(3, 2),
        vote: b"m1".to_vec(),
        meta: [("a", b"1".to_vec())].into(),
        entries: vec![(id(3, 2), b"entry".to_vec())],
        snapshot: Some((id(2, 1), b"meta".to_vec(), b"state".to_vec())),
    };
    assert_eq!(Held::by(&store), expected);
    assert_eq!(store.accepted(), [Accept::HighWater, Accept::Fence]);
    // Anyone can write a backup that is not locked. What is accepted must open again.
    for (start, byte) in (0..plain.len() - 8).step_by(2).flat_map(|at| [(at, 0), (at, 0xff)]) {
        let (mut forged, disk) = (plain.clone(), SimFs::new());
        forged[start..start + 8].fill(byte);
        if create(&disk, Protector::none()).fill(&forged[..]).is_ok() {
            faults::reopen(&disk).unwrap();
        }
    }
    for len in (0..plain.len()).step_by(7) {
        let error = create(&SimFs::new(), Protector::none()).fill(&plain[..len]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupted, "{len}");
    }
}
