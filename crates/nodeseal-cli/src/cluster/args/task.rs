//! Arguments of `task`.

use clap::Subcommand;

use super::{Data, List};

#[derive(Subcommand)]
pub(crate) enum Task {
    /// Records a running task of a service on a node and prints the task's ID.
    ///
    /// Starts no process. The next `deliver` for the node writes the task's secrets.
    Run {
        /// The service's name, ID or ID prefix.
        service: String,
        /// The node, which is added if it does not exist.
        #[arg(long)]
        node: String,
        #[command(flatten)]
        data: Data,
    },
    /// Lists the tasks, with the versions of the secrets that each was granted.
    Ls {
        #[command(flatten)]
        list: List,
        /// Filters by `id=PREFIX`, `service=` (name, ID or ID prefix), `node=NAME` or `behind=true|false`.
        #[arg(short, long = "filter", value_name = "NAME=VALUE")]
        filters: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Updates running tasks to their service's current secrets and versions, and prints their IDs.
    ///
    /// The next `deliver` updates the files.
    #[command(group = clap::ArgGroup::new("which").required(true).multiple(true))]
    Refresh {
        /// The whole IDs of the tasks.
        #[arg(group = "which")]
        tasks: Vec<String>,
        /// Refreshes all tasks of this service that are behind.
        #[arg(long = "service", value_name = "SERVICE", group = "which")]
        services: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Stops tasks, and removes them for good. The next `deliver` withdraws their secrets.
    Stop {
        /// The whole IDs of the tasks.
        #[arg(required = true)]
        tasks: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
}
