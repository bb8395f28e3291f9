//! The command on the data directories of release ad94381.
#![expect(clippy::disallowed_methods, reason = "a test's own files")]

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::{code, json, own, text};

const STORES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/releases/ad94381/cluster/stores.tar.xz");

/// The unpacked stores, and the options that open one of them.
struct Old(tempfile::TempDir, &'static str);

impl Old {
    fn new(options: &'static str) -> Self {
        let (dir, mut tar) = (tempfile::tempdir().unwrap(), Command::new("tar"));
        tar.args(["--no-same-owner", "-xpmJf", STORES]);
        assert!(tar.current_dir(&dir).status().unwrap().success());
        Self(dir, options)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn bare(&self, line: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
        command.env_remove("NODESEAL_DATA_DIR").env_remove("NODESEAL_UNLOCK_KEY_FILE");
        command.args(line.split(' ')).current_dir(&self.0).output().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.bare(&format!("{line} {}", self.1))
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout).trim_end().to_owned()
    }
}

/// Returns the paths below `dir`, each with its mode and contents.
fn tree(dir: &Path) -> Vec<(PathBuf, u32, Vec<u8>)> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(tree(&path));
        }
        let mode = path.metadata().unwrap().mode() & 0o777;
        found.push((path.clone(), mode, fs::read(path).unwrap_or_default()));
    }
    found.sort();
    found
}

#[test]
fn every_command_names_the_upgrade_and_changes_nothing() {
    let old = Old::new("--data-dir rotating --unlock-key-file rotating.key");
    let before = tree(old.0.path());
    let in_dir = "status;secret ls;secret create new rotating.said/delivered;secret rm tls;service ls;node add w9;\
         task ls;audit verify;audit restart;unlock-key rotate --to new.key;lock --to new.key;remove-lock;\
         payload-key rotate;recovery drop;backup new.backup;backup new.backup --salvage;\
         backup new.backup --salvage --accept-older-key-file;plan leak --what disk --at 2020-01-01T00:00:00Z";
    let store =
        "--dir rotating/log --keys rotating/keys --name cluster --unlock-key-file rotating.key";
    let mut lines: Vec<_> = in_dir.split(';').map(|line| format!("{line} {}", old.1)).collect();
    lines.extend(["inspect", "verify", "repair --dry-run"].map(|it| format!("store {it} {store}")));
    lines.extend(
        [
            "status --data-dir rotating",
            "status --data-dir odd",
            "init --no-lock --data-dir odd",
            "keys inspect odd/keys/node.keys",
            "keys restore --dir odd/keys",
        ]
        .map(String::from),
    );
    if cfg!(target_os = "linux") {
        lines.push(format!("deliver --node w1 --dir out --in-place --allow-disk {}", old.1));
    }
    let wrong = lines.iter().map(|line| (line, old.bare(line))).filter(|(_, output)| {
        code(output) != 1 || !text(&output.stderr).contains("`nodeseal upgrade")
    });
    assert_eq!(Vec::from_iter(wrong.map(|(line, output)| (line, text(&output.stderr)))), []);
    assert!(tree(old.0.path()) == before);
}

#[test]
fn an_upgraded_store_serves_every_command() {
    let old = Old::new("--data-dir rotating --unlock-key-file rotating.key");
    assert_eq!(code(&old.bare("upgrade --data-dir rotating")), 3);
    assert_eq!(code(&old.bare("upgrade --data-dir rotating --unlock-key-file behind.key")), 3);
    let before = tree(old.0.path());
    let planned = json(&old.run("upgrade --dry-run --json"));
    assert!(tree(old.0.path()) == before);
    let output = old.run("upgrade --json --progress");
    let done = json(&output);
    assert_eq!((&done["contents"], &done["needed"]), (&planned["contents"], &true.into()));
    assert_eq!(
        (&done["contents"]["secrets"], &done["contents"]["versions"]),
        (&2.into(), &4.into())
    );
    let copy = done["old_copy"].as_str().unwrap();
    for said in ["reading entry 1 of", "writing", "verifying", "switching", "rm -r ", copy] {
        assert!(text(&output.stderr).contains(said), "{said}");
    }
    assert!(tree(&old.path("rotating")).iter().all(|(_, mode, _)| mode.trailing_zeros() >= 6));
    assert_eq!(json(&old.run("upgrade --json"))["needed"], false);

    let exposed = || json(&old.run("status --json"))["exposed"].to_string();
    assert!(exposed().contains(copy));
    fs::remove_dir_all(old.path(copy)).unwrap();
    assert_eq!(exposed(), "[]");

    for line in [
        "secret create new behind.said/delivered",
        "secret rotate db behind.said/delivered",
        "backup b",
    ] {
        old.ok(line);
    }
    let lines = fs::read_to_string(old.path("rotating/audit.log")).unwrap();
    assert_eq!(lines.matches("\"unlock.fail\"").count(), 1);
    old.ok("unlock-key rotate --to new.key");
    old.ok("unlock-key confirm --new-key-file new.key");
    let old = Old(old.0, "--data-dir rotating --unlock-key-file new.key");
    old.ok("audit verify");
    assert_eq!(
        code(&old.bare("restore b --keep-keys --data-dir restored --unlock-key-file rotating.key")),
        0
    );
}

