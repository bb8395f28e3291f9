//! The cluster's secrets as an openraft state machine.

use core::fmt;
use std::io;
use std::path::PathBuf;

use futures_util::{Stream, StreamExt};
use nodeseal_raft::Transfer;
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand, ClusterOutcome, Machine};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{OptionalSend, RaftSnapshotBuilder, RaftTypeConfig};

use crate::convert::{meta, stored, to_meta, to_snapshot};
use crate::{LogStore, Types};

/// The most entries that are applied together, after one wait for the disk.
pub(crate) const TOGETHER: usize = 1024;

/// The secrets of a cluster as openraft's state machine, for types with `D = `[`ClusterCommand`] and
/// `R = `[`ClusterOutcome`]. Its snapshots are in the log's store, and its `SnapshotData` is [`Transfer`].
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

impl<C: Types> StateMachine<C> {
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

impl<C: Types<D = ClusterCommand, R = ClusterOutcome>> RaftStateMachine<C> for StateMachine<C> {
    type SnapshotData = Transfer;
    type SnapshotBuilder = SnapshotBuilder<C>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        let covers = to_meta::<C>(self.machine.covers().clone())?;
        Ok((covers.last_log_id, covers.last_membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + OptionalSend,
    {
        let mut runs = entries.ready_chunks(TOGETHER);
        while let Some(run) = runs.next().await {
            let (mut entries, mut responders) = (Vec::new(), Vec::new());
            for read in run {
                let (entry, responder) = read?;
                entries.push(stored::<C>(entry)?);
                responders.push(responder);
            }
            // The entries may be durable only on other nodes, and the audit file must not be ahead of the log.
            self.replica().sync_log().await?;
            for (responder, outcome) in
                responders.into_iter().zip(self.machine.apply(entries).await?)
            {
                if let Some(responder) = responder {
                    responder.send(outcome);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<C> {
        SnapshotBuilder { builder: Some(self.machine.snapshot_builder()) }
    }

    async fn install_snapshot(
        &mut self,
        about: &SnapshotMetaOf<C>,
        data: Transfer,
    ) -> io::Result<()> {
        self.machine.install(&meta::<C>(about)?, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, Transfer>>> {
        self.machine.snapshots().current().await?.map(to_snapshot::<C>).transpose()
    }
}

impl<C: Types> RaftSnapshotBuilder<C> for SnapshotBuilder<C> {
    type SnapshotData = Transfer;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, Transfer>> {
        let used = || io::Error::other("the snapshot builder was used twice");
        to_snapshot::<C>(self.builder.take().ok_or_else(used)?.build().await?)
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
