//! Traces one closure with strace, which can make one of its system calls fail.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::{fs, thread};

/// Runs `work` with an optional argument for `--inject`, and returns its result and its system calls on files.
///
/// strace attaches to a new thread, so the loader, the test's setup and its checks meet no fault.
pub(crate) fn traced<T: Send>(
    inject: Option<&str>,
    work: impl FnOnce() -> T + Send,
) -> (T, String) {
    thread::scope(|scope| {
        let (announce, announced) = mpsc::channel();
        let (start, started) = mpsc::channel::<()>();
        let worker = scope.spawn(move || {
            announce.send(fs::read_link("/proc/thread-self").unwrap()).unwrap();
            started.recv().unwrap();
            work()
        });
        let mut strace = Command::new("strace")
            .args(["--trace=%file,%desc", "-p"])
            .arg(announced.recv().unwrap().file_name().unwrap())
            .args(inject.map(|inject| format!("--inject={inject}")))
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut output, mut first) =
            (BufReader::new(strace.stderr.take().unwrap()), String::new());
        output.read_line(&mut first).unwrap();
        start.send(()).unwrap();
        let trace = io::read_to_string(output).unwrap();
        assert!(strace.wait().unwrap().success() && first.contains("attached"), "{first}{trace}");
        (worker.join().unwrap(), trace)
    })
}

/// Returns the file operations in a trace: the line, and the `name:when=n` that selects it for `--inject`.
pub(crate) fn operations(trace: &str) -> Vec<(&str, String)> {
    // These change no file, and a descriptor is gone even if `close` fails, which strace cannot imitate.
    const IGNORED: [&str; 3] = ["close", "fcntl", "mmap"];
    let (mut counts, mut found) = (BTreeMap::new(), Vec::new());
    for line in trace.lines() {
        if let Some((name, _)) = line.split_once('(')
            && !IGNORED.contains(&name)
        {
            let count = counts.entry(name).or_insert(0_u32);
            *count += 1;
            found.push((line, format!("{name}:when={count}")));
        }
    }
    found
}
