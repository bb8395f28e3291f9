//! A manager: a daemon that is new, locked or running.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodeseal::cluster::{Backup, Cluster, Command, Found, Outcome, Request};
use nodeseal::fs::{Fs, RealFs};
use nodeseal::id::NodeId;
use nodeseal::keyring::{Way, WayError};
use nodeseal::peers::Holder;
use nodeseal::secret::SecretBytes;
use nodeseal::store::Options;
use nodeseal::time::Time;
use nodeseal::{Alert, Identity, Keyring, LockPolicy, LockRecord, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::unlock;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config, RaftMetrics, SnapshotPolicy};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

mod enroll;
mod keys;
mod lead;
mod metrics;
mod network;
mod operator;
mod peers;
mod server;
mod socket;
#[cfg(test)]
mod tests;

use crate::api::{Call, Reply};
use crate::authority::{self, Role, check_lifetime, check_name};
use crate::messages::{Answer, Ask, Joined, Member, Types};
use crate::tls::{Connection, Papers, Tls};
use crate::{Result, wire};
pub(crate) use enroll::LIFETIME;
use network::Network;
use socket::Operator;

type Manager = nodeseal_openraft10::Manager<Types, nodeseal_openraft10::Network<Network>>;

/// The socket for operators, in the manager's directory.
pub(crate) const SOCKET: &str = "api.sock";
/// The directory of the log, in the manager's directory.
const LOG: &str = "log";
/// The attachment with the number of seconds for which certificates are to be valid.
const LIFETIME_OF: &str = "cert-expiry";
/// A file that marks keys and log as complete, and holds the manager's address. Without it they are created again.
const MADE: &str = "made";
/// The time between two checks for work to do.
const PAUSE: Duration = Duration::from_millis(100);
/// The time within which a change to the cluster must be applied.
const PATIENCE: Duration = Duration::from_secs(10);
/// The time after which a connection from another manager is closed if no request comes. It is shorter than [`PATIENCE`], because
/// a write that arrived later could overwrite what its sender has proposed since.
const IDLE: Duration = Duration::from_secs(5);

const NOT_LOCKED: &str = "the keys are no longer locked: restart the manager";

/// The attachment with a manager's id in openraft. One that loses its log gets a new id: otherwise it could vote twice.
const RAFT_ID: &str = "raft-id";

/// The command-line arguments of a manager.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Settings {
    /// The directory of its keys, its log and its socket.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// The address at which other nodes reach the manager. It must stay the same.
    #[arg(long)]
    pub(crate) listen: String,
    /// The address for Prometheus.
    #[arg(long)]
    pub(crate) metrics: Option<String>,
    /// Wait for the unlock key after a restart, instead of asking the other managers.
    #[arg(long)]
    pub(crate) operator_only: bool,
    /// Refuse to start from a key file that is not locked, which anyone who can write to the disk could plant.
    /// Also refuse to turn autolock off.
    #[arg(long)]
    pub(crate) require_lock: bool,
}

struct Daemon {
    settings: Settings,
    phase: Mutex<Phase>,
    /// The manager once it runs, for the listeners. `phase` is held for long while it joins.
    running: OnceLock<Arc<Running>>,
    /// The data with which it last asked to join, to ask with the same again if there was no answer.
    joining: Mutex<Option<New>>,
}

/// The data that a new manager starts with.
struct New {
    key: SecretBytes,
    public_key: Vec<u8>,
    papers: Papers,
    raft_id: u64,
    /// The state of a new cluster. Without it, the manager receives the others' log.
    state: Option<Cluster>,
    /// Seconds for which the cluster's certificates are valid.
    lifetime: Option<u64>,
}

impl New {
    fn empty() -> Result<Self> {
        let ((key, public_key), raft_id) = (authority::generate_key()?, getrandom::u64()?);
        let papers = Papers::default();
        Ok(Self { key, public_key, papers, raft_id, state: None, lifetime: None })
    }
}

enum Phase {
    New,
    /// The unlock key is missing, or the keys were unlocked but the log did not open.
    Locked(Box<NodeDir>),
    Running(Arc<Running>),
}

/// A manager that has its keys.
pub(crate) struct Running {
    settings: Settings,
    me: NodeId,
    id: u64,
    dir: NodeDir,
    manager: Manager,
    network: Network,
    lead: lead::Lead,
    enrolled: enroll::Enrolled,
    /// The shares of other managers' keys.
    holder: Arc<Holder>,
    /// Limits the callers without a certificate.
    strangers: Semaphore,
}

