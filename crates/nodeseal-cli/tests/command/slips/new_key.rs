//! A new key is used only once it has been handed over, and is kept apart from what it protects.

use std::io::Read;
use std::os::fd::OwnedFd;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixStream;

use nodeseal::time::Time;
use nodeseal_testkit::capture::Capture;

use super::*;
use crate::on_capture::key_text;

const ROTATE: &str = "swarm rotate-unlock-key --state-dir swarm --unlock-key-file swarm.key";

impl Place {
    /// Links an autolocked manager to `swarm`, and writes its key to `swarm.key`.
    pub(super) fn manager(&self) -> Capture {
        let capture = crate::renewed(Capture::unpack("1-autolocked"));
        symlink(capture.dir(), self.path("swarm")).unwrap();
        self.write("swarm.key", key_text(&capture).as_bytes());
        capture
    }

    /// Returns the exit code of a command whose reader leaves after `taken` bytes.
    fn abandoned(
        &self,
        line: &str,
        (mut reader, writer): (impl Read, impl Into<Stdio>),
        taken: usize,
    ) -> i32 {
        let child = self.command(line).stdout(writer).stderr(Stdio::piped()).spawn().unwrap();
        // Once a byte has arrived, the write has succeeded.
        reader.read_exact(&mut vec![0; taken]).unwrap();
        drop(reader);
        code(&child.wait_with_output().unwrap())
    }
}

#[test]
#[cfg(target_os = "linux")]
fn no_key_changes_if_the_reader_leaves_the_key_in_the_pipe() {
    let place = Place::locked();
    place.ok("init --no-lock --data-dir open");
    let _manager = place.manager();
    let files = ["swarm/certificates/swarm-node.key", "data/audit.log", "open/audit.log"];
    let before = files.map(|name| place.read(name));
    let now = Time::now();
    for line in [
        "unlock-key rotate --leaked --to - --unlock-key-file key",
        "unlock-key rotate --to - --unlock-key-file key",
        &format!("plan leak --what unlock-key --at {now} --do --to - --unlock-key-file key"),
        "lock --to - --data-dir open",
        "init --autolock --data-dir new",
        "recovery new --to -",
        &format!("{ROTATE} --new-unlock-key-stdout"),
    ] {
        assert_eq!(place.abandoned(line, std::io::pipe().unwrap(), 1), 1, "{line}");
    }
    assert_eq!(files.map(|name| place.read(name)), before);
    assert!(!place.path("new/keys").exists());
    place.ok("secret ls --unlock-key-file key");
    place.ok("secret ls --data-dir open");
}

