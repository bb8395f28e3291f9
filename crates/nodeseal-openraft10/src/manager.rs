//! A cluster manager on openraft: proposals, forwarding and maintenance.

use core::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use nodeseal::Keyring;
use nodeseal::cluster::{
    BackupInfo, Cluster, Duty, Engine, KeyIntent, NotDispatched, Outcome, Replica, Request,
    Unopened,
};
use nodeseal::grant::{Assignment, NodeProgress};
use nodeseal::id::NodeId;
use nodeseal_raft::machine::AsyncReplica;
use nodeseal_raft::manager::{Consensus, Manager as Shared, ManagerError};
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft::{Raft, RaftTypeConfig};

use crate::{Snapshots, StateMachine};

#[cfg(feature = "network")]
mod ask;
#[cfg(feature = "network")]
mod attach;
#[cfg(feature = "network")]
mod backup;
#[cfg(feature = "network")]
mod change;
mod engine;
#[cfg(feature = "network")]
mod lead;
#[cfg(feature = "network")]
mod members;
mod node;
#[cfg(feature = "network")]
mod operate;
#[cfg(feature = "network")]
mod providers;
#[cfg(feature = "network")]
mod serve;
#[cfg(feature = "network")]
mod submit;
#[cfg(feature = "network")]
mod survey;

use engine::Openraft;
pub use engine::{ClusterTypes, Forward, write_as_leader};
pub use node::config;
#[cfg(feature = "network")]
pub use {members::Removal, submit::SubmitError};

