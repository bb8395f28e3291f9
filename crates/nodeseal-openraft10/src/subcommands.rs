//! The operator's subcommands, for a program's own command line.

mod addresses;
mod arguments;
mod create;

use core::fmt::Debug;
use core::pin::pin;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{PathBuf, absolute};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Subcommand;
use futures_util::future::{Either, select};
use nodeseal::console::{self, hide_keys, in_json};
use nodeseal::secret::SecretBytes;
use nodeseal::{Keyring, NodeDir};
use nodeseal_raft::Data;
use nodeseal_raft::machine::Application;
use openraft::type_config::TypeConfigExt;

use crate::Types;
use crate::order::{Failure, Order, Report, Success};
use addresses::{Addresses, OwnText};
pub use arguments::parse_arguments;

/// The time for which `status` waits for its report.
const STATUS: Duration = Duration::from_secs(10);

/// The operator's subcommands, which you flatten into your own: each [`Order`], and `new-key`, `new-recovery`, `found`, `join` and
/// `restore`.
///
/// Their arguments name the files that hold keys, and their errors never repeat a key. Each prints a [`Report`], as text or with
/// `--json`. Only `invite` prints its invitation instead, and never to a terminal. Parse your command line with [`parse_arguments`],
/// so that clap's own errors repeat no key either.
///
/// `found`, `join` and `restore` take `--attach NAME FILE` for each [declared attachment](NodeDir::declare_attachment).
///
/// # Examples
///
/// ```
/// use clap::Parser;
///
/// #[derive(Parser)]
/// enum Arguments {
///     /// Runs a node.
///     Run,
///     #[command(flatten)]
///     Operator(nodeseal_openraft10::Subcommands),
/// }
///
/// assert!(matches!(Arguments::parse_from(["program", "status", "--json"]), Arguments::Operator(_)));
/// ```
#[derive(Debug, Clone)]
pub struct Subcommands {
    task: Task,
    is_json: bool,
    /// The exit code says whether all nodes are ok.
    is_check: bool,
    /// The name and the file of each attachment for a new node.
    attachments: Vec<(String, PathBuf)>,
    addresses: Option<Arc<dyn Addresses>>,
}

#[derive(Debug, Clone, Subcommand)]
enum Task {
    /// Writes a new unlock key to a new file.
    NewKey {
        /// A file outside the node's directory.
        file: PathBuf,
    },
    /// Writes a new recovery key and its card to new files.
    NewRecovery {
        /// A file for the key, which you then keep offline.
        file: PathBuf,
        /// A file for the card, which `enroll-recovery` takes. It is secret too.
        card: PathBuf,
    },
    /// Creates the first node of a new cluster.
    Found {
        /// The node's raft id.
        id: String,
        /// The address at which later nodes reach it.
        address: String,
        /// The file of the unlock key.
        key: PathBuf,
    },
    /// Creates a node from the output of `invite`, which it reads from standard input.
    Join,
    /// Creates the first node of a new cluster from a backup.
    Restore {
        /// The node's raft id.
        id: String,
        /// The address at which later nodes reach it.
        address: String,
        /// The backup's file.
        backup: PathBuf,
        /// The file of the unlock key or the recovery key that opens the backup.
        backup_key: PathBuf,
        /// The file of a new unlock key, which alone opens the new cluster.
        new_key: PathBuf,
    },
    #[command(flatten)]
    Order(Order),
}

impl Subcommands {
    /// Sets how an operator writes your own type of node, so that nobody types JSON. `parse` reads the address in an argument, and
    /// `text` writes it in a report. `Node` must be the node type of the `C` that you pass to [`Subcommands::run`].
    ///
    /// # Examples
    ///
    /// ```
    /// #[derive(Debug, serde::Serialize, serde::Deserialize)]
    /// struct Node {
    ///     raft: String,
    ///     api: String,
    /// }
    ///
    /// fn parse(text: &str) -> Result<Node, String> {
    ///     let (raft, api) = text.split_once(',').ok_or("write it as RAFT_ADDRESS,API_ADDRESS")?;
    ///     Ok(Node { raft: raft.to_owned(), api: api.to_owned() })
    /// }
    ///
    /// # fn with(subcommand: nodeseal_openraft10::Subcommands) {
    /// let subcommand = subcommand.addresses(parse, |node| format!("{},{}", node.raft, node.api));
    /// # }
    /// ```
    #[must_use]
    pub fn addresses<Node: Data + Debug>(
        self,
        parse: fn(&str) -> Result<Node, String>,
        text: fn(&Node) -> String,
    ) -> Self {
        Self { addresses: Some(Arc::new(OwnText { parse, text })), ..self }
    }

