//! Arguments of the key, status, backup and leak commands.

use std::path::PathBuf;

use clap::Subcommand;
use nodeseal::time::Time;

use super::Data;
use crate::fail::Failure;
use crate::new_key::{Destination, RECEIVER_HELP};

#[derive(Subcommand)]
pub(crate) enum UnlockKey {
    /// Generates a new unlock key. Both the old and the new key open the store until you confirm the new one.
    ///
    /// If an unlock method opens the store, the new key replaces one that is pending, for good.
    ///
    /// With --leaked, the old key, a pending key, the recovery key and all unlock methods are removed for good.
    Rotate {
        #[command(flatten)]
        to: Destination,
        /// Declares the old key leaked. It is revoked without waiting for `confirm`, and data written under the old
        /// keys is no longer trusted as authentic. A pending key, the recovery key and all unlock methods are removed.
        #[arg(long)]
        leaked: bool,
        #[command(flatten)]
        data: Data,
    },
    /// Confirms that you have the new unlock key and makes it the only one. Also finishes an interrupted change.
    ///
    /// The old key is revoked for good, and then opens only earlier backups.
    Confirm {
        /// The file that holds the new key.
        #[arg(long, value_name = "FILE|-")]
        new_key_file: PathBuf,
        #[command(flatten)]
        data: Data,
    },
    /// Discards a new unlock key that has not been confirmed, for good.
    Withdraw {
        #[command(flatten)]
        data: Data,
    },
}

#[derive(clap::Args)]
pub(crate) struct Lock {
    #[command(flatten)]
    pub(crate) to: Destination,
    #[command(flatten)]
    pub(crate) data: Data,
}

#[derive(Subcommand)]
pub(crate) enum PayloadKey {
    /// Re-seals all payloads under a new key.
    ///
    /// The new key replaces the old one for good. Earlier backups still open.
    Rotate {
        /// Declares the old key leaked.
        #[arg(long)]
        leaked: bool,
        #[command(flatten)]
        data: Data,
    },
}

#[derive(clap::Args)]
pub(crate) struct Status {
    /// Prints JSON.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) data: Data,
}

#[derive(clap::Args)]
pub(crate) struct Backup {
    /// The file to write. An earlier backup of the same store is replaced. One that is damaged, or from before a
    /// restore or a loss, is kept under another name.
    pub(crate) file: PathBuf,
    /// Backs up what is intact in a damaged store, without grants that may be revoked. Never replaces a file.
    #[arg(long)]
    pub(crate) salvage: bool,
    /// Salvages with a key file that is older than the log. It does not know of later leaks, so the log may be forged.
    #[arg(long, requires = "salvage")]
    pub(crate) accept_older_key_file: bool,
    #[command(flatten)]
    pub(crate) data: Data,
}

#[derive(clap::Args)]
pub(crate) struct Restore {
    /// The backup.
    pub(crate) file: PathBuf,
    /// The file that holds the unlock key from the time of the backup, or the recovery key; `-` for standard input.
    #[arg(long, value_name = "FILE|-", env = "NODESEAL_UNLOCK_KEY_FILE", hide_env_values = true)]
    pub(crate) unlock_key_file: Option<PathBuf>,
    /// Checks and describes the whole backup without restoring it, also one of another program's store.
    #[arg(long, conflicts_with = "data_dir")]
    pub(crate) verify: bool,
    /// Shows when the backup was made and which key it needs. It takes no key, and checks nothing.
    #[arg(long, conflicts_with_all = ["data_dir", "verify"])]
    pub(crate) info: bool,
    /// The directory to create. If it exists, it must be empty or left over from an interrupted `restore`.
    /// NODESEAL_DATA_DIR does not apply here.
    #[arg(long, value_name = "DIR", required_unless_present_any = ["verify", "info"])]
    pub(crate) data_dir: Option<PathBuf>,
    /// The file for the restored store's new unlock key (0600); `-` for standard output.
    ///
    /// The file must not exist, unless you repeat an interrupted restore. Only that key opens the store.
    /// The backup's keys count as leaked, and the store has no recovery key.
    #[arg(long, value_name = "FILE|-", group = "keys", conflicts_with_all = ["verify", "info"])]
    pub(crate) to: Option<PathBuf>,
    /// Like --to, but runs this shell command with the new key on its standard input, and continues only if it succeeds.
    #[arg(long, value_name = "COMMAND", long_help = RECEIVER_HELP)]
    #[arg(group = "keys", conflicts_with_all = ["verify", "info"])]
    pub(crate) to_command: Option<String>,
    /// Keeps the backup's unlock key and recovery key, even if they were replaced or have leaked since.
    #[arg(long, group = "keys", conflicts_with_all = ["verify", "info"])]
    pub(crate) keep_keys: bool,
    /// The name of the new cluster. Defaults to the name in the backup.
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// The name of the new node. Defaults to the name in the backup.
    #[arg(long)]
    pub(crate) node: Option<String>,
}

/// Something that leaked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Leaked {
    /// The unlock key, or an unlock method.
    UnlockKey,
    /// The recovery key, or enough of its shares.
    RecoveryKey,
    /// A copy of the key file.
    KeyFile,
    /// A copy of the disk.
    Disk,
    /// A backup file.
    Backup,
    /// A running node, including its memory.
    Node,
}

#[derive(Subcommand)]
pub(crate) enum Plan {
    /// Reports what a leak exposes and the steps that contain it. Exits with code 4 if the evidence is incomplete.
    ///
    /// With --do, it replaces the leaked keys for good, and may remove the recovery key and all unlock methods.
    Leak {
        /// The thing that leaked.
        #[arg(long)]
        what: Leaked,
        /// The earliest possible time of the leak, such as 2026-01-31T12:00:00Z. For a copy or a backup, the time it
        /// was made. For a key, a time at which it was in use: the plan covers no other key.
        #[arg(long, value_name = "TIME", value_parser = time)]
        at: Time,
        /// The affected node, if it is not the one that holds the store.
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
        /// Replaces the leaked key, and lists the steps that remain. If interrupted, keep the new key's file and run
        /// the command again for instructions.
        #[arg(long = "do")]
        act: bool,
        /// The file for the new unlock key (0600), which must not exist; `-` for standard output.
        #[arg(long, value_name = "FILE|-", requires = "act")]
        to: Option<PathBuf>,
        /// Runs this shell command with the new unlock key on its standard input, and continues only if it succeeds.
        #[arg(long, value_name = "COMMAND", requires = "act", conflicts_with = "to")]
        #[arg(long_help = format!("{RECEIVER_HELP} With --json, its output goes to standard error."))]
        to_command: Option<String>,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        data: Data,
    },
}

fn time(text: &str) -> Result<Time, String> {
    text.parse().map_err(|error| Failure::from(error).to_string())
}