#[test]
#[cfg(target_os = "linux")]
fn old_targets_are_delivered_unless_delivery_uses_their_name() {
    let old = Old::new("--data-dir odd");
    old.ok("upgrade");
    let deliver =
        |node| old.run(&format!("deliver --node {node} --dir {node} --in-place --allow-disk"));
    old.ok(&format!("service create mine --secret {},version=1", own("db")));
    let task = old.ok("task run mine --node w3");
    assert_eq!(code(&deliver("w3")), 0);
    assert_eq!(fs::read(old.path(&format!("w3/{task}/db"))).unwrap(), b"one");
    assert_eq!(code(&deliver("w2")), 1);
    assert!(tree(&old.path("w2")).iter().all(|(.., bytes)| bytes != b"three"));

    old.ok(&format!("service update taken --secret-rm db --secret-add {} --refresh", own("db")));
    assert_eq!(code(&deliver("w2")), 0);
    old.ok("service update deep --label-add still=there");
    old.ok("service rm deep");
    old.ok("secret rm nobody");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs root"]
fn old_grants_of_roots_files_are_delivered_as_they_were() {
    nodeseal_testkit::needs::root();
    let old = Old::new("--data-dir odd");
    old.ok("upgrade");
    old.ok("deliver --node w1 --dir w1 --in-place --allow-disk");
    let delivered = fs::read_to_string(old.path("odd.said/delivered")).unwrap();
    assert!(!delivered.is_empty());
    for line in delivered.lines() {
        let (file, payload) = line.split_once(' ').unwrap();
        assert_eq!(fs::read_to_string(old.path(&format!("w1/{file}"))).unwrap(), payload);
    }
}

#[test]
fn an_altered_audit_file_needs_consent() {
    let old = Old::new("--data-dir odd");
    let lines = fs::read_to_string(old.path("odd/audit.log")).unwrap();
    fs::write(old.path("odd/audit.log"), lines.replacen("gone", "went", 1)).unwrap();
    let refused = old.run("upgrade");
    assert!(code(&refused) == 4 && text(&refused.stderr).contains("--restart-audit"));
    let output = old.run("upgrade --restart-audit");
    assert_eq!((code(&output), text(&output.stderr).matches("nothing vouches").count()), (0, 1));
    old.ok("audit verify");
}

#[test]
fn a_corrupted_snapshot_is_named() {
    let (old, mut tar) = (Old::new("--data-dir data --unlock-key-file key"), Command::new("tar"));
    let rotated = |name| STORES.replace("cluster/stores.tar.xz", &format!("rotated/{name}"));
    tar.args(["--no-same-owner", "-xJf", &rotated("state.tar.xz")]);
    assert!(tar.current_dir(&old.0).status().unwrap().success());
    fs::copy(rotated("unlock.key"), old.path("key")).unwrap();
    let is_snapshot =
        |(path, ..): &(PathBuf, u32, Vec<u8>)| path.extension() == Some("snap".as_ref());
    let (path, _, mut bytes) = tree(&old.path("data")).into_iter().find(is_snapshot).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&path, bytes).unwrap();
    let refused = old.run("upgrade");
    assert_eq!(code(&refused), 4);
    assert!(text(&refused.stderr).contains(path.file_name().unwrap().to_str().unwrap()));
}