/// Runs a manager until it is killed.
pub(crate) async fn run(settings: Settings) -> Result<()> {
    let (dir, socket) = (&settings.dir, settings.dir.join(SOCKET));
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o700))?;
    if UnixStream::connect(&socket).await.is_ok() {
        return Err("another manager uses this directory: stop it, or change --dir".into());
    }
    let daemon = Daemon::new(settings).await?;
    if let Some(address) = &daemon.settings.metrics {
        daemon.listen(address, Running::report_metrics).await?;
    }
    let operators = socket::bind(&socket)?;
    daemon.begin().await?;
    if !daemon.settings.operator_only {
        tokio::spawn(Arc::clone(&daemon).ask_peers());
    }
    daemon.serve_operators(operators).await
}

impl Daemon {
    /// Returns a daemon that listens for other nodes.
    async fn new(settings: Settings) -> Result<Arc<Self>> {
        let (phase, running, joining) = (Mutex::new(Phase::New), OnceLock::new(), Mutex::default());
        let daemon = Arc::new(Self { settings, phase, running, joining });
        daemon.listen(&daemon.settings.listen, Running::serve).await?;
        Ok(daemon)
    }

    fn keys(&self) -> PathBuf {
        self.settings.dir.join("keys")
    }

    /// Describes this manager's directory.
    fn node_dir(&self, me: Identity) -> NodeDir {
        let policy = if self.settings.require_lock { LockPolicy::Locked } else { LockPolicy::Any };
        let node = me.node_id().clone();
        let on_alert = move |alert| {
            crate::say(&format!("{node}: {alert}"));
            // Its log can no longer be written, for example. Its supervisor restarts the process.
            if matches!(alert, Alert::Stopped(_)) {
                std::process::exit(1);
            }
        };
        let dir = NodeDir::new(&self.settings.dir, me, on_alert);
        dir.lock_policy(policy).log(LOG, || Options::new("raft"))
    }

