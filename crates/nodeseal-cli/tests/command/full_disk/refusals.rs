//! Commands that have to be refused, also when a check cannot read what it looks at.

use super::faults::DELIVER;
use super::*;
use crate::support::text;

impl Made {
    /// Calls `check` after each run of `line` in which calls of one kind fail: the `n`th, and every `step`th after it.
    fn refused(&self, line: &str, call: &str, step: usize, check: impl Fn(&str)) {
        let count = self.traced((line, ""), call, None).1.lines().count();
        assert_ne!(count, 0, "{line}: no {call}");
        for n in 1..=count {
            let fault = format!("error=EIO:when={n}+{step}");
            let (output, _) = self.traced((line, ""), call, Some(&fault));
            let what = format!("{line}, {call}:{fault}: {}", text(&output.stderr));
            assert!(!output.status.success(), "{what}");
            check(&what);
        }
    }

    /// Runs `line` on the original store, and kills it before the key file follows the log.
    fn interrupt(&self, line: &str) {
        let base = self.path("base");
        let (output, _) =
            strace::run(&self.words(&base, line), "", "fdatasync", Some("signal=KILL"));
        assert_eq!(output.status.code(), None);
        assert!(self.ok(&base, "status", "").contains("interrupted"));
    }
}

#[test]
fn init_keeps_a_store_that_it_cannot_list() {
    if strace::is_missing() {
        return;
    }
    let made = Made::new();
    copy(&made.path("base/data"), &made.path("base/new"));
    for step in 1..=4 {
        made.refused("init", "getdents64", step, |what| {
            assert!(!made.path("copy/new/init.unfinished").exists(), "{what}");
            assert!(made.path("copy/new/keys/node.keys").exists(), "{what}");
        });
    }
}

#[test]
fn backup_keeps_a_file_that_it_cannot_read() {
    if strace::is_missing() {
        return;
    }
    let (made, other) = (Made::new(), Made::new());
    fs::copy(other.path("base/old-backup"), made.path("base/old-backup")).unwrap();
    let read = |name| fs::read(made.path(name).join("old-backup")).unwrap();
    for call in ["openat", "statx"] {
        let check = |what: &str| assert!(read("copy") == read("base"), "{what}");
        made.refused("backup @/old-backup", call, 1000, check);
    }
}

#[test]
fn no_error_finishes_a_change_to_an_unlock_key_that_was_not_presented() {
    if strace::is_missing() {
        return;
    }
    let made = Made::new();
    made.interrupt("unlock-key rotate --leaked --to @/new-key");
    made.refused("node add w9", "statx", 1000, |_| {
        drop(made.ok(&made.path("copy"), "node ls", ""))
    });
}

#[test]
fn an_interrupted_drop_of_the_recovery_key_is_reported_and_can_be_repeated() {
    if strace::is_missing() {
        return;
    }
    let made = Made::new();
    made.interrupt("recovery drop");
    let dir = made.copy();
    assert!(made.ok(&dir, "status", "").contains("the previous keys still open the store"));
    assert!(made.with_key("secret ls", "recovery").is_some());
    let plan = made.words(&dir, "plan leak --what recovery-key --at NOW");
    let plan = run(&plan.iter().map(String::as_str).collect::<Vec<_>>(), b"");
    for line in [" until now\n", "secret  password, version 1, 2\n", " nodeseal recovery drop\n"] {
        assert!(text(&plan.stdout).contains(line), "{line}: {plan:?}");
    }
    made.ok(&dir, "recovery drop", "");
    assert_eq!(made.with_key("secret ls", "recovery"), None);
    assert!(!made.ok(&dir, "status", "").contains("interrupted"));
}

#[test]
fn no_error_lets_an_older_copy_of_the_store_deliver_a_revoked_secret() {
    if strace::is_missing() {
        return;
    }
    let made = Made::new();
    let base = made.path("base");
    made.ok(&base, DELIVER, "");
    copy(&base.join("data"), &made.path("older"));
    made.ok(&base, "service update web --secret-rm password --refresh", "");
    made.ok(&base, DELIVER, "");
    copy(&made.path("older"), &base.join("data"));
    let progress = |dir| fs::read(made.path(dir).join("w1/nodeseal.progress")).unwrap();
    made.refused(DELIVER, "openat", 1000, |what| {
        assert!(!made.path("copy/w1").join(&made.task).join("password").exists(), "{what}");
        assert_eq!(progress("copy"), progress("base"), "{what}");
    });
}
