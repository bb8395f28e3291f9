//! An operator follows the manual through random key changes, backups and disasters, with the real command.
//!
//! `NODESEAL_MODEL_SEEDS=0..1000` selects the sequences. A seed fixes the choices, but not the keys or the files' names.

mod disasters;
mod keys;
mod oracle;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use nodeseal::time::Time;

use super::*;

const STEPS: usize = 10;
const NIGHTLY: &str = "out/nightly";

/// The things that the command's reports have led the operator to believe. Keys are named by their files.
#[derive(Clone, Default)]
struct Belief {
    key: String,
    /// A second unlock key to keep while a change is unfinished.
    next: Option<String>,
    passphrase: Option<String>,
    recovery: Option<String>,
    revoked: BTreeSet<String>,
    /// Each has its name as its payload.
    secrets: BTreeSet<String>,
}

struct Operator {
    place: Place,
    rng: fastrand::Rng,
    belief: Belief,
    /// The intact backups by their contents, each with the belief at its time.
    backups: BTreeMap<Vec<u8>, Belief>,
    /// The backups that a bit was flipped in.
    damaged: BTreeSet<Vec<u8>>,
    /// The number of bits that were flipped in the store.
    flips: usize,
    passphrase_added: Time,
    names: usize,
    transcript: Vec<String>,
}

impl Operator {
    fn new(seed: u64) -> Self {
        let place = Place(tempfile::tempdir_in("/dev/shm").unwrap());
        place.ok("init --unlock-key-file key");
        place.shell("mkdir out");
        Self {
            place,
            rng: fastrand::Rng::with_seed(seed),
            belief: Belief { key: "key".to_owned(), ..Belief::default() },
            backups: BTreeMap::new(),
            damaged: BTreeSet::new(),
            flips: 0,
            passphrase_added: Time::now(),
            names: 0,
            transcript: Vec::new(),
        }
    }

    fn work(&mut self) {
        (0..3).for_each(|_| self.create_secret());
        for _ in 0..STEPS {
            match self.rng.usize(..25) {
                0..2 => self.create_secret(),
                2..7 => self.back_up(),
                7..9 => self.rotate(),
                9..12 => self.leak(),
                12..14 => self.toggle_passphrase(),
                14 => self.toggle_recovery(),
                15 => self.insist("payload-key rotate"),
                16 => self.lock_again(),
                17..21 => self.bad_bit(),
                21 => self.bad_sectors(),
                22 => self.older_log(),
                23 => self.older_key_file(),
                _ => self.restore_nightly(),
            }
            self.check();
        }
        self.check_passphrases();
    }

    fn name(&mut self, kind: &str) -> String {
        self.names += 1;
        format!("{kind}{}", self.names)
    }

    /// Adds the unlock key to a line that names no other way in.
    fn keyed(&self, line: &str) -> String {
        match line.contains("--unlock-key-file") || line.contains("--passphrase-file") {
            true => line.to_owned(),
            false if self.belief.key.is_empty() => line.to_owned(),
            false => format!("{line} --unlock-key-file {}", self.belief.key),
        }
    }

    fn noted(&mut self, what: &str, output: Output) -> Output {
        self.transcript.push(format!("$ {what}: {}\n{}", output.status, text(&output.stderr)));
        assert_ne!(output.status.code(), Some(101), "the command panicked");
        output
    }

    fn run(&mut self, line: &str) -> Output {
        let line = self.keyed(line);
        self.noted(&line, self.place.run(&line))
    }

    fn succeeds(&mut self, line: &str) -> bool {
        self.run(line).status.success()
    }

    fn must(&mut self, line: &str) {
        assert!(self.succeeds(line), "there is no next step");
    }

    /// Runs a command that may be killed or meet an error, and returns `true` if it reports success.
    fn risk(&mut self, line: &str) -> bool {
        let (call, fault, most) = match self.rng.usize(..10) {
            0..3 => ("fsync", "signal=KILL", 64),
            3 => ("/^rename", "signal=KILL", 24),
            4 => ("pwrite64", "signal=KILL", 64),
            5 => ("fsync", "error=EIO", 64),
            6 => ("pread64", "error=EIO", 64),
            _ => return self.succeeds(line),
        };
        // Short commands make few calls.
        let most = most >> if line.starts_with("backup") { 4 } else { self.rng.usize(..2) };
        let (line, fault) =
            (self.keyed(line), format!("{fault}:when={}", self.rng.usize(1..=most)));
        let output = self.place.faulty(call, &fault, &line);
        self.noted(&format!("{line} [{call}:{fault}]"), output).status.success()
    }

    /// Repeats a command that was interrupted.
    fn insist(&mut self, line: &str) {
        if !self.risk(line) {
            self.must(line);
        }
    }

    fn status(&mut self) -> Option<Value> {
        serde_json::from_slice(&self.run("status --json").stdout).ok()
    }

    fn create_secret(&mut self) {
        let name = self.name("secret");
        self.place.write("payload", name.as_bytes());
        let line = format!("secret create {name} payload");
        if self.risk(&line) || self.succeeds(&line) {
            self.belief.secrets.insert(name);
        }
    }

    fn back_up(&mut self) {
        let line = format!("backup {NIGHTLY}");
        self.risk(&line);
        self.check_backups();
        let done = self.run(&line);
        assert!(done.status.success(), "backups have stopped");
        for other in self.place.files("out", "") {
            let is_named = other == NIGHTLY || text(&done.stderr).contains(&other);
            assert!(is_named || self.place.read(&other).is_empty(), "a copy is not named: {other}");
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn every_report_is_true_in_random_sequences() {
    nodeseal_testkit::needs::program("strace");
    let seeds = std::env::var("NODESEAL_MODEL_SEEDS").unwrap_or("0..8".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let fails = |seed: &u64| {
        let mut operator = Operator::new(*seed);
        let worked = catch_unwind(AssertUnwindSafe(|| operator.work()));
        worked.inspect_err(|_| eprintln!("seed {seed}:\n{}", operator.transcript.concat())).is_err()
    };
    let failed: Vec<_> = (first.parse().unwrap()..end.parse().unwrap()).filter(fails).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}
