//! Commands that change something, with an error or a kill at each system call on a file.
//!
//! Afterwards store and deliveries are as the command leaves them without a fault or, unless it succeeded, as before.

use super::*;
use crate::support;

pub(super) const DELIVER: &str = "deliver --node w1 --in-place --dir @/w1";
const CHANGES: [&str; 15] = [
    "secret create other -",
    "secret rm spare",
    "unlock-key confirm --new-key-file @/pending",
    "unlock-key rotate --leaked --to @/new-key",
    "unlock-key rotate --to @/new-key",
    "unlock-key withdraw",
    "lock --to @/new-key",
    "remove-lock",
    "recovery enroll @/new-card",
    "recovery drop",
    "payload-key rotate",
    "payload-key rotate --leaked",
    "audit restart",
    "backup @/old-backup",
    DELIVER,
];
/// The files of the keys that may open the store. The empty name stands for no key.
const KEYS: [&str; 6] = ["key", "pending", "new-key", "", "recovery", "new-recovery"];

/// The secrets that each key lists.
type Listed = [Option<String>; KEYS.len()];

impl Made {
    /// Runs a command without a fault, and returns the system calls and faults to try.
    fn faults(&self, line: &str) -> Vec<(&'static str, String)> {
        strace::faults(97, |call| {
            let (output, trace) = self.traced((line, "payload"), call, None);
            assert!(output.status.success(), "{line}: {}", support::text(&output.stderr));
            trace
        })
    }

    /// Runs a command on the copy with the key of this name, and returns what it prints if it succeeds.
    pub(super) fn with_key(&self, line: &str, key: &str) -> Option<String> {
        let mut words = self.words(&self.path("copy"), line);
        *words.last_mut()? = self.path("copy").join(key).display().to_string();
        words.truncate(words.len() - if key.is_empty() { 2 } else { 0 });
        let output = run(&words.iter().map(String::as_str).collect::<Vec<_>>(), b"");
        output.status.success().then(|| support::text(&output.stdout))
    }

    fn secrets(&self) -> Listed {
        KEYS.map(|key| self.with_key("secret ls --format {{.Name}}", key))
    }

    /// Returns the secrets that the task can read.
    fn delivered(&self) -> [Option<String>; 2] {
        let dir = self.path("copy/w1").join(&self.task);
        ["password", "unused"].map(|name| fs::read_to_string(dir.join(name)).ok())
    }

    fn judge(&self, line: &str, output: &Output, allowed: [&Listed; 2], what: &str) {
        assert_ne!(output.status.code(), Some(101), "{what}");
        if line == "audit restart" && !output.status.success() {
            // The new key may be there before the new file.
            self.with_key(line, "key");
            assert!(self.with_key("audit verify", "key").is_some(), "{what}: the next restart");
        }
        let ([before, after], found, done) = (allowed, self.secrets(), output.status.success());
        assert!(found == *after || !done && found == *before, "{what}: {found:?}");
        let wanted = [Some("third".to_owned()), None];
        assert!(line != DELIVER || !done || self.delivered() == wanted, "{what}");
        // A change of the unlock key that was cut short waits for this.
        if line.ends_with("--leaked --to @/new-key") || line.starts_with("lock ") {
            let old = if line.starts_with("lock ") { "" } else { "key" };
            self.with_key("unlock-key confirm --new-key-file @/new-key", old);
        }
        let delivers = KEYS.iter().any(|key| self.with_key(DELIVER, key).is_some());
        assert!(delivers && self.delivered() == wanted, "{what}: the next delivery");
        let status = KEYS.iter().find_map(|key| Some((key, self.with_key("status", key)?)));
        let (key, status) = status.unwrap();
        let works = |line| self.with_key(line, key).is_some();
        let unfinished = ["retiring", "that leaked", "interrupted"];
        assert!(!unfinished.iter().any(|it| status.contains(it)), "{what}: {status}");
        assert!(works("audit verify"), "{what}: the audit file");
        assert!(
            !line.starts_with("backup") || works("restore @/old-backup --keep-keys"),
            "{what}: the backup"
        );
    }
}

