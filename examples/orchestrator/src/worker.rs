//! A worker: it runs the tasks that the cluster gives it, each with the secrets that it was granted.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::delivery::{Deliveries, DeliveryError, DeliveryOptions, Reconciler, Reconciliation};
use nodeseal::grant::{Assignment, NodeProgress};
use nodeseal::id::TaskId;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Protector};
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

mod process;

use crate::authority::{Role, find_token, generate_key, read_token};
use crate::messages::{Answer, Ask, Joined, Noted, Work};
use crate::tls::{Connection, Tls};
use crate::{Result, wire};
use process::{Notes, Process};

const PAUSE: Duration = Duration::from_millis(100);
/// The time within which a manager must answer. It waits less than that for a change.
const PATIENCE: Duration = Duration::from_secs(3);
/// The number of times that it tries to join.
const TRIES: usize = 20;
/// The attachment in which earlier releases recorded what it was last assigned.
const PROGRESS: &str = "progress";
/// The directory of deliveries.
const SECRETS: &str = "secrets";

/// The command-line arguments of a worker.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Settings {
    /// The directory of its key and of its tasks' secrets.
    #[arg(long)]
    dir: PathBuf,
    /// Addresses of managers.
    #[arg(long, value_delimiter = ',', required = true)]
    managers: Vec<String>,
    /// Its name, for the first start.
    #[arg(long)]
    node: Option<String>,
    /// A file with a join token, for the first start, which removes it.
    #[arg(long)]
    token_file: Option<PathBuf>,
}

type Tasks = BTreeMap<TaskId, Vec<String>>;

struct Worker {
    dir: PathBuf,
    keyring: Keyring,
    tls: Arc<Tls>,
    reconciler: Reconciler,
    /// The tasks that it has, with their commands, including those that have ended or wait for their secrets.
    tasks: Tasks,
    /// Those that were started.
    processes: BTreeMap<TaskId, Process>,
    notes: Notes,
}

/// The next step, once a worker stops following a manager.
enum Next {
    /// The address of another one.
    Manager(String),
    /// None: the worker was removed.
    Removed,
}

/// Runs a worker until it is killed.
pub(crate) async fn run(settings: Settings) -> Result<()> {
    let dir = &settings.dir;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let is_new = !dir.join("keys/node.keys").exists();
    if is_new {
        join(&settings).await?;
    }
    // Anyone who reads it could join, too. A process that was killed while it joined has left it.
    if let Some(file) = settings.token_file.as_ref().filter(|file| file.exists())
        && let Err(error) = fs::remove_file(file)
    {
        crate::say(&format!("remove the token in {}: {error}", file.display()));
    }
    let me = Keyring::inspect(dir.join("keys"))?.identity;
    let Opened::Unlocked(keyring) = Keyring::open(dir.join("keys"), &me, LockPolicy::Any)? else {
        return Err("the worker's keys are locked, which they must not be".into());
    };
    let progress = keyring.attachment(PROGRESS).map(|bytes| NodeProgress::decode(bytes.expose()));
    let progress = progress.transpose()?.unwrap_or_default();
    let deliveries = Deliveries::open(dir.join(SECRETS), &me, DeliveryOptions::new())?;
    let mut reconciler = Reconciler::new(deliveries).not_before(&progress);
    if is_new {
        // Its operator has had it join again, perhaps another cluster of the same name.
        reconciler.take_over();
    }
    // Its tasks ended with the previous process.
    if let Some((task, error)) = reconciler.reconcile(None, [])?.failed.into_iter().next() {
        return Err(format!("the secrets of {task} are still there: {error}").into());
    }
    let tls = Arc::new(Tls::load(&keyring)?);
    let (notes, noted) = mpsc::unbounded_channel();
    tokio::spawn(tell(Arc::clone(&tls), settings.managers.clone(), noted));
    let mut worker = Worker {
        dir: dir.clone(),
        keyring,
        tls,
        reconciler,
        tasks: Tasks::new(),
        processes: BTreeMap::new(),
        notes,
    };
    worker.work(settings.managers).await
}

async fn join(settings: &Settings) -> Result<()> {
    let (Some(node), Some(file)) = (&settings.node, &settings.token_file) else {
        return Err("the first start needs --node and --token-file".into());
    };
    let token =
        find_token(Role::Worker, nodeseal::console::read_file(file, "join token")?.expose())?;
    let token = std::str::from_utf8(token.expose())?;
    let root = read_token(Role::Worker, token)?;
    let (key, public_key) = generate_key()?;
    let ask = Ask::Join { token, node, public_key: &public_key, manager: None };
    let mut last = "no manager".into();
    for manager in settings.managers.iter().cycle().take(TRIES) {
        let joined = async {
            let mut connection = Connection::join(manager, root.clone()).await?;
            let answer = timeout(4 * PATIENCE, connection.ask_secret(&ask)).await??;
            let Joined { cluster, papers, .. } = wire::decode::<Answer<_>>(answer.expose())??;
            papers.check_fresh()?;
            Ok::<_, crate::Error>((cluster, papers))
        };
        match joined.await {
            Ok((cluster, papers)) => {
                let (dir, me) = (settings.dir.join("keys"), Identity::new(&cluster, node)?);
                // A worker has no log, and so no `NodeDir`.
                Tls::create(&key, &papers, |attachments| {
                    Keyring::create(dir, &me, Protector::none(), attachments)
                })?;
                return Ok(());
            }
            Err(error) => last = error,
        }
        sleep(PAUSE).await;
    }
    Err(last)
}

