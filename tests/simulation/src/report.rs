//! What a run prints: a trace on request, and at its end notes, figures and the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::sync::OnceLock;
use std::time::Duration;

use crate::oracle::Rule;
use crate::runtime::{Global, now};

/// Prints a line of the trace.
macro_rules! trace {
    ($($text:tt)*) => { $crate::report::trace($crate::report::Trace::Events, format_args!($($text)*)) };
}

/// Remembers something that breaks no rule, but is worth reading.
macro_rules! note {
    ($($text:tt)*) => { $crate::report::note(format!($($text)*)) };
}

/// Ends the run because the named [`Rule`] is broken.
macro_rules! fail {
    ($rule:ident, $($text:tt)*) => { $crate::report::fail($crate::oracle::Rule::$rule, &format!($($text)*)) };
}

/// Ends the run unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $rule:ident, $($text:tt)*) => {{
        let holds: bool = $holds;
        if !holds { fail!($rule, $($text)*) }
    }};
}

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
pub enum Trace {
    Off,
    Events,
    /// Also each change of a name on a disk.
    Files,
}

#[derive(Default)]
struct Report {
    notes: BTreeSet<String>,
    counts: BTreeMap<&'static str, u64>,
    longest: BTreeMap<&'static str, Duration>,
}

static LEVEL: OnceLock<Trace> = OnceLock::new();
static REPORT: Global<Report> = Global::new();

pub fn start(level: Trace) {
    LEVEL.get_or_init(|| level);
    std::panic::set_hook(Box::new(|panic| fail!(NoPanic, "{panic}")));
}

pub fn trace(level: Trace, text: Arguments<'_>) {
    if LEVEL.get().is_some_and(|wanted| *wanted >= level) {
        let line = format!("{:9.3} {text}", now().as_secs_f64());
        println!("{line}");
    }
}

pub fn note(text: String) {
    trace!("note: {text}");
    REPORT.lock().notes.insert(text);
}

pub fn notes() -> BTreeSet<String> {
    REPORT.lock().notes.clone()
}

pub fn count(what: &'static str) {
    *REPORT.lock().counts.entry(what).or_default() += 1;
}

/// Keeps the longest of the times with this name.
pub fn measure(what: &'static str, time: Duration) {
    let mut report = REPORT.lock();
    let longest = report.longest.entry(what).or_default();
    *longest = time.max(*longest);
}

pub fn pass() -> ! {
    end("PASS", 0)
}

pub fn fail(rule: Rule, why: &str) -> ! {
    end(&format!("FAIL {rule:?} at {:.3} s: {why}", now().as_secs_f64()), 1)
}

/// `search` reads these lines.
fn end(verdict: &str, code: i32) -> ! {
    let one_line = |text: &str| text.replace('\n', " | ");
    let report = REPORT.lock();
    report.notes.iter().for_each(|text| println!("NOTE {}", one_line(text)));
    println!("COUNT {} simulated seconds", now().as_secs());
    report.counts.iter().for_each(|(what, count)| println!("COUNT {count} {what}"));
    report.longest.iter().for_each(|(what, time)| println!("LONGEST {} {what}", time.as_millis()));
    println!("{}", one_line(verdict));
    scheduler::exit(code)
}
