//! A node's start from its directory, with its maintenance, and the application's writes.

use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;

use nodeseal::{Keyring, NodeDir};
use nodeseal_raft::machine::{Application, AsyncReplica, ClusterCommand, ClusterOutcome, Reply};
use nodeseal_raft::{Settings, Transfer, open_log};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft::{Config, Raft, SnapshotPolicy};

use super::{ClusterTypes, Forward, Manager};
use crate::{LogStore, StateMachine, Types, WithKeys};

/// A full batch of entries then fits into one request of the adapter's network.
const SETTINGS: Settings = Settings::new().read_limit(NonZeroUsize::new(960 << 10).unwrap());

/// Returns openraft's defaults with longer timeouts. Its own are too short for entries and snapshots that wait for an
/// fsync.
///
/// A manager turns pre-vote on, unless `enable_pre_vote` is `Some(false)`. On the adapter's `Network`, it also sets
/// `quorum_loss_probe_interval` to twice `election_timeout_max`, unless you have set it or turned heartbeats off.
///
/// Only a hand-written network uses `install_snapshot_timeout`. It is five minutes, because it covers the transfer and the
/// installation of a whole snapshot. Its `soft_ttl` is three quarters of that.
///
/// # Examples
///
/// ```
/// let config = openraft::Config { cluster_name: "prod".into(), ..nodeseal_openraft10::config() }.validate()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn config() -> Config {
    Config {
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1200,
        install_snapshot_timeout: 300_000,
        ..Config::default()
    }
}

/// Leaves snapshots and purges to the maintenance, unless the caller has chosen otherwise. openraft's own counts would
/// write a whole snapshot for a few small entries, and starve a joiner.
fn bounded_in_bytes(chosen: Arc<Config>) -> Config {
    let mut chosen = Arc::unwrap_or_clone(chosen);
    if chosen.max_in_snapshot_log_to_keep == config().max_in_snapshot_log_to_keep {
        chosen.max_in_snapshot_log_to_keep = u64::MAX;
    }
    if chosen.snapshot_policy == config().snapshot_policy {
        chosen.snapshot_policy = SnapshotPolicy::Never;
    }
    chosen
}

impl<C, F> Manager<C, F>
where
    C: Types<D = ClusterCommand, R = ClusterOutcome>,
    F: RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = Transfer>> + Forward<C> + Clone,
{
    /// Opens the log in `dir`, starts the node `id` on it, and spawns its maintenance on openraft's runtime.
    ///
    /// [`Manager::maintain`] then runs at once, soon after each change of the keys, and every minute, with the default
    /// deadline. Lasting failures are [alerts](nodeseal::Alert), and so is any end of openraft but [`Manager::stop`].
    /// Dropping the last clone of the manager also shuts openraft down, so that it never runs unmaintained.
    ///
    /// The maintenance also bounds the log in bytes, and purges it before the disk fills. It builds a snapshot once the log has
    /// grown by a segment, by 4 MiB or by the last snapshot's size, whichever is greatest. So this call turns openraft's
    /// `snapshot_policy` and `max_in_snapshot_log_to_keep` off. One that differs from openraft's default acts too. The node is
    /// [ready](nodeseal::Health::is_ready) once it has applied a blank entry that it writes for that.
    ///
    /// If you drop this future, a step that has begun still ends. The next start waits up to two seconds for that.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::{ClusterCommand, ClusterOutcome, Forward, Manager, Transfer, Types};
    /// # use openraft::{RaftNetworkFactory, network::NetSnapshot};
    /// # async fn start<C, F>(dir: nodeseal::NodeDir, network: F) -> Result<(), Box<dyn std::error::Error>>
    /// # where C: Types<D = ClusterCommand, R = ClusterOutcome, NodeId = u64>,
    /// # F: RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = Transfer>> + Forward<C> + Clone {
    /// use nodeseal_openraft10::{config, unlock};
    ///
    /// let keyring = unlock(&dir, None).await?;
    /// let manager = Manager::<C, _>::open(1, config().into(), network, &dir, keyring).await?;
    /// manager.stop().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`NodeDir::open`], [`LogStore::new`], [`Machine::start`](nodeseal_raft::machine::Machine::start)
    /// and [`Raft::new`], and with `InvalidInput` if the directory belongs to another raft id.
    /// If the store has an [accepted loss](nodeseal::Store::accepted), run [`Rejoin`](crate::Rejoin) first.
    pub async fn open(
        id: C::NodeId,
        config: Arc<Config>,
        network: F,
        dir: &NodeDir,
        keyring: Keyring,
    ) -> io::Result<Self> {
        let log = LogStore::with(open_log(dir, keyring).await?, SETTINGS)?;
        let mut machine = StateMachine::start(&log, dir.audit_path()).await?;
        machine.machine.expect_blank_first_entries();
        machine.machine.replay(log.shared()).await?;
        let replica = machine.replica().clone();
        Self::launch(id, config, network, dir, log, (machine, replica)).await
    }
}

