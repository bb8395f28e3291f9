//! Commands that change something, with an error or a kill at each system call on a file.
//!
//! Afterwards store and deliveries are as the command leaves them without a fault or, unless it succeeded, as before.

use super::*;
use crate::support;

const WRITTEN: &[&str] = &["ENOSPC", "EDQUOT", "EIO", "EINTR"];
/// System calls, by patterns that hold on every architecture, and their errors.
const CALLS: &[(&str, &[&str])] = &[
    ("openat", &["EMFILE", "ENOSPC", "EIO", "EINTR"]),
    ("pread64", &["EIO", "EINTR"]),
    ("write", WRITTEN),
    ("pwrite64", WRITTEN),
    ("ftruncate", WRITTEN),
    ("fsync", WRITTEN),
    ("fdatasync", WRITTEN),
    ("/^rename", &["ENOSPC", "EIO"]),
    ("/^unlink", &["EIO"]),
    ("/^(mkdir|symlink|link)", &["ENOSPC", "EIO"]),
];
const DELIVER: &str = "deliver --node w1 --in-place --dir @/w1";
const CHANGES: [&str; 7] = [
    "secret create other -",
    "secret rm spare",
    "unlock-key confirm --new-key-file @/pending",
    "unlock-key rotate --leaked --to @/new-key",
    "payload-key rotate",
    "backup @/old-backup",
    DELIVER,
];
const KEYS: [&str; 3] = ["key", "pending", "new-key"];

impl Made {
    /// Runs a command without a fault, and returns the system calls and faults to try.
    fn faults(&self, line: &str) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        for (call, errors) in CALLS {
            let (output, trace) = self.traced((line, "payload"), call, None);
            assert!(output.status.success(), "{line}: {}", support::text(&output.stderr));
            let ways = errors.iter().map(|error| format!("error={error}"));
            for way in ways.chain(["signal=KILL".to_owned()]) {
                faults.extend(
                    (1..=trace.lines().count()).map(|n| (*call, format!("{way}:when={n}"))),
                );
            }
        }
        let stride = if std::env::var_os("NODESEAL_LONG").is_some() { 1 } else { 61 };
        faults.into_iter().step_by(stride).collect()
    }

    /// Runs a command on the copy with the key of this name, and returns what it prints if it succeeds.
    fn with_key(&self, line: &str, key: &str) -> Option<String> {
        let mut words = self.words(&self.path("copy"), line);
        *words.last_mut()? = self.path("copy").join(key).display().to_string();
        let output = run(&words.iter().map(String::as_str).collect::<Vec<_>>(), b"");
        output.status.success().then(|| support::text(&output.stdout))
    }

    /// Returns the secrets that each key lists.
    fn secrets(&self) -> [Option<String>; 3] {
        KEYS.map(|key| self.with_key("secret ls --format {{.Name}}", key))
    }

    /// Returns the secrets that the task can read.
    fn delivered(&self) -> [Option<String>; 2] {
        let dir = self.path("copy/w1").join(&self.task);
        ["password", "unused"].map(|name| fs::read_to_string(dir.join(name)).ok())
    }

    fn judge(&self, line: &str, output: &Output, allowed: [&[Option<String>; 3]; 2], what: &str) {
        assert_ne!(output.status.code(), Some(101), "{what}");
        let ([before, after], found, done) = (allowed, self.secrets(), output.status.success());
        assert!(found == *after || !done && found == *before, "{what}: {found:?}");
        let wanted = [Some("third".to_owned()), None];
        assert!(line != DELIVER || !done || self.delivered() == wanted, "{what}");
        // A change of the unlock key that was cut short waits for this.
        if line.contains("--leaked") {
            self.with_key("unlock-key confirm --new-key-file @/new-key", "key");
        }
        let works = |line| KEYS.iter().any(|key| self.with_key(line, key).is_some());
        assert!(works(DELIVER) && self.delivered() == wanted, "{what}: the next delivery");
        let status = KEYS.iter().find_map(|key| self.with_key("status", key)).unwrap();
        assert!(
            !status.contains("retiring") && !status.contains("that leaked"),
            "{what}: {status}"
        );
        assert!(works("audit verify"), "{what}: the audit file");
        assert!(!line.starts_with("backup") || works("restore @/old-backup"), "{what}: the backup");
    }
}

#[test]
fn no_error_and_no_kill_at_any_system_call_loses_what_was_acknowledged() {
    if !has_strace() {
        return println!("SKIPPED: no strace");
    }
    let made = Made::new();
    // The next delivery replaces one secret and withdraws another.
    for line in [
        "secret create spare -",
        "service update web --secret-add unused",
        "task refresh --service web",
        DELIVER,
        "service update web --secret-rm unused",
        "secret rotate password - --refresh",
    ] {
        made.ok(&made.path("base"), line, "third");
    }
    for line in CHANGES {
        made.copy();
        let before = made.secrets();
        assert_eq!(made.delivered(), ["second", "payload"].map(|text| Some(text.to_owned())));
        let faults = made.faults(line);
        let (after, mut met) = (made.secrets(), 0);
        for (call, fault) in &faults {
            let (output, trace) = made.traced((line, "payload"), call, Some(fault));
            met += usize::from(trace.contains("INJECTED") || output.status.code().is_none());
            let what = format!("{line}, {call}:{fault}: {}", support::text(&output.stderr));
            made.judge(line, &output, [&before, &after], &what);
        }
        println!("{line}: {met} faults");
        assert!(met > 0);
    }
}

#[test]
fn no_error_and_no_kill_leaves_half_of_a_restored_backup() {
    const RESTORE: &str = "restore @/old-backup";
    if !has_strace() {
        return println!("SKIPPED: no strace");
    }
    let (made, mut met) = (Made::new(), 0);
    let [new, key] = ["copy/new", "copy/key"].map(|name| made.path(name).display().to_string());
    let on_new = |line: &str| {
        let words =
            line.split(' ').chain(["--data-dir", new.as_str(), "--unlock-key-file", key.as_str()]);
        run(&words.collect::<Vec<_>>(), b"")
    };
    for (call, fault) in made.faults(RESTORE) {
        let (output, trace) = made.traced((RESTORE, ""), call, Some(&fault));
        met += usize::from(trace.contains("INJECTED") || output.status.code().is_none());
        let what = format!("{call}:{fault}: {}", support::text(&output.stderr));
        assert_ne!(output.status.code(), Some(101), "{what}");
        if !output.status.success() && !on_new("secret ls").status.success() {
            assert!(made.with_key(RESTORE, "key").is_some(), "{what}: the next restore");
        }
        let listed = support::text(&on_new("secret ls --format {{.Name}}").stdout);
        assert_eq!(
            listed.lines().collect::<BTreeSet<_>>(),
            BTreeSet::from(["password", "unused"]),
            "{what}"
        );
        assert!(on_new("audit verify").status.success(), "{what}: the audit file");
    }
    println!("{RESTORE}: {met} faults");
    assert!(met > 0);
}