#[test]
#[cfg(target_os = "linux")]
fn a_socket_counts_as_a_pipe() {
    let place = Place::open();
    for (taken, locking, listing) in [(1, 1, 0), (53, 0, 3)] {
        let (reader, writer) = UnixStream::pair().unwrap();
        assert_eq!(place.abandoned("lock --to -", (reader, OwnedFd::from(writer)), taken), locking);
        assert_eq!(place.code("secret ls"), listing);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_caller_that_reads_after_the_end_gets_its_key_and_a_warning() {
    let place = Place::open();
    let usual = place.messages("init --autolock --data-dir usual");
    let mut command = place.command("init --autolock --data-dir late");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    assert!(child.wait().unwrap().success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(text(&output.stderr).lines().count(), usual + 1);
    place.write("key", &output.stdout);
    place.ok("secret ls --data-dir late --unlock-key-file key");
}

#[test]
fn a_receiving_command_must_read_the_key_and_succeed() {
    let place = Place::open();
    let _manager = place.manager();
    // Each step starts from the key of the one before.
    let step = |line: &str, file: &str, opens: &str| {
        for failing in ["'cat >/dev/null; exit 7'", "true"] {
            assert_eq!(place.code(&format!("{line} {failing}")), 1, "{line} {failing}");
        }
        assert_eq!(place.ok(&format!("{line} 'cat >{file}'")).matches("SWMKEY").count(), 0);
        place.ok(&format!("{opens} {file}"));
    };
    let list = "secret ls --unlock-key-file";
    step("lock --to-command", "a", list);
    step("unlock-key rotate --leaked --unlock-key-file a --to-command", "b", list);
    let plan = format!("plan leak --what unlock-key --at {} --do", Time::now());
    step(&format!("{plan} --unlock-key-file b --to-command"), "c", list);
    step("init --data-dir new --to-command", "d", "secret ls --data-dir new --unlock-key-file");
    step("recovery new --to-command", "e", "recovery card --to card --recovery-key-file");
    let secrets = "swarm secrets --state-dir swarm --unlock-key-file";
    if cfg!(target_os = "linux") {
        step(&format!("{ROTATE} --new-unlock-key-command"), "f", secrets);
    }
    for line in ["lock --to x", "init --data-dir x --unlock-key-file x"] {
        assert_eq!(place.code(&format!("{line} --to-command cat")), 2, "{line}");
    }
}

#[test]
fn a_store_lacks_a_lock_only_on_request() {
    let place = Place::locked();
    for options in ["", "--no-lock --autolock", "--no-lock --unlock-key-file new.key"] {
        assert_eq!(place.code(&format!("init --data-dir new {options}")), 2, "{options}");
        assert!(!place.path("new").exists() && !place.path("new.key").exists(), "{options}");
    }
    place.ok("init --data-dir new --no-lock");
    place.ok("secret ls --data-dir new");
}

#[test]
fn no_key_is_saved_inside_the_directory_that_it_protects() {
    let place = Place::locked();
    let _manager = place.manager();
    symlink("data/keys", place.path("link")).unwrap();
    place.ok("recovery new --to recovery");
    let rotate = "unlock-key rotate --unlock-key-file key --to";
    for (line, file) in [
        ("init --data-dir a --unlock-key-file", "a/audit.log"),
        ("init --data-dir b --unlock-key-file", "b/audit.log.end"),
        ("init --data-dir c --unlock-key-file", "c/unlock.key"),
        (rotate, "data/new.key"),
        (rotate, "data/unlock-key.unfinished"),
        (rotate, "data/log/../audit.log.1"),
        (rotate, "link/node.keys.tmp"),
        ("recovery new --to", "data/recovery.key"),
        (
            "recovery split --recovery-key-file recovery --threshold 2 --shares 2 --to",
            "data/shares",
        ),
        (&format!("{ROTATE} --new-unlock-key-file"), "swarm/new.key"),
        (&format!("{ROTATE} --new-unlock-key-file"), "swarm/raft/wal-v3-encrypted/new.key"),
        (&format!("{ROTATE} --new-unlock-key-file"), "swarm/certificates/swarm-node.key.tmp"),
    ] {
        assert_eq!(place.code(&format!("{line} {file}")), 1, "{file}");
        assert!(!place.path(file).exists(), "{file}");
    }
    #[cfg(target_os = "linux")]
    assert_eq!(place.code(&format!("{rotate} - >>data/audit.log")), 1);
    place.ok("audit verify --unlock-key-file key");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a test's own files")]
fn a_key_that_is_inside_the_directory_already_still_opens_it() {
    let place = Place::locked();
    fs::rename(place.path("key"), place.path("data/keys/new.key")).unwrap();
    assert_eq!(
        place.json("status --json --unlock-key-file data/keys/new.key")["keys"]["protection"],
        "Locked"
    );
}

#[test]
#[cfg(target_os = "linux")]
fn a_socket_that_is_not_read_gets_the_warning_too() {
    let (place, (_reader, writer)) = (Place::open(), UnixStream::pair().unwrap());
    let usual = place.messages("init --autolock --data-dir usual");
    let late =
        place.command("init --autolock --data-dir late").stdout(OwnedFd::from(writer)).output();
    assert_eq!(text(&late.unwrap().stderr).lines().count(), usual + 1);
}

#[test]
fn a_file_that_a_shell_makes_for_a_key_is_closed_to_others() {
    use std::os::unix::fs::PermissionsExt;

    let place = Place::open();
    for (line, file) in [
        ("init --data-dir new --autolock >a", "a"),
        ("recovery new --to - >>b", "b"),
        ("lock --to-command 'cat >c'", "c"),
    ] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("umask 022; \"$0\" {line}"), env!("CARGO_BIN_EXE_nodeseal")]);
        shell.current_dir(&place.0).env_clear().env("NODESEAL_DATA_DIR", "data");
        assert_eq!(code(&shell.output().unwrap()), 0, "{line}");
        assert_eq!(
            fs::metadata(place.path(file)).unwrap().permissions().mode() & 0o777,
            0o600,
            "{line}"
        );
    }
}
