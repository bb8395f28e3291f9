//! The manual's key-value cluster, with one process for each node. `README.md` shows its commands.
#![allow(unreachable_pub, reason = "a program of several files")]

mod node;
// The tutorial's state machine.
#[path = "../../own-state-machine/src/rows.rs"]
mod rows;
mod transport;
mod values;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use nodeseal::console::hide_keys;
use nodeseal_openraft10::{OrderSocket, Subcommands, parse_arguments};

use rows::{Rows, Types};

/// A replicated key-value store, encrypted at rest.
#[derive(Parser)]
struct Arguments {
    /// The node's directory.
    #[arg(long, global = true, default_value = "node")]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Runs a node until it gets SIGTERM. It reads the unlock key from standard input, or asks for it at a terminal.
    Run {
        /// The node's raft id.
        id: u64,
        /// The IP address and port for the other nodes and for clients.
        listen: SocketAddr,
    },
    #[command(flatten)]
    Operator(Subcommands),
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { dir, command } = parse_arguments();
    match command {
        Command::Operator(subcommand) => {
            let describe = |id: &str| node::describe(&dir, id);
            let send = async |order: &[u8]| OrderSocket::send(&dir, order).await;
            subcommand.run::<Types, _>(describe, |_keyring| Ok(Rows::default()), send).await
        }
        Command::Run { id, listen } => match node::run(&dir, id, listen).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {}", hide_keys(error));
                ExitCode::FAILURE
            }
        },
    }
}
