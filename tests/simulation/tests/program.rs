//! Runs the program, because each simulation takes over a whole process.

use std::process::Command;

/// Returns whether the program has succeeded, and what it has printed.
fn run(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_simulation")).args(arguments).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(printed).unwrap())
}

/// These include the schedules of the deliberate breaks, without the breaks.
#[test]
fn the_scripted_cases_pass() {
    let (has_passed, report) = run(&["cases"]);
    assert!(has_passed, "{report}");
}

#[test]
fn the_first_seeds_pass() {
    let (has_passed, report) = run(&["seeds", "1", "30"]);
    assert!(has_passed, "{report}");
    // Without these, some rules would have checked nothing. A total is listed only if it is not 0.
    for total in [
        "reads on followers",
        "writes on followers",
        "restores",
        "leaked rows refused",
        "recovery keys enrolled",
        "misdelivered requests refused",
        "interrupted changes of members",
        "orders given twice at once",
        "refusals that changed nothing",
        "moves to a copy",
        "reports that were ok",
    ] {
        let is_it = |line: &str| line.trim().split_once(' ').is_some_and(|(_, what)| what == total);
        assert!(report.lines().any(is_it), "no {total}: {report}");
    }
}

#[test]
fn the_oracle_reports_each_deliberate_break() {
    for (case, rule) in [
        ("break-sync", "Keys"),
        ("break-refusal", "Durable"),
        ("break-silence", "Progress"),
        ("break-read", "Linearizable"),
        ("break-last", "SameOrder"),
        ("break-repeat", "SameOrder"),
        ("break-discard", "Starts"),
        ("break-key-file", "Keys"),
        ("break-free", "Heals"),
    ] {
        let (has_passed, report) = run(&["case", case, "--break"]);
        let verdict = report.lines().last().unwrap_or_default();
        assert!(!has_passed && verdict.starts_with(&format!("FAIL {rule} ")), "{case}: {report}");
    }
}

/// The trace of files has random names and exact times, so any other order of threads would show.
#[test]
fn a_seed_repeats_exactly_with_and_without_a_trace() {
    let trace = |seed| run(&["seed", seed, "--trace-files"]).1;
    let first = trace("3");
    assert!(first.lines().count() > 1000, "{first}");
    assert!(first == trace("3"), "two runs of one seed differ");
    assert!(first != trace("1"), "two seeds give the same run");
    assert!(first.ends_with(&run(&["seed", "3"]).1), "the trace changes the run");
}
