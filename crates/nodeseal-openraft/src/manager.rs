//! A cluster manager on openraft: proposals, forwarding and maintenance.

use core::fmt;
use core::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use futures_util::stream::{FuturesUnordered, StreamExt};
use nodeseal::Store;
use nodeseal::cluster::{Cluster, Engine, NotDispatched, Outcome, Replica, Request, Unopened};
use nodeseal::grant::{Assignment, NodeProgress};
use nodeseal::id::NodeId;
use nodeseal_raft::format::{LeaderId, Vote};
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand, ClusterOutcome};
use openraft::error::{ClientWriteError, RaftError};
use openraft::network::RaftNetworkFactory;
use openraft::{AsyncRuntime, Config, Raft, RaftTypeConfig};

use crate::entry::EntryData;
use crate::snapshot::SnapshotData;
use crate::{LogStore, StateMachine, convert};

mod error;
mod types;

pub use error::ManagerError;
pub use types::ClusterTypes;

/// The retry interval while no leader is known.
const PAUSE: Duration = Duration::from_millis(50);
/// Requests that are proposed at a time when payloads are re-sealed.
const AT_ONCE: usize = 4;
/// The number of consecutive refusals that races with other managers can explain.
const OVERTAKEN: usize = 8;

/// A transport that forwards commands to the leader, which openraft's network traits do not cover.
///
/// Commands contain payload keys. Send them, like openraft's messages, over mutually authenticated, encrypted
/// connections, and accept calls from current managers only.
pub trait Forward<C: RaftTypeConfig>: Send + Sync {
    /// Sends `command` to the node `leader`, whose server passes it to [`write_as_leader`], and returns the reply.
    ///
    /// Return `None` only if the command was definitely not written, for example because the node
    /// is unreachable. It is then sent again.
    ///
    /// # Errors
    ///
    /// Returns an error if the command may have been written, as when the connection ends before the reply.
    fn forward(
        &self,
        leader: C::NodeId,
        node: C::Node,
        command: ClusterCommand,
    ) -> impl Future<Output = io::Result<Option<ClusterOutcome>>> + Send;
}

/// A manager of a cluster: openraft on a node's store, with the cluster's secrets as its state
/// machine. Clones are handles to the same instance.
///
/// Every call can be made on every manager. Changes are forwarded to the leader, and have been
/// applied on this node when the call returns.
///
/// Always wrap [`Manager::propose`], [`Manager::sync`] and [`Manager::maintain`] in your runtime's
/// timeout. They wait forever if no leader is elected, if this node was removed from the cluster,
/// or if a snapshot replaced an entry whose outcome they wait for. After a timeout, the command may
/// still have been applied, or be applied later.
///
/// # Examples
///
/// ```
/// # use std::sync::Arc;
/// # use nodeseal_openraft::*;
/// # use openraft::{Config, RaftNetworkFactory};
/// # openraft::declare_raft_types!(Types: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData);
/// # use nodeseal::cluster::{Labels, Request};
/// # use std::time::Duration;
/// # async fn start<F>(config: Arc<Config>, network: F, store: nodeseal::Store)
/// # -> Result<(), Box<dyn std::error::Error>> where F: RaftNetworkFactory<Types> + Forward<Types> + Clone {
/// let manager = Manager::<Types, _>::start(1, config, network, store, "/var/lib/prod/audit.log").await?;
/// // Give `manager.raft()` to the server here, and initialize the cluster if it is new.
///
/// let request = Request::put_node(nodeseal::id::NodeId::new("w1")?, Labels::new(), None);
/// let outcome = tokio::time::timeout(Duration::from_secs(10), manager.propose("alice", request)).await??;
/// outcome.result?;
/// # Ok(())
/// # }
/// ```
pub struct Manager<C: RaftTypeConfig, F> {
    raft: Raft<C>,
    replica: AsyncReplica,
    network: F,
}

impl<C, F> Manager<C, F>
where
    C: ClusterTypes
        + RaftTypeConfig<D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData>,
    C::Entry: EntryData<C>,
    F: RaftNetworkFactory<C> + Forward<C> + Clone,
{
    /// Starts the node `id` on its store. `audit` is the path of its audit file, which is created
    /// on first start.
    ///
    /// Only openraft may use the store. If [`Store::accepted`] is not empty, run
    /// [`Rejoin`](crate::Rejoin) first.
    ///
    /// # Errors
    ///
    /// Fails like [`LogStore::new`], [`StateMachine::start`] and [`Raft::new`].
    pub async fn start(
        id: C::NodeId,
        config: Arc<Config>,
        network: F,
        store: Store,
        audit: impl Into<PathBuf>,
    ) -> io::Result<Self> {
        let log = LogStore::new(store)?;
        let machine = StateMachine::start(&log, audit).await?;
        let replica = machine.replica().clone();
        let raft = Raft::new(id, config, network.clone(), log, machine).await;
        Ok(Self { raft: raft.map_err(io::Error::other)?, replica, network })
    }
}

