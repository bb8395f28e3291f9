//! Arguments of `service`.

use clap::Subcommand;

use super::{Data, LabelChange, List, Refresh};

#[derive(Subcommand)]
pub(crate) enum Service {
    /// Creates a service and prints its ID.
    Create {
        /// The name of the service.
        name: String,
        /// Grants a secret to the service's tasks: NAME, or source=,target=,uid=,gid=,mode=,version=.
        #[arg(long = "secret", value_name = "SECRET")]
        secrets: Vec<String>,
        /// Sets a label.
        #[arg(short, long = "label", value_name = "KEY[=VALUE]")]
        labels: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Changes a service's labels and the secrets that its new tasks get.
    ///
    /// Running tasks keep their secrets, unless a policy no longer allows them for the service's labels.
    ///
    /// Each update replaces what --rollback returns to, for good. One without options only discards that.
    Update {
        /// The service's name, ID or ID prefix.
        service: String,
        #[command(flatten)]
        labels: LabelChange,
        /// Adds a secret, in the syntax of `service create --secret`. Applied after --secret-rm.
        #[arg(long = "secret-add", value_name = "SECRET")]
        secret_add: Vec<String>,
        /// Removes every reference to the secret of this name.
        #[arg(long = "secret-rm", value_name = "NAME")]
        secret_remove: Vec<String>,
        /// Swaps the service's secrets with those it had before its last update.
        #[arg(long, conflicts_with_all = ["secret_add", "secret_remove", "add", "remove"])]
        rollback: bool,
        #[command(flatten)]
        refresh: Refresh,
        #[command(flatten)]
        data: Data,
    },
    /// Lists the services.
    Ls {
        #[command(flatten)]
        list: List,
        /// Filters by `id=PREFIX`, `name=PREFIX` or `label=KEY[=VALUE]`.
        #[arg(short, long = "filter", value_name = "NAME=VALUE")]
        filters: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Prints the details of services as JSON.
    Inspect {
        /// The services' names, IDs or ID prefixes.
        #[arg(required = true)]
        services: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Removes services and their tasks for good.
    Rm {
        /// The services' names, IDs or ID prefixes.
        #[arg(required = true)]
        services: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
}
