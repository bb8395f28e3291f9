//! Genuine states through the native keyring and store and back, salvaged, and redacted.

mod export;
mod key_files;
mod merge;
mod redact;
mod repair;
mod salvage;
mod start;
mod two_phase;

use std::fs;
use std::path::{Path, PathBuf};

use nodeseal::swarm::{Directory, ManagerState};
use nodeseal_testkit::capture;
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::sample::is_full;

/// The captures but for the second of a kind that is long to read.
fn captures() -> Vec<String> {
    let mut names = capture::all();
    names.retain(|name| !name.starts_with("docker-26-2") && !name.ends_with("-m2"));
    names
        .retain(|name| is_full() || ["1-", "3-", "5-"].iter().any(|small| name.starts_with(small)));
    names
}

/// A name beside a capture's directory.
fn beside(capture: &Capture, name: &str) -> PathBuf {
    capture.dir().parent().unwrap().join(name)
}

fn read(dir: &Path, capture: &Capture) -> ManagerState {
    Directory::open(dir, capture.key().as_ref()).and_then(|it| it.state()).unwrap()
}

/// All that a state holds, payloads included, apart from what the log is like.
fn content(state: &ManagerState) -> String {
    let objects = &state.objects;
    let mut payloads: Vec<_> = objects
        .secrets
        .values()
        .map(|secret| (secret.facts.id.clone(), crc32c::crc32c(secret.payload.expose())))
        .collect();
    payloads.sort();
    let keys: Vec<_> = objects
        .clusters
        .values()
        .flat_map(|cluster| &cluster.unlock_keys)
        .map(|key| crc32c::crc32c(key.key.to_text().as_bytes()))
        .collect();
    format!("{objects:#?} {payloads:?} {keys:?}")
}

/// Every file of a directory, with its content.
fn snapshot_of(dir: &Path) -> Vec<(PathBuf, u64, u32)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(snapshot_of(&path));
        } else {
            let bytes = fs::read(&path).unwrap();
            found.push((path, u64::try_from(bytes.len()).unwrap(), crc32c::crc32c(&bytes)));
        }
    }
    found.sort();
    found
}
