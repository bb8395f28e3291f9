//! Every command on an embedded store, with one of its writes failing for lack of room: it says so, ends with the
//! documented code, and leaves a store that opens.
//!
//! `NODESEAL_LONG=1` tries each write; otherwise some of them. It needs strace, which makes the write fail.

#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "a test that cannot set itself up fails"
)]

mod faults;
mod interrupted;
mod refusals;
mod strace;
mod swarm;
mod upgrade;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::run;

const WRITES: [&str; 5] = ["write", "pwrite64", "writev", "fallocate", "ftruncate"];
/// Commands that need no embedded store of this release.
const OTHERS: [&str; 6] = ["swarm", "keys", "upgrade", "completion", "man", "help"];
/// Each with what comes from standard input. `@` is a directory for other files.
const COMMANDS: &[(&str, &str)] = &[
    ("init --unlock-key-file @/new-key", ""),
    ("secret create other -", "payload"),
    ("secret update password --label-add a=b", ""),
    ("secret ls", ""),
    ("secret inspect password", ""),
    ("secret rm unused", ""),
    ("secret rotate password - --refresh", "another"),
    ("secret versions password", ""),
    ("secret rollback password --refresh", ""),
    ("secret prune password", ""),
    ("service create api --secret password", ""),
    ("service update web --secret-rm password", ""),
    ("service ls", ""),
    ("service inspect web", ""),
    ("service rm web", ""),
    ("node add w2", ""),
    ("node ls", ""),
    ("node inspect w1", ""),
    ("node update w1 --label-add a=b", ""),
    ("node rm w3", ""),
    ("task run web --node w2", ""),
    ("task ls", ""),
    ("task refresh --service web", ""),
    ("task stop TASK", ""),
    ("deliver --node w1 --in-place --dir @/w1", ""),
    ("audit verify", ""),
    ("audit restart", ""),
    ("unlock-key rotate --to @/new-key", ""),
    ("unlock-key confirm --new-key-file @/pending", ""),
    ("unlock-key withdraw", ""),
    ("unlock-method add passphrase", "a long phrase"),
    ("unlock-method ls", ""),
    ("unlock-method test --passphrase-file -", "a long phrase"),
    ("unlock-method rm passphrase", ""),
    ("lock --to @/new-key", ""),
    ("remove-lock", ""),
    ("payload-key rotate", ""),
    ("recovery new --to @/new", ""),
    ("recovery card --recovery-key-file @/recovery --to @/new", ""),
    ("recovery split --recovery-key-file @/recovery --threshold 2 --shares 3 --to @/new", ""),
    ("recovery combine @/pages/share-1.txt @/pages/share-2.txt --to @/new", ""),
    ("recovery enroll @/card", ""),
    ("recovery drop", ""),
    ("recovery decline", ""),
    ("status", ""),
    ("plan leak --what disk --at NOW", ""),
    ("backup @/backup", ""),
    ("restore @/old-backup --to @/new-key", ""),
    ("store inspect --dir @/data/log --keys @/data/keys --name cluster", ""),
    ("store verify --dir @/data/log --keys @/data/keys --name cluster", ""),
    ("store repair --accept --dir @/data/log --keys @/data/keys --name cluster", ""),
];

/// The subcommands that a help text lists.
fn listed(words: &[&str]) -> Vec<String> {
    let help = run(&[words, &["--help"]].concat(), b"");
    let help = String::from_utf8(help.stdout).unwrap();
    let Some((_, commands)) = help.split_once("Commands:\n") else { return Vec::new() };
    let lines = commands.lines().take_while(|line| !line.is_empty());
    let names = lines.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    names.map(|line| line.split_whitespace().next().unwrap().to_owned()).collect()
}

#[test]
fn every_command_of_the_help_is_among_them() {
    let tried: BTreeSet<String> = COMMANDS
        .iter()
        .map(|(line, _)| {
            let words: Vec<&str> = line.split(' ').collect();
            let nested = !listed(&words[..1]).is_empty();
            words[..if nested { 2 } else { 1 }].join(" ")
        })
        .collect();
    let mut all = BTreeSet::new();
    for command in listed(&[]).into_iter().filter(|name| !OTHERS.contains(&&**name)) {
        let nested: Vec<_> =
            listed(&[&command]).into_iter().filter(|name| name != "help").collect();
        if nested.is_empty() {
            all.insert(command);
        } else {
            all.extend(nested.into_iter().map(|name| format!("{command} {name}")));
        }
    }
    // It refuses an embedded store, and writes only through `Store::backup`, whose faults the library tests.
    all.remove("store backup");
    assert_eq!(tried, all);
}

/// Replaces the directory `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// A store with a little of everything, and a copy of it for each attempt.
struct Made {
    dir: tempfile::TempDir,
    task: String,
}

