//! The command line. It names the files that hold keys, and never a key.

use std::net::SocketAddr;
use std::path::PathBuf;

use crate::remote::Member;
use crate::vault::Vault;

/// A replicated key-value store, encrypted at rest.
#[derive(clap::Parser)]
pub(crate) struct Args {
    /// The CA's file, for the commands that make a certificate.
    #[arg(long, global = true, env = "KV_CA", value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Your own file from `issue`, for the commands that call a node.
    #[arg(long, global = true, env = "KV_IDENTITY", value_name = "FILE")]
    pub(crate) identity: Option<PathBuf>,
    /// The nodes to call, separated by commas.
    #[arg(
        long,
        global = true,
        env = "KV_NODES",
        value_name = "ID@HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) nodes: Vec<Member>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Writes a new certificate authority (CA) to a new file.
    NewCa { file: PathBuf },
    /// Writes a new unlock key to a new file.
    NewKey { file: PathBuf },
    /// Writes a new recovery key and its card to two new files. Keep the key offline.
    NewRecovery { file: PathBuf, card_file: PathBuf },
    /// Writes a TLS key and a certificate for operator-NAME or client-NAME to a new file.
    Issue { name: String, file: PathBuf },
    /// Prints the input of `create` for a cluster's first node, which is ID@HOST:PORT.
    Found { node: Member, key_file: PathBuf },
    /// Prints the input of `create` for a node that joins.
    Invite { id: u64 },
    /// Prints the input of `create` for the first node of a restored cluster. The backup must be on that node's machine.
    Restore { node: Member, backup: PathBuf, backup_key_file: PathBuf, new_key_file: PathBuf },
    /// Makes a node's directory from the standard input. If this is interrupted, remove the directory and repeat it.
    Create {
        dir: PathBuf,
        #[command(flatten)]
        vault: Vault,
    },
    /// Runs a node. Unless Vault unlocks it, it reads the unlock key or the recovery key from the standard input.
    Run {
        dir: PathBuf,
        id: u64,
        /// The IP address and port for nodes, operators and clients.
        listen: SocketAddr,
        /// The IP address and port for /ready, /live and /metrics.
        http: SocketAddr,
        /// Read a key although Vault is set: for a node that has no slot for Vault, or while Vault is down.
        #[arg(long, hide = cfg!(not(feature = "vault")))]
        with_key: bool,
        #[command(flatten)]
        vault: Vault,
    },
    /// Makes a running node, which is ID@HOST:PORT, a voter once it has caught up.
    Add { node: Member },
    /// Records the address at which a member now runs, as ID@HOST:PORT.
    Move { node: Member },
    /// Removes a node for good, and revokes its certificates.
    Remove { id: u64 },
    /// Shows each node's role and problems.
    Status,
    /// Lists each node's pending actions.
    Duties,
    /// Adds a new unlock key. Both keys open the nodes until `confirm`.
    Rotate { new_key_file: PathBuf },
    /// Makes the new unlock key the only one, for good.
    Confirm { new_key_file: PathBuf },
    /// Declares a leak, and makes a new unlock key the only one, for good. Then see `duties`.
    Leak { new_key_file: PathBuf },
    /// Lets the recovery key of this card open all nodes and later backups. It takes the unlock key.
    EnrollRecovery { card_file: PathBuf, key_file: PathBuf },
    /// Removes the recovery key for good. It takes the unlock key.
    DropRecovery { key_file: PathBuf },
    /// Goes on without a recovery key. If the unlock key is then lost, so is the data.
    DeclineRecovery,
    /// Lets Vault unlock each node, in place of its old slot. The nodes must run with --vault.
    #[command(hide = cfg!(not(feature = "vault")))]
    Enroll,
    /// Removes Vault's slot from each node. It takes the unlock key.
    #[command(hide = cfg!(not(feature = "vault")))]
    Unenroll { key_file: PathBuf },
    /// Tests that Vault unlocks each node, and moves the slots to the newest version of its key.
    #[command(hide = cfg!(not(feature = "vault")))]
    Check,
    /// Replaces a node's TLS key, and revokes its old certificate for good.
    Renew { id: u64 },
    /// Revokes all certificates that a client or another operator has now, for good.
    Revoke { name: String },
    /// Writes a backup on the machine of the first node that answers. It replaces an earlier backup at that path, for good.
    Backup {
        path: PathBuf,
        /// Save all that one node has, when the majority is lost for good. Name that node alone in --nodes.
        #[arg(long)]
        alone: bool,
    },
    /// Stores the text on the standard input under a name.
    Put { name: String },
    /// Prints the text that is stored under a name.
    Get {
        name: String,
        /// Ask the first node that answers. It needs no leader, and may lack the latest writes.
        #[arg(long)]
        stale: bool,
    },
}