    /// Carries the subcommand out, and prints its report. The exit code is a failure if the order has failed. A pending action is
    /// a failure only for `status --check`, and a reader of the report that has left is none. The call blocks, apart from `send`.
    ///
    /// - `describe` returns the directory of the new node with this raft id, for `found`, `join` and `restore`. They enroll its
    ///   providers. If the node has an anchor, create that here.
    /// - `application` returns an empty state machine, for `restore`.
    /// - `send` brings an order to a running node, and returns the report: [`OrderSocket::send`](crate::OrderSocket::send), or your
    ///   own channel to [`operate_json`](crate::Manager::operate_json). The order and the report hold secrets.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, NodeDir};
    /// # use nodeseal_openraft10::{Application, OrderSocket, Subcommands, Types};
    /// # async fn run<C: Types, Rows: Application<Command = C::D> + Default>(subcommand: Subcommands) -> std::process::ExitCode {
    /// let describe = |id: &str| Ok(NodeDir::new("/var/lib/node", Identity::new("prod", &format!("node-{id}"))?, drop));
    /// let send = async |order: &[u8]| OrderSocket::send("/var/lib/node", order).await;
    /// subcommand.run::<C, _>(describe, |_keyring| Ok(Rows::default()), send).await
    /// # }
    /// ```
    #[must_use]
    pub async fn run<C: Types, A: Application<Command = C::D>>(
        mut self,
        describe: impl FnOnce(&str) -> io::Result<NodeDir>,
        application: impl FnOnce(&Keyring) -> io::Result<A>,
        send: impl AsyncFnOnce(&[u8]) -> io::Result<SecretBytes>,
    ) -> ExitCode {
        let is_invite = matches!(self.task, Task::Order(Order::Invite { .. }));
        let translated = self
            .addresses
            .as_ref()
            .zip(self.task.address_mut())
            .map(|(own, address)| own.read(address));
        let report = match (translated, self.task) {
            (Some(Err(failure)), _) => Err(failure),
            (_, Task::Order(order)) => give::<C>(order, send).await,
            (_, task) => {
                match create::create::<C, A>(task, &self.attachments, describe, application) {
                    Ok(()) => Ok(Report::of(Ok(Success::Done))),
                    Err(error) => Err(error
                        .downcast()
                        .map_or_else(|it| Failure::Refused(it.to_string()), |it| *it)),
                }
            }
        };
        let mut report = report.unwrap_or_else(|failure| Report::of(Err(failure)));
        self.addresses.iter().for_each(|own| own.show(&mut report));
        let has_passed = if self.is_check { report.is_settled() } else { report.outcome.is_ok() };
        // The output of `invite` goes to `join`, which must not take a failure for an invitation.
        match print(&report, self.is_json && !is_invite) {
            Ok(()) if has_passed => return ExitCode::SUCCESS,
            Ok(()) => {}
            Err(error) => {
                drop(writeln!(io::stderr(), "error: the report was not printed: {error}"))
            }
        }
        ExitCode::FAILURE
    }
}

impl Task {
    const fn address_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Found { address, .. }
            | Self::Restore { address, .. }
            | Self::Order(Order::Add { address, .. } | Order::Move { address, .. }) => {
                Some(address)
            }
            _ => None,
        }
    }
}

async fn give<C: Types>(
    mut order: Order,
    send: impl AsyncFnOnce(&[u8]) -> io::Result<SecretBytes>,
) -> Result<Report, Failure> {
    order.check()?;
    order
        .secrets_mut()
        .into_iter()
        .try_for_each(|(secret, what)| arguments::read_named(secret, what))?;
    if let Order::Backup { path } | Order::BackupAlone { path } = &mut order {
        *path = absolute(&path).map_err(Failure::invalid)?;
    }
    let json = order.to_json().map_err(Failure::invalid)?;
    let sent = match order {
        // A node whose process is frozen takes the connection, and says nothing.
        Order::Status => {
            let (sent, late) = (pin!(send(json.expose())), pin!(C::sleep(STATUS)));
            match select(sent, late).await {
                Either::Left((sent, _)) => sent,
                Either::Right(_) => Err(io::Error::other("it is silent, so ask another node")),
            }
        }
        _ => send(json.expose()).await,
    };
    let failure =
        if matches!(order, Order::Status) { Failure::Refused } else { Failure::Unfinished };
    sent.and_then(|it| Report::from_json(it.expose())).map_err(|error| {
        error
            .downcast()
            .unwrap_or_else(|error| failure(format!("the node has sent no report: {error}")))
    })
}

/// Writes the report in one piece.
fn print(report: &Report, is_json: bool) -> io::Result<()> {
    if let Ok(Success::Invited(invitation)) = &report.outcome {
        // Unbuffered, so that no copy of the invitation stays behind.
        return invitation.write_to(File::from(io::stdout().as_fd().try_clone_to_owned()?));
    }
    let text = match is_json {
        true => in_json(&String::from_utf8_lossy(report.to_json()?.expose())) + "\n",
        false => format!("{report}\n"),
    };
    match report.outcome {
        Ok(_) => console::print(&text),
        Err(_) if is_json => console::print(&hide_keys(text)),
        Err(_) => io::stderr().write_all(hide_keys(text).as_bytes()),
    }
}
