//! Commands that have to be refused, also when a check cannot read what it looks at.

use super::faults::DELIVER;
use super::*;
use crate::support::text;

impl Made {
    /// Calls `check` after each run of `line` in which calls of one kind fail: the `n`th, and every `step`th after it.
    pub(super) fn refused(&self, line: &str, call: &str, step: usize, check: impl Fn(&str)) {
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
}

#[test]
#[ignore = "needs strace"]
fn init_keeps_a_store_that_it_cannot_list() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    copy(&made.path("base/data"), &made.path("base/new"));
    for step in 1..=4 {
        made.refused("init --no-lock", "getdents64", step, |what| {
            assert!(!made.path("copy/new/init.unfinished").exists(), "{what}");
            assert!(made.path("copy/new/keys/node.keys").exists(), "{what}");
        });
    }
}

#[test]
#[ignore = "needs strace"]
fn backup_keeps_a_file_that_it_cannot_read() {
    nodeseal_testkit::needs::program("strace");
    let (made, other) = (Made::new(), Made::new());
    fs::copy(other.path("base/old-backup"), made.path("base/old-backup")).unwrap();
    let read = |name| fs::read(made.path(name).join("old-backup")).unwrap();
    for call in ["openat", "statx"] {
        let check = |what: &str| assert!(read("copy") == read("base"), "{what}");
        made.refused("backup @/old-backup", call, 1000, check);
    }
}

#[test]
#[ignore = "needs strace"]
fn a_slow_backup_does_not_replace_a_later_one() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    let dir = made.copy();
    let is_temp = |entry: fs::DirEntry| entry.path().extension().is_some_and(|it| it == "tmp");
    std::thread::scope(|scope| {
        let slow = made.words(&dir, "backup @/backup");
        let slow = scope.spawn(move || strace::run(&slow, "", "/^rename", Some("delay_enter=2s")));
        while !slow.is_finished() && !fs::read_dir(&dir).unwrap().flatten().any(is_temp) {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        made.ok(&dir, "secret create late -", "payload");
        made.ok(&dir, "backup @/backup --wait 60s", "");
        assert!(slow.join().unwrap().0.status.success());
    });
    made.ok(&dir, "restore @/backup --keep-keys", "");
    copy(&dir.join("new"), &dir.join("data"));
    assert!(made.ok(&dir, "secret ls", "").contains("late"));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for delivery")]
fn marks_that_cannot_be_listed_do_not_block_a_withdrawal() {
    let made = Made::new();
    let base = made.path("base");
    made.ok(&base, DELIVER, "");
    made.ok(&base, "service update web --secret-rm password --refresh", "");
    let marks = base.join("data/deliveries");
    fs::remove_dir_all(&marks).unwrap();
    // Even root cannot list a link to itself.
    std::os::unix::fs::symlink("deliveries", &marks).unwrap();
    let words = made.words(&base, DELIVER);
    let output = run(&words.iter().map(String::as_str).collect::<Vec<_>>(), b"");
    assert!(!output.status.success() && !text(&output.stderr).contains("another copy"));
    assert!(!base.join("w1").join(&made.task).join("password").exists(), "{output:?}");
}

#[test]
#[ignore = "needs strace"]
fn no_error_lets_an_older_copy_of_the_store_deliver_a_revoked_secret() {
    nodeseal_testkit::needs::program("strace");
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
