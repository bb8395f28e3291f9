//! Runs the command.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nodeseal::cluster::{Replica, Request};
use nodeseal::store::Options;
use nodeseal::{Keyring, Store, UnlockKey};
use serde_json::Value;

/// Runs the command with `input` on its standard input.
pub(crate) fn run(args: &[&str], input: &[u8]) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_nodeseal"))
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // It may end without reading.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

pub(crate) fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(crate) fn json(output: &Output) -> Value {
    assert!(output.status.success(), "{}", text(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the value of `--secret` for a file of the present user: only root may deliver one to another.
pub(crate) fn own(source: &str) -> String {
    let (uid, gid) = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
    format!("source={source},uid={uid},gid={gid}")
}

/// Declares a leak as version 0.3 did, which kept the recovery key. `old` opens the store in `data`, and `new` gets the new key.
pub(crate) fn leak_keeping_recovery(data: &Path, old: &[u8], new: &Path) {
    let (keys, old) = (data.join("keys"), UnlockKey::from_saved(old).unwrap());
    let keyring = Keyring::unlock(&keys, &Keyring::inspect(&keys).unwrap().identity, &old).unwrap();
    let store = Store::open(data.join("log"), &keyring, Options::new("cluster")).unwrap();
    let replica = Replica::open(store, data.join("audit.log")).unwrap();
    let key = UnlockKey::generate().unwrap();
    #[expect(clippy::disallowed_methods, reason = "a test's own file")]
    std::fs::write(new, key.to_text().as_bytes()).unwrap();
    let record = keyring.lock_record().with_key(&key).unwrap().with_leak();
    replica.propose("alice", Request::replace_unlock_key(record)).unwrap().result.unwrap();
    replica.maintain().unwrap();
}
