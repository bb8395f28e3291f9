//! Arguments of the commands that work on an embedded store.

mod keys;
mod method;
mod node;
mod secret;
mod service;
mod task;

use std::path::{Path, PathBuf};

use clap::Subcommand;

pub(crate) use keys::{Backup, Leaked, Lock, PayloadKey, Plan, Restore, Status, UnlockKey};
pub(crate) use method::{NewDevice, NewMethod, UnlockMethod};
pub(crate) use node::Node;
pub(crate) use secret::{Policy, Secret};
pub(crate) use service::Service;
pub(crate) use task::Task;

use super::files::Files;
use super::format::Format;
use super::wait::Wait;
use crate::fail::Result;
use crate::key::Key;
use crate::method::{Allowed, Unlock};
use crate::new_key::RECEIVER_HELP;

/// The location of the store and the options for opening it.
#[derive(clap::Args, Clone)]
pub(crate) struct Data {
    /// The directory that `init` created.
    #[arg(long, value_name = "DIR", env = "NODESEAL_DATA_DIR")]
    pub(crate) data_dir: PathBuf,
    /// The file that holds the unlock key (SWMKEY-1-…) or the recovery key, `-` for standard input.
    ///
    /// Without this option, a locked store tries its unlock methods, then prompts on a terminal.
    #[arg(long, value_name = "FILE|-", env = "NODESEAL_UNLOCK_KEY_FILE", hide_env_values = true)]
    pub(crate) unlock_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) unlock: Unlock,
    /// The time to wait for other commands to release the store: 500ms, 10s, 2m, or 0 to fail immediately.
    #[arg(long, value_name = "TIME", default_value = "10s")]
    pub(crate) wait: Wait,
}

impl Data {
    pub(super) fn unlock_key(&self) -> Result<Option<Key>> {
        let files = Files::of(&self.data_dir);
        let key = self.unlock.key(self.unlock_key_file.as_deref(), &files.keys);
        if key.is_err() {
            // Before `init`, the unlock key's file is missing because the store is.
            files.check_exists()?;
        }
        key
    }

    /// Returns the same options, for a command that not every unlock method may run.
    pub(super) fn allowing(&self, allowed: Allowed) -> Self {
        Self { unlock: Unlock { allowed, ..self.unlock.clone() }, ..self.clone() }
    }

    /// Returns the file that the passphrase or the key comes from.
    pub(super) fn secret_file(&self) -> Option<&Path> {
        self.unlock.passphrase_file.as_deref().or(self.unlock_key_file.as_deref())
    }
}

#[derive(clap::Args)]
pub(crate) struct Init {
    /// The directory to create. If it exists, it must be empty or left over from an interrupted `init`.
    #[arg(long, value_name = "DIR", env = "NODESEAL_DATA_DIR")]
    pub(crate) data_dir: PathBuf,
    /// The cluster's name, which all sealed data is bound to. Defaults to a random name.
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// This node's name, which all sealed data is bound to.
    #[arg(long, default_value = "node")]
    pub(crate) node: String,
    /// Prints the unlock key once on standard output, unless --unlock-key-file names a file.
    #[arg(long)]
    pub(crate) autolock: bool,
    /// Locks the key file and writes the unlock key to this file (0600), which must not exist; `-` for
    /// standard output.
    #[arg(long, value_name = "FILE|-", env = "NODESEAL_UNLOCK_KEY_FILE", hide_env_values = true)]
    pub(crate) unlock_key_file: Option<PathBuf>,
    /// Locks the key file, and runs this shell command with the unlock key on its standard input. Creates the store
    /// only if the command succeeds. NODESEAL_UNLOCK_KEY_FILE does not apply then.
    #[arg(long, value_name = "COMMAND", long_help = format!(
        "Locks the key file. NODESEAL_UNLOCK_KEY_FILE does not apply then. {RECEIVER_HELP}"
    ))]
    pub(crate) to_command: Option<String>,
    /// Creates a store without an unlock key. Anyone who can read its files or its backups has every secret.
    #[arg(long)]
    pub(crate) no_lock: bool,
}

