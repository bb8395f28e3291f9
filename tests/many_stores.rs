//! Many logs on one node, as engines of many raft groups have them.

// It reads /proc.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test")]

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nodeseal::seal::{Era, LogId};
use nodeseal::store::{Change, Options, Queued};
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector, Store};

const STORES: usize = 300;

fn threads() -> usize {
    fs::read_dir("/proc/self/task").unwrap().count()
}

/// Blocks of all files below a directory, in bytes.
fn on_disk(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    entries
        .map(|entry| match entry.metadata().unwrap() {
            meta if meta.is_dir() => on_disk(&entry.path()),
            meta => meta.blocks() * 512,
        })
        .sum()
}

/// Returns the memory use of the process, in bytes.
fn memory() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

fn append(stores: &[Store], index: u64) {
    let entry = || {
        let mut change = Change::new();
        change.push(LogId::new(index, Era::term(1)), |out| out.extend_from_slice(b"x")).unwrap();
        change
    };
    let queued: Vec<_> = stores.iter().map(|store| store.queue(entry())).collect();
    assert!(threads() <= 8 + 2, "{} threads", threads());
    queued.into_iter().try_for_each(Queued::wait).unwrap();
}

#[test]
#[ignore = "slow: syncs thousands of times"]
fn hundreds_of_stores_share_a_few_threads_and_little_room() {
    let dir = tempfile::tempdir().unwrap();
    let me = Identity::new("prod", "m1").unwrap();
    let keyring = Keyring::create(dir.path().join("keys"), &me, Protector::none(), &[]).unwrap();
    let names: Vec<String> = (0..STORES).map(|n| format!("group-{n}")).collect();
    let create =
        |name: &String| Store::create(dir.path().join(name), &keyring, Options::new(name)).unwrap();
    let stores: Vec<Store> = names.iter().map(create).collect();
    append(&stores, 1);
    assert!(on_disk(dir.path()) < (STORES as u64) << 20);
    drop((stores, keyring));

    let Opened::Unlocked(keyring) =
        Keyring::open(dir.path().join("keys"), &me, LockPolicy::Any).unwrap()
    else {
        panic!("locked")
    };
    let open =
        |name: &String| Store::open(dir.path().join(name), &keyring, Options::new(name)).unwrap();
    let before = memory();
    let stores: Vec<Store> = names.iter().map(open).collect();
    assert!(memory().saturating_sub(before) < (STORES as u64) << 16);
    append(&stores, 2);
    assert!(stores.iter().all(|store| store.state().last.index == 2));
}
