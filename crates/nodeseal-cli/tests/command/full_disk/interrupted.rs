//! Key changes that were killed between the log and the key file.

use nodeseal::time::Time;
use serde_json::{Value, json};

use super::faults::DELIVER;
use super::*;
use crate::support::text;

impl Made {
    /// Runs `line` on the original store, and kills it before the key file follows the log.
    fn interrupt(&self, line: &str) {
        let base = self.path("base");
        let (output, _) =
            strace::run(&self.words(&base, line), "", "fdatasync", Some("signal=KILL"));
        assert_eq!(output.status.code(), None);
        let key = if line.starts_with("lock ") { "" } else { "key" };
        assert!(text(&self.on_base("status", key).stdout).contains("interrupted"));
    }

    /// Runs `line` on the original store, with the key of this name or, if that is empty, with none.
    fn on_base(&self, line: &str, key: &str) -> Output {
        let mut words = self.words(&self.path("base"), line);
        words.truncate(words.iter().position(|it| it == "--unlock-key-file").unwrap_or(usize::MAX));
        if !key.is_empty() {
            let file = self.path("base").join(key).display().to_string();
            words.extend(["--unlock-key-file".to_owned(), file]);
        }
        run(&words.iter().map(String::as_str).collect::<Vec<_>>(), b"payload")
    }

    fn plan(&self, what: &str, at: Time, key: &str) -> Value {
        let output = self.on_base(&format!("plan leak --what {what} --at {at} --json"), key);
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{what}: {output:?}"))
    }
}

#[test]
#[ignore = "needs strace"]
fn no_error_finishes_a_change_to_an_unlock_key_that_was_not_presented() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    made.interrupt("unlock-key rotate --leaked --to @/new-key");
    made.refused("node add w9", "statx", 1000, |_| {
        drop(made.ok(&made.path("copy"), "node ls", ""))
    });
}

#[test]
#[ignore = "needs strace"]
fn an_interrupted_drop_of_the_recovery_key_is_reported_and_can_be_repeated() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    made.interrupt("recovery drop");
    let dir = made.copy();
    assert!(made.ok(&dir, "status", "").contains("the previous keys still open the store"));
    assert!(made.with_key("secret ls", "recovery").is_some());
    // An operator who has lost the unlock key keeps the recovery key, and can take the advice.
    for line in ["recovery drop", "secret rm unknown", DELIVER] {
        assert_eq!(made.with_key(line, "recovery"), None);
    }
    assert!(made.with_key("unlock-key rotate --leaked --to @/new-key", "recovery").is_some());
    assert!(made.with_key("secret ls", "new-key").is_some());
    made.copy();
    made.ok(&dir, "recovery drop", "");
    assert_eq!(made.with_key("secret ls", "recovery"), None);
    assert!(!made.ok(&dir, "status", "").contains("interrupted"));
}

#[test]
#[ignore = "needs strace"]
fn an_interrupted_leak_never_locks_out_an_operator_who_has_only_the_recovery_key() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    made.interrupt("unlock-key rotate --leaked --to @/new-key");
    let dir = made.copy();
    // Without the new key, nothing finishes the leak.
    for line in ["recovery drop", "secret rm unknown", "node add w9", DELIVER] {
        assert_eq!(made.with_key(line, "recovery"), None, "{line}");
        assert!(made.with_key("secret ls", "recovery").is_some(), "{line}");
    }
    // The new key may be lost too.
    fs::remove_file(dir.join("new-key")).unwrap();
    assert!(made.with_key("unlock-key rotate --leaked --to @/other-key", "recovery").is_some());
    let opens = |key| made.with_key("secret ls", key).is_some();
    assert_eq!(["key", "recovery", "other-key"].map(opens), [false, false, true]);

    made.copy();
    assert!(made.with_key("unlock-key confirm --new-key-file @/new-key", "recovery").is_some());
    assert_eq!(["key", "recovery", "new-key"].map(opens), [false, false, true]);
}

