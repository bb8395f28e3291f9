//! The subcommands of a program that has attachments, or a type of its own for a node. Each test runs itself as that program.
#![expect(unused_must_use, reason = "`done` has checked its report")]
#![expect(clippy::disallowed_methods, reason = "a test's own files")]

use std::fs::{self, File};
use std::path::Path;
use std::process::{self, ExitCode};

use clap::Parser;
use nodeseal::secret::SecretBytes;
use nodeseal_openraft10::order::Report;
use nodeseal_openraft10::{OrderSocket, Reply, Subcommands};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::super::{identity, rows::Command};
use super::*;

const LINE: &str = "NODESEAL_TEST_LINE";

#[derive(Parser)]
struct Arguments {
    dir: String,
    #[command(subcommand)]
    subcommand: Subcommands,
}

/// Returns the arguments if this process is the program.
fn as_program() -> Option<Arguments> {
    let line = std::env::var(LINE).ok()?;
    Some(Arguments::parse_from(["program"].into_iter().chain(line.split(' '))))
}

fn exit(code: ExitCode) -> ! {
    process::exit((code != ExitCode::SUCCESS).into())
}

/// Runs the program in `root`, with the file `input`. Its output follows the words of the test harness.
fn run(root: &Path, line: &str) -> String {
    let mut program = process::Command::new(std::env::current_exe().unwrap());
    program.args(["--exact", std::thread::current().name().unwrap(), "--quiet"]).env(LINE, line);
    let input = File::open(root.join("input")).map_or(process::Stdio::null(), Into::into);
    String::from_utf8(program.current_dir(root).stdin(input).output().unwrap().stdout).unwrap()
}

fn report(root: &Path, line: &str) -> Report {
    let output = run(root, &format!("{line} --json"));
    Report::from_json(&output.as_bytes()[output.find('{').expect(line)..]).unwrap()
}