impl Made {
    fn new() -> Self {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let made = Self { dir, task: String::new() };
        let base = made.path("base");
        fs::create_dir(&base).unwrap();
        let ok = |line: &str, input: &str| made.ok(&base, line, input);
        ok("init --unlock-key-file @/key", "");
        ok("secret create password -", "payload");
        ok("secret create unused -", "payload");
        ok("secret rotate password -", "second");
        ok(&format!("service create web --secret {}", crate::support::own("password")), "");
        ok("node add w3", "");
        let task = ok("task run web --node w1", "").trim().to_owned();
        ok("backup @/old-backup", "");
        ok("recovery new --to @/recovery", "");
        ok("recovery card --recovery-key-file @/recovery --to @/card", "");
        let split =
            "recovery split --recovery-key-file @/recovery --threshold 2 --shares 2 --to @/pages";
        ok(split, "");
        ok("recovery enroll @/card", "");
        ok("unlock-key rotate --to @/pending", "");
        Self { task, ..made }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn words(&self, dir: &Path, line: &str) -> Vec<String> {
        let dir = dir.to_str().unwrap();
        let line = line.replace('@', dir).replace("TASK", &self.task);
        let line = line.replace("NOW", &nodeseal::time::Time::now().to_string());
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        if words[0] == "recovery" && !["enroll", "drop", "decline"].contains(&&*words[1]) {
            return words; // offline
        }
        let new = words[0] == "init" && dir != self.path("base").to_str().unwrap();
        let data = if new || words[0] == "restore" { "new" } else { "data" };
        if words[0] != "store" {
            words.extend(["--data-dir".to_owned(), format!("{dir}/{data}")]);
        }
        if !["init", "lock"].contains(&&*words[0]) {
            words.extend(["--unlock-key-file".to_owned(), format!("{dir}/key")]);
        }
        words
    }

    fn ok(&self, dir: &Path, line: &str, input: &str) -> String {
        let words = self.words(dir, line);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let output = run(&words, input.as_bytes());
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// The command did what it was to do, or says what was missing. Either way one of the keys opens the store.
    fn check(&self, output: &Output, what: &str) {
        let said = String::from_utf8_lossy(&output.stderr);
        let what = format!("{what}: {:?}: {said}", output.status.code());
        assert!(matches!(output.status.code(), Some(0 | 1)), "{what}");
        assert!(output.status.success() || said.contains("No space left"), "{what}");
        let copy = self.path("copy");
        let data = format!("{}/data", copy.display());
        let list = ["secret", "ls", "--data-dir", &data];
        let with = |key: &str| {
            let file = format!("{}/{key}", copy.display());
            run(&[&list[..], &["--unlock-key-file", &file]].concat(), b"").status.success()
        };
        if what.starts_with("audit restart") && !output.status.success() {
            // The new key may be there before the new file.
            self.with_key("audit restart", "key");
            self.ok(&copy, "audit verify", "");
        }
        let opens = ["key", "new-key", "pending"].into_iter().any(with);
        let told = ["was applied", "check whether"];
        let told = output.status.success() || told.iter().any(|it| said.contains(it));
        if what.starts_with("secret create") && !told {
            let listed = self.ok(&copy, "secret ls", "");
            assert!(!listed.contains("other"), "{what}: it is there, and nothing says so");
        }
        assert!(opens || run(&list, b"").status.success(), "{what}: the store does not open");
    }

    /// Makes a new copy of the store, and returns its directory.
    fn copy(&self) -> PathBuf {
        let dir = self.path("copy");
        copy(&self.path("base"), &dir);
        dir
    }

    /// Like [`Made::copy`], in a state in which the command has something to do.
    fn copy_for(&self, line: &str) -> PathBuf {
        let dir = self.copy();
        if line.starts_with("lock ") {
            self.ok(&dir, "remove-lock", "");
        } else if line.starts_with("unlock-key rotate --to") {
            self.ok(&dir, "unlock-key withdraw", "");
        } else if line == "audit restart" {
            fs::remove_file(dir.join("data/audit.log.end")).unwrap();
        } else if line == "recovery enroll @/new-card" || line == "recovery decline" {
            self.ok(&dir, "recovery drop", "");
        } else if line.starts_with("unlock-method") && !line.contains(" add ") {
            self.ok(&dir, "unlock-method add passphrase", "a long phrase");
        }
        dir
    }

    /// Runs a command on a new copy, as [`strace::run`] does.
    fn traced(
        &self,
        (line, input): (&str, &str),
        call: &str,
        fault: Option<&str>,
    ) -> (Output, String) {
        strace::run(&self.words(&self.copy_for(line), line), input, call, fault)
    }

    /// Runs a command of which the `n`th call of `write` fails; `None` if it has fewer.
    fn attempt(&self, command: (&str, &str), write: &str, n: usize) -> Option<Output> {
        let (output, trace) = self.traced(command, write, Some(&format!("error=ENOSPC:when={n}")));
        let failed = trace.lines().find(|line| line.contains("INJECTED"))?;
        // Output that cannot be written is dropped.
        let said = failed.contains("write(2,");
        Some(Output {
            stderr: if said { b"No space left".to_vec() } else { output.stderr },
            ..output
        })
    }
}

#[test]
#[ignore = "needs strace"]
fn without_room_for_a_write_every_command_says_so_and_the_store_opens() {
    nodeseal_testkit::needs::program("strace");
    let every = std::env::var_os("NODESEAL_LONG").is_some();
    let (made, mut count) = (Made::new(), 0);
    for (number, (line, input)) in COMMANDS.iter().enumerate() {
        let (first, step) = if every { (1, 1) } else { (1 + number % 19, 23) };
        for write in WRITES {
            for n in (first..).step_by(step) {
                let Some(output) = made.attempt((line, input), write, n) else { break };
                count += 1;
                made.check(&output, &format!("{line}, {write} {n}"));
            }
        }
    }
    eprintln!("{count} writes failed");
    assert_ne!(count, 0);
}

/// A sample misses the one write whose failure is forgiven at first.
#[test]
#[ignore = "needs strace"]
fn a_key_change_names_the_full_disk_at_each_write() {
    nodeseal_testkit::needs::program("strace");
    let made = Made::new();
    for line in ["unlock-key rotate --to @/new-key", "unlock-method rm passphrase"] {
        let mut n = 1;
        while let Some(output) = made.attempt((line, ""), "pwrite64", n) {
            made.check(&output, &format!("{line}, pwrite64 {n}"));
            n += 1;
        }
        assert!(n > 1);
    }
}
