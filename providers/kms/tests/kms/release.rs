//! Opens what release 964e6d2f stored. `tests/data/964e6d2f/README.md` describes the fixture.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use nodeseal::keyring::{Order, Provider, Way};
use nodeseal::{Identity, Keyring, LockPolicy, Opened};
use nodeseal_provider_testing::PATIENCE;

use crate::plugin::Plugin;

fn unpack(into: &Path) {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/964e6d2f/machine.tar.xz");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf", archive, "-C"]).arg(into);
    assert!(tar.status().unwrap().success());
}

/// Opens a key file with one slot alone, and checks if that slot was enrolled again.
fn unlock(node: &Path, slot: &str, provider: &Arc<dyn Provider>, is_stale: bool) -> Keyring {
    let opened = Keyring::open(node, &Identity::new("prod", "m1").unwrap(), LockPolicy::Locked);
    let Opened::Locked(locked) = opened.unwrap() else { panic!("not locked") };
    let way = Way::provider(slot, Arc::clone(provider)).within(PATIENCE);
    let unlocked = locked.unlock_any(vec![way], Order::InTurn).unwrap();
    let enrolled = unlocked.tried[0].enrolled.as_ref().map(Result::is_ok);
    assert_eq!(enrolled, is_stale.then_some(true), "{slot}: {:?}", unlocked.tried);
    unlocked.keyring
}

/// Compares the contents, writes to the key file, and opens it again.
fn check(dir: &Path, slot: &str, provider: &Arc<dyn Provider>, is_stale: bool) {
    let (node, cell) = (dir.join("node"), fs::read(dir.join("cell")).unwrap());
    let compare = |keyring: &Keyring| {
        assert_eq!(keyring.attachment("token").unwrap().expose(), b"attached by the release");
        let cells = keyring.keyspace("app").unwrap().cells();
        assert_eq!(cells.open("table", b"row", &cell).unwrap().expose(), b"sealed by the release");
    };
    let keyring = unlock(&node, slot, provider, is_stale);
    compare(&keyring);
    keyring.attach("later", slot.as_bytes()).unwrap();
    drop(keyring);

    let keyring = unlock(&node, slot, provider, false);
    compare(&keyring);
    assert_eq!(keyring.attachment("later").unwrap().expose(), slot.as_bytes());
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn slots_open_and_follow_the_rotation_of_the_key() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    unpack(dir);
    let plugin = Plugin::with_keys(&fs::read_to_string(dir.join("keys")).unwrap());
    check(dir, "new", &plugin.provider(), false);
    check(dir, "old", &plugin.provider(), true);
    plugin.forget();
    check(dir, "old", &plugin.provider(), false);
}
