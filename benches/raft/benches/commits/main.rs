//! Committed writes through openraft, sealed and in plaintext. It needs Linux:
//! `cargo bench --manifest-path benches/raft/Cargo.toml --bench commits`.
//!
//! An argument selects the rows that contain it, such as `-- '2 ms | 1 |'`, `-- Network`, `-- state`, `-- restart`,
//! `-- leak` or `-- checked`. `ROUNDS` sets the number of rounds, and `TURN_MS` the length of a turn, so
//! `ROUNDS=1 TURN_MS=100` is a brief trial. A turn of less than a second has no snapshot.
//! Each run has a process of its own, so that its memory is its own.
//! With `OTHER_BUILD`, the path of this program in another build, the sealed log takes turns with that build's instead.
//! Each build writes to its own target directory, so build both into the same one.
#![allow(unreachable_pub, reason = "a program of several files")]
#![allow(clippy::cast_precision_loss, reason = "statistics")]

#[allow(dead_code, reason = "the peers keep their snapshots in files")]
#[path = "../../../../examples/move-in/src/old/disk.rs"]
mod disk;
mod links;
mod node;
mod on_raft_log;
mod peer;
mod runs;
mod syncs;

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

// The example's JSON would slow redb down, so all sides use postcard.
use postcard::{from_bytes as decode, to_stdvec as encode};

use node::Engine;
use nodeseal::hazmat;
use runs::{Load, REPLAYED, Run, Trace};

type Result<T = (), E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const ENGINES: [Engine; 4] = [
    Engine::Sealed,
    Engine::Redb,
    Engine::RaftLog { waits: true },
    Engine::RaftLog { waits: false },
];

/// Asks a child for the kernel of its ciphers, in place of a run.
const KERNEL: &str = "kernel";

fn ask(program: &Path, question: &str) -> Result<Vec<u8>> {
    let output =
        Command::new(program).env("COMMITS_RUN", question).stderr(Stdio::inherit()).output()?;
    if output.status.success() { Ok(output.stdout) } else { Err("a run has failed".into()) }
}

fn measure(run: Run, engines: &[Engine]) -> Result<Vec<Vec<f64>>> {
    let own = env::current_exe()?;
    take_turns(run, &Vec::from_iter(engines.iter().map(|engine| (own.as_path(), *engine))))
}

/// Lets the programs' engines take turns, and returns the median of each figure for each of them. The first is a
/// sealed one.
fn take_turns(run: Run, engines: &[(&Path, Engine)]) -> Result<Vec<Vec<f64>>> {
    let rounds = env::var("ROUNDS").map_or(Ok(3), |text| text.parse::<u8>());
    let rounds = usize::from(rounds.ok().filter(|n| *n > 0).ok_or("ROUNDS must be from 1 to 255")?);
    let mut all = vec![Vec::<Vec<f64>>::new(); engines.len()];
    for _ in 0..rounds {
        let mut first = None::<Trace>;
        for ((program, engine), figures) in engines.iter().zip(&mut all) {
            let is_peer = !matches!(engine, Engine::Sealed | Engine::Checked);
            let question = (run, engine, first.as_ref().filter(|_| is_peer));
            let answer = ask(program, &serde_json::to_string(&question)?)?;
            let (found, trace) = serde_json::from_slice(&answer)?;
            figures.push(found);
            first.get_or_insert(trace);
        }
    }
    let median = |runs: &[Vec<f64>], figure: usize| {
        let mut values = Vec::from_iter(runs.iter().map(|figures| figures[figure]));
        values.sort_by(f64::total_cmp);
        values[rounds / 2]
    };
    Ok(all.iter().map(|runs| (0..runs[0].len()).map(|n| median(runs, n)).collect()).collect())
}

