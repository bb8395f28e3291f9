//! Mistakes on the command line.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test")]

use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use nodeseal::{Alert, UnlockKey};
use nodeseal_example_orchestrator::Role;
use nodeseal_example_orchestrator::api::{Call, Reply};
use nodeseal_example_orchestrator::local::{Daemon, free_address, until};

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
    let file = base.path().join("cluster.key");
    let to_file = |words: &str| format!("{words} --key-to {}", file.display());
    refused(&to_file("swarm init --cluster prod --node m1"), "--autolock");
    assert_eq!(ctl(&dir, &to_file(init)), Default::default());
    let key = std::fs::read_to_string(&file).unwrap();
    assert!(key.starts_with("SWMKEY-1-") && file.metadata().unwrap().mode() & 0o077 == 0);
    refused(init, "already in a cluster");
    refused(&to_file("swarm unlock-key rotate"), "choose another --key-to");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), key);
    refused("node rm m9 --new-unlock-key", "no such node");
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

#[tokio::test]
async fn a_manager_keeps_its_address() {
    let base = tempfile::tempdir().unwrap();
    let manager = || Daemon::manager(&[PROGRAM], base.path(), "m1", &free_address().unwrap());
    let mut first = manager();
    first.start().await.unwrap();
    let mut moved = manager();
    assert_eq!(ctl(&first.dir, "swarm init --cluster prod --node m1"), Default::default());
    first.kill();
    let said = moved.start().await.unwrap_err().to_string();
    assert!(said.contains(&format!("address is {}", first.address)), "{said}");
    first.start().await.unwrap();
}

#[test]
fn keys_and_payloads_come_only_from_standard_input() {
    let dir = tempfile::tempdir().unwrap();
    for verb in ["create", "rotate"] {
        assert!(ctl(dir.path(), &format!("secret {verb} name -")).1.contains("no manager answers"));
    }
    for words in [
        "secret create name hunter2",
        "secret rotate name hunter2",
        "swarm unlock SWMKEY-1-hunter2",
        &format!("swarm join --node m2 m1:7001 manager-{}-hunter2", "0".repeat(64)),
    ] {
        let (_, said) = ctl(dir.path(), words);
        assert!(said.contains("standard input") && !said.contains("hunter2"), "{said}");
    }
}

#[tokio::test]
async fn a_late_lock_asks_for_a_second_key_and_can_be_required() {
    let (base, address) = (tempfile::tempdir().unwrap(), free_address().unwrap());
    let mut manager = Daemon::manager(&[PROGRAM], base.path(), "m1", &address);
    manager.start().await.unwrap();
    let init = Call::Init { cluster: "prod", node: "m1", unlock_key: None, lifetime: 3600 };
    manager.ask(init).await.unwrap();
    manager.kill();
    // A manager that starts is ended by the timeout.
    let mut strict = Command::new("timeout");
    strict.args(["20", PROGRAM, "manager", "--require-lock", "--listen", &address, "--dir"]);
    assert_eq!(strict.arg(&manager.dir).output().unwrap().status.code(), Some(1));

    manager.start().await.unwrap();
    let [first, second] = [(); 2].map(|()| UnlockKey::generate().unwrap().to_text());
    manager.ask(Call::Autolock { unlock_key: Some(&first) }).await.unwrap();
    let asks = async || {
        let duties = manager.text(Call::Duties).await?;
        Ok(duties.lines().count() == 1 && duties.contains("`swarm unlock-key rotate`"))
    };
    until("only the second change is left", asks).await.unwrap();
    manager.ask(Call::NewUnlockKey { unlock_key: &second, leaked: false }).await.unwrap();
    manager.ask(Call::ConfirmUnlockKey { unlock_key: &second }).await.unwrap();
    let is_done = async || Ok(manager.ask(Call::Duties).await? == Reply::Done);
    until("no duty is left", is_done).await.unwrap();

    manager.kill();
    let program = ["sh", "-c", "exec \"$0\" \"$@\" --require-lock", PROGRAM];
    let mut manager = Daemon::manager(&program, base.path(), "m1", &address);
    manager.start().await.unwrap();
    manager.ask(Call::Unlock { unlock_key: &first }).await.unwrap_err();
    manager.ask(Call::Unlock { unlock_key: &second }).await.unwrap();
}

