//! An operator who takes `unlock` for Docker's keeps the lock.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use super::*;

/// Runs a command at a terminal, types one line after each of its first messages, and returns its exit code.
pub(super) fn typed<const N: usize>(place: &Place, line: &str, answers: [&[u8]; N]) -> i32 {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
    let stdin = File::options().read(true).write(true).open(name).unwrap();
    let mut child = place.command(line).stdin(stdin).stderr(Stdio::piped()).spawn().unwrap();
    let (mut terminal, mut said) =
        (File::from(terminal), BufReader::new(child.stderr.take().unwrap()));
    for answer in answers {
        said.read_line(&mut String::new()).unwrap();
        terminal.write_all(answer).unwrap();
    }
    child.wait().unwrap().code().unwrap()
}

#[test]
fn a_typed_key_removes_the_lock_only_after_a_yes() {
    let place = Place::locked();
    let key = place.read("key");
    for (line, answer) in [
        ("remove-lock", "\n"),
        ("remove-lock --unlock-key-file -", "no\n"),
        ("remove-lock", "\u{4}"),
        ("remove-lock --unlock-key-file /dev/stdin", "no\n"),
    ] {
        assert_eq!(typed(&place, line, [&key, answer.as_bytes()]), 1, "{line}");
        assert_eq!(place.code("secret ls"), 3, "{line}");
    }
    assert_eq!(typed(&place, "remove-lock", [&key, b"yes\n"]), 0);
    place.ok("secret ls");
}

#[test]
fn a_script_is_not_asked() {
    for line in ["remove-lock --unlock-key-file key", "remove-lock --unlock-key-file - <key"] {
        let place = Place::locked();
        place.ok(line);
        place.ok("secret ls");
    }
}

#[test]
fn unlock_is_a_usage_error_and_changes_nothing() {
    let place = Place::locked();
    let before = nodeseal_testkit::tmpfs::files(&place.path("data"));
    for line in ["unlock --unlock-key-file key", "unlock --unlock-key-file - <key", "unlock"] {
        assert_eq!(place.code(line), 2, "{line}");
        assert!(nodeseal_testkit::tmpfs::files(&place.path("data")) == before, "{line}");
    }
    assert_eq!(place.code("secret ls"), 3);
}
