//! Every fault at every file operation of a delivery's life, with and without mounts, in both layouts.
//!
//! Delivery calls the kernel directly, so strace injects the faults. A kill before one operation is also a kill after
//! the previous one. Short writes are left out: strace can fake their result but not their effect.
//!
//! The oracle is the table in [`life`], and whether a call returned `Ok`. Without `NODESEAL_LONG` in the environment a
//! sample is tried.

#![allow(clippy::unwrap_in_result, reason = "only the library's errors are returned")]

use std::os::unix::process::ExitStatusExt;
use std::panic::catch_unwind;
use std::path::Path;

use nodeseal_testkit::namespace::{child, isolated, role};

mod life;
pub(crate) mod strace;

use life::{Case, Step};

const EIO: &str = "error=EIO";
const KILL: &str = "signal=KILL";
const FAULTS: [&str; 6] =
    [KILL, EIO, "error=ENOSPC", "error=EDQUOT", "error=EINTR", "error=EMFILE"];
/// Shares no factor with the number of faults, so that a sample has all of them.
const SAMPLE: usize = 199;
/// The test whose child takes a step and is killed.
const MATRIX: &str = "faults::no_fault_at_any_operation_breaks_a_delivery";

/// Calls `take` with a new directory, and lets the next daemon finish the step there.
fn attempt<T>(case: Case, take: impl FnOnce(&Path) -> T) -> T {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let dir = memory.path().join("secrets");
    let taken = take(&dir);
    case.finish(&dir);
    taken
}

/// Takes a step with a fault, and returns `true` if the fault was met.
fn strike(case: Case, dir: &Path, inject: &str) -> bool {
    if !inject.ends_with(KILL) {
        return case.take(dir, Some(inject)).contains("INJECTED");
    }
    let status = child(MATRIX, &format!("{case:?}|{inject}|{}", dir.display())).status().unwrap();
    assert!(status.success() || status.signal() == Some(libc::SIGKILL), "{status}");
    !status.success()
}

/// Runs the test `name`, which injects the faults that are `chosen`, given an operation's line in the trace.
fn search(
    name: &str,
    cases: impl IntoIterator<Item = Case>,
    mut chosen: impl FnMut(&str, &str) -> bool,
) {
    nodeseal_testkit::needs::program("strace");
    isolated(name, |who| {
        let (mut operations, mut tried, mut met) = (0_usize, 0_usize, 0_usize);
        for case in cases {
            let trace = attempt(case, |dir| case.take(dir, None));
            for (line, operation) in strace::operations(&trace) {
                for fault in FAULTS.into_iter().filter(|fault| chosen(line, fault)) {
                    let inject = format!("{operation}:{fault}");
                    let struck = catch_unwind(|| attempt(case, |dir| strike(case, dir, &inject)));
                    met += usize::from(
                        struck.unwrap_or_else(|_| panic!("{case:?}, {inject}: {line}")),
                    );
                    tried += 1;
                }
                operations += 1;
            }
        }
        eprintln!("{name} as {who:?}: {operations} operations, {met} of {tried} faults met");
        // The C library opens some files only once in a process, so a later run can be shorter.
        assert!(met * 10 > tried * 9);
    });
}

#[test]
#[ignore = "needs root and strace"]
fn no_fault_at_any_operation_breaks_a_delivery() {
    if let Some(role) = role() {
        let parts: Vec<_> = role.splitn(3, '|').collect();
        let case = Case::all().find(|case| format!("{case:?}") == parts[0]).unwrap();
        case.take(Path::new(parts[2]), Some(parts[1]));
        return;
    }
    let stride = if std::env::var_os("NODESEAL_LONG").is_some() { 1 } else { SAMPLE };
    let mut turns = (0..stride).cycle();
    search(MATRIX, Case::all(), |_, _| turns.next() == Some(0));
}

fn in_place(step: Step) -> Case {
    Case { step, mounted: false, plain: false }
}

#[test]
#[ignore = "needs root and strace"]
fn a_directory_that_cannot_be_finished_is_removed() {
    let name = "faults::a_directory_that_cannot_be_finished_is_removed";
    search(name, [in_place(Step::Deliver)], |line, fault| {
        fault == EIO && line.starts_with("fchmod")
    });
}

fn is_stat_of(line: &str, name: &str) -> bool {
    line.contains("stat") && line.contains(&format!("\"{name}\""))
}

#[test]
#[ignore = "needs root and strace"]
fn a_failed_stat_hides_no_task_from_recovery() {
    let name = "faults::a_failed_stat_hides_no_task_from_recovery";
    search(name, [in_place(Step::Recover)], |line, fault| fault == EIO && is_stat_of(line, "t2"));
}

#[test]
#[ignore = "needs root and strace"]
fn a_failed_stat_costs_a_task_no_file() {
    let name = "faults::a_failed_stat_costs_a_task_no_file";
    let cases = [Step::Deliver, Step::Withdraw].map(in_place);
    search(name, cases, |line, fault| fault == EIO && is_stat_of(line, "same"));
}