    /// Holds a port from now on, so that a manager cannot join and then find it taken. Connections are closed until the
    /// manager runs.
    async fn listen<F: Future<Output = Result<()>> + Send + 'static>(
        self: &Arc<Self>,
        address: &str,
        serve: fn(Arc<Running>, TcpStream) -> F,
    ) -> Result<()> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            format!("cannot listen on {address}: {error}; pass HOST:PORT, with a port that is free")
        })?;
        let daemon = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                match (listener.accept().await, daemon.running.get()) {
                    // An error ends the connection: the other side sees no more than that.
                    (Ok((stream, _)), Some(running)) => {
                        tokio::spawn(serve(Arc::clone(running), stream));
                    }
                    (Ok(_), None) => {}
                    // There are too many open files, for example.
                    (Err(_), _) => sleep(PAUSE).await,
                }
            }
        });
        Ok(())
    }

    /// Opens the keys, if there are any and they are not locked.
    async fn begin(&self) -> Result<()> {
        if !self.settings.dir.join(MADE).exists() {
            return Ok(());
        }
        // The others would never reach it.
        let joined = fs::read_to_string(self.settings.dir.join(MADE))?;
        if joined != self.settings.listen {
            return Err(format!("this manager's address is {joined}: pass it as --listen").into());
        }
        let dir = self.node_dir(Keyring::inspect(self.keys())?.identity);
        let mut phase = self.phase.lock().await;
        *phase = match unlock(&dir, None).await {
            Ok(keyring) => Phase::Running(self.open(&dir, keyring).await?),
            Err(WayError::NoSlot) => Phase::Locked(Box::new(dir)),
            Err(error) => return Err(error.into()),
        };
        Ok(())
    }

    async fn answer(&self, operator: &Operator<'_>, call: Call<'_>) -> Result<Reply> {
        let begins = matches!(call, Call::Init { .. } | Call::Restore { .. });
        let mut phase = self.phase.lock().await;
        operator.check_waits()?;
        let running = match (&*phase, call) {
            (Phase::Running(running), call) => {
                let running = Arc::clone(running);
                drop(phase);
                return running.operate(operator, call).await;
            }
            (Phase::Locked(dir), Call::Unlock { unlock_key }) => {
                let key = Way::key(UnlockKey::from_text(unlock_key)?);
                self.open_locked(dir, key).await?
            }
            (Phase::Locked(_), _) => {
                return Err("the manager is locked: run `swarm unlock < KEY_FILE` first".into());
            }
            (Phase::New, Call::Init { cluster, node, unlock_key, lifetime }) => {
                check_lifetime(lifetime)?;
                let me = Identity::new(cluster, check_name(node)?.as_str())?;
                let new =
                    New { state: Some(Cluster::new()), lifetime: Some(lifetime), ..New::empty()? };
                self.create(&me, protector(unlock_key)?, &new).await?
            }
            (Phase::New, Call::Join { node, token, manager }) => {
                self.join(node, token, manager).await?
            }
            (Phase::New, Call::Restore { node, backup, unlock_key }) => {
                self.restore(node, Path::new(backup), unlock_key).await?
            }
            (Phase::New, Call::ExpectNew) => return Ok(Reply::Done),
            (Phase::New, _) => {
                return Err(
                    "the manager is in no cluster yet: run `swarm init` or `swarm join`".into()
                );
            }
        };
        *phase = Phase::Running(Arc::clone(&running));
        drop(phase);
        if begins {
            running.await_authority().await?;
        }
        Ok(Reply::Done)
    }

    async fn join(&self, node: &str, token: &str, manager: &str) -> Result<Arc<Running>> {
        let root = authority::read_token(Role::Manager, token)?;
        let mut joining = self.joining.lock().await;
        let new = joining.get_or_insert(New::empty()?);
        let at = Some((new.raft_id, self.settings.listen.clone()));
        let ask = Ask::Join { token, node, manager: at, public_key: &new.public_key };
        let mut connection = Connection::join(manager, root).await?;
        let answer = timeout(2 * PATIENCE, connection.ask_secret(&ask)).await??;
        let Joined { cluster, papers, lock } = wire::decode::<Answer<_>>(answer.expose())??;
        papers.check_fresh()?;
        let record = lock.map(LockRecord::decode).transpose()?;
        let protector = record.as_ref().map_or_else(Protector::none, Protector::lock_record);
        new.papers = papers;
        let running = self.create(&Identity::new(&cluster, node)?, protector, new).await?;
        *joining = None;
        Ok(running)
    }

    /// Creates a new cluster from the state of a backup, with this manager alone.
    async fn restore(
        &self,
        node: &str,
        path: &Path,
        unlock_key: Option<&str>,
    ) -> Result<Arc<Running>> {
        let backup = Backup::open(path)?;
        let me = Identity::new(backup.info().identity.cluster(), check_name(node)?.as_str())?;
        let mut state = match unlock_key {
            Some(key) => backup.unlock(&UnlockKey::from_text(key)?)?,
            None => backup.read_unlocked()?,
        };
        // All nodes rejoin, even those removed since the backup was made. So does anyone who took a key since then,
        // unless the payload key and the authority are others.
        let mut changes = vec![state.new_payload_key(true)?];
        for node in state.nodes() {
            let tasks = state.tasks_on(&node.id).into_iter();
            changes.extend(tasks.map(|task| Request::remove_task(task.id)));
            changes.push(Request::remove_node(node.id));
        }
        if let Found::One(service) = state.find_service(enroll::MANAGERS) {
            changes.push(Request::remove_service(service.id));
        }
        if let Found::One(secret) = state.find_secret(enroll::AUTHORITY) {
            changes.push(Request::remove_secret(secret.id));
        }
        for change in changes {
            state.apply(state.applied() + 1, Command::new(Time::now(), "restore", change)).result?;
        }
        let record = state.lock_record().cloned();
        let protector =
            record.map_or_else(Protector::none, |record| Protector::lock_record(&record));
        self.create(&me, protector, &New { state: Some(state), ..New::empty()? }).await
    }

    /// Creates the keys and the log of a new manager, and starts it.
    async fn create(&self, me: &Identity, protector: Protector, new: &New) -> Result<Arc<Running>> {
        if self.settings.dir.join(MADE).exists() {
            return Err("this directory already has a manager: restart it".into());
        }
        // An interrupted call can have left them.
        for dir in [self.keys(), self.settings.dir.join(LOG)].iter().filter(|dir| dir.exists()) {
            fs::remove_dir_all(dir)?;
        }
        let dir = self.node_dir(me.clone());
        // --require-lock concerns restarts: the cluster can be locked after it is created.
        let any = dir.clone().lock_policy(LockPolicy::Any);
        let store =
            Tls::create(&new.key, &new.papers, |attachments| any.create(protector, attachments))?;
        // A manager that joins has no unlock key with which it could get another handle.
        let keyring = store.keyring().clone();
        keyring.attach_public(RAFT_ID, &new.raft_id.to_le_bytes())?;
        if let Some(lifetime) = new.lifetime {
            keyring.attach_public(LIFETIME_OF, &lifetime.to_le_bytes())?;
        }
        if let Some(state) = &new.state {
            let address = self.settings.listen.clone();
            let member = Member { node: me.node().to_owned(), address };
            nodeseal_openraft10::restore::<Types>(&store, new.raft_id, member, state)?;
        }
        let temp = self.settings.dir.join(MADE).with_extension("tmp");
        let _ = fs::remove_file(&temp);
        let made = RealFs::default().create_new(&temp)?;
        // Root may be creating a manager for the owner of the directory.
        made.copy_owner_from(&self.settings.dir)?;
        made.write_all_at(self.settings.listen.as_bytes(), 0)?;
        made.sync()?;
        RealFs::default().rename(&temp, &self.settings.dir.join(MADE))?;
        File::open(&self.settings.dir)?.sync_all()?;
        drop(store);
        self.open(&dir, keyring).await
    }

    /// Starts a manager that was found locked. Its key file is read again, and may have been replaced meanwhile.
    async fn open_locked(&self, dir: &NodeDir, way: Way) -> Result<Arc<Running>> {
        let keyring = unlock(dir, Some(way)).await?;
        if keyring.status().slots.is_empty() {
            return Err(NOT_LOCKED.into());
        }
        self.open(dir, keyring).await
    }

    async fn open(&self, dir: &NodeDir, keyring: Keyring) -> Result<Arc<Running>> {
        let tls = Arc::new(Tls::load(&keyring)?);
        let id = keyring.attachment(RAFT_ID).and_then(|id| id.expose().try_into().ok());
        let id = u64::from_le_bytes(id.ok_or("the key file lacks the manager's id")?);
        let network = Network { tls, manager: Arc::new(OnceLock::new()) };
        let config = Config {
            heartbeat_interval: 100,
            election_timeout_min: 400,
            election_timeout_max: 800,
            // A restarted manager waits this long for the leader's next attempt to reach it.
            backoff: Some("100ms".to_owned()),
            max_payload_entries: 64,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(1000),
            // The log still has the ciphertext of secrets that were removed.
            max_in_snapshot_log_to_keep: 64,
            ..nodeseal_openraft10::config()
        };
        let config = Arc::new(config.validate()?);
        let manager = Manager::open(
            id,
            config,
            nodeseal_openraft10::Network::new(network.clone()),
            dir,
            keyring,
        )
        .await?;
        manager.run(|replica| replica.limit_payloads(wire::MAX / 2)).await?;
        let _ = network.manager.set(manager.clone());
        let me = manager.keyring().identity().node_id().clone();
        let audit = manager.run(|replica| Arc::clone(replica.audit())).await?;
        let holder = Arc::new(Holder::new(manager.keyring(), audit));
        let (lead, enrolled) = Default::default();
        let strangers = Semaphore::new(server::STRANGERS);
        let running = Running {
            settings: self.settings.clone(),
            me,
            id,
            dir: dir.clone(),
            manager,
            network,
            lead,
            enrolled,
            holder,
            strangers,
        };
        let running = Arc::new(running);
        let _ = self.running.set(Arc::clone(&running));
        tokio::spawn(Arc::clone(&running).stay_enrolled());
        tokio::spawn(Arc::clone(&running).lead());
        Ok(running)
    }
}

