//! The command line for operators, with Docker's verbs. Keys, tokens and payloads come from standard input.

use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Deref;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use nodeseal::console::{self, print_secret, read_stdin};
use nodeseal::secret::SecretBytes;
use nodeseal::{Identity, UnlockKey};

use crate::api::{Call, Reply, call};
use crate::authority::{check_lifetime, check_name, find_token};
use crate::{Error, Result, Role};

/// A command for a manager on this machine.
#[derive(Args)]
pub(crate) struct Ctl {
    /// The manager's directory.
    #[arg(long)]
    dir: PathBuf,
    /// Write a new unlock key to this file, which must not exist, instead of printing it.
    #[arg(long, global = true, value_name = "FILE")]
    key_to: Option<PathBuf>,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Manage the cluster, its lock and its members.
    #[command(subcommand)]
    Swarm(Swarm),
    /// Manage secrets.
    #[command(subcommand)]
    Secret(Secret),
    /// Manage services.
    #[command(subcommand)]
    Service(Service),
    /// Show tasks.
    #[command(subcommand)]
    Task(Task),
    /// Manage nodes.
    #[command(subcommand)]
    Node(Node),
    /// Re-seal all payloads under a new key.
    PayloadKey,
    /// Replace the DEK of this manager.
    Dek,
    /// Print the index and the SHA-256 of this manager's state.
    State,
    /// Write a backup.
    Backup {
        /// The file to write.
        to: PathBuf,
    },
    /// Print the metrics.
    Metrics,
}

