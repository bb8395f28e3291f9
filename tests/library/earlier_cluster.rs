//! The clusters and data directories of release ad94381. The oracle is what that release answered and printed.
#![cfg(all(feature = "upgrade", feature = "cluster"))]

mod audit;
mod faults;
mod history;
#[cfg(feature = "serde")]
mod stores;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nodeseal::UnlockKey;
use nodeseal::cluster::Cluster;
use nodeseal::grant::{AssignmentChange, NodeProgress};
use nodeseal::id::NodeId;
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::time::Time;
use nodeseal::{Keyring, LockPolicy, Opened, Store};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/releases/ad94381");

fn unpack(archive: &str) -> tempfile::TempDir {
    let (dir, mut tar) = (tempfile::tempdir().unwrap(), Command::new("tar"));
    tar.args(["--no-same-owner", "-xpmJf"]).arg(Path::new(DATA).join(archive));
    assert!(tar.current_dir(&dir).status().unwrap().success());
    dir
}

fn key_in(file: &Path) -> Option<UnlockKey> {
    file.exists().then(|| UnlockKey::from_saved(&fs::read(file).unwrap()).unwrap())
}

/// Returns the contents of the files below `dir`, without the lock files.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found
                .extend(files(&entry.path()).into_iter().map(|(it, bytes)| (name.join(it), bytes)));
        } else if name.extension().is_none_or(|it| it != "lock") {
            found.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    found
}

/// Opens the store of a data directory, whose parts `at` locates.
fn store(at: impl Fn(&str) -> Location, key: Option<&UnlockKey>) -> nodeseal::Result<Store> {
    let me = Keyring::inspect(at("keys"))?.identity;
    let policy = if key.is_some() { LockPolicy::Locked } else { LockPolicy::Any };
    let keyring = match Keyring::open(at("keys"), &me, policy)? {
        Opened::Unlocked(keyring) => keyring,
        Opened::Locked(locked) => locked.unlock(key.unwrap()).unwrap(),
    };
    Store::open(at("log"), &keyring, Options::new("cluster"))
}

struct Ignore;

impl nodeseal::audit::Sink for Ignore {
    fn record(&self, _: &nodeseal::audit::Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

/// Returns the payloads that a node gets, by `task/target`.
fn delivered(state: &Cluster, node: &str) -> BTreeMap<String, Vec<u8>> {
    let dispatch = state.dispatch(&NodeId::new(node).unwrap(), &NodeProgress::default()).unwrap();
    let (assignment, unopened) = dispatch.open(Time::now(), "", &Ignore);
    assert!(unopened.is_empty());
    let (mut payloads, mut files) = (BTreeMap::new(), Vec::new());
    for change in assignment.changes {
        match change {
            AssignmentChange::Secret { secret, version, payload, .. } => {
                payloads.insert((secret, version), payload.expose().to_vec());
            }
            AssignmentChange::Task { task, grants, .. } => files.extend(
                grants
                    .into_iter()
                    .map(|it| (format!("{task}/{}", it.target), (it.secret, it.version))),
            ),
            _ => {}
        }
    }
    files.into_iter().map(|(name, version)| (name, payloads[&version].clone())).collect()
}
