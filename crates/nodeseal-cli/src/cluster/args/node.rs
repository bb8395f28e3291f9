//! Arguments of `node`.

use clap::Subcommand;

use super::{Data, LabelChange, List};

#[derive(Subcommand)]
pub(crate) enum Node {
    /// Adds a node and prints its name. `task run` also adds unknown nodes, without labels.
    Add {
        /// The name of the node.
        node: String,
        /// Sets a label, which secret policies can select.
        #[arg(short, long = "label", value_name = "KEY[=VALUE]")]
        labels: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Lists the nodes.
    Ls {
        #[command(flatten)]
        list: List,
        /// Filters by `id=PREFIX`, `name=PREFIX` or `label=KEY[=VALUE]`.
        #[arg(short, long = "filter", value_name = "NAME=VALUE")]
        filters: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Prints the details of nodes as JSON.
    Inspect {
        /// The names of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Changes a node's labels. Its tasks immediately lose the secrets that policies no longer allow there.
    Update {
        /// The name of the node.
        node: String,
        #[command(flatten)]
        labels: LabelChange,
        #[command(flatten)]
        data: Data,
    },
    /// Removes nodes that have no tasks, with their labels, for good.
    ///
    /// The next `deliver` for such a node withdraws its remaining secrets.
    Rm {
        /// The names of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
}
