//! An upgrade that is killed, or of which a system call fails.

use std::process::Command;

use super::{copy, strace};
use crate::support::{run, text};

const OLD: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases/ad94381/unlocked/state.tar.xz");

#[test]
#[ignore = "needs strace"]
fn an_upgrade_finishes_after_any_fault() {
    nodeseal_testkit::needs::program("strace");
    let root = tempfile::tempdir_in("/dev/shm").unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf", OLD]).current_dir(&root);
    assert!(tar.status().unwrap().success());
    let (base, data) = (root.path().join("data"), root.path().join("copy"));
    let option = format!("--data-dir={}", data.display());
    let attempt = |call: &str, fault: Option<&str>| {
        copy(&base, &data);
        strace::run(&["upgrade".to_owned(), option.clone()], "", call, fault).1
    };
    for (call, fault) in strace::faults(101, |call| attempt(call, None)) {
        attempt(call, Some(&fault));
        let ok = |line: &str| {
            let output = run(&Vec::from_iter(line.split(' ').chain([&*option])), b"");
            assert!(output.status.success(), "{call} {fault}: {line}: {}", text(&output.stderr));
            text(&output.stdout)
        };
        ok("upgrade");
        assert_eq!(ok("secret ls -q").lines().count(), 3, "{call} {fault}");
        ok("audit verify");
    }
}
