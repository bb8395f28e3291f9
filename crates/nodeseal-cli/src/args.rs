//! The top-level command line, and the arguments of `swarm`.

use core::net::{AddrParseError, IpAddr, SocketAddr};
use nodeseal::swarm::objects::SwarmObjectKind;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use crate::cluster::Upgrade;
use crate::cluster::args as cluster;
use crate::keys::Keys;
use crate::recovery::Recovery;
use crate::store::Store;

/// Stores and delivers secrets, manages their keys, and inspects and repairs the state of a Docker Swarm manager.
///
/// Exit codes: 0 for success, 2 for a usage error, 3 for a wrong or missing key, 4 for corruption, 1 otherwise.
///
/// With NODESEAL_REQUIRE_PROTECTED_MEMORY=1, a command fails if keys could be swapped or dumped.
#[derive(Parser)]
#[command(name = "nodeseal", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Inspects, repairs and modifies the state of a Docker Swarm manager.
    #[command(subcommand)]
    Swarm(Swarm),
    /// Inspects nodeseal key files.
    #[command(subcommand)]
    Keys(Keys),
    /// Creates an embedded store: a single-node secret store in one directory.
    Init(cluster::Init),
    /// Manages the secrets in an embedded store.
    #[command(subcommand)]
    Secret(cluster::Secret),
    /// Manages services, whose tasks are granted secrets.
    #[command(subcommand)]
    Service(cluster::Service),
    /// Manages nodes and the labels that secret policies select them by.
    #[command(subcommand)]
    Node(cluster::Node),
    /// Manages the tasks of services.
    #[command(subcommand)]
    Task(cluster::Task),
    /// Delivers the secrets granted to a node's tasks as files, and withdraws all others.
    Deliver(cluster::Deliver),
    /// Verifies or restarts the audit file of an embedded store.
    #[command(subcommand)]
    Audit(cluster::Audit),
    /// Rotates the unlock key of an embedded store.
    #[command(subcommand)]
    UnlockKey(cluster::UnlockKey),
    /// Manages other ways to open an embedded store: a passphrase, a TPM, a PKCS#11 token, Vault or a KMS.
    #[command(subcommand)]
    UnlockMethod(cluster::UnlockMethod),
    /// Locks an embedded store with a new unlock key.
    Lock(cluster::Lock),
    /// Removes the lock from an embedded store permanently, so that it opens without a key.
    ///
    /// The unlock key, the recovery key and all unlock methods are removed for good.
    ///
    /// Unlike `docker swarm unlock`, this is not needed to use a locked store. Asks first if the key is typed at the
    /// prompt.
    RemoveLock(cluster::Data),
    /// Rotates the key that seals the payloads in an embedded store.
    #[command(subcommand)]
    PayloadKey(cluster::PayloadKey),
    /// Manages the recovery key, an offline key that opens a store whose unlock key is lost.
    #[command(subcommand)]
    Recovery(Recovery),
    /// Shows the keys and unlock methods of an embedded store, the memory protection, what is exposed, and what is due.
    Status(cluster::Status),
    /// Plans the response to a leak.
    #[command(subcommand)]
    Plan(cluster::Plan),
    /// Backs up an embedded store to one file, which opens with the unlock key or the recovery key.
    ///
    /// An earlier backup in that file is replaced for good.
    Backup(cluster::Backup),
    /// Verifies a backup, or creates a new store from it.
    ///
    /// A locked backup needs a place for a new unlock key, with --to or --to-command, or else --keep-keys.
    ///
    /// The new store has no unlock methods and no earlier audit history. Later revocations and rotations are undone in it,
    /// even those of leaked payloads.
    Restore(cluster::Restore),
    /// Converts an embedded store of an earlier release.
    ///
    /// The new files are verified before they replace the old ones, which are kept in DIR/before-upgrade. If it is
    /// interrupted, run it again.
    Upgrade(Upgrade),
    /// Inspects, verifies or repairs any native store, given its directory, keys and name.
    #[command(subcommand)]
    Store(Store),
    /// Prints a shell completion script.
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Writes manual pages, one for each command.
    Man {
        /// The directory, which is created if it is missing. Pages of the same names are replaced for good.
        dir: PathBuf,
    },
}

