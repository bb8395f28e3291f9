//! The `swarm` commands that write, with an error or a kill at each system call on a file.
//!
//! The oracle is the list of secrets that the daemon gave when the directory was captured.

use std::io::Write;

use nodeseal::UnlockKey;
use nodeseal::swarm::Directory;
use nodeseal_testkit::capture::Capture;
use nodeseal_testkit::segment;
use sha2::{Digest, Sha256};

use super::*;
use crate::on_capture::key_text;
use crate::support::text;

const KEY_FILE: &str = "certificates/swarm-node.key";
const CERTIFICATE: &str = "certificates/swarm-node.crt";
const LEFTOVER: &str = "certificates/.tmp-swarm-node.key7";
const SEGMENT: &str = "raft/wal-v3-encrypted/0000000000000000-0000000000000000.wal";
/// The changes that the operator repeats after an interruption. `finish-rotation` completes the others.
const REPEATED: [&str; 4] = ["rotate-dek", "renew-certificate", "clean --remove", "repair"];

/// A manager's directory and its unlock key, and a copy of both for each attempt.
struct Manager {
    dir: tempfile::TempDir,
    /// The daemon's list. Not every capture has the digests.
    secrets: Vec<serde_json::Value>,
}

impl Manager {
    fn new(name: &str) -> Self {
        let capture = crate::renewed(Capture::unpack(name));
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let base = dir.path().join("base");
        fs::create_dir(&base).unwrap();
        copy(&capture.dir(), &base.join("swarm"));
        if capture.key().is_some() {
            write!(fs::File::create(base.join("key")).unwrap(), "{}", key_text(&capture)).unwrap();
        }
        let secrets = capture.expected["secrets"].as_array().unwrap().clone();
        Self { dir, secrets }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the arguments for `line` on the copy, which is `@`. A key whose file is missing stands for none.
    fn words(&self, line: &str, key: &str) -> Vec<String> {
        let mut line = format!("swarm {line}");
        if !line.contains("--state-dir") {
            line += " --state-dir @/swarm";
        }
        if self.path("copy").join(key).exists() {
            line += &format!(" --unlock-key-file @/{key}");
        }
        let line = line.replace('@', self.path("copy").to_str().unwrap());
        line.split(' ').map(str::to_owned).collect()
    }

    fn ok(&self, line: &str, key: &str, what: &str) {
        let words = self.words(line, key);
        let output = run(&words.iter().map(String::as_str).collect::<Vec<_>>(), b"");
        assert!(output.status.success(), "{what}: then {line}: {}", text(&output.stderr));
    }

    /// Returns `true` if the key opens a directory in the copy, which must then have every secret.
    fn opens(&self, dir: &str, key: &str, what: &str) -> bool {
        let key = fs::read_to_string(self.path("copy").join(key)).ok();
        // A killed command may leave an empty file.
        let Ok(key) = key.map(|text| UnlockKey::from_text(text.trim())).transpose() else {
            return false;
        };
        let state = match Directory::open(self.path("copy").join(dir), key.as_ref())
            .and_then(|it| it.state())
        {
            Err(nodeseal::Error::WrongKey | nodeseal::Error::KeyRequired) => return false,
            state => state.unwrap_or_else(|error| panic!("{what}: {error}")),
        };
        assert_eq!(state.objects.secrets.len(), self.secrets.len(), "{what}");
        for listed in &self.secrets {
            let secret = &state.objects.secrets[listed["id"].as_str().unwrap()];
            let hash = Sha256::digest(secret.payload.expose());
            let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
            assert!(listed.get("sha256").is_none_or(|known| *known == hash), "{what}");
        }
        true
    }

    /// Calls `judge` after each fault, with whether the command succeeded.
    fn try_faults(&self, line: &str, judge: impl Fn(bool, &str)) {
        nodeseal_testkit::needs::program("strace");
        let traced = |call: &str, fault: Option<&str>| {
            copy(&self.path("base"), &self.path("copy"));
            strace::run(&self.words(line, "key"), "", call, fault)
        };
        let mut met = 0;
        for (call, fault) in strace::faults(97, |call| {
            let (output, trace) = traced(call, None);
            assert!(output.status.success(), "{line}: {}", text(&output.stderr));
            trace
        }) {
            let (output, trace) = traced(call, Some(&fault));
            let what = format!("{line}, {call}:{fault}: {}", text(&output.stderr));
            assert_ne!(output.status.code(), Some(101), "{what}");
            met += usize::from(strace::was_met(&output, &trace));
            judge(output.status.success(), &what);
        }
        println!("swarm {line}: {met} faults");
        assert!(met > 0);
    }

    /// Tries a change after which the key `after` opens the directory. Until it succeeds, the old key may.
    /// The change alters or removes `file`.
    fn change(&self, line: &str, after: &str, file: &str) {
        let read = |dir| fs::read(self.path(dir).join("swarm").join(file)).ok();
        self.try_faults(line, |done, what| {
            let is_new = self.opens("swarm", after, what);
            assert!(is_new || !done && self.opens("swarm", "key", what), "{what}");
            let key = if is_new { after } else { "key" };
            assert!(!done || read("copy") != read("base"), "{what}: nothing was done");
            if !done {
                self.ok(if REPEATED.contains(&line) { line } else { "finish-rotation" }, key, what);
            }
            self.ok("doctor", key, what);
            assert!(self.opens("swarm", key, what), "{what}");
        });
    }

    /// Tries a command that creates `@/new`, which must be complete if it exists. `check` looks at it.
    fn create(&self, line: &str, check: impl Fn(&str)) {
        self.try_faults(line, |done, what| {
            assert!(self.opens("swarm", "key", what), "{what}: the original");
            if !self.path("copy/new").exists() {
                assert!(!done, "{what}");
                self.ok(line, "key", what);
            }
            check(what);
        });
    }
}

#[test]
#[ignore = "needs strace"]
fn no_fault_in_a_change_of_the_keys_loses_a_secret() {
    let locked = Manager::new("1-autolocked");
    locked.change("rotate-unlock-key --new-unlock-key-file @/new-key", "new-key", KEY_FILE);
    locked.change("rotate-dek", "key", KEY_FILE);
    locked.change("autolock-off", "none", KEY_FILE);
    Manager::new("3-unlocked").change("lock --new-unlock-key-file @/new-key", "new-key", KEY_FILE);
}

#[test]
#[ignore = "needs strace"]
fn no_fault_in_a_rescue_loses_a_secret() {
    Manager::new("three-managers-m1").change("force-new-cluster", "key", SEGMENT);
    let manager = Manager::new("1-autolocked");
    manager.change("renew-certificate", "key", CERTIFICATE);
    segment::replace(&manager.path("base/swarm").join(LEFTOVER), b"-----BEGIN");
    manager.change("clean --remove", "key", LEFTOVER);
    segment::replace(&manager.path("base/swarm").join(CERTIFICATE), b"-----BEGIN");
    manager.change("repair", "key", CERTIFICATE);
}

#[test]
#[ignore = "needs strace"]
fn no_fault_leaves_a_payload_in_a_redacted_copy() {
    let manager = Manager::new("1-autolocked");
    manager.create("redact --to @/new", |what| {
        let copy = Directory::open(manager.path("copy/new"), None).and_then(|it| it.state());
        let secrets = copy.unwrap_or_else(|error| panic!("{what}: {error}")).objects.secrets;
        assert_eq!(secrets.len(), manager.secrets.len(), "{what}");
        let mut bytes = secrets.values().flat_map(|secret| secret.payload.expose());
        assert!(bytes.all(|byte| *byte == 0), "{what}");
    });
}

/// A kill can leave an empty manifest, which `verify` must refuse.
#[test]
#[ignore = "needs strace"]
fn no_fault_leaves_a_manifest_that_vouches_for_less() {
    let manager = Manager::new("1-autolocked");
    manager.try_faults("manifest --to @/new", |done, what| {
        let words = manager.words("verify --exact --manifest @/new", "key");
        let output = run(&words.iter().map(String::as_str).collect::<Vec<_>>(), b"");
        let is_empty = fs::read(manager.path("copy/new")).unwrap_or_default().is_empty();
        assert_eq!(output.status.success(), !is_empty, "{what}: {}", text(&output.stderr));
        assert!(!(done && is_empty), "{what}");
    });
}

#[test]
#[ignore = "needs strace"]
fn no_fault_leaves_half_of_a_copy() {
    let manager = Manager::new("1-autolocked");
    let is_whole = |dir, what: &str| assert!(manager.opens(dir, "key", what), "{what}");
    manager.create("salvage --to @/new", |what| is_whole("new", what));
    manager.create("export --to @/new", |what| {
        manager.ok("import --from @/new --state-dir @/back", "key", what);
        is_whole("back", what);
    });
    copy(&manager.path("base"), &manager.path("copy"));
    manager.ok("export --to @/native", "key", "");
    copy(&manager.path("copy"), &manager.path("base"));
    manager.create("import --from @/native --state-dir @/new", |what| is_whole("new", what));
}
