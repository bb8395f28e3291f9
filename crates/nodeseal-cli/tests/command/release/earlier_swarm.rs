//! The files that the `swarm` commands of release ad94381 wrote.

use std::fs;
use std::process::Command;

use nodeseal_testkit::capture::Capture;

use super::Unpacked;
use crate::support::{code, text};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases/ad94381/swarm");

#[test]
#[expect(clippy::disallowed_methods, reason = "it sets up the test")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn an_attestation_verifies_and_an_export_imports() {
    let (capture, here) =
        (Capture::unpack("4-dek-rotated"), Unpacked(tempfile::tempdir().unwrap()));
    std::os::unix::fs::symlink(capture.dir(), here.path("manager")).unwrap();
    fs::write(here.path("key"), capture.key().unwrap().to_text().as_bytes()).unwrap();
    fs::copy(format!("{DATA}/4-dek-rotated.attestation"), here.path("attestation")).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf", &format!("{DATA}/4-dek-rotated.export.tar.xz")]);
    assert!(tar.current_dir(&here.0).status().unwrap().success());
    let run = |line: &str, expected: i32| {
        let output = here.run(&format!("swarm {line} --unlock-key-file key"));
        assert_eq!(code(&output), expected, "{line}: {}", text(&output.stderr));
        output.stdout
    };

    run("verify --manifest attestation --state-dir manager --exact", 0);
    run("import --from native --state-dir imported", 0);
    assert_eq!(run("secrets --state-dir imported", 0), run("secrets --state-dir manager", 0));
    // The import has the same unlock key, but other records.
    run("verify --manifest attestation --state-dir imported", 4);
}