#[test]
#[ignore = "needs strace"]
fn an_interrupted_unlock_can_be_repeated() {
    nodeseal_testkit::needs::program("strace");
    // Before and after the key file begins to follow the log.
    for fault in ["signal=KILL", "signal=KILL:when=3"] {
        let made = Made::new();
        strace::run(&made.words(&made.path("base"), "remove-lock"), "", "fdatasync", Some(fault));
        let output = made.on_base("remove-lock", "key");
        let said = text(&output.stderr);
        assert!(output.status.success() && said.contains("recovery key was removed"), "{said}");
        assert!(made.on_base("secret ls", "").status.success());
    }
}

#[test]
#[ignore = "needs strace"]
fn a_failed_unlock_says_whether_the_store_is_locked() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    let mut seen = BTreeSet::new();
    for call in ["fsync", "fdatasync"] {
        for n in 1.. {
            let (dir, fault) = (made.copy(), format!("error=EIO:when={n}"));
            let (output, trace) =
                strace::run(&made.words(&dir, "remove-lock"), "", call, Some(&fault));
            if !strace::was_met(&output, &trace) {
                break;
            }
            let said = text(&output.stderr);
            let ls = ["secret", "ls", "--data-dir", &format!("{}/data", dir.display())];
            let is_open = run(&ls, b"").status.success();
            let says_open = output.status.success() || said.contains("no longer locked");
            assert_eq!(says_open, is_open, "{call} {n}: {said}");
            assert!(!(is_open && said.contains("still locked")), "{call} {n}: {said}");
            if said.contains("still locked") {
                made.ok(&dir, "node add w9", "");
                let warned = said.contains("may remove the lock");
                assert!(warned || !run(&ls, b"").status.success(), "{call} {n}: {said}");
            }
            seen.insert((output.status.success(), is_open));
        }
    }
    assert!(seen.contains(&(false, true)) && seen.contains(&(false, false)), "{seen:?}");
}

#[test]
#[ignore = "needs strace"]
fn a_plan_covers_the_keys_that_an_interrupted_change_left_in_use() {
    nodeseal_testkit::needs::program("strace");
    for (line, what) in [
        ("recovery drop", "recovery-key"),
        ("remove-lock", "recovery-key"),
        ("remove-lock", "unlock-key"),
        ("unlock-key confirm --new-key-file @/pending", "unlock-key"),
    ] {
        let (made, before) = (Made::new(), Time::now());
        let base = made.path("base");
        made.ok(&base, "secret rm unused", "");
        made.interrupt(line);
        let during = Time::now();
        let check = |key: &str| {
            let [before, during] = [before, during].map(|at| made.plan(what, at, key));
            assert_eq!(before, during, "{line}, {what}");
            assert_eq!(during["secrets"]["unused"], json!([1]), "{line}, {what}");
            during
        };
        assert!(check("key")["opens"].as_str().unwrap().ends_with("until now"), "{line}, {what}");
        let act = format!("plan leak --what {what} --at {during} --do --to @/new-key");
        assert!(text(&made.on_base(&act, "key").stderr).contains("--do cannot"), "{line}, {what}");
        made.ok(&base, "node add w9", "");
        check(match line {
            "remove-lock" => "",
            "recovery drop" => "key",
            _ => "pending",
        });
    }
}

#[test]
#[ignore = "needs strace"]
fn a_plan_knows_that_a_backup_after_an_interrupted_unlock_is_not_locked() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    made.interrupt("remove-lock");
    assert!(text(&made.on_base("backup @/backup", "key").stderr).contains("NOT locked"));
    let at = Time::now();
    assert_eq!(made.plan("backup", at, "key")["secrets"]["password"], json!([1, 2]));
    assert!(made.on_base("node add w9", "key").status.success());
    assert_eq!(made.plan("backup", at, "")["secrets"]["password"], json!([1, 2]));
}

#[test]
#[ignore = "needs strace"]
fn a_lock_that_the_key_file_never_had_ends_no_leak() {
    nodeseal_testkit::needs::program("strace");
    let (made, at) = (Made::new(), Time::now());
    assert!(made.on_base("remove-lock", "key").status.success());
    made.interrupt("lock --to @/new-key");
    for line in ["remove-lock", "secret create later -"] {
        assert!(made.on_base(line, "").status.success(), "{line}");
    }
    for what in ["node", "unlock-key"] {
        assert!(made.plan(what, at, "")["commands"].to_string().contains("lock --to"), "{what}");
    }
    assert_eq!(made.plan("node", at, "")["secrets"]["later"], json!([1]));
}
