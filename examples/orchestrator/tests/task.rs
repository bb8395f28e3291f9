//! A task ends with its worker. Found by the nemesis: one that was just starting lived on, beside its successor.
#![cfg(target_os = "linux")]

use std::io::Write;
use std::process::{Command, Stdio};

#[test]
#[ignore = "needs root"]
fn a_task_ends_if_its_watcher_was_killed_before_it_began() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--pid", "--fork"]);
        command
    };
    let allowed = unshare().arg("true").output().is_ok_and(|output| output.status.success());
    assert!(allowed, "this test needs root and unshare");
    let dir = tempfile::tempdir().unwrap();
    let run = |script: &str, watcher_lives: bool| {
        let mut task = unshare();
        task.args([env!("CARGO_BIN_EXE_orchestrator"), "task", "--hide"]).arg(dir.path());
        let mut task = task.args(["--", "sh", "-c", script]).stdin(Stdio::piped()).spawn().unwrap();
        let mut pipe = task.stdin.take().unwrap();
        // Nothing that a watcher said before proves that it still lives.
        pipe.write_all(b"go").unwrap();
        let _pipe = watcher_lives.then_some(pipe);
        task.wait().unwrap().code()
    };
    assert_eq!(run("sleep 0.2; exit 7", true), Some(7));
    assert_eq!(run("sleep 30; exit 7", false), Some(128));
}