#[test]
fn the_advised_removal_removes_only_the_old_copy() {
    let old = Old::new("");
    fs::rename(old.path("odd"), old.path("-behind it's")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodeseal"));
    command.env_remove("NODESEAL_UNLOCK_KEY_FILE").args(["upgrade", "--data-dir=-behind it's"]);
    let said = text(&command.current_dir(&old.0).output().unwrap().stderr);
    let mut expected = tree(old.0.path());
    expected.retain(|(path, ..)| !path.starts_with(old.path("-behind it's/before-upgrade")));
    let line = said.split('`').find(|it| it.starts_with("rm -r ")).unwrap();
    assert!(Command::new("sh").args(["-c", line]).current_dir(&old.0).status().unwrap().success());
    assert!(tree(old.0.path()) == expected);
}

#[test]
fn a_passphrase_is_given_or_dropped() {
    // No data directory has one. This key file has two, and once it is accepted, lacks the log's DEK.
    let old = Old::new("--data-dir behind --unlock-key-file key --dry-run");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xJf", &STORES.replace("cluster/stores", "keys/files")]);
    assert!(tar.current_dir(&old.0).status().unwrap().success());
    fs::copy(old.path("passphrases/node.keys"), old.path("behind/keys/node.keys")).unwrap();
    let key = format!("SWMKEY-1-{}AQE", "AQEB".repeat(10));
    for (name, secret) in [("key", &*key), ("one", "pin"), ("two", "cafe\u{301} cr\u{e8}me")] {
        fs::write(old.path(name), secret).unwrap();
    }
    for (line, expected) in [
        ("upgrade --passphrase-file one", "--passphrase-file or --drop-passphrases"),
        ("upgrade --passphrase-file one --passphrase-file two", "sealed under DEK"),
        ("upgrade --drop-passphrases", "sealed under DEK"),
    ] {
        let said = text(&old.run(line).stderr);
        assert!(said.contains(expected), "{line}: {said}");
    }
}

#[test]
fn a_log_that_was_cut_is_not_blamed_on_the_audit_file() {
    let old = Old::new("--data-dir odd");
    let segment = old.path("odd/log/0000000000000001-0000000000000001.wal");
    let bytes = fs::read(&segment).unwrap();
    // A frame is `length 8 · record`, padded to 8 bytes. The length's last byte is not a part of it.
    let mut end = 0;
    while end < 8192 {
        let len = u32::from_le_bytes(bytes[end..end + 4].try_into().unwrap());
        assert!(len > 0);
        end += 8 + (len as usize).next_multiple_of(8);
    }
    fs::write(&segment, &bytes[..end]).unwrap();
    let said = text(&old.run("upgrade").stderr);
    assert!(said.contains("intact copy") && !said.contains("--restart-audit"), "{said}");
}

#[test]
fn a_failed_unlock_from_before_the_upgrade_is_audited() {
    let old = Old::new("--data-dir odd");
    // `length 2 · format · time · no index · by · unlock.fail · six absent fields`
    let noted = [&[14, 0, 1, 1, 0, 3][..], b"eve", &[16], &[0; 6]].concat();
    fs::write(old.path("odd/unlock-failures"), noted).unwrap();
    old.ok("upgrade");
    old.ok("node add w9");
    let lines = fs::read_to_string(old.path("odd/audit.log")).unwrap();
    assert!(lines.lines().any(|it| it.contains("\"unlock.fail\"") && it.contains("\"eve\"")));
}

#[test]
#[ignore = "needs root"]
fn an_owner_that_is_not_mapped_does_not_stop_the_upgrade() {
    nodeseal_testkit::needs::root();
    let old = Old::new("--data-dir rotating --unlock-key-file rotating.key");
    let script = format!(
        "dirs=$(find rotating -type d); chown 1234:4321 $dirs; chmod 777 $dirs
         for line in upgrade 'node add w9'; do unshare --map-root-user \"$0\" $line {}; done",
        old.1
    );
    let mut shell = Command::new("sh");
    shell.args(["-ec", &script, env!("CARGO_BIN_EXE_nodeseal")]).current_dir(&old.0);
    let done = shell.output().unwrap();
    assert!(done.status.success(), "{}", text(&done.stderr));
}