impl Worker {
    /// Works until the worker is removed from the cluster.
    async fn work(&mut self, mut managers: Vec<String>) -> Result<()> {
        let mut last = String::new();
        loop {
            let address = managers[0].clone();
            let followed = self.follow(&address).await;
            let failed = followed.as_ref().err().map(ToString::to_string).unwrap_or_default();
            if failed != last && !failed.is_empty() {
                crate::say(&format!("{address}: {failed}"));
            }
            last = failed;
            match followed {
                Ok(Next::Manager(leader)) => {
                    managers.retain(|known| *known != leader);
                    managers.insert(0, leader);
                }
                Ok(Next::Removed) => return Err("the worker was removed from the cluster".into()),
                Err(_) => {
                    // A withdrawal that failed does not wait for a manager.
                    block_in_place(|| self.retry())?;
                    managers.rotate_left(1);
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Does what a manager says, for as long as it leads.
    async fn follow(&mut self, address: &str) -> Result<Next> {
        let mut connection = self.tls.connect(address, None).await?;
        loop {
            let progress = self.reconciler.progress().encode();
            let tasks = self.tasks.keys().map(TaskId::as_str).collect();
            let ask = Ask::Work { progress: &progress, tasks };
            let answer = timeout(PATIENCE, connection.ask_secret(&ask)).await??;
            let renew = match wire::decode(answer.expose())? {
                Work::Elsewhere(leader) => return Ok(Next::Manager(leader.ok_or("no leader")?)),
                Work::Removed => {
                    block_in_place(|| self.take(None, Tasks::new()))?;
                    return Ok(Next::Removed);
                }
                Work::Assigned { assignment, tasks } => {
                    let assignment = Assignment::decode(assignment)?;
                    let tasks =
                        tasks.into_iter().map(|(task, command)| Ok((task.parse()?, command)));
                    let tasks = tasks.collect::<Result<_>>()?;
                    block_in_place(|| self.take(Some(assignment), tasks))?;
                    false
                }
                Work::Nothing => {
                    block_in_place(|| self.retry())?;
                    self.tls.is_stale()
                }
                Work::Renew => true,
            };
            if renew {
                let papers: Answer<_> = timeout(PATIENCE, connection.ask(&Ask::Renew)).await??;
                self.tls.replace(&self.keyring, None, papers?)?;
                return Ok(Next::Manager(address.to_owned()));
            }
        }
    }

    /// Applies what a manager sent: gives the tasks their secrets, then ends and starts processes.
    fn take(&mut self, assignment: Option<Assignment>, tasks: Tasks) -> Result<()> {
        let done = self.reconciler.reconcile(assignment, tasks.keys().cloned())?;
        for error in done.unread.iter().chain(&done.unrecorded) {
            crate::say(&format!("the progress: {error}"));
        }
        done.failed.iter().for_each(|(task, error)| crate::say(&format!("task {task}: {error}")));
        // A process that has no directory for its first secret is started again.
        self.processes.retain(|task, process| {
            tasks.contains_key(task) && (process.has_secrets || !done.ready.contains_key(task))
        });
        self.tasks.clear();
        for (task, command) in tasks {
            if self.processes.contains_key(&task) || self.start(&task, &command, &done) {
                self.tasks.insert(task, command);
            } else {
                // The cluster starts another one instead.
                let _ = self.notes.send((task, Noted::Failed));
            }
        }
        Ok(())
    }

    /// Tries again whatever has failed.
    fn retry(&mut self) -> Result<()> {
        self.take(None, self.tasks.clone())
    }

    /// Starts a task, unless it has to wait for its secrets. Returns `false` if it has failed.
    fn start(&mut self, task: &TaskId, command: &[String], done: &Reconciliation) -> bool {
        if done.pending.contains(task) {
            let mut errors = done.failed.iter().filter(|(name, _)| name == task.as_str());
            return errors.all(|(_, error)| matches!(error, DeliveryError::NotAssigned { .. }));
        }
        let (hidden, secrets) = (self.dir.join(SECRETS), self.reconciler.delivery(task));
        Process::start(task, command, &hidden, secrets, self.notes.clone())
            .map(|process| self.processes.insert(task.clone(), process))
            .inspect_err(|error| crate::say(&format!("task {task}: {error}")))
            .is_ok()
    }
}

/// Reports the states of tasks to the managers, in order, and tries again until one accepts them.
async fn tell(
    tls: Arc<Tls>,
    mut managers: Vec<String>,
    mut noted: UnboundedReceiver<(TaskId, Noted)>,
) {
    let mut left = VecDeque::new();
    loop {
        if left.is_empty() {
            let Some(next) = noted.recv().await else { return };
            left.push_back(next);
        }
        let Ok(mut connection) = tls.connect(&managers[0], None).await else {
            managers.rotate_left(1);
            sleep(PAUSE).await;
            continue;
        };
        while let Some((task, state)) = left.front() {
            let ask = Ask::Note { task: task.as_str(), state: *state };
            match timeout(4 * PATIENCE, connection.ask::<Answer<()>>(&ask)).await {
                Ok(Ok(Ok(()))) => left.pop_front(),
                _ => {
                    managers.rotate_left(1);
                    sleep(PAUSE).await;
                    break;
                }
            };
            left.extend(noted.try_recv());
        }
    }
}
