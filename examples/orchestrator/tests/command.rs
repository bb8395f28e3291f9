//! Mistakes that newcomers made on the command line.
#![cfg(target_os = "linux")]

use std::net::TcpListener;
use std::process::Command;

#[test]
fn a_port_in_use_is_named_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let free = "127.0.0.1:0";
    for [listen, metrics] in [[address.as_str(), free], [free, address.as_str()]] {
        let mut manager = Command::new(env!("CARGO_BIN_EXE_orchestrator"));
        manager.args(["manager", "--listen", listen, "--metrics", metrics, "--dir"]);
        let output = manager.arg(dir.path()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(&format!("cannot listen on {address}")), "{said}");
    }
}

#[test]
fn a_dash_stands_for_standard_input() {
    let dir = tempfile::tempdir().unwrap();
    for verb in ["create", "rotate"] {
        // No manager runs, so an accepted command fails with 1. A usage error is 2.
        for (input, code) in [("-", 1), ("file", 2)] {
            let mut ctl = Command::new(env!("CARGO_BIN_EXE_orchestrator"));
            ctl.args(["ctl", "--dir"]).arg(dir.path()).args(["secret", verb, "name", input]);
            assert_eq!(ctl.output().unwrap().status.code(), Some(code), "{verb} {input}");
        }
    }
}
