//! Opens the key file that release 964e6d2f stored with a provider.
#![expect(clippy::missing_panics_doc, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use nodeseal::keyring::{Order, Provider, Way};
use nodeseal::{Identity, Keyring, LockPolicy, Opened};

use crate::PATIENCE;

/// Unpacks the fixture of the package under test, whose directory cargo makes the working directory.
pub fn unpack(into: &Path) {
    let archive = "tests/data/964e6d2f/machine.tar.xz";
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf", archive, "-C"]).arg(into);
    assert!(tar.status().unwrap().success());
}

/// Opens a key file with one slot alone, and checks if that slot was enrolled again.
pub fn unlock(node: &Path, slot: &str, provider: &Arc<dyn Provider>, is_stale: bool) -> Keyring {
    let opened = Keyring::open(node, &Identity::new("prod", "m1").unwrap(), LockPolicy::Locked);
    let Opened::Locked(locked) = opened.unwrap() else { panic!("not locked") };
    let way = Way::provider(slot, Arc::clone(provider)).within(PATIENCE);
    let unlocked = locked.unlock_any(vec![way], Order::InTurn).unwrap();
    let enrolled = unlocked.tried[0].enrolled.as_ref().map(Result::is_ok);
    assert_eq!(enrolled, is_stale.then_some(true), "{slot}: {:?}", unlocked.tried);
    unlocked.keyring
}

/// Compares the contents, writes to the key file, and opens it again.
pub fn check(dir: &Path, slot: &str, provider: &Arc<dyn Provider>, is_stale: bool) {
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
