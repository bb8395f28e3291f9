//! The operator's subcommands, for a program's own command line.

use core::pin::pin;
use std::error::Error;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf, absolute};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{TypedValueParser, ValueParserFactory};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, FromArgMatches, Subcommand};
use futures_util::future::{Either, select};
use nodeseal::fs::key_place::{Home, write_new};
use nodeseal::key::{MAX_SAVED, SavedKey, read_all};
use nodeseal::secret::SecretBytes;
use nodeseal::store::StoreBackup;
use nodeseal::{Keyring, NodeDir, RecoveryKey, UnlockKey};
use nodeseal_raft::machine::Application;
use openraft::type_config::TypeConfigExt;

use crate::create::{CreateError, enroll_all, found, join};
use crate::order::{Failure, Order, Report, Secret, Success, check_text, parse_id, parse_node};
use crate::{Invitation, Types, restore_with};

/// The time for which `status` waits for its report.
const STATUS: Duration = Duration::from_secs(10);

type Result<T = ()> = core::result::Result<T, Box<dyn Error>>;

/// The operator's subcommands, which you flatten into your own: each [`Order`], and `new-key`, `new-recovery`, `found`, `join` and
/// `restore`.
///
/// Their arguments name the files that hold keys, and their errors never repeat a key. Each prints a [`Report`], as text or with
/// `--json`. Only `invite` prints its invitation instead, and never to a terminal.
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
        backup_key: Secret,
        /// The file of a new unlock key, which alone opens the new cluster.
        new_key: PathBuf,
    },
    #[command(flatten)]
    Order(Order),
}

impl Subcommands {
    /// Carries the subcommand out, and prints its report. The exit code is a failure if the order has failed. A pending action is
    /// no failure. The call blocks, apart from `send`.
    ///
    /// - `describe` returns the directory of the new node with this raft id, for `found`, `join` and `restore`. They enroll its
    ///   providers. If the node has an anchor, create that here.
    /// - `application` returns an empty state machine, for `restore`.
    /// - `send` brings an order to a running node's [`operate_json`](crate::Manager::operate_json), and returns the report. Both
    ///   hold secrets.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Identity, NodeDir, secret::SecretBytes};
    /// # use nodeseal_openraft10::{Application, Subcommands, Types};
    /// # async fn send(_: &[u8]) -> std::io::Result<SecretBytes> { Err(std::io::ErrorKind::NotConnected.into()) }
    /// # async fn run<C: Types, Rows: Application<Command = C::D> + Default>(subcommand: Subcommands) -> std::process::ExitCode {
    /// let describe = |id: &str| Ok(NodeDir::new("/var/lib/node", Identity::new("prod", &format!("node-{id}"))?, drop));
    /// subcommand.run::<C, _>(describe, |_keyring| Ok(Rows::default()), send).await
    /// # }
    /// ```
    #[must_use]
    pub async fn run<C: Types, A: Application<Command = C::D>>(
        self,
        describe: impl FnOnce(&str) -> io::Result<NodeDir>,
        application: impl FnOnce(&Keyring) -> io::Result<A>,
        send: impl AsyncFnOnce(&[u8]) -> io::Result<SecretBytes>,
    ) -> ExitCode {
        let is_invite = matches!(self.task, Task::Order(Order::Invite { .. }));
        let report = match self.task {
            Task::Order(order) => {
                give::<C>(order, send).await.unwrap_or_else(|it| Report::of(Err(it)))
            }
            task => {
                let done = create::<C, A>(task, describe, application);
                let failure = |error: Box<dyn Error>| match error.downcast::<Failure>() {
                    Ok(failure) => *failure,
                    Err(error) => Failure::Refused(error.to_string()),
                };
                Report::of(done.map(|()| Success::Done).map_err(failure))
            }
        };
        // The output of `invite` goes to `join`, which must not take a failure for an invitation.
        match print(&report, self.is_json && !is_invite) {
            Ok(()) if report.outcome.is_ok() => return ExitCode::SUCCESS,
            Ok(()) => {}
            Err(error) => {
                drop(writeln!(io::stderr(), "error: the report was not printed: {error}"))
            }
        }
        ExitCode::FAILURE
    }
}

async fn give<C: Types>(
    mut order: Order,
    send: impl AsyncFnOnce(&[u8]) -> io::Result<SecretBytes>,
) -> core::result::Result<Report, Failure> {
    order.check()?;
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
    let report = sent.and_then(|it| Report::from_json(it.expose()));
    report.map_err(|error| Failure::Unfinished(format!("the node has sent no report: {error}")))
}

fn print(report: &Report, is_json: bool) -> io::Result<()> {
    // Unbuffered, so that no copy of an invitation stays behind.
    let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    match &report.outcome {
        Ok(Success::Invited(invitation)) => invitation.write_to(out),
        _ if is_json => out.write_all(report.to_json()?.expose()).and_then(|()| writeln!(out)),
        Ok(_) => writeln!(out, "{report}"),
        Err(_) => writeln!(io::stderr(), "{report}"),
    }
}

