//! An application's state machine and the cluster's keys as one openraft state machine.

use core::fmt;
use std::io;
use std::path::PathBuf;

use nodeseal_raft::machine::{self, Application, AsyncReplica, Reply};
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{
    LogId, OptionalSend, RaftTypeConfig, SnapshotMeta, StorageError, StorageIOError,
    StoredMembership,
};

use crate::convert::{meta, to_meta};
use crate::entry::{EntryData, stored};
use crate::{LogStore, SnapshotBuilder, SnapshotData, Snapshots};

/// Your [`Application`] and the cluster's keys as openraft's state machine, for types with your command as `D` and a
/// [`Reply`] as `R`. Its snapshots are in the log's store, and its `SnapshotData` is [`SnapshotData`].
///
/// [`Manager::open_with`](crate::Manager::open_with) creates one.
pub struct WithKeys<C: RaftTypeConfig, A> {
    machine: machine::WithKeys<C::NodeId, C::Node, A>,
}

impl<C: RaftTypeConfig, A: Application> WithKeys<C, A> {
    /// Brings `application` and the cluster's keys to the last committed entry of `log`. `audit` is the path of the node's audit
    /// file, which is created on first start.
    ///
    /// It is public for tests: only a `Manager` keeps a client's key command out of the log.
    #[doc(hidden)]
    pub async fn start(
        log: &LogStore<C>,
        audit: impl Into<PathBuf>,
        application: A,
    ) -> io::Result<Self> {
        let mut machine = machine::WithKeys::start(log.shared(), audit, application).await?;
        machine.expect_blank_first_entries();
        machine.replay(log.shared()).await?;
        Ok(Self { machine })
    }

    /// Returns the cluster's replica, which can be used concurrently with openraft.
    #[doc(hidden)]
    #[must_use]
    pub const fn replica(&self) -> &AsyncReplica {
        self.machine.replica()
    }
}

impl<C, A: Application> RaftStateMachine<C> for WithKeys<C, A>
where
    C: RaftTypeConfig<D = A::Command, R = Reply<A::Reply>, SnapshotData = SnapshotData>,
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

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<C::R>, StorageError<C::NodeId>>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().map(stored::<C>).collect();
        let applied = self.machine.apply(entries).await;
        Ok(applied.map_err(|e| StorageIOError::write_state_machine(&e))?)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<C> {
        SnapshotBuilder { builder: Some(self.machine.snapshot_builder().await) }
    }

    async fn begin_receiving_snapshot(
        &mut self,
    ) -> Result<Box<SnapshotData>, StorageError<C::NodeId>> {
        Snapshots::new(self.replica().snapshots()).begin::<C>().await.map(Box::new)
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
        Snapshots::new(self.replica().snapshots()).current::<C>().await
    }
}

impl<C: RaftTypeConfig, A> fmt::Debug for WithKeys<C, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.machine.fmt(f)
    }
}