/// A manager of a cluster: openraft on a node's store, with the cluster's secrets as its state
/// machine. Clones are handles to the same instance.
///
/// [`Manager::open`] and [`Manager::open_with`] start a node, and keep it maintained.
///
/// Every call but [`Manager::write`] can be made on every manager. Changes are forwarded to the leader, and have been
/// applied on this node when the call returns.
///
/// A call whose command has no outcome within [a minute](Manager::with_deadline) fails with
/// [`ManagerError::OutcomeUnknown`]. Only [`Manager::maintain`] waits for a leader as long as it takes. While the node is
/// [migrating](nodeseal::NodeDir::migrating), the calls that write a key command fail with [`ManagerError::Migrating`].
///
/// # Examples
///
/// ```
/// # use std::sync::Arc;
/// # use nodeseal::cluster::{Labels, Request};
/// # use nodeseal_openraft10::{ClusterCommand, ClusterOutcome, Forward, Manager, Transfer, Types};
/// # use openraft::{Config, RaftNetworkFactory, network::NetSnapshot};
/// # async fn start<C, F>(config: Arc<Config>, network: F, dir: nodeseal::NodeDir) -> Result<(), Box<dyn std::error::Error>>
/// # where C: Types<D = ClusterCommand, R = ClusterOutcome, NodeId = u64>,
/// # F: RaftNetworkFactory<C, Network: NetSnapshot<C, SnapshotData = Transfer>> + Forward<C> + Clone {
/// let keyring = nodeseal_openraft10::unlock(&dir, None).await?; // `None` asks the providers of the `NodeDir`
/// let manager = Manager::<C, _>::open(1, config, network, &dir, keyring).await?;
/// // Give a clone of the manager to the server here.
///
/// let request = Request::create_node(nodeseal::id::NodeId::new("w1")?, Labels::new(), None);
/// let outcome = manager.propose("alice", request).await?;
/// println!("applied at {}", outcome.index);
/// # Ok(())
/// # }
/// ```
pub struct Manager<C: RaftTypeConfig, F, S: RaftStateMachine<C> = StateMachine<C>> {
    shared: Shared<Openraft<C, F, S>>,
    #[cfg(feature = "network")]
    pub(crate) peers: crate::peer::Peers<C>,
}

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    /// Creates a manager without maintenance from an openraft instance and its state machine's replica. It is public for
    /// tests that decide when the maintenance runs.
    #[doc(hidden)]
    #[must_use]
    pub fn new(raft: Raft<C, S>, replica: AsyncReplica, network: F) -> Self
    where
        F: Clone + 'static,
    {
        let manager = Self::bare(raft, replica, network);
        #[cfg(feature = "network")]
        let manager = manager.with_handler();
        manager
    }

    fn bare(raft: Raft<C, S>, replica: AsyncReplica, network: F) -> Self {
        replica.manage_log(raft.node_id().clone(), |time| Box::pin(C::sleep(time)));
        Self {
            shared: Shared::new(Openraft { raft, network }, replica),
            #[cfg(feature = "network")]
            peers: Default::default(),
        }
    }

    #[cfg(feature = "network")]
    pub(crate) fn network_context(&self) -> io::Result<crate::NetworkContext> {
        self.shared.replica().network_context()
    }

    #[cfg(feature = "network")]
    pub(crate) const fn node_view(&self) -> &nodeseal_raft::node_view::NodeView {
        self.shared.replica().node_view()
    }

    /// Sets how long a call waits for the outcome of a command. See [`Shared::with_deadline`].
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.shared = self.shared.with_deadline(deadline);
        self
    }

    /// Returns openraft's handle, for its metrics and its own calls.
    #[must_use]
    pub const fn raft(&self) -> &Raft<C, S> {
        &self.shared.engine().raft
    }

    /// Returns the store's snapshots, for the server of a hand-written network: it receives one with [`Snapshots::begin`].
    #[must_use]
    pub fn snapshots(&self) -> Snapshots<C> {
        Snapshots::new(self.shared.replica().snapshots())
    }

    /// Returns the node's keyring, for its attachments and for [`NodeDir::enroll`](nodeseal::NodeDir::enroll). A clone
    /// keeps the key file locked.
    #[must_use]
    pub fn keyring(&self) -> &Keyring {
        self.shared.keyring()
    }

    /// Returns this node's current cluster state without waiting. It may lack recently acknowledged
    /// changes: see [`Manager::sync`].
    #[must_use]
    pub fn view(&self) -> Cluster {
        self.shared.replica().view()
    }

    /// Returns the assignment to send to a node that reports `progress`. See [`Replica::dispatch`].
    /// Many nodes can ask concurrently.
    ///
    /// # Errors
    ///
    /// Fails like [`AsyncReplica::dispatch`].
    pub async fn dispatch(
        &self,
        node: NodeId,
        progress: NodeProgress,
    ) -> io::Result<Result<(Assignment, Vec<Unopened>), NotDispatched>> {
        self.shared.replica().dispatch(node, progress).await
    }

    /// Runs `job` with the cluster's replica on a thread where it may block.
    ///
    /// # Errors
    ///
    /// Returns an error if `job` panics.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Replica<Engine>) -> T + Send + 'static,
    ) -> io::Result<T> {
        self.shared.replica().run(job).await
    }

    /// Proposes a change to the cluster. `by` names the requester, for the audit files. After any error but
    /// [`ManagerError::Refused`], the change may have been applied.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::propose`].
    pub async fn propose(&self, by: &str, request: Request) -> Result<Outcome, ManagerError> {
        self.shared.propose(by, request).await
    }

    /// Waits until this node has applied everything that was acknowledged before the call, by any manager.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::sync`].
    pub async fn sync(&self) -> Result<(), ManagerError> {
        self.shared.sync().await
    }

    /// Runs the routine [maintenance](Shared::maintain) of the cluster and of this node, and returns the payloads that
    /// do not open. [`Manager::open`] and [`Manager::open_with`] run it for you. It may be repeated and interrupted.
    ///
    /// It waits for as long as you hold a guard under a retiring DEK, such as that of an uninstalled snapshot.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::maintain`].
    pub async fn maintain(&self) -> Result<Vec<Unopened>, ManagerError> {
        self.shared.maintain().await
    }

    /// Sets or removes the lock, rotates, declares a leak, changes the recovery key or evicts a manager, in the safe
    /// order. After an error, call it again to resume. [`Manager::duties`] then lists what is left.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::change_keys`].
    pub async fn change_keys(
        &self,
        by: &str,
        intent: &KeyIntent,
    ) -> Result<Vec<Unopened>, ManagerError> {
        self.shared.change_keys(by, intent).await
    }

    /// Returns what the operator still has to do, as far as this node knows.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::duties`].
    pub async fn duties(&self) -> Result<Vec<Duty>, ManagerError> {
        self.shared.duties().await
    }

    /// Writes a backup, with the changes that were acknowledged before the call. It replaces only an older backup.
    ///
    /// With a [`WithKeys`](crate::WithKeys), it includes the application's state, and [`restore_with`](crate::restore_with) restores it.
    /// It has none of the keyring's attachments.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::backup`].
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<BackupInfo, ManagerError> {
        self.shared.backup(path).await
    }

    /// Writes a backup of this node's whole log, for a cluster that has lost its majority for good. The result has the
    /// last term and index, by which you choose among survivors. Restore it under a new unlock key, with
    /// [`restore_with`](crate::restore_with), or with [`state_in`](crate::state_in) if you have no state machine of
    /// your own.
    ///
    /// # Errors
    ///
    /// Fails like [`Shared::backup_alone`], which has an example.
    pub async fn backup_alone(
        &self,
        path: impl Into<PathBuf>,
    ) -> Result<nodeseal::store::StoreBackupInfo, ManagerError> {
        self.shared.backup_alone(path).await
    }

    /// Stops openraft and the maintenance, and records the audit file's position. The locks of the store, the key file
    /// and the audit file are released soon afterward. Opening them
    /// again in this process [waits for that](nodeseal_raft::Log).
    ///
    /// A leader first hands the lead over, and waits for that for up to `election_timeout_min`. Let your server answer until
    /// this call returns, so that the wait is short, and the writes under way get their replies. Use this call in place of
    /// openraft's `shutdown`, which does not end a wait for disk space.
    ///
    /// These also keep the files after this call has returned `Ok`, so opening them can still fail:
    ///
    /// - A clone of the manager or of its keyring, and a job from [`Manager::run`] that has begun.
    /// - A step of the [timers](nodeseal::NodeDir#timers) that has begun.
    /// - A snapshot that is being built, until [`Application::save`](crate::Application::save) returns.
    /// - On a hand-written network, a [`Transfer`](crate::Transfer) or [`Snapshots`] that it still has, and a leader's call to a member that is
    ///   frozen. So apply the timeout in each `RPCOption`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, or if openraft's shutdown does.
    pub async fn stop(self) -> io::Result<()> {
        // First, because the end of the maintenance shuts openraft down.
        self.shared.engine().hand_over().await;
        self.shared.end_maintenance();
        self.raft().shutdown().await.map_err(|e| io::Error::other(e.to_string()))?;
        self.shared.await_readers().await;
        self.shared.close().await
    }
}

impl<C: RaftTypeConfig, F: Clone, S: RaftStateMachine<C>> Clone for Manager<C, F, S> {
    fn clone(&self) -> Self {
        Self {
            shared: self.shared.clone(),
            #[cfg(feature = "network")]
            peers: self.peers.clone(),
        }
    }
}

impl<C: RaftTypeConfig, F, S: RaftStateMachine<C>> fmt::Debug for Manager<C, F, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager").field("replica", self.shared.replica()).finish_non_exhaustive()
    }
}
