//! Runs the command under strace, which makes its system calls fail or kills it at one.

use std::fs;
use std::io::Write;
use std::process::{Command, Output, Stdio};

const WRITTEN: &[&str] = &["ENOSPC", "EDQUOT", "EIO", "EINTR"];
/// System calls, by patterns that hold on every architecture, and their errors.
const CALLS: &[(&str, &[&str])] = &[
    ("openat", &["EMFILE", "ENOSPC", "EIO", "EINTR"]),
    ("read", &["EIO", "EINTR"]),
    ("pread64", &["EIO", "EINTR"]),
    ("getdents64", &["EIO"]),
    ("statx", &["EIO"]),
    ("flock", &["ENOLCK"]),
    ("write", WRITTEN),
    ("writev", WRITTEN),
    ("pwrite64", WRITTEN),
    ("fallocate", WRITTEN),
    ("ftruncate", WRITTEN),
    ("fsync", WRITTEN),
    ("fdatasync", WRITTEN),
    ("/^rename", &["ENOSPC", "EIO"]),
    ("/^unlink", &["EIO"]),
    ("/^(mkdir|symlink|link)", &["ENOSPC", "EIO"]),
];

/// Runs the command, and returns its output and its system calls of one kind, which may meet a fault.
pub(super) fn run(
    words: &[String],
    input: &str,
    call: &str,
    fault: Option<&str>,
) -> (Output, String) {
    let trace = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
    let mut child = Command::new("strace")
        .args(["-f", "-qq", "-o", trace.path().to_str().unwrap(), "-e", &format!("trace={call}")])
        .args(fault.map(|fault| format!("--inject={call}:{fault}")))
        .arg(env!("CARGO_BIN_EXE_nodeseal"))
        .args(words)
        // Cargo sets it, and the loader then opens dozens of files.
        .env_remove("LD_LIBRARY_PATH")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A command that ends before it reads needs no input.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    let output = child.wait_with_output().unwrap();
    (output, fs::read_to_string(&trace).unwrap())
}

/// Returns `true` if a run came as far as its fault.
pub(super) fn was_met(output: &Output, trace: &str) -> bool {
    trace.contains("INJECTED") || output.status.code().is_none()
}

/// Returns each error, and a kill, at each call that `trace` lists for a run without a fault. Unless `NODESEAL_LONG` is
/// set, returns only every `stride`th.
pub(super) fn faults(stride: usize, trace: impl Fn(&str) -> String) -> Vec<(&'static str, String)> {
    let mut faults = Vec::new();
    for (call, errors) in CALLS {
        let numbers = distinct(&trace(call));
        let ways = errors.iter().map(|error| format!("error={error}"));
        for way in ways.chain(["signal=KILL".to_owned()]) {
            faults.extend(numbers.iter().map(|n| (*call, format!("{way}:when={n}"))));
        }
    }
    let stride = if std::env::var_os("NODESEAL_LONG").is_some() { 1 } else { stride };
    faults.into_iter().step_by(stride).collect()
}

/// Returns the numbers of the calls in a trace. Of a run of like reads, such as the thousand of a Swarm segment's
/// zeros, it returns only the first four and the last four.
fn distinct(trace: &str) -> Vec<usize> {
    // The name, the first argument and the result.
    let kind = |line| (str::split(line, ',').next(), str::rsplit(line, '=').next());
    let calls: Vec<_> = (1..).zip(trace.lines()).collect();
    let runs = calls.chunk_by(|(_, a), (_, b)| a.contains("pread64(") && kind(a) == kind(b));
    let ends = runs.flat_map(|run| {
        let (first, rest) = run.split_at(run.len().min(4));
        first.iter().chain(&rest[rest.len().saturating_sub(4)..])
    });
    ends.map(|(n, _)| *n).collect()
}
