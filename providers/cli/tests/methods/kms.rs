//! A KMS plugin as an unlock method.

use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixStream;

use super::*;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../kms/tests/kms/plugin.py");

/// Starts a plugin in the directory `name`, and returns the command that adds it under that name.
pub(super) fn plugin(place: &Place, name: &str) -> (Server, String) {
    fs::create_dir(place.path(name)).unwrap();
    place.write(&format!("{name}/keys"), &"11".repeat(16));
    let mut python = Command::new(nodeseal_provider_testing::python(env!("CARGO_TARGET_TMPDIR")));
    python.args(["-B", SCRIPT]).arg(place.path(name));
    let server =
        Server::start(&mut python, || UnixStream::connect(place.path(name).join("socket")).is_ok());
    let add = format!("unlock-method add kms --name {name} --socket {name}/socket --key-id test/");
    (server.unwrap(), add)
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_service_must_decrypt_before_it_is_added_and_its_rotation_is_followed() {
    let place = Place::new();
    let (_plugin, add) = plugin(&place, "a");
    place.write("a/fault", "Decrypt PERMISSION_DENIED no");
    assert_eq!(place.code(&format!("{add} {KEY}")), 1);
    assert_eq!(place.ok("unlock-method ls -q"), "");
    fs::remove_file(place.path("a/fault")).unwrap();
    place.ok(&format!("{add} {KEY}"));

    let (old, new) = ("11".repeat(16), "22".repeat(16));
    let tested = || {
        let tested = place.nodeseal("unlock-method test").output().unwrap();
        assert_eq!(tested.status.success(), tested.stdout == b"a\n");
        tested.status.code().unwrap()
    };
    assert_eq!(tested(), 0);
    place.write("a/keys", &format!("{old}\n{new}\n"));
    // A change with the unlock key does not ask the service.
    place.ok(&format!("node add w0 {KEY}"));
    assert_eq!(tested(), 3);
    place.ok("payload-key rotate");
    assert_eq!(tested(), 0);
    place.write("a/keys", &format!("-\n{new}\n"));
    place.ok("node ls");

    // As with an alias of AWS, a new slot would be stale too.
    place.write("a/fault", "Status key_id alias/nodes");
    assert_eq!(tested(), 0);
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_service_that_hangs_is_reported_and_holds_up_nobody_else() {
    let place = Place::new();
    let [(_a, add_a), (_b, add_b)] = ["a", "b"].map(|name| plugin(&place, name));
    place.ok(&format!("{add_a} --timeout 600 {KEY}"));
    place.ok(&add_b);
    place.write("a/fault", "Decrypt hang -");
    let mut waiting = Server(place.nodeseal("node ls").stderr(Stdio::piped()).spawn().unwrap());
    let mut said = BufReader::new(waiting.0.stderr.take().unwrap());
    assert_ne!(said.read_line(&mut String::new()).unwrap(), 0);
    place.ok(&format!("node add w1 --wait 0 {KEY}"));
    assert!(waiting.0.try_wait().unwrap().is_none());

    // The next method takes over.
    place.write("a/fault", "Decrypt PERMISSION_DENIED no");
    place.ok("node ls");
    let tested = place.nodeseal("unlock-method test").output().unwrap();
    assert_eq!((tested.status.code(), &*tested.stdout), (Some(3), &b"b\n"[..]));
    place.ok("unlock-method rm a");
    assert_eq!(place.ok("unlock-method ls -q"), "b");
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn the_next_method_opens_after_a_timeout_and_from_any_directory() {
    let place = Place::new();
    let [(_a, add_a), (_b, add_b)] = ["a", "b"].map(|name| plugin(&place, name));
    place.ok(&format!("{add_a} --timeout 3 {KEY}"));
    place.ok(&add_b.replace("--socket ", "--socket unix://"));
    place.write("a/fault", "Decrypt hang -");
    assert!(place.nodeseal("node add w1").current_dir("/").status().unwrap().success());
}
