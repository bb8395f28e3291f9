//! Arguments of `secret`.

use std::path::PathBuf;

use clap::Subcommand;

use super::{Data, LabelChange, List, Refresh};

#[derive(Subcommand)]
pub(crate) enum Secret {
    /// Creates a secret from a file or standard input and prints its ID.
    Create {
        /// The name of the secret.
        name: String,
        /// The file that holds the payload (1 to 511,999 bytes), `-` for standard input. On a terminal, `-` prompts for
        /// one line.
        #[arg(value_name = "FILE|-", default_value = "-")]
        file: PathBuf,
        /// Sets a label.
        #[arg(short, long = "label", value_name = "KEY[=VALUE]")]
        labels: Vec<String>,
        #[command(flatten)]
        policy: Policy,
        #[command(flatten)]
        data: Data,
    },
    /// Changes a secret's labels and policy. Takes effect immediately, even if the secret is in use.
    Update {
        /// The secret's name, ID or ID prefix.
        secret: String,
        #[command(flatten)]
        labels: LabelChange,
        #[command(flatten)]
        policy: Policy,
        /// Removes the secret's service selectors, before --service-selector adds any.
        #[arg(long)]
        any_service: bool,
        /// Removes the secret's node selectors, before --node-selector adds any.
        #[arg(long)]
        any_node: bool,
        #[command(flatten)]
        data: Data,
    },
    /// Lists the secrets, without their payloads.
    Ls {
        #[command(flatten)]
        list: List,
        /// Filters by `id=PREFIX`, `name=PREFIX` or `label=KEY[=VALUE]`.
        #[arg(short, long = "filter", value_name = "NAME=VALUE")]
        filters: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Prints the details of secrets as JSON, without their payloads.
    Inspect {
        /// The secrets' names, IDs or ID prefixes.
        #[arg(required = true)]
        secrets: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Removes secrets that nothing refers to, with all their versions, for good.
    Rm {
        /// The secrets' names, IDs or ID prefixes.
        #[arg(required = true)]
        secrets: Vec<String>,
        #[command(flatten)]
        data: Data,
    },
    /// Adds a version to a secret, makes it current, and prints its number.
    ///
    /// Adds nothing if the current version already has this payload, so it is safe to repeat a rotation when some tasks
    /// could not be refreshed.
    Rotate {
        /// The secret's name, ID or ID prefix.
        secret: String,
        /// The file that holds the payload (1 to 511,999 bytes), `-` for standard input. On a terminal, `-` prompts for
        /// one line.
        #[arg(value_name = "FILE|-", default_value = "-")]
        file: PathBuf,
        #[command(flatten)]
        refresh: Refresh,
        #[command(flatten)]
        data: Data,
    },
    /// Lists the versions of a secret, without their payloads.
    Versions {
        /// The secret's name, ID or ID prefix.
        secret: String,
        #[command(flatten)]
        list: List,
        #[command(flatten)]
        data: Data,
    },
    /// Makes an earlier version of a secret the current one and prints its number.
    Rollback {
        /// The secret's name, ID or ID prefix.
        secret: String,
        /// The version to make current. You may omit it if version 1 is the only earlier one.
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        refresh: Refresh,
        #[command(flatten)]
        data: Data,
    },
    /// Removes and prints the secret versions that are neither current nor used by a service or task.
    ///
    /// They are gone for good: no rollback returns to them.
    Prune {
        /// The secrets' names, IDs or ID prefixes.
        #[arg(required = true)]
        secrets: Vec<String>,
        /// Keeps this version. Repeat it to keep several.
        #[arg(long = "keep-version", value_name = "VERSION")]
        keep: Vec<u64>,
        #[command(flatten)]
        data: Data,
    },
}

/// The operator's policy for a secret.
#[derive(clap::Args)]
pub(crate) struct Policy {
    /// Restricts the secret to services with this label. Repeat it to require several. An update keeps the
    /// previous ones.
    #[arg(long = "service-selector", value_name = "KEY[=VALUE]")]
    pub(crate) services: Vec<String>,
    /// Restricts the secret to nodes with this label. Repeat it to require several. An update keeps the
    /// previous ones.
    #[arg(long = "node-selector", value_name = "KEY[=VALUE]")]
    pub(crate) nodes: Vec<String>,
}
