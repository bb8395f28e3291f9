//! The cluster's secrets as an openraft state machine.

use core::fmt;
use std::io;
use std::path::PathBuf;

use nodeseal_raft::machine::{AsyncReplica, ClusterCommand, ClusterOutcome, Machine};
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{
    LogId, OptionalSend, RaftSnapshotBuilder, RaftTypeConfig, SnapshotMeta, StorageError,
    StorageIOError, StoredMembership,
};

use crate::convert::{meta, to_meta};
use crate::entry::{EntryData, stored};
use crate::snapshot::{SnapshotData, snapshot};
use crate::{LogStore, Snapshots};

/// The secrets of a cluster as openraft's state machine, for types with `D = `[`ClusterCommand`],
/// `R = `[`ClusterOutcome`] and `SnapshotData = `[`SnapshotData`]; the other types are
/// unconstrained. Its snapshots are in the log's store.
///
/// [`Manager::open`](crate::Manager::open) creates one, and has an example.
pub struct StateMachine<C: RaftTypeConfig> {
    pub(crate) machine: Machine<C::NodeId, C::Node>,
}

/// A builder for a point-in-time snapshot of the state.
pub struct SnapshotBuilder<C: RaftTypeConfig> {
    /// `None` once it is built.
    pub(crate) builder: Option<nodeseal_raft::machine::SnapshotBuilder<C::NodeId, C::Node>>,
}

impl<C: RaftTypeConfig> StateMachine<C> {
    /// Starts from the snapshot in the store of `log`, or with an empty state. `audit` is the path
    /// of the node's audit file, which is created on first start.
    ///
    /// It is public for tests: only a `Manager` keeps a client's key command out of the log.
    #[doc(hidden)]
    pub async fn start(log: &LogStore<C>, audit: impl Into<PathBuf>) -> io::Result<Self> {
        Ok(Self { machine: Machine::start(log.shared(), audit).await? })
    }

    /// Returns the cluster's replica, which can be used concurrently with openraft.
    #[doc(hidden)]
    #[must_use]
    pub const fn replica(&self) -> &AsyncReplica {
        self.machine.replica()
    }
}

impl<C> RaftStateMachine<C> for StateMachine<C>
where
    C: RaftTypeConfig<D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData>,
    C::Entry: EntryData<C>,
{
    type SnapshotBuilder = SnapshotBuilder<C>;

    async fn applied_state(
        &mut self,
    ) -> Result<
        (Option<LogId<C::NodeId>>, StoredMembership<C::NodeId, C::Node>),
        StorageError<C::NodeId>,
    > {
        let covers = to_meta(self.machine.covers().clone());
        let covers = covers.map_err(|e| StorageIOError::read_state_machine(&e))?;
        Ok((covers.last_log_id, covers.last_membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<ClusterOutcome>, StorageError<C::NodeId>>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().map(stored::<C>).collect();
        let applied = self.machine.apply(entries).await;
        Ok(applied.map_err(|e| StorageIOError::write_state_machine(&e))?)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<C> {
        SnapshotBuilder { builder: Some(self.machine.snapshot_builder()) }
    }

    async fn begin_receiving_snapshot(
        &mut self,
    ) -> Result<Box<SnapshotData>, StorageError<C::NodeId>> {
        Snapshots::new(self.machine.snapshots().clone()).begin::<C>().await.map(Box::new)
    }

    async fn install_snapshot(
        &mut self,
        about: &SnapshotMeta<C::NodeId, C::Node>,
        data: Box<SnapshotData>,
    ) -> Result<(), StorageError<C::NodeId>> {
        let installed = self.machine.install(&meta(about), data.into_transfer()).await;
        let signature = Some(about.signature());
        Ok(installed.map_err(|e| StorageIOError::write_snapshot(signature, &e))?)
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<C>>, StorageError<C::NodeId>> {
        Snapshots::new(self.machine.snapshots().clone()).current::<C>().await
    }
}

impl<C> RaftSnapshotBuilder<C> for SnapshotBuilder<C>
where
    C: RaftTypeConfig<SnapshotData = SnapshotData>,
{
    async fn build_snapshot(&mut self) -> Result<Snapshot<C>, StorageError<C::NodeId>> {
        let built = match self.builder.take() {
            Some(builder) => builder.build().await.and_then(snapshot::<C>),
            None => Err(io::Error::other("the snapshot builder was used twice")),
        };
        Ok(built.map_err(|e| StorageIOError::write_snapshot(None, &e))?)
    }
}

impl<C: RaftTypeConfig> fmt::Debug for StateMachine<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateMachine").field("machine", &self.machine).finish()
    }
}

impl<C: RaftTypeConfig> fmt::Debug for SnapshotBuilder<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotBuilder").field("builder", &self.builder).finish()
    }
}