impl Running {
    fn raft_metrics(&self) -> RaftMetrics<Types> {
        self.manager.raft().metrics().borrow_watched().clone()
    }

    async fn propose(&self, by: &str, request: Request) -> Result<Outcome> {
        let proposed = timeout(PATIENCE, self.manager.propose(by, request)).await;
        Ok(proposed.map_err(|_| "no answer in time; the change may still take effect")??)
    }

    /// Returns a state that includes everything that was acknowledged before the call.
    async fn current(&self) -> Result<Cluster> {
        timeout(PATIENCE, self.manager.barrier()).await.map_err(
            |_| "no leader was found in time: start and unlock a majority of the managers",
        )??;
        Ok(self.manager.view())
    }

    async fn keyring<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Keyring) -> T + Send + 'static,
    ) -> Result<T> {
        let keyring = self.manager.keyring().clone();
        Ok(spawn_blocking(move || job(&keyring)).await?)
    }
}

/// Returns the text of an error, with the library's next step if it has one.
fn with_advice(error: &crate::Error) -> String {
    // The adapter wraps the library's errors.
    let cause = error.downcast_ref().and_then(io::Error::get_ref).unwrap_or(error.as_ref());
    let advice = match cause.downcast_ref() {
        Some(WayError::Wrong) => nodeseal::Error::WrongKey.advice(),
        Some(WayError::File(error)) => error.advice(),
        _ => cause.downcast_ref().and_then(nodeseal::Error::advice),
    };
    advice.map_or_else(|| error.to_string(), |advice| format!("{error}; {advice}"))
}

fn protector(unlock_key: Option<&str>) -> Result<Protector> {
    let key = unlock_key.map(UnlockKey::from_text).transpose()?;
    Ok(key.as_ref().map_or_else(Protector::none, Protector::unlock_key))
}
