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
use nodeseal_raft::manager::{Manager as Shared, ManagerError};
use openraft::{AsyncRuntime, Raft, RaftTypeConfig};

mod engine;
mod node;
mod types;

use engine::Openraft;
pub use engine::{Forward, write_as_leader};
pub use node::config;
pub use types::ClusterTypes;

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
/// # use nodeseal_openraft::*;
/// # use openraft::{Config, RaftNetworkFactory};
/// # openraft::declare_raft_types!(Types: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData);
/// # use nodeseal::cluster::{Labels, Request};
/// # async fn start<F>(config: Arc<Config>, network: F, dir: nodeseal::NodeDir)
/// # -> Result<(), Box<dyn std::error::Error>> where F: RaftNetworkFactory<Types> + Forward<Types> + Clone {
/// let keyring = nodeseal_openraft::unlock(&dir, None).await?; // `None` asks the providers of the `NodeDir`
/// let manager = Manager::<Types, _>::open(1, config, network, &dir, keyring).await?;
/// // Give `manager.raft()` to the server here, and initialize the cluster if it is new.
///
/// let request = Request::create_node(nodeseal::id::NodeId::new("w1")?, Labels::new(), None);
/// let outcome = manager.propose("alice", request).await?;
/// println!("applied at {}", outcome.index);
/// # Ok(())
/// # }
/// ```
pub struct Manager<C: RaftTypeConfig, F> {
    shared: Shared<Openraft<C, F>>,
}

impl<C: ClusterTypes, F: Forward<C>> Manager<C, F> {
    /// Creates a manager without maintenance from an openraft instance and its state machine's replica. It is public for
    /// tests that decide when the maintenance runs.
    #[doc(hidden)]
    #[must_use]
    pub fn new(raft: Raft<C>, replica: AsyncReplica, network: F) -> Self {
        let me = raft.metrics().borrow().id.clone();
        replica.manage_log(me, |time| Box::pin(C::AsyncRuntime::sleep(time)));
        Self { shared: Shared::new(Openraft { raft, network }, replica) }
    }

    /// Sets how long a call waits for the outcome of a command. See [`Shared::with_deadline`].
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { shared: self.shared.with_deadline(deadline) }
    }

    /// Returns openraft's handle, for the node's server and to change the members.
    #[must_use]
    pub const fn raft(&self) -> &Raft<C> {
        &self.shared.engine().raft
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
    /// Use this call in place of openraft's `shutdown`, which does not end a wait for disk space.
    ///
    /// These also keep the files after this call has returned `Ok`, so opening them can still fail:
    ///
    /// - A clone of the manager or of its keyring, and a job from [`Manager::run`] that has begun.
    /// - A step of the [timers](nodeseal::NodeDir#timers) that has begun.
    /// - A snapshot that is being built, until [`Application::save`](crate::Application::save) returns.
    /// - A snapshot that is being sent to a member that is frozen, for up to openraft's `install_snapshot_timeout`.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, or if a task of openraft panicked.
    pub async fn stop(self) -> io::Result<()> {
        self.shared.end_maintenance();
        self.raft().shutdown().await.map_err(|e| io::Error::other(e.to_string()))?;
        self.shared.await_readers().await;
        self.shared.close().await
    }
}

impl<C: RaftTypeConfig, F: Clone> Clone for Manager<C, F> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<C: RaftTypeConfig, F> fmt::Debug for Manager<C, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager").field("replica", self.shared.replica()).finish_non_exhaustive()
    }
}