/// Does a task that needs no running node.
fn create<C: Types, A: Application<Command = C::D>>(
    task: Task,
    describe: impl FnOnce(&str) -> io::Result<NodeDir>,
    application: impl FnOnce(&Keyring) -> io::Result<A>,
) -> Result {
    match task {
        Task::NewKey { file } => save(&file, &[UnlockKey::generate()?.to_text().as_bytes(), b"\n"]),
        Task::NewRecovery { file, card } => {
            let key = RecoveryKey::generate()?;
            save(&file, &[key.to_text().as_bytes(), b"\n"])?;
            // A key without its card is of no use, and would make the repetition fail.
            save(&card, &[key.card().to_bytes().expose()])
                .inspect_err(|_| drop(std::fs::remove_file(&file)))
        }
        Task::Found { id, address, key } => {
            [&id, &address].into_iter().try_for_each(|it| check_text(it))?;
            let (raft_id, node, text) =
                (parse_id::<C::NodeId>(&id)?, parse_node(&address)?, read_key(&key)?);
            let dir = describe(&raft_id.to_string())?;
            Home::Dir(dir.path()).check(&key)?;
            found::<C>(&dir, raft_id, node, &text, &[]).map(drop).map_err(not_created)
        }
        Task::Join if io::stdin().is_terminal() => {
            Err("pipe the output of `invite` into `join`".into())
        }
        Task::Join => {
            let invitation =
                Invitation::read(File::from(io::stdin().as_fd().try_clone_to_owned()?))?;
            join(&describe(invitation.id())?, invitation, &[]).map(drop).map_err(not_created)
        }
        Task::Restore { id, address, backup, backup_key, new_key } => {
            [&id, &address, &*backup.to_string_lossy()].into_iter().try_for_each(check_text)?;
            let (raft_id, node, key) =
                (parse_id::<C::NodeId>(&id)?, parse_node(&address)?, read_key(&new_key)?);
            let backup = StoreBackup::open(backup)?;
            let backup = match SavedKey::find(backup_key.expose())? {
                SavedKey::Unlock(key) | SavedKey::Both(key) => backup.unlock(&key),
                SavedKey::Recovery(key) => backup.unlock(&key),
            };
            let backup = backup
                .map_err(|error| format!("the backup does not open with its key: {error}"))?;
            let dir = describe(&raft_id.to_string())?;
            Home::Dir(dir.path()).check(&new_key)?;
            let empty = |protector| {
                let store = dir.create(protector, &[])?;
                let application = application(store.keyring())?;
                Ok((store, application))
            };
            let (store, _) = restore_with::<C, A>(backup, Some(&key), raft_id, node, empty)
                .map_err(|it| not_created(it.into()))?;
            Ok(enroll_all(&dir, &store)?)
        }
        Task::Order(order) => Err(format!("`{order}` needs a running node").into()),
    }
}

fn not_created(error: CreateError) -> Box<dyn Error> {
    let advice = "if a node has ever run in the directory, keep it, and choose another; if it is only left \
                  from a command that has not finished, remove it, and repeat the command";
    match error {
        CreateError::Failed(error) => format!("{error}; {advice}").into(),
        error => error.into(),
    }
}

fn save(file: &Path, parts: &[&[u8]]) -> Result {
    check_text(&file.to_string_lossy())?;
    Home::AnyStore.check(file)?;
    Ok(write_new(file, parts)
        .map_err(|error| format!("{} was not written: {error}", file.display()))?)
}

fn read_key(file: &Path) -> Result<UnlockKey> {
    Ok(read(file).map_err(|error| format!("the key's file was not read: {error}"))?.unlock_key()?)
}

/// Its error does not name the file, because the name may be a key in another form.
fn read(file: &Path) -> Result<Secret> {
    check_text(&file.to_string_lossy())?;
    let saved = read_all(File::open(file)?)?;
    if saved.len() > MAX_SAVED {
        return Err("it has over 64 KiB".into());
    }
    Ok(saved.into())
}

/// Reads a [`Secret`] from the file that an argument names. clap's own errors would repeat the argument.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct FileParser;

impl TypedValueParser for FileParser {
    type Value = Secret;

    fn parse_ref(
        &self,
        _: &clap::Command,
        argument: Option<&Arg>,
        file: &OsStr,
    ) -> core::result::Result<Secret, clap::Error> {
        let name = argument.map_or("", |it| it.get_id().as_str()).to_uppercase();
        let failed = |error| format!("the file for {name} was not read: {error}\n");
        read(file.as_ref()).map_err(|error| clap::Error::raw(ErrorKind::Io, failed(error)))
    }
}

impl ValueParserFactory for Secret {
    type Parser = FileParser;

    fn value_parser() -> FileParser {
        FileParser
    }
}

const JSON: &str = "json";
/// Takes any argument that is too many, which clap would repeat in its error.
const SURPLUS: &str = "surplus";

impl Subcommand for Subcommands {
    fn augment_subcommands(command: clap::Command) -> clap::Command {
        let json =
            Arg::new(JSON).long(JSON).action(ArgAction::SetTrue).help("Prints the report as JSON");
        let surplus =
            Arg::new(SURPLUS).num_args(1..).hide(true).value_parser(clap::value_parser!(PathBuf));
        // On a command of their own, so that our description does not replace the program's.
        let ours = Task::augment_subcommands(clap::Command::new(""));
        command.subcommands(ours.get_subcommands().map(|it| it.clone().args([&json, &surplus])))
    }

    fn augment_subcommands_for_update(command: clap::Command) -> clap::Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Task::has_subcommand(name)
    }
}

impl FromArgMatches for Subcommands {
    fn from_arg_matches(matches: &ArgMatches) -> core::result::Result<Self, clap::Error> {
        let (task, own) = (Task::from_arg_matches(matches)?, matches.subcommand());
        if own.is_some_and(|(_, it)| it.contains_id(SURPLUS)) {
            return Err(clap::Error::raw(ErrorKind::TooManyValues, "there are too many arguments"));
        }
        Ok(Self { task, is_json: own.is_some_and(|(_, it)| it.get_flag(JSON)) })
    }

    fn update_from_arg_matches(
        &mut self,
        matches: &ArgMatches,
    ) -> core::result::Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}