impl<C, F, A> Manager<C, F, WithKeys<C, A>>
where
    C: Types<D = A::Command, R = Reply<A::Reply>>,
    F: RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = Transfer>> + Forward<C> + Clone,
    A: Application,
{
    /// Like [`Manager::open`], with your own state machine inside a [`WithKeys`].
    /// `examples/own-state-machine` is a complete program.
    ///
    /// The maintenance writes the cluster's keys to the log. While the cluster has members that run without nodeseal, set
    /// [`NodeDir::migrating`], or they would store those keys in plaintext.
    ///
    /// # Errors
    ///
    /// Fails like [`Manager::open`] and [`WithKeys::start`](nodeseal_raft::machine::WithKeys::start).
    pub async fn open_with(
        id: C::NodeId,
        config: Arc<Config>,
        network: F,
        dir: &NodeDir,
        keyring: Keyring,
        application: A,
    ) -> io::Result<Self> {
        let log = LogStore::with(open_log(dir, keyring).await?, SETTINGS)?;
        let machine = WithKeys::start(&log, dir.audit_path(), application).await?;
        let replica = machine.replica().clone();
        #[cfg(feature = "network")]
        let replies = machine.replies.clone();
        let manager = Self::launch(id, config, network, dir, log, (machine, replica)).await?;
        #[cfg(feature = "network")]
        let manager = manager.with_replies(replies);
        Ok(manager)
    }
}

impl<C, F, S> Manager<C, F, S>
where
    C: ClusterTypes,
    F: RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = Transfer>> + Forward<C> + Clone,
    S: RaftStateMachine<C, SnapshotData = Transfer>,
{
    /// Starts openraft and the maintenance.
    async fn launch(
        id: C::NodeId,
        config: Arc<Config>,
        network: F,
        dir: &NodeDir,
        log: LogStore<C>,
        (machine, replica): (S, AsyncReplica),
    ) -> io::Result<Self> {
        let mut config = bounded_in_bytes(config);
        // A network without `pre_vote` grants each by itself, and elects as it would without.
        config.enable_pre_vote.get_or_insert(true);
        let context = replica.network_context()?;
        let (network, node_view) = (network.for_node(context.clone()), context.node_view());
        let client = context.client();
        node_view.record().check(&id.to_string())?;
        if client.is_some() || !node_view.record().clusters.is_empty() {
            node_view.begin(id.to_string());
        }
        // A leader without a majority must fall silent, or a follower that hears it lets nobody else be elected. That cancels
        // a snapshot's transfer, which only our network resumes. Without heartbeats, every idle leader would fall silent.
        if client.is_some() && config.enable_heartbeat && config.enable_tick {
            let least = config.election_timeout_max.saturating_mul(2);
            config.quorum_loss_probe_interval.get_or_insert(least);
        }
        let raft = Raft::new(id, config.into(), network.clone(), log, machine).await;
        let raft = raft.map_err(io::Error::other)?;
        let manager = Self::bare(raft.clone(), replica, network);
        #[cfg(feature = "network")]
        let manager = manager.connected(client, dir).await?;
        let mut manager = manager;
        let shut_down = async move { drop(raft.shutdown().await) };
        drop(C::spawn(manager.shared.maintenance(dir.clone(), shut_down)));
        Ok(manager)
    }
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Writes one of your application's own commands, and returns its reply. No command that passes can control the keys,
    /// or stop the leader by its size or its encoding. One that makes [`Application::apply`] fail still stops the nodes.
    ///
    /// Call it on the leader. Unlike `submit` (feature `network`), it does not forward. `ForwardToLeader` means that nothing was
    /// written, so try again also if it names no leader, as right after a hand-over. After any other inner error, the command may
    /// have been written. While the disk is nearly full, the call waits for a purge.
    ///
    /// A hand-written network must carry your largest command within an append's `soft_ttl`, which is three quarters of
    /// openraft's `heartbeat_interval`: an entry that always times out blocks all later ones.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft10::*;
    /// # async fn put<C, F, S>(manager: Manager<C, F, S>, command: C::D) -> std::io::Result<()>
    /// # where C: ClusterTypes<R = Reply<String>>, F: Forward<C>, S: openraft::storage::RaftStateMachine<C> {
    /// match manager.write(command).await? {
    ///     Ok(reply) => println!("{reply}"),
    ///     Err(error) => println!("ask the leader: {error}"),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput`, and proposes nothing, for the cluster's variant, for a command that does not read back
    /// in the log's encoding, and for one of about 1 MiB or more. The inner error is openraft's, and may name the leader.
    ///
    /// Fails with `TimedOut` at the [deadline](Manager::with_deadline), around
    /// [`ManagerError::OutcomeUnknown`](crate::ManagerError::OutcomeUnknown). The command may still be applied, even after a
    /// read has missed it, so repeat it only if applying it twice does no harm.
    pub async fn write<R>(
        &self,
        command: C::D,
    ) -> io::Result<Result<R, RaftError<C, ClientWriteError<C>>>>
    where
        C: Types<R = Reply<R>>,
    {
        if let Some(to) = self.successor() {
            return Ok(Err(RaftError::APIError(to.into())));
        }
        match self.shared.write_own(command, |command| self.raft().client_write(command)).await? {
            Ok(written) => {
                let reply = written.data.into_own().map(Ok);
                reply.ok_or_else(|| io::Error::other("the reply is not the application's"))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    /// Returns the leader that this node knew when openraft stopped. Its own error would leave open whether a write was made.
    fn successor(&self) -> Option<ForwardToLeader<C>> {
        let watched = self.raft().metrics();
        let it = watched.borrow_watched();
        let leader =
            it.current_leader.as_ref().filter(|id| it.running_state.is_err() && **id != it.id)?;
        Some(ForwardToLeader::new(
            leader.clone(),
            it.membership_config.membership().get_node(leader)?.clone(),
        ))
    }
}
