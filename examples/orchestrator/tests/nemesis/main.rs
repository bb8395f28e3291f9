//! Unscripted faults: five managers and two workers run as processes with network cards of their own, the managers
//! with disks of their own too, while machines crash, disks fill, networks fail, clocks jump, and every key is changed.
//!
//! ```text
//! cargo test -p nodeseal-example-orchestrator --test nemesis -- 1 2 3       # seeds; `--seconds 60` for longer ones
//! ```
//!
//! While the faults last, no manager's term goes back, and no two states differ at one index. After each seed:
//!
//! - what clients were told is linearizable, and no acknowledged change is lost;
//! - every task has exactly what it was granted, in its newest version;
//! - all managers have the same state, byte by byte;
//! - every key file opens with the unlock key that the operator has, and with no other;
//! - no manager's disk, no worker's directory and no packet contains a payload, an unlock key, or the key of a
//!   certificate or an audit file, and no process left a core dump.
//!
//! Needs root, `/dev/net/tun` and loop devices. Without them it says so and fails.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test says that it failed by panicking")]
#![expect(clippy::disallowed_methods, reason = "these files are the test's")]

mod client;
mod disk;
mod end;
mod faults;
mod leaks;
mod linear;
mod monitor;
mod network;
mod node;
mod world;

use std::process::ExitCode;
use std::time::Duration;

use world::World;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // A test runner that asks for a list, or for tests with a name.
    if arguments.iter().any(|argument| argument == "--list" || argument == "--format") {
        return ExitCode::SUCCESS;
    }
    let number = |text: &String| text.parse::<u64>().ok();
    let seconds = arguments.iter().position(|argument| argument == "--seconds");
    let seconds = seconds.and_then(|at| arguments.get(at + 1)).and_then(number);
    let mut seeds: Vec<u64> = arguments.iter().filter_map(number).collect();
    if let Some(seconds) = seconds {
        seeds.retain(|seed| *seed != seconds);
    }
    linear::prove();
    if seeds.is_empty() {
        println!("the check of histories works; pass seeds to break machines: `-- 1 2 3`");
        return ExitCode::SUCCESS;
    }
    if let Err(refused) = world::check() {
        println!("the nemesis needs {refused}");
        return ExitCode::FAILURE;
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut failed = Vec::new();
    for seed in seeds {
        let length = Duration::from_secs(seconds.unwrap_or(12));
        match runtime.block_on(World::run(seed, length)) {
            Ok(summary) => println!("seed {seed}: {summary}"),
            Err(error) => {
                println!("seed {seed}: FAILED: {error}");
                failed.push(seed);
            }
        }
    }
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