#[derive(Subcommand)]
pub(crate) enum Swarm {
    /// Shows the lock state, segments, snapshots, entries and findings.
    ///
    /// Without the unlock key, shows only what is stored unencrypted.
    Inspect {
        #[command(flatten)]
        state: State,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Lists the secrets, without their payloads or the values of their labels.
    Secrets {
        #[command(flatten)]
        state: State,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Writes a secret's raw payload to standard output.
    Secret {
        /// The name or ID of the secret.
        name: String,
        #[command(flatten)]
        state: State,
        /// Confirms that the payload should be printed.
        #[arg(long, required = true)]
        reveal: bool,
    },
    /// Lists the objects of one kind, without payloads, keys or join tokens.
    ///
    /// With --json, environment variables, arguments and driver options are shown, and may hold credentials.
    Objects {
        /// node, service, task, network, cluster, secret, resource, extension, config or volume.
        #[arg(value_parser = kind)]
        kind: SwarmObjectKind,
        /// Shows only the object with this name or ID.
        object: Option<String>,
        #[command(flatten)]
        state: State,
        /// Prints JSON, with every field.
        #[arg(long)]
        json: bool,
    },
    /// Writes a config's raw payload to standard output.
    Config {
        /// The name or ID of the config.
        name: String,
        #[command(flatten)]
        state: State,
        /// Confirms that the payload should be printed.
        #[arg(long, required = true)]
        reveal: bool,
    },
    /// Lists the raft log entries and what each one changes.
    Log {
        #[command(flatten)]
        state: State,
        /// The first index.
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// The last index.
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX, hide_default_value = true)]
        to: u64,
        /// Omits names and IDs.
        #[arg(long)]
        redact: bool,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Prints the cluster's CA certificate, like `docker swarm ca`, and reports whether nodeseal can sign with it.
    Ca {
        #[command(flatten)]
        state: State,
    },
    /// Compares the managers of one cluster: which log is the newest, and which secrets and services differ.
    Compare {
        /// The managers' state directories.
        #[arg(required = true, num_args = 2.., value_name = "DIR")]
        dirs: Vec<PathBuf>,
        /// The file that holds the unlock key (SWMKEY-1-…), `-` for standard input. Repeat the option if one manager
        /// has an older key than the others.
        #[arg(long, value_name = "FILE|-")]
        unlock_key_file: Vec<PathBuf>,
    },
    /// Checks every file and record, and reports its status.
    ///
    /// Without the unlock key, checks only what is stored unencrypted.
    Doctor {
        #[command(flatten)]
        state: State,
        /// Lists all records, not only those with a problem.
        #[arg(long)]
        records: bool,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Removes files left behind by crashes, repairs and upgrades, for good. Stop dockerd first.
    #[command(group = clap::ArgGroup::new("do").required(true).args(["dry_run", "remove"]))]
    Clean {
        #[command(flatten)]
        state: State,
        /// Shows what would be removed, and why the rest would be kept.
        #[arg(long)]
        dry_run: bool,
        /// Overwrites and removes the files. Overwriting is best-effort: see SECURITY.md.
        #[arg(long)]
        remove: bool,
    },
    /// Writes an integrity manifest of a stopped manager's directory, authenticated with the manager's keys.
    Manifest {
        #[command(flatten)]
        state: State,
        /// The file to write, which must not exist. Keep it outside the state directory.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Compares a stopped manager's directory with its integrity manifest.
    Verify {
        #[command(flatten)]
        state: State,
        /// The file that `manifest` wrote.
        #[arg(long, value_name = "FILE")]
        manifest: PathBuf,
        /// Fails if records were added or segments removed. This is the default.
        #[arg(long)]
        exact: bool,
        /// Accepts added records and compacted segments. They need no key, and added records can undo earlier ones.
        #[arg(long, conflicts_with = "exact")]
        dockerd_has_run: bool,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Copies everything that is still readable to a new directory that dockerd can start from.
    ///
    /// Reports what is lost. Exits with code 4 if anything is, or if the new directory does not pass `doctor`.
    Salvage {
        #[command(flatten)]
        state: State,
        /// The directory to create. If it exists, it must be empty.
        #[arg(long, value_name = "NEW")]
        to: PathBuf,
        /// Fills gaps from these directories: other managers of the cluster, or older copies of this one.
        #[arg(long, num_args = 1.., value_name = "DIR")]
        with: Vec<PathBuf>,
        /// A file with the unlock key of a --with directory, if that key is different.
        #[arg(long, value_name = "FILE|-", requires = "with")]
        with_unlock_key_file: Vec<PathBuf>,
        /// Shows what would be saved and what is lost, without writing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Creates a copy without payloads and keys, for others to examine.
    Redact {
        #[command(flatten)]
        state: State,
        /// The directory to create. If it exists, it must be empty.
        #[arg(long, value_name = "NEW")]
        to: PathBuf,
        /// Shows what would be copied, without writing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Converts a manager's directory to a native keyring and store, locked with the same unlock key.
    Export {
        #[command(flatten)]
        state: State,
        /// The directory to create. If it exists, it must be empty.
        #[arg(long, value_name = "NEW")]
        to: PathBuf,
        /// Shows what would be exported, without writing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Converts the output of `export` back to a manager's directory.
    ///
    /// If --state-dir exists, it must be empty.
    Import {
        /// The directory that `export` created.
        #[arg(long, value_name = "NATIVE")]
        from: PathBuf,
        #[command(flatten)]
        state: State,
        /// Shows what would be imported, without writing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Replaces the unlock key and the data encryption key (DEK).
    ///
    /// Re-seals everything, so that the old unlock key with an old copy of the key file opens nothing that is on the
    /// disk afterward. A cluster with several managers requires --to-unlock-key-file.
    ///
    /// It replaces the log and the snapshots for good, so copy the directory first.
    RotateUnlockKey {
        #[command(flatten)]
        of: Changing,
        #[command(flatten)]
        new: NewKey,
        /// Keeps the DEK. The old unlock key with an old copy of the key file then still opens everything.
        #[arg(long)]
        keep_dek: bool,
    },
    /// Replaces the data encryption key (DEK) and re-seals everything.
    ///
    /// Also works on one of several managers, because only that manager's files change.
    ///
    /// It replaces the log and the snapshots for good, so copy the directory first.
    RotateDek {
        #[command(flatten)]
        of: Changing,
    },
    /// Locks an unlocked manager and replaces its DEK.
    ///
    /// It replaces the log and the snapshots for good, so copy the directory first.
    Lock {
        #[command(flatten)]
        of: Changing,
        #[command(flatten)]
        new: NewKey,
    },
    /// Turns autolock off, removes the unlock key for good, and replaces the DEK.
    ///
    /// It replaces the log and the snapshots for good, so copy the directory first.
    AutolockOff {
        #[command(flatten)]
        of: Changing,
    },
    /// Finishes an interrupted DEK rotation or unlock key change.
    ///
    /// It replaces the log and the snapshots for good, so copy the directory first.
    FinishRotation {
        #[command(flatten)]
        of: Changing,
    },
    /// Fixes problems that keep dockerd from starting even though no data is lost.
    ///
    /// Repairs a torn write at the end of the log, `docker-state.json` and `state.json`, and a missing or expired
    /// certificate. Also removes half-written files and finishes an interrupted change. If part of the log is lost, use
    /// `salvage` instead.
    ///
    /// It may replace the log, the snapshots and the certificates for good, so copy the directory first.
    Repair {
        #[command(flatten)]
        of: Changing,
    },
    /// Renews the node's certificate with the cluster's own CA.
    ///
    /// Once a manager's certificate has expired, dockerd neither starts the manager nor renews the certificate.
    ///
    /// It replaces the node's certificate for good, and also the CA's if that is not the cluster's.
    RenewCertificate {
        #[command(flatten)]
        of: Changing,
    },
    /// Makes this node the only manager of a cluster that has permanently lost its quorum.
    ///
    /// The other managers are removed for good: never start them alongside it again.
    ///
    /// It replaces the log and the snapshots for good, so copy the directory first.
    ForceNewCluster {
        #[command(flatten)]
        of: Changing,
        /// The node's new address, if it has moved. The default port is 2377.
        ///
        /// Joining managers and workers are sent to the address that the cluster has on record. This option also works
        /// on a node that is already the only manager.
        #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
        advertise_addr: Option<SocketAddr>,
    },
}

/// Parses an address, with Swarm's port as the default.
fn address(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse().or_else(|_| text.parse().map(|ip: IpAddr| SocketAddr::new(ip, 2377)))
}

#[derive(clap::Args)]
pub(crate) struct State {
    /// The directory that holds `certificates` and `raft`, for Docker `/var/lib/docker/swarm`.
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: PathBuf,
    /// The file that holds the unlock key (SWMKEY-1-…), `-` for standard input.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) unlock_key_file: Option<PathBuf>,
    /// Shows progress even if standard error is not a terminal.
    #[arg(long)]
    pub(crate) progress: bool,
}

/// Arguments shared by the commands that modify a manager's directory.
#[derive(clap::Args)]
pub(crate) struct Changing {
    #[command(flatten)]
    pub(crate) state: State,
    /// Shows what would be done, without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The source or destination of a new unlock key. A generated key is written before anything changes.
#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct NewKey {
    /// Writes the new unlock key into this file (0600), which must not exist.
    #[arg(long, value_name = "FILE")]
    pub(crate) new_unlock_key_file: Option<PathBuf>,
    /// Writes the new unlock key to standard output. Prefer --new-unlock-key-command to a pipe.
    #[arg(long)]
    pub(crate) new_unlock_key_stdout: bool,
    /// Runs this shell command with the new unlock key on its standard input, and continues only if it succeeds.
    #[arg(long, value_name = "COMMAND", long_help = crate::new_key::RECEIVER_HELP)]
    pub(crate) new_unlock_key_command: Option<String>,
    /// Uses the unlock key in this file instead of generating one, `-` for standard input.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) to_unlock_key_file: Option<PathBuf>,
}

const KINDS: [SwarmObjectKind; 10] = [
    SwarmObjectKind::Node,
    SwarmObjectKind::Service,
    SwarmObjectKind::Task,
    SwarmObjectKind::Network,
    SwarmObjectKind::Cluster,
    SwarmObjectKind::Secret,
    SwarmObjectKind::Resource,
    SwarmObjectKind::Extension,
    SwarmObjectKind::Config,
    SwarmObjectKind::Volume,
];

/// Reads a kind, in the singular or the plural.
fn kind(text: &str) -> Result<SwarmObjectKind, String> {
    let found = KINDS.into_iter().find(|kind| {
        let name = kind.to_string();
        text == name || text.strip_suffix('s') == Some(&*name)
    });
    let names = KINDS.map(|kind| kind.to_string());
    found.ok_or_else(|| format!("expected one of {}", names.join(", ")))
}
