//! A seeded simulation of a cluster, in virtual time. `README.md` says how to use it.

#[macro_use]
mod report;

mod backups;
mod cases;
mod clients;
mod cluster;
mod database;
mod disk;
mod draw;
mod event;
mod life;
mod network;
mod operator;
mod oracle;
mod process;
mod runtime;
mod search;
mod services;
mod settings;
mod story;
mod strangers;

use std::process::ExitCode;

use report::Trace;

const USAGE: &str = "\
usage: simulation seed N [--trace | --trace-files]    run the schedule that N draws
       simulation seeds FIRST LAST                    run these seeds on all cores
       simulation case NAME [--trace | --trace-files] [--seed N] [--break]
       simulation cases [PREFIX]                      run the scripted cases on all cores
       simulation list                                name the scripted cases";

/// The options of one run.
struct Options {
    trace: Trace,
    seed: u64,
    breaks: bool,
}

fn main() -> ExitCode {
    let words = Vec::from_iter(std::env::args().skip(1));
    run(&Vec::from_iter(words.iter().map(String::as_str))).unwrap_or_else(|| {
        eprintln!("{USAGE}");
        ExitCode::from(2)
    })
}

/// Returns `None` if the words make no sense.
fn run(words: &[&str]) -> Option<ExitCode> {
    match words {
        ["seed", seed, rest @ ..] => {
            let (seed, options) = (seed.parse().ok()?, options(rest)?);
            let (settings, steps) = draw::schedule(seed);
            story::run(seed, options.trace, settings, Box::pin(event::play(steps)))
        }
        ["case", name, rest @ ..] => {
            let (case, options) = (cases::all().find(|it| it.name == *name)?, options(rest)?);
            let mut settings = case.settings;
            settings.broken = if options.breaks { Some(settings.broken?) } else { None };
            story::run(options.seed, options.trace, settings, case.script)
        }
        ["seeds", first, last] => {
            let seeds = first.parse::<u64>().ok()?..=last.parse().ok()?;
            search::run("seed", seeds.map(|seed| seed.to_string()).collect())
        }
        ["cases"] => run(&["cases", ""]),
        ["cases", prefix] => {
            let names = cases::all().map(|it| it.name.to_owned());
            search::run("case", names.filter(|name| name.starts_with(prefix)).collect())
        }
        ["list"] => {
            cases::all().for_each(|it| println!("{}", it.name));
            Some(ExitCode::SUCCESS)
        }
        _ => None,
    }
}

fn options(words: &[&str]) -> Option<Options> {
    let mut options = Options { trace: Trace::Off, seed: 1, breaks: false };
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match *word {
            "--trace" => options.trace = Trace::Events,
            "--trace-files" => options.trace = Trace::Files,
            "--seed" => options.seed = words.next()?.parse().ok()?,
            "--break" => options.breaks = true,
            _ => return None,
        }
    }
    Some(options)
}