/// Prints the other build's rate as a share of this one's, and that of a second turn of this one, which shows the noise.
fn compare_builds(other: &Path, loads: &[Load]) -> Result {
    if loads.is_empty() {
        return Err("OTHER_BUILD compares only the rows of writes".into());
    }
    let (own, kernel) = (env::current_exe()?, String::from_utf8(ask(other, KERNEL)?)?);
    println!(
        "| fsync | nodes | clients | command | writes/s on {} | {kernel} | again |",
        hazmat::kernel()
    );
    println!("|{}", "---|".repeat(7));
    for load in loads {
        let found =
            take_turns(Run::Writes(*load), &[&*own, other, &own].map(|it| (it, Engine::Sealed)))?;
        let [share, again] = [1, 2].map(|turn| found[turn][0] / found[0][0]);
        println!("| {load} | {:.0} | {share:.2}× | {again:.2}× |", found[0][0]);
    }
    Ok(())
}

fn main() -> Result {
    if let Ok(asked) = env::var("COMMITS_RUN") {
        if asked == KERNEL {
            print!("{}", hazmat::kernel());
            return Ok(());
        }
        let (run, engine, sealed): (Run, _, _) = serde_json::from_str(&asked)?;
        println!("{}", serde_json::to_string(&run.on(engine, sealed)?)?);
        return Ok(());
    }
    let filter = env::args().skip(1).find(|argument| argument != "--bench").unwrap_or_default();
    let loads = Vec::from_iter(Load::all().filter(|load| load.to_string().contains(&filter)));
    if loads.is_empty() && !["restart", "leak", "checked"].iter().any(|it| it.contains(&filter)) {
        return Err(format!("no row contains {filter:?}").into());
    }
    if let Some(other) = env::var_os("OTHER_BUILD") {
        return compare_builds(&PathBuf::from(other), &loads);
    }
    println!(
        "Each pair is sealed / raft-log, which has the better of its two settings in each row.\n"
    );
    println!(
        "| fsync | nodes | clients | command | writes/s | against raft-log | against redb | p99, ms \
         | processor, µs | fsyncs per write | snapshots | bytes written per write | peak MB |\n|{}",
        "---|".repeat(13)
    );
    for load in loads {
        // Without its wait, raft-log can take most of an hour for these million commands.
        let engines = if load.has_state() { &ENGINES[..3] } else { &ENGINES };
        let found = measure(Run::Writes(load), engines)?;
        let better = if found.get(3).is_some_and(|it| it[0] > found[2][0]) { 3 } else { 2 };
        let ratios = [better, 1].map(|peer| format!("{:.2}×", found[0][0] / found[peer][0]));
        let pairs = [(1, 1), (4, 0), (2, 2), (5, 0), (6, 0)]
            .map(|(n, digits)| format!("{:.digits$} / {:.digits$}", found[0][n], found[better][n]));
        println!(
            "| {load} | {:.0} | {} | {} | {:.0} |",
            found[0][0],
            ratios.join(" | "),
            pairs.join(" | "),
            // Most of raft-log's memory is a cache, whose size is a setting.
            found[0][3]
        );
    }
    if "checked".contains(&filter) {
        println!("\n`Manager::write` against `client_write`:");
        for load in Load::grid() {
            let found = measure(Run::Writes(load), &[Engine::Checked, Engine::Sealed])?;
            println!("| {load} | {:.2}× |", found[0][0] / found[1][0]);
        }
    }
    if "restart".contains(&filter) {
        let found = measure(Run::Restart, &ENGINES[..2])?;
        let (ours, redb) = (&found[0], &found[1]);
        println!(
            "\nrestart with {REPLAYED} entries, sealed / redb: {:.3} / {:.3} s ({:.2}×), {} / {} fsyncs",
            ours[0],
            redb[0],
            redb[0] / ours[0],
            ours[1],
            redb[1]
        );
    }
    if "leak".contains(&filter) {
        let ours = &measure(Run::Leak, &ENGINES[..1])?[0];
        println!(
            "\nleak with 128 MiB of state: {:.1} s, and the longest write took {:.1} s",
            ours[0], ours[1]
        );
    }
    Ok(())
}
