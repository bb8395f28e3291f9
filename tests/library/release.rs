//! Opens what the releases since 964e6d2f stored. `tests/data/releases/README.md` describes the fixtures.

#[cfg(feature = "cluster")]
mod audit;
#[cfg(feature = "cluster")]
mod backup;
mod data_keys;
#[cfg(all(feature = "delivery", target_os = "linux"))]
mod delivery;
#[cfg(feature = "cluster")]
mod grant;
mod keys;
mod peers;
#[cfg(feature = "cluster")]
mod replica;
mod row_keys;
mod seal;
mod shared_keys;
mod store;
#[cfg(feature = "swarm")]
mod swarm;

use std::path::{Path, PathBuf};
use std::process::Command;

use nodeseal::{Identity, Keyring, UnlockKey};
use serde_json::Value;

/// Returns the path of a fixture, which must only be read.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/releases").join(name)
}

/// Unpacks an archive, such as `964e6d2f/store/stores.tar.xz`, with its modes whatever the umask is.
fn unpack(name: &str) -> tempfile::TempDir {
    let temp = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf"]).arg(fixture(name)).arg("-C").arg(temp.path());
    assert!(tar.status().unwrap().success(), "{name}");
    temp
}

/// Reads a JSON fixture, such as `964e6d2f/store/stores.json`.
fn expected(name: &str) -> Value {
    serde_json::from_slice(&std::fs::read(fixture(name)).unwrap()).unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

/// Returns the items of a list. An empty one would make a loop pass without checking anything.
fn items(value: &Value) -> &[Value] {
    value.as_array().filter(|items| !items.is_empty()).unwrap()
}

fn unhex(value: &Value) -> Vec<u8> {
    let mut bytes = vec![0; text(value).len() / 2];
    base16ct::lower::decode(text(value), &mut bytes).unwrap();
    bytes
}

fn utf8(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap()
}

fn identity(node: &str) -> Identity {
    Identity::new("prod", node).unwrap()
}

/// Opens the key file of `node` with the `unlock_key` in `expected`.
fn unlock(dir: &Path, node: &str, expected: &Value) -> Keyring {
    let key = UnlockKey::from_text(text(&expected["unlock_key"])).unwrap();
    Keyring::unlock(dir, &identity(node), &key).unwrap()
}