#[test]
#[ignore = "needs strace"]
fn no_error_and_no_kill_at_any_system_call_loses_what_was_acknowledged() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    // The next delivery replaces one secret and withdraws another.
    for line in [
        "secret create spare -",
        "recovery new --to @/new-recovery",
        "recovery card --recovery-key-file @/new-recovery --to @/new-card",
        "service update web --secret-add unused",
        "task refresh --service web",
        DELIVER,
        "service update web --secret-rm unused",
        "secret rotate password - --refresh",
    ] {
        made.ok(&made.path("base"), line, "third");
    }
    for line in CHANGES {
        made.copy_for(line);
        let before = made.secrets();
        assert_eq!(made.delivered(), ["second", "payload"].map(|text| Some(text.to_owned())));
        let faults = made.faults(line);
        let (after, mut met) = (made.secrets(), 0);
        for (call, fault) in &faults {
            let (output, trace) = made.traced((line, "payload"), call, Some(fault));
            met += usize::from(strace::was_met(&output, &trace));
            let what = format!("{line}, {call}:{fault}: {}", support::text(&output.stderr));
            made.judge(line, &output, [&before, &after], &what);
        }
        println!("{line}: {met} faults");
        assert!(met > 0);
    }
}

#[test]
#[ignore = "needs strace"]
fn no_error_and_no_kill_in_a_repair_loses_a_secret() {
    const REPAIR: &str = "store repair --accept --dir @/data/log --keys @/data/keys --name cluster";
    nodeseal_testkit::needs::program("strace");
    let (made, mut met) = (Made::new(), 0);
    made.copy();
    let before = made.secrets();
    assert!(before[0].is_some());
    fs::remove_file(made.path("base/data/log/store.high-water")).unwrap();
    made.copy();
    assert_eq!(made.secrets(), Listed::default());
    for (call, fault) in made.faults(REPAIR) {
        let (output, trace) = made.traced((REPAIR, ""), call, Some(&fault));
        met += usize::from(strace::was_met(&output, &trace));
        let what = format!("{call}:{fault}: {}", support::text(&output.stderr));
        assert_ne!(output.status.code(), Some(101), "{what}");
        assert!(output.status.success() || made.with_key(REPAIR, "key").is_some(), "{what}");
        assert_eq!(made.secrets(), before, "{what}");
        assert!(made.with_key("audit verify", "key").is_some(), "{what}: the audit file");
    }
    println!("store repair: {met} faults");
    assert!(met > 0);
}

/// Creates a store with `line`, which is repeated if it was interrupted.
fn create(line: &str, key: &str, secrets: &[&str]) {
    nodeseal_testkit::needs::program("strace");
    let (made, mut met) = (Made::new(), 0);
    let [new, key] = ["new", key].map(|name| made.path("copy").join(name).display().to_string());
    let on_new = |line: &str| {
        let words =
            line.split(' ').chain(["--data-dir", new.as_str(), "--unlock-key-file", key.as_str()]);
        run(&words.collect::<Vec<_>>(), b"")
    };
    for (call, fault) in made.faults(line) {
        let (output, trace) = made.traced((line, ""), call, Some(&fault));
        met += usize::from(strace::was_met(&output, &trace));
        let what = format!("{call}:{fault}: {}", support::text(&output.stderr));
        assert_ne!(output.status.code(), Some(101), "{what}");
        if !output.status.success() && !on_new("secret ls").status.success() {
            made.ok(&made.path("copy"), line, "");
        }
        let listed = on_new("secret ls --format {{.Name}}");
        assert!(listed.status.success(), "{what}");
        let listed = support::text(&listed.stdout);
        assert_eq!(
            listed.lines().collect::<BTreeSet<_>>(),
            secrets.iter().copied().collect(),
            "{what}"
        );
        assert!(on_new("audit verify").status.success(), "{what}: the audit file");
    }
    println!("{line}: {met} faults");
    assert!(met > 0);
}

#[test]
#[ignore = "needs strace"]
fn no_error_and_no_kill_leaves_half_of_a_restored_backup() {
    create("restore @/old-backup --keep-keys", "key", &["password", "unused"]);
    create("restore @/old-backup --to @/new-key", "new-key", &["password", "unused"]);
}

#[test]
#[ignore = "needs strace"]
fn no_error_and_no_kill_leaves_half_of_a_new_store() {
    create("init --unlock-key-file @/new-key", "new-key", &[]);
}
