//! A small orchestrator with secrets, to copy from when you write a real one.
//!
//! - [`api`]: the calls that operators make to a manager.
//! - `manager`: a daemon with the cluster's state, on openraft. Its modules are named after its duties: `enroll` for
//!   itself, `lead` for the cluster, `server` for other nodes, `operator` for operators.
//! - `worker`: a daemon that runs tasks, each with its secrets in `/run/secrets`.
//! - `authority` and `tls`: the identities of nodes. `messages` and `wire`: what nodes send each other.
//! - `ctl`: the command line. [`local`]: a cluster on one machine. `walk`: a cluster's life, checked from outside.

#![expect(clippy::multiple_crate_versions, reason = "openraft's")]

use std::io::Write;

use clap::{Parser, Subcommand};

pub mod api;
mod authority;
mod ctl;
mod labels;
pub mod local;
mod manager;
mod measure;
mod messages;
mod task;
mod tls;
mod walk;
mod wire;
mod worker;

pub use authority::Role;

/// An error with a message for the user.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
/// The result of most functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A small orchestrator with secrets.
#[derive(Parser)]
struct Command {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Run a manager.
    Manager(manager::Settings),
    /// Run a worker.
    Worker(worker::Settings),
    /// Send a command to a manager.
    Ctl(ctl::Ctl),
    /// Start three managers and two workers on this machine, and walk through a cluster's life.
    Walk,
    /// Measure a cluster on this machine.
    Measure,
    /// Run a task's command, with its secrets. Workers call this.
    #[command(hide = true)]
    Task(task::Task),
}

/// Writes a line to the daemon's standard error. That can be a file on a full disk, where `eprintln!` panics.
fn say(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Runs the command line.
///
/// # Errors
///
/// Returns the first error, with a message for the user.
pub fn main() -> Result<()> {
    // A usage error would repeat it.
    let has_token = |role| {
        std::env::args_os().any(|it| authority::find_token(role, it.as_encoded_bytes()).is_ok())
    };
    if has_token(Role::Manager) || has_token(Role::Worker) {
        return Err("a join token was passed as an argument, where other users can see it: pass it on standard input, \
            and replace it with `swarm ca --rotate`"
            .into());
    }
    let Command { what } = nodeseal_openraft10::parse_arguments();
    // A core dump would contain secrets.
    nix::sys::prctl::set_dumpable(false)?;
    // It unshares its mount namespace, which a process with threads cannot do.
    if let What::Task(task) = what {
        return task.run();
    }
    // A daemon that lost one of its async tasks would be half alive. Its supervisor restarts the process.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panicked| {
        hook(panicked);
        std::process::exit(101);
    }));
    tokio::runtime::Runtime::new()?.block_on(async {
        match what {
            What::Manager(settings) => manager::run(settings).await,
            What::Worker(settings) => worker::run(settings).await,
            What::Ctl(ctl) => ctl.run().await,
            What::Walk => walk::run().await,
            What::Measure => measure::run().await,
            What::Task(_) => Ok(()),
        }
    })
}