#[derive(clap::Args)]
pub(crate) struct LabelChange {
    /// Adds or updates a label.
    #[arg(long = "label-add", value_name = "KEY[=VALUE]")]
    pub(crate) add: Vec<String>,
    /// Removes a label, which must exist.
    #[arg(long = "label-rm", value_name = "KEY")]
    pub(crate) remove: Vec<String>,
}

impl LabelChange {
    pub(crate) const fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }
}

/// Output options for lists.
#[derive(clap::Args)]
pub(crate) struct List {
    /// Prints only the first column of a table, without a heading.
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// `table`, `json` (one object per line), or a template: `{{.ID}} {{.Name}}`, `table {{.ID}}\t{{.Name}}`.
    #[arg(long, default_value = "table", value_name = "FORMAT")]
    pub(crate) format: Format,
}

#[derive(clap::Args)]
pub(crate) struct Refresh {
    /// Also refreshes running tasks, which otherwise keep their current secrets.
    #[arg(long)]
    pub(crate) refresh: bool,
}

#[derive(clap::Args)]
pub(crate) struct Deliver {
    /// The node whose tasks get their secrets.
    #[arg(long)]
    pub(crate) node: String,
    /// The directory for the tasks' secrets, which is created if it is missing.
    ///
    /// Its `nodeseal.progress` file records the last delivery, so that another copy of the store cannot bring back
    /// withdrawn secrets.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Refuses to deliver if the kernel does not accept the `noswap` mount option.
    #[arg(long)]
    pub(crate) require_no_swap: bool,
    /// Refuses to deliver if the mounts would not reach the host, as in a hardened systemd unit. This is the default.
    ///
    /// If the host's own mounts are private, that cannot be detected.
    #[arg(long)]
    pub(crate) require_propagation: bool,
    /// Delivers although the mounts do not reach the host, for a runtime in this mount namespace.
    #[arg(long, conflicts_with = "require_propagation")]
    pub(crate) same_namespace: bool,
    /// Adds this number to each file's uid, for containers in a user namespace (`userns-remap`). Needs
    /// --gid-offset.
    #[arg(long, value_name = "UID", requires = "gid_offset")]
    pub(crate) uid_offset: Option<u32>,
    /// Adds this number to each file's gid.
    #[arg(long, value_name = "GID", requires = "uid_offset")]
    pub(crate) gid_offset: Option<u32>,
    /// Writes the files directly into the directory, which must be memory-backed, instead of mounting anything.
    #[arg(long)]
    pub(crate) in_place: bool,
    /// Allows a disk-backed directory with --in-place. Payloads are written to the disk unencrypted.
    #[arg(long, requires = "in_place")]
    pub(crate) allow_disk: bool,
    /// Lays the files out as Docker Swarm does, without symbolic links.
    ///
    /// A task may then briefly see a new certificate with an old key. A task that already has a delivery keeps its
    /// layout.
    #[arg(long)]
    pub(crate) plain_files: bool,
    /// The SELinux context of the tasks' file systems, for example
    /// `system_u:object_r:container_file_t:s0`.
    #[arg(long, value_name = "CONTEXT", conflicts_with = "in_place")]
    pub(crate) selinux_context: Option<String>,
    /// Makes this copy of the store the one that every delivery directory follows, then delivers.
    ///
    /// Use it once, after the log went back, and never in a script: revocations that this copy lacks are undone.
    #[arg(long)]
    pub(crate) new_incarnation: bool,
    #[command(flatten)]
    pub(crate) data: Data,
}

#[derive(Subcommand)]
pub(crate) enum Audit {
    /// Checks that no line of the current or an earlier audit file was altered, added, moved, removed or truncated.
    ///
    /// --data-dir may also be the stopped node of a program that embeds nodeseal.
    Verify {
        #[command(flatten)]
        data: Data,
    },
    /// Moves a corrupted audit file aside and starts a new one. Also accepts a log that was rolled back.
    ///
    /// The earlier history is given up for good: `plan leak` assumes the worst for that time. So a file that verifies
    /// and fits the log is refused. --data-dir may also be the stopped node of a program that embeds nodeseal.
    Restart {
        #[command(flatten)]
        data: Data,
    },
}