#[tokio::test]
async fn a_manager_that_requires_a_lock_keeps_it_and_reports_if_another_removes_it() {
    let (base, address) = (tempfile::tempdir().unwrap(), free_address().unwrap());
    let program = ["sh", "-c", "exec \"$0\" \"$@\" --require-lock --operator-only", PROGRAM];
    let mut manager = Daemon::manager(&program, base.path(), "m1", &address);
    manager.start().await.unwrap();
    let key = UnlockKey::generate().unwrap().to_text();
    let init = Call::Init { cluster: "prod", node: "m1", unlock_key: Some(&key), lifetime: 3600 };
    manager.ask(init).await.unwrap();
    manager.ask(Call::Autolock { unlock_key: None }).await.unwrap_err();
    manager.kill();
    manager.start().await.unwrap();
    manager.ask(Call::Unlock { unlock_key: &key }).await.unwrap();
    let shows = async |sample: &str, is_blocked: bool| {
        let (metrics, keys) =
            (manager.text(Call::Metrics).await?, manager.table(Call::Keys).await?);
        Ok(metrics.lines().any(|line| line == sample) && keys[0][6].is_empty() != is_blocked)
    };
    until("it is ready", async || shows("nodeseal_ready 1", false).await).await.unwrap();

    manager.ask(Call::Autolock { unlock_key: None }).await.unwrap_err();

    let mut other = Daemon::manager(&[PROGRAM], base.path(), "m2", &free_address().unwrap());
    other.start().await.unwrap();
    let token = manager.text(Call::Token(Role::Manager)).await.unwrap();
    other.ask(Call::Join { node: "m2", token: &token, manager: &address }).await.unwrap();
    other.ask(Call::Autolock { unlock_key: None }).await.unwrap();
    let problem = "nodeseal_problem{kind=\"autolock_off\"} 1";
    until("it has a problem", async || shows(problem, true).await).await.unwrap();
    let alert = Alert::Unlocked.to_string();
    let alerts = async || Ok(std::fs::read_to_string(manager.said())?.contains(&alert));
    until("it alerts", alerts).await.unwrap();
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "these files are the test's")]
async fn a_locked_manager_refuses_unlocked_files_that_replace_its_own() {
    let (base, address) = (tempfile::tempdir().unwrap(), free_address().unwrap());
    let key = UnlockKey::generate().unwrap().to_text();
    // Without the questions to its peers, the manager reads its key file only when it is told to.
    let program = ["sh", "-c", "exec \"$0\" \"$@\" --operator-only", PROGRAM];
    let [mut locked, mut other] =
        ["locked", "other"].map(|name| Daemon::manager(&program, base.path(), name, &address));
    for (manager, unlock_key) in [(&mut locked, Some(key.as_str())), (&mut other, None)] {
        manager.start().await.unwrap();
        manager
            .ask(Call::Init { cluster: "prod", node: "m1", unlock_key, lifetime: 3600 })
            .await
            .unwrap();
        manager.kill();
    }
    locked.start().await.unwrap();
    let aside = base.path().join("aside");
    std::fs::rename(&locked.dir, &aside).unwrap();
    std::fs::rename(&other.dir, &locked.dir).unwrap();
    std::fs::rename(aside.join("api.sock"), locked.dir.join("api.sock")).unwrap();
    locked.ask(Call::Unlock { unlock_key: &key }).await.unwrap_err();

    locked.kill();
    locked.start().await.unwrap();
    locked.ask(Call::Secrets).await.unwrap();
}

#[tokio::test]
async fn a_script_passes_keys_and_tokens_as_it_has_them_and_the_audit_file_names_who_took_secrets()
{
    let base = tempfile::tempdir().unwrap();
    let program = ["sh", "-c", "exec \"$0\" \"$@\" --operator-only", PROGRAM];
    let [mut first, mut second] = ["m1", "m2"]
        .map(|name| Daemon::manager(&program, base.path(), name, &free_address().unwrap()));
    first.start().await.unwrap();
    second.start().await.unwrap();
    let script = |lines: &str| {
        let mut shell = Command::new("sh");
        shell.args([
            "-ec",
            &format!("umask 022; o=$0; ctl() {{ \"$o\" ctl --dir \"$@\"; }}; {lines}"),
            PROGRAM,
        ]);
        let (_, unread) = std::io::pipe().unwrap();
        shell.current_dir(&base).stdout(unread).status().unwrap().success()
    };
    assert!(script(
        "ctl m1 swarm init --cluster prod --node m1 --autolock >key; ctl m1 swarm join-token manager >token"
    ));
    assert!(
        script("ctl m1 node ls; ctl m1 backup saved") && !script("ctl m1 swarm join-token worker")
    );
    for line in ["backup -", "swarm unlock-key rotate --key-to -"] {
        assert!(!script(&format!("ctl m1 {line}")) && !base.path().join("-").exists());
    }
    assert_eq!(
        ["key", "token"].map(|it| base.path().join(it).metadata().unwrap().mode() & 0o077),
        [0; 2]
    );
    first.kill();
    first.start().await.unwrap();
    assert!(script("echo \"KEY='$(cat key)'\" | ctl m1 swarm unlock"));
    until("it has its authority", async || Ok(first.ask(Call::Token(Role::Worker)).await.is_ok()))
        .await
        .unwrap();
    assert!(script(&format!(
        "echo \"Hi; TOKEN='$(cat token)'\" | ctl m2 swarm join --node m2 {}",
        first.address
    )));
    let audit = std::fs::read_to_string(first.dir.join("audit.log")).unwrap();
    for order in ["join-token manager", "backup /"] {
        assert!(
            audit.lines().any(|it| it.contains(order) && it.contains(r#""by":"uid "#)),
            "{order}"
        );
    }
}

#[tokio::test]
async fn a_call_that_was_canceled_on_a_frozen_manager_does_not_run_when_it_continues() {
    let (base, address) = (tempfile::tempdir().unwrap(), free_address().unwrap());
    let program = ["sh", "-c", "echo $$ >\"$5.pid\"; exec \"$0\" \"$@\"", PROGRAM];
    let mut manager = Daemon::manager(&program, base.path(), "m1", &address);
    manager.start().await.unwrap();
    assert_eq!(ctl(&manager.dir, "swarm init --cluster prod --node m1"), Default::default());
    manager.ask(Call::CreateSecret { name: "kept", payload: b"hunter2" }).await.unwrap();
    let script = "set -e; kill -STOP $(cat m1.pid); ! timeout 1 \"$0\" ctl --dir m1 secret rm kept; kill -CONT $(cat m1.pid); sleep 1";
    assert!(
        Command::new("sh")
            .args(["-c", script, PROGRAM])
            .current_dir(&base)
            .status()
            .unwrap()
            .success()
    );
    assert!(ctl(&manager.dir, "secret ls").0.contains("kept"));

    let long = base.path().join("d".repeat(120));
    std::os::unix::fs::symlink(&manager.dir, &long).unwrap();
    assert!(ctl(&long, "secret ls").1.contains("too long"));
}
