//! Reruns a test in a child process. It uses only `std`, so that the tests can be copied with the log.

use std::env;
use std::process::{Command, Output, Stdio};

const ROLE: &str = "NODESEAL_TEST_ROLE";

/// Returns a command that runs the named test with the given [`role`].
pub(super) fn child(name: &str, role: &str) -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    command
        .args([name, "--exact", "--include-ignored", "--nocapture"])
        .env(ROLE, role)
        .stdout(Stdio::null());
    command
}

/// Returns the role of this process, if it is a child.
pub(super) fn role() -> Option<String> {
    env::var(ROLE).ok()
}

/// Checks that a child ran its test: a name that matches no test also succeeds.
pub(super) fn assert_passed(output: &Output) {
    let ran = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
    assert!(output.status.success() && ran, "{output:?}");
}

/// Runs `test` in a private mount namespace, once as root and once in a user namespace.
pub(super) fn in_namespaces(name: &str, test: impl FnOnce()) {
    if role().is_some() {
        return test();
    }
    let user = ["--user", "--map-root-user"];
    for (who, flags) in [("root", &[][..]), ("the root of a user namespace", &user[..])] {
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(flags).args(["--mount", "--propagation", "private", "--"]).env(ROLE, who);
            command
        };
        let allowed = unshare().arg("true").output().is_ok_and(|probe| probe.status.success());
        assert!(allowed, "this test needs root, unshare, and a mount namespace as {who}");
        let child = child(name, who);
        assert_passed(&unshare().arg(child.get_program()).args(child.get_args()).output().unwrap());
    }
}
