//! A token as an unlock method.

use std::os::unix::fs::{PermissionsExt, symlink};

use super::*;

const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";

fn with_token() -> Place {
    let place = Place::new();
    fs::create_dir(place.path("tokens")).unwrap();
    place.write(
        "softhsm.conf",
        &format!("directories.tokendir = {}\n", place.path("tokens").display()),
    );
    let init = "--init-token --free --so-pin 12345678 --pin 86427531 --label t";
    assert!(place.command("softhsm2-util", init).output().unwrap().status.success());
    place.write("pin", "86427531\n");
    place
}

fn add(module: &str) -> String {
    format!("unlock-method add pkcs11 --module {module} --token t --pin-file pin {KEY}")
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_refused_pin_is_not_tried_again_until_the_operator_asks() {
    let place = with_token();
    // The token has no key yet.
    assert_eq!(place.code(&add(MODULE)), 1);
    assert!(!place.path("methods/pkcs11.method").exists());
    place.ok(&format!("{} --generate-key", add(MODULE)));
    assert!(!place.read("methods/pkcs11.method").contains("86427531"));
    assert!(place.nodeseal("node add w1").current_dir("/").status().unwrap().success());

    place.write("pin", "11111111");
    assert_eq!(place.code("node ls"), 3);
    // These would succeed if they tried it.
    place.write("pin", "86427531");
    assert_eq!((place.code("node ls"), place.code("unlock-method test")), (3, 3));
    assert_ne!(place.ok("unlock-method ls --format {{.Problem}}"), "");
    assert_eq!(place.ok("unlock-method test --retry-pin"), "pkcs11");
    place.ok("node ls");
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_module_that_others_could_replace_is_not_loaded() {
    let place = with_token();
    let chmod =
        |mode| fs::set_permissions(place.path("lib"), fs::Permissions::from_mode(mode)).unwrap();
    fs::set_permissions(&place.0, fs::Permissions::from_mode(0o700)).unwrap();
    fs::create_dir(place.path("lib")).unwrap();
    symlink(MODULE, place.path("lib/hsm.so")).unwrap();
    let add = format!("{} --generate-key", add("lib/hsm.so"));
    chmod(0o777);
    assert_eq!(place.code(&add), 1);
    chmod(0o755);
    place.ok(&add);
    place.ok("node ls");
    chmod(0o775);
    assert_eq!(place.code("node ls"), 3);
}

#[test]
#[ignore = "needs SoftHSM"]
fn the_data_directory_chooses_no_module() {
    let place = with_token();
    let add = format!("{} --generate-key", add(MODULE));
    let with = |dir: &str, line: &str| {
        place.nodeseal(line).env("NODESEAL_METHODS_DIR", dir).output().unwrap().status.code()
    };
    assert_eq!((with("", &add), with("data/keys", &add)), (Some(1), Some(1)));
    place.ok(&add);
    // These settings would open the store if they were read.
    fs::copy(place.path("methods/pkcs11.method"), place.path("data/keys/pkcs11.method")).unwrap();
    assert_eq!(with("", "node ls"), Some(3));
    fs::remove_file(place.path("methods/pkcs11.method")).unwrap();
    assert_eq!(place.code("node ls"), 3);
}

#[test]
#[ignore = "needs SoftHSM"]
fn a_repeated_add_does_not_try_a_refused_pin() {
    let place = with_token();
    let add = format!("{} --generate-key", add(MODULE));
    place.write("pin", "11111111");
    assert_eq!(place.code(&add), 1);
    // These would succeed if they tried it.
    place.write("pin", "86427531");
    assert_eq!((place.code(&add), place.code(&add)), (1, 1));
    place.ok(&format!("{add} --retry-pin"));
}

#[test]
#[ignore = "needs SoftHSM"]
fn generating_a_key_times_out_and_needs_a_free_slot() {
    let place = with_token();
    let generate = format!("{} --generate-key", add(MODULE));
    // The provider waits for this lock.
    let held = File::create(place.path("methods/pkcs11.refused")).unwrap();
    held.lock().unwrap();
    assert_eq!(place.code(&format!("{generate} --timeout 1")), 1);
    drop(held);

    for name in ["a", "b", "c", "d"] {
        place.ok(&format!("{generate} --name {name}"));
    }
    let token = fs::read_dir(place.path("tokens")).unwrap().next().unwrap().unwrap().path();
    let files = || fs::read_dir(&token).unwrap().count();
    let before = files();
    assert_eq!((place.code(&generate), files()), (1, before));
}
