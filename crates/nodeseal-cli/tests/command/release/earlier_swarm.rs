//! The `swarm` commands of release ad94381: their old flags, JSON keys and files.

use std::fs;
use std::process::Command;

use nodeseal_testkit::capture::Capture;
use serde_json::Value;

use super::{Unpacked, transcript};
use crate::support::{code, text};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases/ad94381/swarm");

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn the_swarm_commands_keep_their_flags_exit_codes_and_json_keys() {
    transcript::replay(&Unpacked::new("964e6d2f", "swarm.tar.xz"), &format!("{DATA}/swarm.txt"));
}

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

    run("verify --attestation attestation --state-dir manager --exact", 0);
    run("import --from native --state-dir imported", 0);
    assert_eq!(run("secrets --state-dir imported", 0), run("secrets --state-dir manager", 0));
    // The import has the same unlock key, but other records.
    run("verify --attestation attestation --state-dir imported", 4);
}

#[test]
fn a_verdict_keeps_its_old_word() {
    let line = "swarm doctor --json --state-dir damaged --unlock-key-file unlock.key";
    let found: Value =
        serde_json::from_slice(&Unpacked::new("964e6d2f", "swarm.tar.xz").run(line).stdout)
            .unwrap();
    let mut files = found["files"].as_array().unwrap().iter();
    assert_eq!(files.find(|file| file["status"] == "corrupted").unwrap()["verdict"], "damaged");
}
