//! A TPM as an unlock method.

use std::io::Read;
use std::net::{TcpListener, TcpStream};

use super::*;

/// Starts a TPM, and adds it with PCR 11. Returns its port.
fn with_tpm(place: &Place) -> (Server, u16) {
    let start = |_| {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let line = format!(
            "socket --tpm2 --flags not-need-init,startup-clear --tpmstate dir=. --pid file=pid \
             --server type=tcp,port={port} --ctrl type=tcp,port={}",
            port.checked_add(1)?
        );
        let server =
            Server::start(&mut place.command("swtpm", &line), || place.path("pid").exists());
        Some((server?, port))
    };
    // Another program may have one of the ports.
    let (server, port) = (0..20).find_map(start).unwrap();
    assert_eq!(place.code(&add(port)), 1, "nothing is measured yet");
    boot_other_software(port);
    place.ok(&add(port));
    (server, port)
}

fn add(port: u16) -> String {
    format!("unlock-method add tpm --pcrs 11 --tcti swtpm:host=127.0.0.1,port={port} {KEY}")
}

/// Sends `TPM2_PCR_Extend` for PCR 11, with an empty password.
fn boot_other_software(port: u16) {
    let head =
        b"\x80\x02\0\0\0\x41\0\0\x01\x82\0\0\0\x0b\0\0\0\x09\x40\0\0\x09\0\0\0\0\0\0\0\0\x01\0\x0b";
    let (mut tpm, mut answer) = (TcpStream::connect(("127.0.0.1", port)).unwrap(), [0; 19]);
    tpm.write_all(&[&head[..], &[1; 32]].concat()).unwrap();
    tpm.read_exact(&mut answer).unwrap();
    assert_eq!(answer[6..10], [0; 4]);
}

#[test]
#[ignore = "needs swtpm"]
fn a_tpm_opens_the_store_for_every_kind_of_command() {
    let place = Place::new();
    let _tpm = with_tpm(&place);
    place.write("payload", "hunter2");
    for line in [
        "secret create password payload",
        "store verify --dir data/log --keys data/keys --name cluster",
        "backup saved",
        "unlock-key rotate --to new",
        "unlock-key confirm --new-key-file new",
    ] {
        place.ok(line);
    }
    assert!(
        place.ok("status").lines().any(|line| line.starts_with("method") && line.contains("tpm"))
    );
    assert_eq!(place.ok("unlock-method test"), "tpm");
    // A file that is named decides alone.
    assert_eq!(place.code(&format!("secret ls {KEY}")), 3);
    for line in ["remove-lock", "recovery drop", "unlock-method rm tpm", "restore saved --verify"] {
        assert_eq!(place.code(line), 3, "{line}");
    }
    place.ok(&format!("restore saved --data-dir restored --to restored.key {KEY}"));
    assert_eq!(place.ok("unlock-method ls -q --data-dir restored"), "");
}

#[test]
#[ignore = "needs swtpm"]
fn neither_other_settings_nor_other_software_inherit_the_slot() {
    let place = Place::new();
    let (_tpm, port) = with_tpm(&place);
    let settings = place.read("methods/tpm.method");
    place.write("methods/tpm.method", &settings.replace("[11]", "[23]"));
    assert_eq!(place.code("node add w1"), 3);
    place.write("methods/tpm.method", &settings);
    place.ok("node add w1");

    boot_other_software(port);
    place.ok(&format!("node add w2 {KEY}"));
    assert_eq!(place.code("node ls"), 3);
    place.ok(&format!("unlock-method rm tpm {KEY}"));
    // As an interrupted `add` or `rm` leaves them.
    place.write("methods/tpm.method", "stale");
    assert_eq!(place.ok("unlock-method ls -q"), "");
    place.ok(&add(port));
    place.ok("node ls");
}