fn describe(path: &Path, id: u64) -> NodeDir {
    let me = identity(id);
    let check = |bytes: &[u8]| match bytes.starts_with(b"PEM") {
        true => Ok(()),
        false => Err("it is not in PEM".to_owned()),
    };
    let dir = NodeDir::new(path, me, drop).declare_attachment("tls", check);
    dir.declare_attachment("audit-key", |_| Ok(()))
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(any(target_os = "linux", target_vendor = "apple")),
    ignore = "needs Linux, for the user of a socket's client"
)]
async fn each_new_node_gets_the_declared_attachments_and_an_order_replaces_one_after_a_leak() {
    if let Some(Arguments { dir, subcommand }) = as_program() {
        let described = |id: &str| Ok(describe(dir.as_ref(), id.parse().unwrap()));
        let send = async |order: &[u8]| OrderSocket::send(&dir, order).await;
        exit(subcommand.run::<Types, _>(described, |_| Ok(Rows::default()), send).await);
    }
    let (root, mut cluster) =
        (tempfile::tempdir().unwrap(), Cluster::empty(3, UnlockKey::generate().unwrap()));
    let root = root.path();
    cluster
        .nodes
        .iter_mut()
        .for_each(|(id, node)| node.dir = describe(&root.join(format!("n{id}")), *id));
    for (name, bytes) in
        [("key", &**cluster.key.to_text()), ("old", "PEM 1"), ("new", "PEM 2"), ("bad", "DER")]
    {
        fs::write(root.join(name), bytes).unwrap();
    }
    let done = |line: &str| Some(report(root, line)).filter(|it| it.outcome.is_ok()).expect(line);
    let refused = |line: &str| assert!(report(root, line).outcome.is_err(), "{line}");
    let attached = |keyring: &Keyring, name| keyring.attachment(name).unwrap().expose().to_vec();

    for options in [
        "",
        "tls bad",
        "tls absent",
        "tls old --attach other old",
        "tls old --attach audit-key old",
    ] {
        refused(format!("n1 found 1 m1 key --attach {options}").trim_end_matches(" --attach "));
        assert!(!root.join("n1").exists());
    }
    done("n1 found 1 m1 key --attach tls old");
    cluster.start(1).await;
    let (socket, keyring) =
        (OrderSocket::bind(&cluster.manager(1)).unwrap(), cluster.manager(1).keyring().clone());
    fs::write(root.join("input"), run(root, "n1 invite 2")).unwrap();
    refused("n2 join");
    done("n2 join --attach tls new");
    assert_eq!(attached(&cluster.unlock(2).await, "tls"), b"PEM 2");

    keyring.attach("database", b"a key for data").unwrap();
    for line in ["n1 new-key second", "n1 new-key third", "n1 leak second"] {
        done(line);
    }
    let named = || {
        let actions = done("n1 status").nodes.remove(0).status.unwrap().actions.into_iter();
        Vec::from_iter(actions.filter(|it| it.text.contains("attachment")).map(|it| it.order))
    };
    until(async || named() == [None, Some("attach tls FILE".to_owned())]).await;
    let own = attached(&keyring, "audit-key");
    for line in ["tls old", "tls bad", "tls /dev/null", "database new", "audit-key new"] {
        refused(&format!("n1 attach {line}"));
    }
    assert_eq!(
        [attached(&keyring, "tls"), attached(&keyring, "audit-key")],
        [b"PEM 1".to_vec(), own]
    );
    for _ in 0..2 {
        assert_eq!(done("n1 attach tls new").advice.len(), 1);
    }
    assert_eq!((attached(&keyring, "tls"), named()), (b"PEM 2".to_vec(), vec![None]));

    done("n1 backup saved");
    drop((socket, keyring));
    refused("n1 status");
    // The socket has let go of the node's files.
    cluster.stop(1).await;
    cluster.key = UnlockKey::from_saved(&fs::read(root.join("second")).unwrap()).unwrap();
    cluster.start(1).await;

    refused("n3 restore 3 m3 saved second third");
    done("n3 restore 3 m3 saved second third --attach tls old");
    cluster.key = UnlockKey::from_saved(&fs::read(root.join("third")).unwrap()).unwrap();
    assert_eq!(attached(&cluster.unlock(3).await, "tls"), b"PEM 1");
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Ports {
    raft: u16,
    api: u16,
}

openraft::declare_raft_types!(
    WithPorts: D = Command, R = Reply<String>, Node = Ports, AsyncRuntime = openraft_rt_tokio::TokioRuntime
);

#[tokio::test]
async fn an_operator_types_and_reads_the_programs_own_text_for_a_node() {
    if let Some(Arguments { dir, subcommand }) = as_program() {
        let parse = |text: &str| {
            let ports = text
                .split_once('+')
                .and_then(|(raft, api)| raft.parse().ok().zip(api.parse().ok()));
            ports.map(|(raft, api)| Ports { raft, api }).ok_or_else(|| "write RAFT+API".to_owned())
        };
        // A node that has the order's address, and asks for the order again.
        let send = async |order: &[u8]| {
            let address =
                serde_json::from_slice::<serde_json::Value>(order)?["add"]["address"].take();
            assert_eq!(
                serde_json::from_str::<Ports>(address.as_str().unwrap())?,
                Ports { raft: 70, api: 80 }
            );
            let actions =
                [json!({ "text": "", "order": format!("add 2 {}", address.as_str().unwrap()) })];
            let status = json!({ "name": "m2", "role": "learner", "problems": [], "actions": actions, "slots": [] });
            let nodes = [json!({ "id": "2", "address": address, "status": { "Ok": status } })];
            let report = json!({
                "outcome": { "Ok": "done" }, "advice": [], "unopened": [], "has_majority": true, "nodes": nodes
            });
            Ok(SecretBytes::from(report.to_string()))
        };
        let described = |_: &str| Ok(NodeDir::new(&dir, identity(1), drop));
        let subcommand = subcommand.addresses(parse, |it| format!("{}+{}", it.raft, it.api));
        exit(subcommand.run::<WithPorts, _>(described, |_| Ok(Rows::default()), send).await);
    }
    let root = tempfile::tempdir().unwrap();
    let report = |line| report(root.path(), line);
    report("n1 new-key key").outcome.unwrap();
    assert!(report("n1 found 1 70 key").outcome.unwrap_err().to_string().contains("RAFT+API"));
    report("n1 found 1 70+80 key").outcome.unwrap();
    let node = report("n1 add 2 70+80").nodes.remove(0);
    let order = node.status.unwrap().actions.remove(0).order.unwrap();
    assert_eq!([node.address, order], ["70+80", "add 2 70+80"]);
}
