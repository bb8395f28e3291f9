//! A key counts as saved only when the whole receiving command has succeeded, and its files are durable.

use nodeseal::time::Time;

use super::*;

const LEAK: &str = "unlock-key rotate --leaked --unlock-key-file key";

#[test]
fn a_failure_before_the_receivers_last_step_changes_no_key() {
    let place = Place::locked();
    let _manager = place.manager();
    let swarm = "--state-dir swarm --unlock-key-file swarm.key";
    for receiver in ["tee missing/key | cksum", "cat | false | cat", "cat >lost; false; true"] {
        assert_eq!(place.code(&format!("{LEAK} --to-command '{receiver}'")), 1, "{receiver}");
        let line = format!("swarm rotate-unlock-key {swarm} --new-unlock-key-command '{receiver}'");
        assert_eq!(place.code(&line), 1, "{receiver}");
    }
    place.ok("secret ls --unlock-key-file key");
    place.ok(&format!("swarm secrets {swarm}"));
}

#[test]
fn a_shell_without_pipefail_still_stops_at_a_failure_and_gets_a_warning() {
    let place = Place::open();
    let without_bash = |receiver| {
        place.under("env PATH=/nowhere", &format!("recovery new --to-command '{receiver}'"))
    };
    assert_eq!(code(&without_bash("read key; false; true")), 1);
    let probe = Command::new("/bin/sh").args(["-c", "set -o pipefail"]).output().unwrap();
    let saved = without_bash("read key");
    assert_eq!((code(&saved), saved.stderr.is_empty()), (0, probe.status.success()));
}

#[test]
fn the_receivers_output_stays_out_of_json_alone() {
    let place = Place::locked();
    let plan = format!("plan leak --what unlock-key --at {} --do --json", Time::now());
    let plan =
        place.json(&format!("{plan} --unlock-key-file key --to-command 'cat >new; echo saved'"));
    assert!(plan["commands"].is_array());
    place.ok("unlock-key rotate --unlock-key-file new --to-command cat >third");
    place.ok("secret ls --unlock-key-file third");
}

#[test]
#[ignore = "needs strace"]
fn the_old_key_opens_the_store_until_the_file_systems_are_synced() {
    nodeseal_testkit::needs::program("strace");
    for to in ["--to-command 'cat >new'", "--to - >new"] {
        let place = Place::locked();
        let killed = place.faulty("sync", "signal=KILL", &format!("{LEAK} {to}"));
        assert!(!killed.status.success() && !place.read("new").is_empty(), "{to}");
        place.ok("node add w1 --unlock-key-file key");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_reader_that_keeps_its_socket_open_gets_no_warning() {
    use std::io::Read;

    let place = Place::open();
    let (mut reader, writer) = std::os::unix::net::UnixStream::pair().unwrap();
    let mut command = place.command("recovery new --to -");
    let child = command.stdout(std::os::fd::OwnedFd::from(writer)).stderr(Stdio::piped()).spawn();
    assert!(reader.read(&mut [0; 200]).unwrap() > 0);
    let output = child.unwrap().wait_with_output().unwrap();
    assert_eq!((code(&output), &*text(&output.stderr)), (0, ""));
}
