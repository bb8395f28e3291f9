//! An application's state machine and the cluster's keys as one openraft state machine.

use core::fmt;
use std::io;
use std::path::PathBuf;

use futures_util::{Stream, StreamExt};
use nodeseal_raft::Transfer;
use nodeseal_raft::machine::{self, Application, AsyncReplica, Reply};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{OptionalSend, RaftTypeConfig};

use crate::convert::{meta, stored, to_meta, to_snapshot};
use crate::machine::TOGETHER;
use crate::{LogStore, SnapshotBuilder, Types};

/// Your [`Application`] and the cluster's keys as openraft's state machine, for types with your command as `D` and a
/// [`Reply`] as `R`. Its snapshots are in the log's store, and its `SnapshotData` is [`Transfer`].
///
/// [`Manager::open_with`](crate::Manager::open_with) creates one.
pub struct WithKeys<C: RaftTypeConfig, A> {
    machine: machine::WithKeys<C::NodeId, C::Node, A>,
    #[cfg(feature = "network")]
    pub(crate) replies: crate::replies::Replies<C::R>,
}

impl<C: Types, A: Application> WithKeys<C, A> {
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
        Ok(Self {
            machine,
            #[cfg(feature = "network")]
            replies: Default::default(),
        })
    }

    /// Returns the cluster's replica, which can be used concurrently with openraft.
    #[doc(hidden)]
    #[must_use]
    pub const fn replica(&self) -> &AsyncReplica {
        self.machine.replica()
    }
}

impl<C, A> RaftStateMachine<C> for WithKeys<C, A>
where
    C: Types<D = A::Command, R = Reply<A::Reply>>,
    A: Application,
{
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
                let entry = stored::<C>(entry)?;
                responders.push((responder, entry.id.index));
                entries.push(entry);
            }
            for (responder, reply) in responders.into_iter().zip(self.machine.apply(entries).await?)
            {
                match responder {
                    (Some(responder), _) => responder.send(reply),
                    #[cfg(feature = "network")]
                    (None, index) => self.replies.offer(index, reply),
                    #[cfg(not(feature = "network"))]
                    (None, _) => {}
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<C> {
        SnapshotBuilder { builder: Some(self.machine.snapshot_builder().await) }
    }

    async fn install_snapshot(
        &mut self,
        about: &SnapshotMetaOf<C>,
        data: Transfer,
    ) -> io::Result<()> {
        self.machine.install(&meta::<C>(about)?, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, Transfer>>> {
        self.replica().snapshots().current().await?.map(to_snapshot::<C>).transpose()
    }
}

impl<C: RaftTypeConfig, A> fmt::Debug for WithKeys<C, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.machine.fmt(f)
    }
}
