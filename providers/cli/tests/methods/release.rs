//! Opens what release 5043cca3 stored. `tests/data/5043cca3/README.md` describes the fixture.

use super::*;

fn unpack() -> Place {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/5043cca3/machine.tar.xz");
    let place = Place(tempfile::tempdir().unwrap());
    assert!(place.command("tar", "--no-same-owner -xpJf").arg(archive).status().unwrap().success());
    place
}

#[test]
fn the_settings_of_every_kind_of_device_are_read() {
    let listed = unpack().ok("unlock-method ls --format {{.Name}}/{{.Kind}}/{{.Settings}}");
    let given = [
        ["service/kms/", "test/", "/proc/self/cwd/plugin/socket"],
        ["token/pkcs11/", "wrapping", "libsofthsm2.so"],
        ["chip/tpm/", "11", "swtpm:host=127.0.0.1"],
    ];
    for parts in given {
        assert!(listed.lines().any(|line| parts.iter().all(|it| line.contains(it))), "{listed}");
    }
}

#[test]
#[ignore = "needs python3 with venv, and PyPI"]
fn a_service_opens_its_slot() {
    let place = unpack();
    let _plugin = kms::plugin(&place, "plugin");
    assert_eq!(place.ok("unlock-method test service"), "service");
    // Another program may have the port in these settings.
    fs::remove_file(place.path("methods/chip.method")).unwrap();
    assert_eq!(place.ok("node ls -q"), "m1\nw1");
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_token_that_refused_the_pin_opens_its_slot_once_the_operator_asks() {
    let place = unpack();
    let tokens = place.path("tokens");
    place.write("softhsm.conf", &format!("directories.tokendir = {}\n", tokens.display()));
    assert_eq!(place.code("unlock-method test token"), 3);
    assert_eq!(place.ok("unlock-method test token --retry-pin"), "token");
}
