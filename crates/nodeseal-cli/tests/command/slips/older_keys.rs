//! A key file that was replaced with an older copy.

use std::fs;

use super::Place;

/// Returns a store with the secret `late`, and its key file from before that.
fn put_back() -> Place {
    let place = Place::open();
    let older = place.read("data/keys/node.keys");
    place.write("payload", b"payload");
    place.ok("secret create late payload");
    place.write("data/keys/node.keys", &older);
    place
}

#[test]
fn the_newer_spare_outlasts_refused_commands_and_is_restored_on_request() {
    let place = put_back();
    let spare = place.read("data/keys/node.keys.spare");
    for line in ["secret ls", "secret create other payload", "audit restart"] {
        assert_eq!(place.code(line), 4, "{line}");
    }
    assert_eq!(
        place.code("store repair --accept --dir data/log --keys data/keys --name cluster"),
        4
    );
    assert_eq!(place.code("keys restore --dir data/keys"), 1);
    assert!(place.read("data/keys/node.keys.spare") == spare);
    fs::remove_file(place.path("data/keys/node.keys")).unwrap();
    assert_eq!(place.code("keys restore --dir data"), 2);
    place.ok("keys restore --dir data/keys");
    assert_eq!(place.ok("secret ls --format {{.Name}}"), "late");
}

#[test]
fn without_a_spare_it_is_accepted_for_a_salvage_only() {
    let place = put_back();
    fs::remove_file(place.path("data/keys/node.keys.spare")).unwrap();
    assert_eq!(place.code("backup --salvage saved"), 4);
    assert_eq!(place.code("backup --accept-older-key-file saved"), 2);
    assert!(!place.path("saved").exists());
    assert_eq!(place.code("backup --salvage --accept-older-key-file saved"), 4);
    assert_eq!(place.code("secret create other payload"), 4);
    place.ok("restore saved --data-dir new");
    assert_eq!(place.ok("secret ls --format {{.Name}} --data-dir new"), "late");
}
