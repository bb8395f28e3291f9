//! A node's start from its directory, with its maintenance, and the application's writes.

use std::io;
use std::sync::Arc;

use nodeseal::{Keyring, NodeDir};
use nodeseal_raft::machine::{Application, ClusterCommand, ClusterOutcome, Reply};
use nodeseal_raft::open_log;
use openraft::error::{ClientWriteError, RaftError};
use openraft::network::RaftNetworkFactory;
use openraft::{AsyncRuntime, Config, Raft, RaftTypeConfig, SnapshotPolicy};

use super::{ClusterTypes, Forward, Manager};
use crate::entry::EntryData;
use crate::snapshot::SnapshotData;
use crate::{LogStore, StateMachine, WithKeys};

/// Returns openraft's defaults with longer timeouts. Its own are too short for entries and snapshots that wait for an
/// fsync.
///
/// # Examples
///
/// ```
/// let config = openraft::Config { cluster_name: "prod".into(), ..nodeseal_openraft::config() }.validate()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn config() -> Config {
    Config {
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1200,
        install_snapshot_timeout: 10_000,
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
    C: ClusterTypes
        + RaftTypeConfig<D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData>,
    C::Entry: EntryData<C>,
    F: RaftNetworkFactory<C> + Forward<C> + Clone,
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
    /// # use nodeseal_openraft::{ClusterCommand, ClusterOutcome, Forward, Manager, SnapshotData};
    /// # openraft::declare_raft_types!(C: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData);
    /// # async fn start<F>(dir: nodeseal::NodeDir, network: F) -> Result<(), Box<dyn std::error::Error>>
    /// # where F: openraft::RaftNetworkFactory<C> + Forward<C> + Clone {
    /// use nodeseal_openraft::{config, unlock};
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
    /// and [`Raft::new`]. If the store has an
    /// [accepted loss](nodeseal::Store::accepted), run [`Rejoin`](crate::Rejoin) first.
    pub async fn open(
        id: C::NodeId,
        config: Arc<Config>,
        network: F,
        dir: &NodeDir,
        keyring: Keyring,
    ) -> io::Result<Self> {
        let log = LogStore::new(open_log(dir, keyring).await?)?;
        let mut machine = StateMachine::start(&log, dir.audit_path()).await?;
        machine.machine.expect_blank_first_entries();
        machine.machine.replay(log.shared()).await?;
        let replica = machine.replica().clone();
        let raft =
            Raft::new(id, bounded_in_bytes(config).into(), network.clone(), log, machine).await;
        Ok(Self::new(raft.map_err(io::Error::other)?, replica, network).maintained(dir))
    }
}

impl<C, F> Manager<C, F>
where
    C: ClusterTypes + RaftTypeConfig<SnapshotData = SnapshotData>,
    C::Entry: EntryData<C>,
    F: RaftNetworkFactory<C> + Forward<C> + Clone,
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
    pub async fn open_with<A: Application>(
        id: C::NodeId,
        config: Arc<Config>,
        network: F,
        dir: &NodeDir,
        keyring: Keyring,
        application: A,
    ) -> io::Result<Self>
    where
        C: RaftTypeConfig<D = A::Command, R = Reply<A::Reply>>,
    {
        let log = LogStore::new(open_log(dir, keyring).await?)?;
        let machine = WithKeys::start(&log, dir.audit_path(), application).await?;
        let replica = machine.replica().clone();
        let raft =
            Raft::new(id, bounded_in_bytes(config).into(), network.clone(), log, machine).await;
        Ok(Self::new(raft.map_err(io::Error::other)?, replica, network).maintained(dir))
    }
}

impl<C: ClusterTypes, F: Forward<C>> Manager<C, F> {
    /// Writes one of your application's own commands, and returns its reply. No command that passes can control the keys,
    /// or stop the leader by its size or its encoding. One that makes [`Application::apply`] fail still stops the nodes.
    ///
    /// Call it on the leader. Like openraft's `client_write`, it does not forward. Your network must
    /// carry your largest command within openraft's `heartbeat_interval`, or raise that: an entry that always times out blocks
    /// all later ones. Batches of smaller commands shrink to fit. While the disk is nearly full, the call waits for a purge.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal_openraft::*;
    /// # async fn put<C, F>(manager: Manager<C, F>, command: C::D) -> std::io::Result<()>
    /// # where C: ClusterTypes<R = Reply<String>>, F: Forward<C> {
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
    ) -> io::Result<Result<R, RaftError<C::NodeId, ClientWriteError<C::NodeId, C::Node>>>>
    where
        C: RaftTypeConfig<R = Reply<R>>,
    {
        match self
            .shared
            .write_own(command, |command| C::client_write(self.raft(), command))
            .await?
        {
            Ok(written) => {
                let reply = written.data.into_own().map(Ok);
                reply.ok_or_else(|| io::Error::other("the reply is not the application's"))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    fn maintained(mut self, dir: &NodeDir) -> Self
    where
        F: Clone + 'static,
    {
        let raft = self.raft().clone();
        let shut_down = async move { drop(raft.shutdown().await) };
        drop(C::AsyncRuntime::spawn(self.shared.maintenance(dir.clone(), shut_down)));
        self
    }
}
