//! The commands in a script: files as people have them, closed pipes, and an operator who leaves.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::caller::Caller;
use crate::cluster::{Cluster, in_binary};

#[test]
fn an_invitation_is_private_text_that_create_finds_among_other_text() {
    let cluster = Cluster::of(1);
    let (out, found) =
        (File::create(cluster.path("saved")).unwrap(), format!("found {} key.0", cluster.front(2)));
    out.set_permissions(Permissions::from_mode(0o644)).unwrap();
    assert!(cluster.command(&found).stdout(out).status().unwrap().success());
    assert_eq!(cluster.path("saved").metadata().unwrap().mode() & 0o777, 0o600);
    let line = String::from_utf8(cluster.read("saved")).unwrap();
    let texts = [
        format!("NODE=\"{}\"", line.trim_end()),
        serde_json::json!({ "stdout": line }).to_string(),
        format!("Welcome\r\n{}\r\n{}Connection closed\r\n", &line[..70], &line[70..]),
    ];
    for (n, input) in
        texts.map(String::into_bytes).into_iter().chain([in_binary(line.as_bytes())]).enumerate()
    {
        assert!(cluster.run_with(&format!("create other{n}"), &input).status.success(), "{n}");
    }
    let cut = format!("{}\nConnection to that host was closed", &line[..line.len() - 11]);
    cluster.assert_fails("create cut", cut.as_bytes(), "cut short");
}

#[test]
fn no_dash_names_a_file_no_key_is_repeated_and_a_closed_pipe_fails_only_an_invitation() {
    let cluster = Cluster::of(1);
    for line in ["new-key -", "new-ca -", "issue client-a -", "backup -", "create -"] {
        assert!(cluster.run(line).is_none() && !cluster.path("-").exists(), "{line}");
    }
    let key = String::from_utf8(cluster.read("key.0")).unwrap();
    for secret in [&key[..], &key[9..]] {
        let lines = ["X", "rotate X", "status --identity X", "remove X", "invite 2 --ca X"];
        let mut commands = Vec::from(lines.map(|line| cluster.command(&line.replace('X', secret))));
        commands.push(cluster.command("status"));
        commands[lines.len()].env("KV_IDENTITY", secret);
        for mut command in commands {
            let output = command.output().unwrap();
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && !said.contains(&key[14..40]), "{said}");
        }
    }
    for (line, succeeds) in
        [("status", true), ("duties", true), ("backup saved", true), ("invite 2", false)]
    {
        let (_, unread) = std::io::pipe().unwrap();
        let status = cluster.command(line).stdout(unread).status();
        assert_eq!(status.unwrap().success(), succeeds, "{line}");
    }
}

#[test]
fn an_order_that_a_frozen_node_reads_after_its_operator_has_left_does_not_run() {
    let cluster = Cluster::of(2);
    let own = cluster.read("alice");
    let mut operator = Caller::connect(&cluster.address(1), 1, &own, Some(&own)).unwrap();
    // `Status` ends the handshake, and the eleventh variant is `Remove`.
    operator.exchange(&[0]).unwrap();
    cluster.signal(1, Signal::SIGSTOP);
    operator.0.write_all(&[2, 0, 0, 0, 10, 2]).unwrap();
    drop(operator);
    cluster.signal(1, Signal::SIGCONT);
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(cluster.repeat("status").matches('@').count(), 4);

    let said = cluster.repeat("remove 2");
    assert!(said.starts_with("next: ") && said.contains("erase"), "{said}");
}

#[test]
#[ignore = "needs root"]
fn a_node_that_root_creates_and_runs_in_another_users_directory_has_no_file_of_root() {
    let mut cluster = Cluster::of(1);
    let dir = cluster.path("machines/2");
    fs::create_dir(&dir).and_then(|()| chown(&dir, Some(4242), Some(4242))).unwrap();
    cluster.invite(2);
    cluster.add(2);
    cluster.signal(2, Signal::SIGTERM);
    cluster.running.remove(&2).unwrap().wait().unwrap();
    let files = nodeseal_testkit::tmpfs::files(&dir);
    assert!(files.keys().any(|path| path.ends_with("revoked")));
    for path in files.keys() {
        assert_eq!(dir.join(path).metadata().unwrap().uid(), 4242, "{path:?}");
    }
}
