//! Stores that release ad94381 wrote. `tests/data/releases/ad94381/store/generate.rs` shows what they hold.

#[cfg(feature = "upgrade")]
mod convert;
#[cfg(feature = "upgrade")]
mod faults;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, LazyLock};

use nodeseal::fs::SimFs;
use nodeseal::keyring::Location;
use nodeseal::store::{Accept, Options};
use nodeseal::{Error, Identity, Keyring, Protector, Store};

type Files = BTreeMap<PathBuf, Vec<u8>>;

static FIXTURES: LazyLock<Files> = LazyLock::new(|| {
    let dir = unpack();
    let files = nodeseal_testkit::tmpfs::files(dir.path()).into_iter();
    files.map(|(path, bytes)| (path.strip_prefix(dir.path()).unwrap().to_owned(), bytes)).collect()
});

fn unpack() -> tempfile::TempDir {
    let archive = "tests/data/releases/ad94381/store/stores.tar.xz";
    let (dir, mut tar) = (tempfile::tempdir().unwrap(), Command::new("tar"));
    tar.args(["--no-same-owner", "-xpJf"]).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(archive));
    assert!(tar.arg("-C").arg(dir.path()).status().unwrap().success());
    dir
}

/// Returns a disk with those files of a fixture that `keep` accepts, in `/keys` and `/raft`.
fn disk_with(name: &str, keep: impl Fn(&str) -> bool) -> SimFs {
    let disk = SimFs::new();
    for (path, bytes) in &*FIXTURES {
        if let Ok(path) = path.strip_prefix(name)
            && keep(path.to_str().unwrap())
        {
            disk.write_file(path, bytes).unwrap();
        }
    }
    disk
}

fn at(disk: &SimFs, dir: &str) -> Location {
    Location::on(Arc::new(disk.clone()), dir)
}

fn files(disk: &SimFs) -> Files {
    disk.paths().into_iter().map(|path| (path.clone(), disk.read_file(&path).unwrap())).collect()
}

fn me() -> Identity {
    Identity::new("prod", "m1").unwrap()
}

fn options() -> Options<'static> {
    Options::new("raft").segment_size(4096).prepare_ahead(false)
}

/// Checks that every way into the store says that an earlier release wrote it, and changes nothing.
fn assert_refused(disk: &SimFs, keyring: &Keyring) {
    let before = files(disk);
    let open = |options| Store::open(at(disk, "/raft"), keyring, options).map(drop);
    let inspect = |keys| Store::inspect(at(disk, "/raft"), keys, &options(), |_| {}).map(drop);
    let mut results = vec![
        open(options()),
        open(options().read_only()),
        open(options().verify(|_| {})),
        Store::create(at(disk, "/raft"), keyring, options()).map(drop),
        inspect(None),
        inspect(Some(keyring)),
    ];
    for what in
        [Accept::HighWater, Accept::Snapshot, Accept::Corruption, Accept::Floor, Accept::Fence]
    {
        results.push(open(options().accept(what)));
    }
    for what in [Accept::OlderKeyFile, Accept::Log] {
        results.push(open(options().read_only().accept(what)));
    }
    for (n, result) in results.into_iter().enumerate() {
        assert!(matches!(result, Err(Error::EarlierRelease { .. })), "{n}: {result:?}");
    }
    assert!(files(disk) == before);
}

#[test]
fn each_kind_of_old_file_is_recognized_by_itself() {
    for end in ["", ".wal", ".snap", ".witness"] {
        let disk = disk_with("busy", |path| path.starts_with("raft") && path.ends_with(end));
        let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
        assert_refused(&disk, &keyring);
        // Nor does it matter that the name is registered.
        drop(Store::create(at(&disk, "/other"), &keyring, options()).unwrap());
        assert_refused(&disk, &keyring);
    }
}

#[test]
fn a_stray_witness_does_not_make_a_store_an_old_one() {
    let disk = SimFs::new();
    let keyring = Keyring::create(at(&disk, "/keys"), &me(), Protector::none(), &[]).unwrap();
    drop(Store::create(at(&disk, "/raft"), &keyring, options()).unwrap());
    let witness = &FIXTURES[Path::new("busy/raft/store.witness")];
    disk.write_file(Path::new("/raft/store.witness"), witness).unwrap();
    assert_eq!(Store::open(at(&disk, "/raft"), &keyring, options()).unwrap().accepted(), []);
}