#[derive(Subcommand)]
enum Swarm {
    /// Create a cluster.
    Init {
        #[arg(long)]
        cluster: String,
        #[arg(long)]
        node: String,
        /// Lock it with a new unlock key, which is printed.
        #[arg(long)]
        autolock: bool,
        /// Seconds for which certificates are valid.
        #[arg(long, default_value_t = crate::manager::LIFETIME)]
        cert_expiry: u64,
    },
    /// Join a cluster. The token comes from standard input.
    #[command(
        override_usage = "orchestrator ctl --dir <DIR> swarm join --node <NODE> <MANAGER> < TOKEN_FILE"
    )]
    Join {
        #[arg(long)]
        node: String,
        manager: String,
    },
    /// Print a join token.
    JoinToken { role: Role },
    /// Unlock this manager. The unlock key comes from standard input.
    #[command(override_usage = "orchestrator ctl --dir <DIR> swarm unlock < KEY_FILE")]
    Unlock,
    /// Turn autolock on, with a new unlock key that is printed, or off.
    Update {
        #[arg(long)]
        autolock: Switch,
    },
    /// Change the unlock key.
    UnlockKey { what: KeyChange },
    /// List what is left to do after a change of the keys.
    Duties,
    /// Print the authority's certificate.
    Ca {
        /// Replace the authority first.
        #[arg(long)]
        rotate: bool,
    },
    /// Create a new cluster from a backup. The unlock key, if it has one, comes from standard input.
    Restore {
        /// The name of this manager in the new cluster.
        #[arg(long)]
        node: String,
        /// The file that `backup` wrote.
        backup: PathBuf,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Switch {
    On,
    Off,
}

#[derive(Clone, Copy, ValueEnum)]
enum KeyChange {
    /// Print a new unlock key. Both keys open the managers until the new one is confirmed. It replaces an earlier
    /// key that was not confirmed.
    Rotate,
    /// Make the new unlock key the only one. It comes from standard input.
    Confirm,
    /// Print a new unlock key that replaces the old one at once, because the old one leaked.
    Leaked,
}

#[derive(Subcommand)]
enum Secret {
    /// Create a secret from standard input.
    Create {
        name: String,
        /// Standard input, as in Docker's command. It is also the default.
        #[arg(value_name = "-")]
        input: Option<String>,
    },
    /// Give a secret a new payload, from standard input.
    Rotate {
        name: String,
        /// Standard input, as in Docker's command. It is also the default.
        #[arg(value_name = "-")]
        input: Option<String>,
    },
    /// Remove a secret.
    Rm { name: String },
    /// List the secrets.
    Ls,
}

#[derive(Subcommand)]
enum Service {
    /// Create a service.
    Create {
        name: String,
        #[arg(long = "secret")]
        secrets: Vec<String>,
        #[arg(long, default_value_t = 1)]
        replicas: usize,
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Change a service.
    Update {
        name: String,
        #[arg(long)]
        secret_add: Vec<String>,
        #[arg(long)]
        secret_rm: Vec<String>,
        #[arg(long)]
        replicas: Option<usize>,
    },
    /// Remove a service.
    Rm { name: String },
    /// List the services.
    Ls,
}

#[derive(Subcommand)]
enum Task {
    /// List the tasks.
    Ls,
}

#[derive(Subcommand)]
enum Node {
    /// List the nodes.
    Ls,
    /// List the managers' keys.
    Keys,
    /// Let this manager unlock another one that waits for approval. Make sure that nobody started a copy of its disk.
    Approve { node: String },
    /// Remove a node for good. A manager of a locked cluster can only be removed with --new-unlock-key.
    Rm {
        node: String,
        /// Replace the unlock key, and print the new one: for a manager of a locked cluster.
        #[arg(long)]
        new_unlock_key: bool,
    },
}

impl What {
    const fn generates_key(&self) -> bool {
        matches!(
            self,
            Self::Node(Node::Rm { new_unlock_key: true, .. })
                | Self::Swarm(
                    Swarm::Init { autolock: true, .. }
                        | Swarm::Update { autolock: Switch::On }
                        | Swarm::UnlockKey { what: KeyChange::Rotate | KeyChange::Leaked }
                )
        )
    }
}

impl Ctl {
    pub(crate) async fn run(self) -> Result<()> {
        let ask = async |what: Call<'_>| print(call(&self.dir, &what).await?);
        if self.key_to.is_some() && !self.what.generates_key() {
            return Err("this command generates no key: omit --key-to, or pass --autolock or \
                --new-unlock-key"
                .into());
        }
        match &self.what {
            What::Swarm(what) => self.swarm(what).await,
            What::Secret(Secret::Create { name, input }) => {
                ask(Call::CreateSecret { name, payload: payload(input.as_deref())?.expose() }).await
            }
            What::Secret(Secret::Rotate { name, input }) => {
                ask(Call::RotateSecret { name, payload: payload(input.as_deref())?.expose() }).await
            }
            What::Secret(Secret::Rm { name }) => ask(Call::RemoveSecret { name }).await,
            What::Secret(Secret::Ls) => ask(Call::Secrets).await,
            What::Service(Service::Create { name, secrets, replicas, command }) => {
                let (secrets, command) = (words(secrets), words(command));
                ask(Call::CreateService { name, secrets, replicas: *replicas, command }).await
            }
            What::Service(Service::Update { name, secret_add, secret_rm, replicas }) => {
                let (add, remove) = (words(secret_add), words(secret_rm));
                ask(Call::UpdateService { name, add, remove, replicas: *replicas }).await
            }
            What::Service(Service::Rm { name }) => ask(Call::RemoveService { name }).await,
            What::Service(Service::Ls) => ask(Call::Services).await,
            What::Task(Task::Ls) => ask(Call::Tasks).await,
            What::Node(Node::Ls) => ask(Call::Nodes).await,
            What::Node(Node::Keys) => ask(Call::Keys).await,
            What::Node(Node::Approve { node }) => ask(Call::Approve { node }).await,
            What::Node(Node::Rm { node, new_unlock_key: false }) => {
                ask(Call::RemoveNode { node, unlock_key: None }).await
            }
            What::Node(Node::Rm { node, new_unlock_key: true }) => {
                let key = self.new_key(Call::ExpectRemovable { node }).await?;
                ask(Call::RemoveNode { node, unlock_key: Some(&key) }).await.map_err(keep_keys)?;
                self.remind().await
            }
            What::PayloadKey => ask(Call::NewPayloadKey).await,
            What::Dek => ask(Call::NewDek).await,
            What::State => ask(Call::State).await,
            What::Backup { to } => {
                let to = std::path::absolute(to)?;
                let backup = Call::Backup { to: to.to_str().ok_or("the path is not UTF-8")? };
                let Reply::Text(text) = call(&self.dir, &backup).await? else { return Ok(()) };
                // Scripts read the index.
                let (index, warnings) = text.split_once('\n').unwrap_or((text.as_str(), ""));
                warnings.lines().for_each(crate::say);
                print(Reply::Text(index.to_owned()))
            }
            What::Metrics => ask(Call::Metrics).await,
        }
    }

    async fn swarm(&self, what: &Swarm) -> Result<()> {
        let ask = async |what: Call<'_>| print(call(&self.dir, &what).await?);
        match what {
            Swarm::Init { cluster, node, autolock, cert_expiry } => {
                Identity::new(cluster, check_name(node)?.as_str())?;
                check_lifetime(*cert_expiry)?;
                let init =
                    |unlock_key| Call::Init { cluster, node, unlock_key, lifetime: *cert_expiry };
                if !autolock {
                    return ask(init(None)).await;
                }
                let key = self.new_key(Call::ExpectNew).await?;
                ask(init(Some(&key))).await.map_err(keep_keys)
            }
            Swarm::Join { node, manager } => {
                let token = find_token(Role::Manager, read_input("join token")?.expose())?;
                ask(Call::Join { node, token: str::from_utf8(token.expose())?, manager }).await
            }
            Swarm::JoinToken { role } => match call(&self.dir, &Call::Token(*role)).await? {
                Reply::Text(token) => Ok(print_line(&token)?),
                _ => Err("the manager has not answered with a token".into()),
            },
            Swarm::Unlock => ask(Call::Unlock { unlock_key: &read_key()? }).await,
            Swarm::Update { autolock: Switch::Off } => {
                ask(Call::Autolock { unlock_key: None }).await
            }
            Swarm::Update { autolock: Switch::On } => {
                let key = self.new_key(Call::ExpectAutolock(false)).await?;
                ask(Call::Autolock { unlock_key: Some(&key) }).await.map_err(keep_keys)?;
                self.remind().await
            }
            Swarm::Duties => ask(Call::Duties).await,
            Swarm::UnlockKey { what: KeyChange::Confirm } => {
                ask(Call::ConfirmUnlockKey { unlock_key: &read_key()? }).await?;
                self.remind().await
            }
            Swarm::UnlockKey { what } => {
                let key = self.new_key(Call::ExpectAutolock(true)).await?;
                let leaked = matches!(what, KeyChange::Leaked);
                ask(Call::NewUnlockKey { unlock_key: &key, leaked }).await.map_err(keep_keys)?;
                if leaked {
                    return self.remind().await;
                }
                crate::say(
                    "keep the current key until you have passed this one to `swarm unlock-key \
                     confirm`; a key from an earlier, unconfirmed `rotate` no longer counts",
                );
                Ok(())
            }
            Swarm::Ca { rotate } => ask(Call::Authority { rotate: *rotate }).await,
            Swarm::Restore { node, backup } => {
                let (backup, key) = (
                    std::path::absolute(backup)?,
                    read_stdin("backup's unlock key, if it has one")?,
                );
                let backup = backup.to_str().ok_or("the path is not UTF-8")?;
                let key = (!key.expose().trim_ascii().is_empty())
                    .then(|| UnlockKey::from_saved(key.expose()));
                let key = key.transpose()?.map(|key| key.to_text());
                let unlock_key = key.as_deref().map(String::as_str);
                ask(Call::Restore { node, backup, unlock_key }).await
            }
        }
    }

    /// Says what is left to do after a change of the keys. Standard output may have the new key.
    async fn remind(&self) -> Result<()> {
        match call(&self.dir, &Call::Duties).await {
            Ok(Reply::Done) => return Ok(()),
            Ok(Reply::Text(duties)) => duties.lines().for_each(crate::say),
            // The change itself succeeded.
            _ => {}
        }
        crate::say("repeat `swarm duties` until it lists nothing");
        Ok(())
    }

    /// Generates an unlock key, and saves or prints it before anything is locked with it. There is none if `expected`
    /// fails, so that a key which opens nothing is not kept in place of the real one.
    async fn new_key(&self, expected: Call<'_>) -> Result<impl Deref<Target = String>> {
        call(&self.dir, &expected).await?;
        let key = UnlockKey::generate()?.to_text();
        match &self.key_to {
            Some(path) => save(path, &key).map_err(|error| {
                format!("cannot create {}: {error}; choose another --key-to", path.display())
            })?,
            None => print_line(&key)?,
        }
        Ok(key)
    }
}

/// Writes a key durably to a new file that only its owner can read.
fn save(path: &Path, key: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{key}")?;
    file.sync_all()?;
    File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()
}

/// Adds advice to the error of a call that may have taken effect with a new key.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn keep_keys(error: Error) -> Error {
    format!("{error}\nthe new key may not be in use: keep it, and keep the previous one too").into()
}

/// Reads a payload from standard input. An argument other than `-` may be the payload, so the error does not repeat it.
fn payload(input: Option<&str>) -> Result<SecretBytes> {
    if input.is_some_and(|input| input != "-") {
        return Err("the payload must come from standard input: pipe it in".into());
    }
    Ok(read()?)
}

/// Reads a key or a token from standard input. A terminal does not show it.
fn read_input(what: &str) -> Result<SecretBytes> {
    let bytes = read_stdin(what)?;
    if bytes.expose().trim_ascii().is_empty() {
        return Err(
            "standard input is empty: redirect it from the file with the key or token".into()
        );
    }
    Ok(bytes)
}

fn read_key() -> Result<impl Deref<Target = String>> {
    Ok(UnlockKey::from_saved(read_input("unlock key")?.expose())?.to_text())
}

/// Prints a key or a token. Unlike a report, it fails if nobody reads it.
fn print_line(secret: &str) -> io::Result<()> {
    let mut line = SecretBytes::from(secret.as_bytes());
    line.extend_from_slice(b"\n");
    print_secret(line.expose())
}

fn read() -> io::Result<SecretBytes> {
    let mut bytes = SecretBytes::with_capacity(1 << 20);
    bytes.resize(1 << 20);
    let mut len = 0;
    while len < bytes.len() {
        match io::stdin().read(&mut bytes.expose_mut()[len..])? {
            0 => break,
            more => len += more,
        }
    }
    bytes.resize(len);
    Ok(bytes)
}

fn words(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

fn print(reply: Reply) -> Result<()> {
    let mut out = String::new();
    match reply {
        Reply::Done => {}
        Reply::Text(text) => out = format!("{}\n", text.trim_end()),
        Reply::Table(rows) => {
            let columns = rows.first().map_or(0, Vec::len);
            let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
            let widths: Vec<_> = (0..columns).map(width).collect();
            for row in &rows {
                let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
                out += cells.collect::<Vec<_>>().join("  ").trim_end();
                out.push('\n');
            }
        }
    }
    Ok(console::print(&out)?)
}
