//! Real processes on loopback, operated with nothing but their subcommands.
#![cfg(test)]

mod scripts;
#[cfg(target_os = "linux")]
mod socket;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

struct Machine {
    dir: tempfile::TempDir,
    /// A loopback address that no other test has.
    host: String,
    running: BTreeMap<u16, Child>,
}

#[track_caller]
fn until(mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < Duration::from_secs(120));
        std::thread::sleep(Duration::from_millis(50));
    }
}

impl Machine {
    /// Founds a cluster of one node, with the unlock key `first`.
    fn new(number: u8) -> Self {
        let [low, high, ..] = std::process::id().to_le_bytes();
        let host = format!("127.{}.{high}.{}", 200 + number, low | 1);
        let mut machine =
            Self { dir: tempfile::tempdir().unwrap(), host, running: BTreeMap::new() };
        machine.done("new-key first");
        machine.done(&format!("--dir n1 found 1 {} first", machine.address(1)));
        machine.start(1, "first");
        machine
    }

    fn address(&self, id: u16) -> String {
        format!("{}:{}", self.host, 7000 + id)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_http-cluster"));
        command.args(line.split(' ')).current_dir(&self.dir);
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns `false` if the node exits instead.
    fn try_start(&mut self, id: u16, key: &str) -> bool {
        let mut command = self.command(&format!("--dir n{id} run {id} {}", self.address(id)));
        let mut child =
            command.stdin(File::open(self.dir.path().join(key)).unwrap()).spawn().unwrap();
        let socket = self.dir.path().join(format!("n{id}/operator.sock"));
        until(|| child.try_wait().unwrap().is_some() || UnixStream::connect(&socket).is_ok());
        let runs = child.try_wait().unwrap().is_none();
        self.running.insert(id, child);
        runs
    }

    fn start(&mut self, id: u16, key: &str) {
        assert!(self.try_start(id, key));
    }

    fn kill(&mut self, id: u16) {
        let mut child = self.running.remove(&id).unwrap();
        child.kill().and_then(|()| child.wait()).unwrap();
    }

    fn signal(&self, id: u16, name: &str) {
        let line = format!("kill -{name} {}", self.running[&id].id());
        assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
    }

    fn join(&mut self, id: u16, by: u16, key: &str) {
        let mut invite = self
            .command(&format!("--dir n{by} invite {id}"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let joined = self
            .command(&format!("--dir n{id} join"))
            .stdin(invite.stdout.take().unwrap())
            .status();
        assert!(invite.wait().unwrap().success() && joined.unwrap().success());
        self.start(id, key);
        self.done(&format!("--dir n{by} add {id} {}", self.address(id)));
    }

    /// Returns the status code and the body.
    fn http(&self, id: u16, request: &str, body: &str) -> (u16, String) {
        let (mut tcp, mut reply) = (TcpStream::connect(self.address(id)).unwrap(), String::new());
        write!(tcp, "{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        tcp.read_to_string(&mut reply).unwrap();
        (reply[9..12].parse().unwrap(), reply.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    fn status(&self, id: u16) -> Value {
        serde_json::from_str(&self.done(&format!("--dir n{id} status --json"))).unwrap()
    }

    /// Gives the orders that the reports name until all nodes are ok, and returns them. `NEW_KEY` is `key`.
    fn follow_reports(&self, id: u16, key: &str) -> Vec<String> {
        let mut given = Vec::new();
        until(|| {
            let report = self.status(id);
            let nodes = Vec::from_iter(
                report["nodes"].as_array().unwrap().iter().map(|it| &it["status"]["Ok"]),
            );
            if let Some(order) = nodes.iter().find_map(|it| it["actions"][0]["order"].as_str()) {
                let line =
                    order.replace("NEW_KEY", key).replace("CARD KEY", &format!("card2 {key}"));
                // A node may still be following the last order.
                if self.run(&format!("--dir n{id} {line}")).status.success() {
                    given.push(order.split(' ').next().unwrap().to_owned());
                }
                return false;
            }
            nodes.iter().all(|it| {
                ["actions", "problems"].iter().all(|list| it[list] == Value::Array(vec![]))
            })
        });
        given.dedup();
        given
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.running.values_mut().for_each(|child| drop(child.kill().and_then(|()| child.wait())));
    }
}

#[test]
fn operated_nodes_go_through_a_rotation_a_leak_with_one_down_and_a_restore() {
    let (mut machine, large) = (Machine::new(0), "x".repeat(1_040_000));
    for line in ["new-key second", "new-key third", "new-key fourth", "new-key fifth"] {
        machine.done(line);
    }
    for name in ["a", "b", "c"] {
        assert_eq!(machine.http(1, &format!("PUT /values/{name}"), &large).0, 200);
    }
    // This purges the log, so the others need a snapshot, which exceeds what axum takes at once.
    machine.done("--dir n1 rotate second");
    assert_eq!(machine.follow_reports(1, "second"), ["confirm"]);
    machine.join(2, 1, "second");
    machine.join(3, 2, "second");
    assert_eq!(machine.http(3, "PUT /values/d", &large).0, 200);
    machine.follow_reports(3, "second");
    for line in [
        "new-recovery recovery card",
        "new-recovery recovery2 card2",
        "--dir n2 enroll-recovery card second",
    ] {
        machine.done(line);
    }
    machine.follow_reports(3, "second");

    machine.kill(1);
    let report: Value = serde_json::from_str(&machine.done("--dir n2 leak third --json")).unwrap();
    assert!(report["nodes"][0]["status"]["Err"].is_string(), "{report}");
    machine.start(1, "second");
    assert_eq!(machine.follow_reports(3, "fourth"), ["rotate", "confirm", "enroll-recovery"]);
    assert_eq!(machine.http(1, "PUT /values/e", "last").0, 200);
    machine.done("--dir n2 backup saved");
    (1..=3).for_each(|id| machine.kill(id));
    for key in ["second", "third", "recovery"] {
        assert!(!machine.try_start(1, key), "{key}");
        assert!(
            !machine
                .run(&format!("--dir n4 restore 4 {} saved {key} fifth", machine.address(4)))
                .status
                .success()
        );
    }

    machine.done(&format!("--dir n4 restore 4 {} saved recovery2 fifth", machine.address(4)));
    machine.start(4, "fifth");
    machine.join(5, 4, "fifth");
    for (name, value) in [("a", &*large), ("d", &large), ("e", "last")] {
        assert!(
            machine.http(5, &format!("GET /values/{name}"), "") == (200, value.to_owned()),
            "{name}"
        );
    }
    assert_eq!(
        ["/ready", "/live"].map(|path| machine.http(5, &format!("GET {path}"), "").0),
        [200; 2]
    );
}

#[test]
fn operated_nodes_freeze_and_stop_and_the_lone_survivor_is_restored() {
    let mut machine = Machine::new(1);
    machine.join(2, 1, "first");
    assert_eq!(machine.http(2, "PUT /values/a", "kept").0, 200);
    machine.signal(1, "STOP");
    assert!(!machine.run("--dir n1 status").status.success());
    for signal in ["CONT", "TERM"] {
        machine.signal(1, signal);
    }
    assert!(machine.running.remove(&1).unwrap().wait().unwrap().success());
    let report = machine.status(2);
    assert!(
        report["has_majority"] == false && report["nodes"][1]["status"]["Ok"]["name"] == "node-2",
        "{report}"
    );
    for line in ["--dir n2 backup-alone rescue", "new-key second"] {
        machine.done(line);
    }
    machine.kill(2);
    machine.done(&format!("--dir n3 restore 3 {} rescue first second", machine.address(3)));
    machine.start(3, "second");
    assert_eq!(machine.http(3, "GET /values/a", ""), (200, "kept".to_owned()));
}

#[test]
fn operated_slips_change_no_key_and_show_none() {
    let machine = Machine::new(2);
    let (key, root) = (machine.read("first"), machine.dir.path());
    let key = key.trim();
    fs::create_dir(root.join("n9")).unwrap();
    machine.done("new-key n9/key");
    for line in [
        "new-key first",
        "new-key n1/raft/key",
        "new-recovery recovery first",
        "--dir n9 found 9 127.0.0.1:1 n9/key",
        "--dir n1 found 1 127.0.0.1:1 first",
        "--dir n8 join",
        "--dir n8 status",
        "--dir n1 leak first",
        "--dir n1 leak first --json",
        "--dir n1 invite 1 --json",
        "--dir n1 rotate /dev/zero",
        "--dir n1 rotate n1/audit.log",
        "--dir n1 run 1 0.0.0.0:1",
        &format!("new-key {key}"),
        &format!("--dir n1 rotate {key}"),
        &format!("--dir n1 rotate {}", &key[9..]),
        &format!("--dir n1 rotate first {key}"),
        &format!("--dir n1 remove {key}"),
        &format!("--dir n1 backup {key}"),
        &format!("--dir n8 found 8 {key} first"),
        &format!("--dir n8 found 8 127.0.0.1:1 {key}"),
        &format!("--dir n8 restore 8 127.0.0.1:1 {key} first first"),
    ] {
        let output = machine.run(line);
        let said = String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap();
        assert!(matches!(output.status.code(), Some(1 | 2)) && !said.is_empty(), "{line}");
        assert!(
            !said.contains(&key[9..30])
                && output.stdout.is_empty() != line.ends_with("first --json"),
            "{line}"
        );
    }
    assert_eq!(machine.read("first").trim(), key);
    assert!(["recovery", "n8", "n1/raft/key", "n9/keys"].iter().all(|it| !root.join(it).exists()));
    let mode = |path| fs::metadata(root.join(path)).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode("first"), 0o600);

    let terminal = File::options().read(true).write(true).open("/dev/ptmx").unwrap();
    assert!(!machine.command("--dir n1 invite 2").stdout(terminal).status().unwrap().success());
    assert!(machine.follow_reports(1, "first").is_empty());
}