impl<C: ClusterTypes, F: Forward<C>> Manager<C, F> {
    /// Creates a manager from an openraft instance with a custom state machine, and that state
    /// machine's replica from [`LogStore::replica`].
    #[must_use]
    pub const fn new(raft: Raft<C>, replica: AsyncReplica, network: F) -> Self {
        Self { raft, replica, network }
    }

    /// Returns openraft's handle, for the node's server and to change the members.
    #[must_use]
    pub const fn raft(&self) -> &Raft<C> {
        &self.raft
    }

    /// Returns this node's current cluster state without waiting. It may lack recently acknowledged
    /// changes: see [`Manager::sync`].
    #[must_use]
    pub fn view(&self) -> Cluster {
        self.replica.view()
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
        self.replica.dispatch(node, progress).await
    }

    /// Runs `job` with the cluster's replica on a thread where it may block, as [`Replica::backup`] does.
    ///
    /// # Errors
    ///
    /// Returns an error if `job` panics.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Replica<Engine>) -> T + Send + 'static,
    ) -> io::Result<T> {
        self.replica.run(job).await
    }

    /// Proposes a change to the cluster. `by` names the requester, for the audit files.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Refused`] if the cluster refuses it, which changes nothing. After
    /// any other error, and after a timeout, which every call needs, the change may have been
    /// applied.
    pub async fn propose(&self, by: &str, request: Request) -> Result<Outcome, ManagerError> {
        self.ask(by, request, Again::Never).await
    }

    async fn ask(&self, by: &str, request: Request, again: Again) -> Result<Outcome, ManagerError> {
        let outcome = self.write(ClusterCommand::new(by, request)?, again).await?;
        let outcome = outcome.ok_or_else(|| io::Error::other("the command has no outcome"))?;
        match outcome.result {
            Ok(()) => Ok(outcome),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Waits until this node has applied everything that was acknowledged before the call, by any manager.
    ///
    /// # Errors
    ///
    /// Fails with [`ManagerError::Failed`] if openraft has stopped, or the leader is lost
    /// meanwhile.
    pub async fn sync(&self) -> Result<(), ManagerError> {
        self.write(ClusterCommand::default(), Again::IfUnknown).await.map(drop)
    }

    /// Runs the routine maintenance of the cluster and of this node. Call it on every manager: after its start, after a
    /// change of the keys, and periodically, for example every minute. It may be repeated and interrupted.
    ///
    /// - The node joins the cluster, and reports its keys.
    /// - A new cluster gets its first payload key, and the lock record of the key file.
    /// - The key file follows the cluster's lock record. The log is re-sealed under the active DEK,
    ///   and the old ones are dropped.
    /// - The leader replaces an exposed payload key once all managers are locked.
    /// - The leader seals all payloads again under the current payload key. Those that do not open are returned.
    ///
    /// # Errors
    ///
    /// Fails like [`AsyncReplica::maintain`] and [`Manager::propose`]. Completed steps are not
    /// undone.
    pub async fn maintain(&self) -> Result<Vec<Unopened>, ManagerError> {
        // This works without a leader. Failures are retried below.
        let _ = self.replica.maintain().await;
        // A node that is behind does not know that it has joined, nor the newest lock record.
        self.sync().await?;
        let maintained = self.replica.maintain().await;
        // The payloads do not wait for another store that has to be shown to the rotation.
        let resealed = self.propose_due().await;
        maintained?;
        resealed
    }

    async fn propose_due(&self) -> Result<Vec<Unopened>, ManagerError> {
        let mut overtaken = 0;
        loop {
            let (_, leads) = led(&self.raft).await?;
            let (request, unopened) = self.replica.due(leads).await?;
            let Some(request) = request else { return Ok(unopened) };
            match self.propose_with_following(request).await {
                Ok(()) => overtaken = 0,
                // Another manager did the same.
                Err(ManagerError::Refused(_)) if overtaken < OVERTAKEN => overtaken += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Proposes a request that is due, and those that follow it while it is being committed.
    async fn propose_with_following(&self, first: Request) -> Result<(), ManagerError> {
        let (mut next, mut committing, mut doing) = (Some(first), 0, FuturesUnordered::new());
        loop {
            if committing < AT_ONCE
                && let Some(request) = next.take()
            {
                let last = request.clone();
                let following = async move { Ok(Some(self.replica.due_after(&last).await?)) };
                // Each of these may come twice: the second one is refused, or changes nothing.
                let committed =
                    async move { self.ask("", request, Again::IfUnknown).await.map(|_| None) };
                doing.push(Either::Left(following));
                doing.push(Either::Right(committed));
                committing += 1;
            }
            match doing.next().await {
                Some(Ok(Some(following))) => next = following,
                Some(Ok(None)) => committing -= 1,
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            }
        }
    }

    /// Writes a command on the leader, and waits until this node has applied it.
    async fn write(
        &self,
        command: ClusterCommand,
        again: Again,
    ) -> Result<Option<Outcome>, ManagerError> {
        let ClusterOutcome { index, outcome } = loop {
            let written = match write(&self.raft, command.clone()).await? {
                Written::Here(written) => Some(written),
                Written::Not(Some((leader, node))) => {
                    self.network.forward(leader, node, command.clone()).await?
                }
                Written::Unknown if again == Again::Never => return Err(unknown().into()),
                Written::Unknown | Written::Not(None) => None,
            };
            match written {
                Some(written) => break written,
                None => C::AsyncRuntime::sleep(PAUSE).await,
            }
        };
        let here = self.raft.wait(None);
        let applied = here.applied_index_at_least(Some(index), "it is applied here").await;
        applied.map_err(io::Error::other)?;
        Ok(outcome)
    }

    /// Stops openraft, and records the audit file's position. The locks of the store, the key file
    /// and the audit file are released soon after the last handle is dropped.
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails, or if a task of openraft panicked.
    pub async fn stop(self) -> io::Result<()> {
        self.raft.shutdown().await.map_err(|e| io::Error::other(e.to_string()))?;
        let noted = self.replica.note_audit().await;
        // On a full disk there is no room for the note, but what was written can still be synced.
        self.replica.sync_log().await.and(noted)
    }
}

/// Writes a command that a manager [forwarded](Forward::forward). Returns `None` if this node is
/// not the leader.
///
/// Accept only commands from current managers, received over a mutually authenticated, encrypted
/// connection.
///
/// # Errors
///
/// Returns an error if this version of nodeseal cannot apply the command, which is then not
/// written. Also returns one if openraft has stopped, or lost leadership before the command was
/// committed: it may have been written.
pub async fn write_as_leader<C: ClusterTypes>(
    raft: &Raft<C>,
    command: ClusterCommand,
) -> io::Result<Option<ClusterOutcome>> {
    command.check()?;
    match write(raft, command).await? {
        Written::Here(written) => Ok(Some(written)),
        Written::Not(_) => Ok(None),
        Written::Unknown => Err(unknown()),
    }
}

/// The policy for retrying a write.
#[derive(Clone, Copy, PartialEq)]
enum Again {
    Never,
    /// Even if it may have been written.
    IfUnknown,
}

enum Written<C: RaftTypeConfig> {
    Here(ClusterOutcome),
    /// This node is not the leader; the one that does, if it is known.
    Not(Option<(C::NodeId, C::Node)>),
    Unknown,
}

async fn write<C: ClusterTypes>(raft: &Raft<C>, command: ClusterCommand) -> io::Result<Written<C>> {
    let before = led(raft).await?;
    match C::client_write(raft, command.into()).await {
        Ok(written) => {
            let outcome = written.data.into();
            let outcome = outcome.ok_or_else(|| io::Error::other("the reply has no outcome"));
            outcome.map(Written::Here)
        }
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
            // openraft also returns this for an entry that it wrote as the leader and removed
            // later. Another node may still have that entry.
            let never_led = !before.1 && led(raft).await? == before;
            let leader = to.leader_id.zip(to.leader_node);
            Ok(if never_led { Written::Not(leader) } else { Written::Unknown })
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Returns for whom this node voted last, and whether it leads itself. openraft's metrics lag after
/// that.
async fn led<C: RaftTypeConfig>(raft: &Raft<C>) -> io::Result<(LeaderId<C::NodeId>, bool)> {
    let vote = raft.with_raft_state(|state| convert::vote(state.vote_ref())).await;
    let Vote { leader, committed } = vote.map_err(io::Error::other)?;
    let leads = committed && leader.node.as_ref() == Some(&raft.metrics().borrow().id);
    Ok((leader, leads))
}

fn unknown() -> io::Error {
    io::Error::other(
        "the leader changed during the write, so the command may still take effect: read the state \
         before you retry",
    )
}

impl<C: RaftTypeConfig, F: Clone> Clone for Manager<C, F> {
    fn clone(&self) -> Self {
        let (raft, replica) = (self.raft.clone(), self.replica.clone());
        Self { raft, replica, network: self.network.clone() }
    }
}

impl<C: RaftTypeConfig, F> fmt::Debug for Manager<C, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager").field("replica", &self.replica).finish_non_exhaustive()
    }
}
