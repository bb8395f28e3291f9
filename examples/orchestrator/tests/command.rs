//! Mistakes that newcomers made on the command line.
#![cfg(target_os = "linux")]

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use nodeseal_example_orchestrator::local::{Daemon, free_address};

const PROGRAM: &str = env!("CARGO_BIN_EXE_orchestrator");

/// Returns standard output and standard error.
fn ctl(dir: &Path, words: &str) -> (String, String) {
    let mut command = Command::new(PROGRAM);
    let output = command.args(["ctl", "--dir"]).arg(dir).args(words.split(' ')).output().unwrap();
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).into()
}

#[tokio::test]
async fn a_manager_holds_its_port_before_it_joins() {
    let (base, address) = (tempfile::tempdir().unwrap(), free_address().unwrap());
    let [mut first, mut second] =
        ["m1", "m2"].map(|name| Daemon::manager(&[PROGRAM], base.path(), name, &address));
    first.start().await.unwrap();
    let said = second.start().await.unwrap_err().to_string();
    assert!(said.contains(&format!("cannot listen on {address}")), "{said}");
}

#[tokio::test]
async fn a_refused_command_prints_no_unlock_key() {
    let (base, address) = (tempfile::tempdir().unwrap(), free_address().unwrap());
    let mut manager = Daemon::manager(&[PROGRAM], base.path(), "m1", &address);
    let dir = manager.dir.clone();
    let refused = |words: &str, why: &str| {
        let (printed, said) = ctl(&dir, words);
        assert!(printed.is_empty() && said.contains(why), "{words}: {said}");
    };
    let init = "swarm init --cluster prod --node m1 --autolock";
    refused(init, "no manager answers");
    manager.start().await.unwrap();
    refused("swarm init --cluster prod --node M_1 --autolock", "a node's name");
    refused("swarm unlock-key rotate", "`swarm init`");
    assert!(ctl(&dir, init).0.starts_with("SWMKEY-1-"));
    refused(init, "already in a cluster");
    refused("swarm update --autolock on", "already locked");
    assert_eq!(ctl(&dir, "swarm update --autolock off"), Default::default());
    refused("swarm unlock-key rotate", "not locked");
}

#[test]
fn a_port_in_use_is_named_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let free = "127.0.0.1:0";
    for [listen, metrics] in [[address.as_str(), free], [free, address.as_str()]] {
        let mut manager = Command::new(PROGRAM);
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
            let mut ctl = Command::new(PROGRAM);
            ctl.args(["ctl", "--dir"]).arg(dir.path()).args(["secret", verb, "name", input]);
            assert_eq!(ctl.output().unwrap().status.code(), Some(code), "{verb} {input}");
        }
    }
}
