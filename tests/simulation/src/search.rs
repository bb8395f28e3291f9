//! Many runs, each in a child process, and the summary of their reports.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode, Output};
use std::sync::Mutex;
use std::thread;

use crate::runtime::lock;

#[derive(Default)]
struct Summary {
    passed: usize,
    failed: usize,
    counts: BTreeMap<String, u64>,
    /// The longest time of each kind, in milliseconds, and its run.
    longest: BTreeMap<String, (u64, String)>,
    /// The runs that have each kind of note.
    notes: BTreeMap<String, Vec<String>>,
}

/// Runs this program with `command` and each of `names`. Returns `None` if there are none.
pub fn run(command: &str, names: Vec<String>) -> Option<ExitCode> {
    names.first()?;
    let (queue, summary) = (Mutex::new(names.iter()), Mutex::new(Summary::default()));
    let program = std::env::current_exe().expect("the program has a path");
    let next = || lock(&queue).next();
    let work = || {
        while let Some(name) = next() {
            let output = Command::new(&program).args([command, name]).output();
            lock(&summary).add(&format!("{command} {name}"), &output.expect("the program starts"));
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| (0..cores).for_each(|_| drop(scope.spawn(work))));
    let summary = lock(&summary);
    summary.print();
    Some(if summary.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl Summary {
    fn add(&mut self, run: &str, output: &Output) {
        let report = String::from_utf8_lossy(&output.stdout);
        report.lines().for_each(|line| self.read(run, line).unwrap_or(()));
        match report.lines().last() {
            Some("PASS") if output.status.success() => return self.passed += 1,
            Some(verdict) if verdict.starts_with("FAIL") => println!("{run}: {verdict}"),
            _ => {
                let errors = String::from_utf8_lossy(&output.stderr);
                println!("{run}: FAIL without a verdict, {}: {errors}", output.status);
            }
        }
        self.failed += 1;
    }

    fn read(&mut self, run: &str, line: &str) -> Option<()> {
        let (tag, text) = line.split_once(' ')?;
        if tag == "NOTE" {
            let runs = self.notes.entry(without_numbers(text)).or_default();
            runs.push(run.to_owned());
            runs.dedup();
            return Some(());
        }
        let (number, what) = text.split_once(' ')?;
        let (number, what) = (number.parse::<u64>().ok()?, what.to_owned());
        match tag {
            "COUNT" => *self.counts.entry(what).or_default() += number,
            "LONGEST" => {
                let longest = self.longest.entry(what).or_default();
                *longest = (number, run.to_owned()).max(longest.clone());
            }
            _ => {}
        }
        Some(())
    }

    fn print(&self) {
        println!("\nNotes, by the number of runs:");
        for (note, runs) in &self.notes {
            println!("{:9} {note} ({})", runs.len(), runs[0]);
        }
        println!("\nTotals:");
        for (what, count) in &self.counts {
            println!("{count:9} {what}");
        }
        println!("\nLongest times, in milliseconds:");
        for (what, (time, run)) in &self.longest {
            println!("{time:9} {what} ({run})");
        }
        println!("\n{} passed, {} failed", self.passed, self.failed);
    }
}

/// Replaces each word that has a digit, so that notes of one kind fall together.
fn without_numbers(text: &str) -> String {
    let mask = |word| if str::contains(word, |c: char| c.is_ascii_digit()) { "#" } else { word };
    Vec::from_iter(text.split(' ').map(mask)).join(" ")
}
