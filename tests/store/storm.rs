//! Three stores of one keyring, in use by many threads while keys change, leaks are declared, stores close
//! and open, and the process is killed; then a thief puts back what they copied before, and what they
//! forged with the keys of that time.
//!
//! The test runs itself as a child that does the work, and notes elsewhere what it begins and what was
//! acknowledged. `NODESEAL_STORM_ROUNDS=500` and `NODESEAL_STORM_MILLISECONDS=5000` make a long storm,
//! `NODESEAL_STORM_SEED` another one.

mod keys;
mod owner;
mod scarce;
mod thief;
mod work;

use std::fs;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use nodeseal_testkit::model::Model;
use nodeseal_testkit::workload::Draw;
use owner::{Owner, Seen};
use scarce::{Disk, Lacks};
use thief::{Copied, Thief};

/// The number of kills per node, which is limited because its history grows.
const KILLS: u64 = 10;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|number| number.parse().unwrap())
}

/// Lets a child work for some time and kills it. Returns what was read beside it.
fn run(owner: &Owner, test: &str, lacks: Lacks, draw: &mut Draw) -> Vec<[Model; 3]> {
    let changed = || fs::metadata(owner.said.join("keys")).map_or(0, |file| file.len());
    let before = changed();
    let mut child = Command::new("sh")
        .args(["-c", "ulimit -n \"$1\"; shift; exec \"$@\"", "sh", lacks.descriptors()])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(work::DIR, &owner.dir)
        .env(work::SAID, &owner.said)
        .env(work::SEED, draw.below(u64::MAX).to_string())
        .env(work::LACKS, format!("{lacks:?}"))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // On a busy machine it takes long until something is done.
    while !(changed() > before && owner.has_begun()) && child.try_wait().unwrap().is_none() {
        thread::sleep(Duration::from_millis(5));
    }
    let longest = number("NODESEAL_STORM_MILLISECONDS").unwrap_or(400);
    let (begun, time) = (Instant::now(), Duration::from_millis(draw.below(longest)));
    let mut looks = Vec::new();
    while begun.elapsed() < time {
        // A state that changes too fast is refused.
        looks.extend(owner.look());
        thread::sleep(Duration::from_millis(10));
    }
    child.kill().unwrap();
    let said = child.wait_with_output().unwrap().stderr;
    assert!(said.is_empty(), "{}", String::from_utf8_lossy(&said));
    looks
}

/// Every store was once as it was read.
fn compare(looks: &[[Model; 3]], owner: &Owner, seen: &Seen) -> Result<(), String> {
    for look in looks {
        for ((oracle, found), from) in seen.oracles.iter().zip(look).zip(owner.reached) {
            oracle.reached(from, found).map_err(|bad| format!("beside the writer: {bad}"))?;
        }
    }
    Ok(())
}

fn storm(test: &str, lacks: Lacks) {
    if work::run_here() {
        return;
    }
    let rounds = number("NODESEAL_STORM_ROUNDS").unwrap_or(2);
    let mut draw = Draw(number("NODESEAL_STORM_SEED").unwrap_or(rounds));
    let (mut acknowledged, mut mixtures, mut opened) = (0, 0, 0);
    let mut first = 0;
    // A child without descriptors may end before its first change.
    while first < rounds || acknowledged == 0 {
        assert!(first < rounds + 20, "nothing was done");
        let count = rounds.saturating_sub(first).clamp(1, KILLS);
        let disk = Disk::new(lacks);
        let said = tempfile::tempdir().unwrap();
        let mut owner = Owner::create(disk.path(), said.path());
        let mut thief = Thief::default();
        for round in first..first + count {
            let looks = run(&owner, test, lacks, &mut draw);
            scarce::make_room(&owner.dir);
            let found = Copied::of(&owner.dir);
            let bad = |bad: String| -> ! { panic!("round {round}: {bad}") };
            let seen = owner.check().unwrap_or_else(|e| bad(e));
            compare(&looks, &owner, &seen).unwrap_or_else(|e| bad(e));
            acknowledged += seen.acknowledged;
            for _ in 0..8 {
                if let Some(count) =
                    thief.tries(&found, &seen, &mut draw).unwrap_or_else(|e| bad(e))
                {
                    (mixtures, opened) = (mixtures + 1, opened + count);
                }
            }
            owner.forget(&seen);
            thief.steal(&owner, &seen, &mut draw);
        }
        first += count;
    }
    eprintln!(
        "{first} kills, {acknowledged} changes acknowledged, {mixtures} mixtures, of which {opened} \
         stores opened"
    );
}

#[test]
fn no_kill_and_no_thief_takes_anything_from_the_owner() {
    storm("storm::no_kill_and_no_thief_takes_anything_from_the_owner", Lacks::Nothing);
}

#[test]
#[ignore = "needs root"]
fn a_disk_that_is_full_now_and_then_loses_nothing() {
    storm("storm::a_disk_that_is_full_now_and_then_loses_nothing", Lacks::Room);
}

#[test]
fn a_process_without_descriptors_now_and_then_loses_nothing() {
    storm("storm::a_process_without_descriptors_now_and_then_loses_nothing", Lacks::Descriptors);
}
