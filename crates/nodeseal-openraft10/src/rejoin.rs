//! Readmitting a node that may have lost votes or entries.

#[cfg(feature = "network")]
mod answer;

use core::fmt;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nodeseal::Store;
use nodeseal_raft::Transfer;
use openraft::async_runtime::watch::{WatchReceiver, WatchSender};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{SnapshotOf, WatchSenderOf};
use openraft::vote::{RaftLeaderId, RaftTerm, RaftVote};
use openraft::{ErrorSubject, ErrorVerb, RaftTypeConfig, StorageError};

use crate::{Types, convert};

/// The delay before returning an error to a leader, which retries immediately.
const PAUSE: Duration = Duration::from_millis(100);

/// A handler that readmits a node whose store was opened with
/// [`Options::accept`](nodeseal::store::Options::accept).
///
/// Such a node may have forgotten votes and entries. [`LogStore::new`](crate::LogStore::new) refuses
/// its store, so it cannot vote. Until a snapshot has replaced the log, the node's server passes the
/// leader's messages to this type instead of `Raft`, and answers requests for votes with an error. With the feature
/// `network`, `Rejoin::answer` does both:
///
/// ```no_run
/// # use std::sync::Arc;
/// # use nodeseal_openraft10::{LogStore, Rejoin, Types};
/// # async fn start<C: Types>(id: C::NodeId, store: nodeseal::Store) -> std::io::Result<LogStore<C>> {
/// if !store.accepted().is_empty() {
///     let rejoin = Arc::new(Rejoin::<C>::new(id, store.clone())?);
///     // Give a clone to the server here.
///     rejoin.done().await;
/// }
/// let log = LogStore::new(store)?;
/// # Ok(log)
/// # }
/// ```
///
/// The other nodes must form a majority: they elect a new leader when this one appears. They also
/// must have a snapshot that is newer than that election, and have purged entries. A leader from
/// [`Manager::open`](crate::Manager::open) or `open_with` does both by itself. On any other, call `trigger().snapshot()` and
/// `trigger().purge_log(u64::MAX)`. Without such a majority, see
/// [`accept_loss`](crate::accept_loss).
///
/// The state machine must keep its snapshots in [`Snapshots`](crate::Snapshots) of this store.
/// Otherwise the node must join the cluster with a new store and a new id.
pub struct Rejoin<C: RaftTypeConfig> {
    id: C::NodeId,
    rejoin: nodeseal_raft::Rejoin,
    /// The lock only makes the handler `Sync`.
    done: Mutex<WatchSenderOf<C, bool>>,
    #[cfg(feature = "network")]
    inbox: crate::network::Inbox<C>,
    #[cfg(feature = "network")]
    context: crate::NetworkContext,
}

impl<C: Types> Rejoin<C> {
    /// Creates the handler for node `id` and its store.
    ///
    /// # Errors
    ///
    /// Fails like [`LogStore::new`](crate::LogStore::new), and with `InvalidInput` if the store belongs to another raft id.
    pub fn new(id: C::NodeId, store: Store) -> io::Result<Self> {
        let record = nodeseal_raft::node_record::NodeRecord::of(&store)?;
        record.check(&id.to_string())?;
        let (done, _) = C::watch_channel(store.accepted().is_empty());
        Ok(Self {
            id,
            rejoin: nodeseal_raft::Rejoin::new::<C::NodeId>(store)?,
            done: Mutex::new(done),
            #[cfg(feature = "network")]
            inbox: Default::default(),
            #[cfg(feature = "network")]
            context: crate::NetworkContext::without_manager(record),
        })
    }

    /// Waits until a snapshot has replaced the log. [`LogStore::new`](crate::LogStore::new) then
    /// accepts the store, and the server must pass all messages to `Raft`.
    pub async fn done(&self) {
        // It cannot fail: the sender is a field.
        let mut done = self.sender().subscribe();
        let _ = done.wait_until(|done| *done).await;
    }

    /// Answers the leader in place of `Raft::append_entries`, and accepts no entries.
    ///
    /// # Errors
    ///
    /// Fails with `Fatal::Stopped` if the leader has purged no entries yet, and once the log is
    /// replaced.
    pub async fn append_entries(
        &self,
        request: AppendEntriesRequest<C>,
    ) -> Result<AppendResult<C>, Fatal<C>> {
        if let Some(higher) = self.higher(&request.vote)? {
            return Ok(Err(AppendError::HigherVote(higher)));
        }
        match request.prev_log_id {
            _ if self.is_done() => Err(stopped::<C>().await),
            // The leader looks further back, and sends a snapshot where it has purged its log. Success would
            // say that the node has this entry.
            Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            None if request.entries.is_empty() => Ok(Ok(None)),
            None => Err(stopped::<C>().await),
        }
    }

    /// Starts receiving a snapshot, like [`Snapshots::begin`](crate::Snapshots::begin).
    ///
    /// # Errors
    ///
    /// Returns an error if the store fails.
    pub async fn begin(&self) -> io::Result<Transfer> {
        self.rejoin.begin().await
    }

    /// Receives a snapshot in place of `Raft::install_full_snapshot`. One change of the store
    /// replaces the log and clears [`Store::accepted`].
    ///
    /// # Errors
    ///
    /// Returns `Fatal::Stopped` for a snapshot that may lack entries that the node acknowledged, and once the
    /// log is replaced. Returns an error if the store fails. The leader then sends its snapshot again.
    pub async fn install_full_snapshot(
        &self,
        vote: C::Vote,
        snapshot: SnapshotOf<C, Transfer>,
    ) -> Result<SnapshotResponse<C>, Fatal<C>> {
        if let Some(higher) = self.higher(&vote)? {
            return Ok(SnapshotResponse::new(higher));
        }
        let meta = convert::meta::<C>(&snapshot.meta).map_err(failed)?;
        if self.is_done() || !meta.last.as_ref().is_some_and(|last| self.rejoin.takes(last)) {
            return Err(stopped::<C>().await);
        }
        let following = convert::vote::<C>(&vote).map_err(failed)?;
        let done = self.sender();
        let then = move || {
            done.send_if_different(true);
        };
        let replaced = self.rejoin.replace_log(following, &meta, snapshot.snapshot, then);
        replaced.await.map_err(failed)?;
        Ok(SnapshotResponse::new(vote))
    }

    /// Returns the vote that makes a leader step down that was not elected without this node.
    fn higher(&self, leader: &C::Vote) -> Result<Option<C::Vote>, Fatal<C>> {
        // A term that does not fit was never stored.
        let term = leader.leader_id().term().as_u64().unwrap_or(u64::MAX);
        let Err(raised) = self.rejoin.check_term(term) else { return Ok(None) };
        let term = convert::to_term::<C>(raised).map_err(failed)?;
        Ok(Some(C::Vote::from_leader_id(C::LeaderId::new(term, self.id.clone()), false)))
    }

    fn is_done(&self) -> bool {
        *self.sender().borrow_watched()
    }

    fn sender(&self) -> WatchSenderOf<C, bool> {
        self.done.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn failed<C: RaftTypeConfig>(error: io::Error) -> Fatal<C> {
    StorageError::from_io_error(ErrorSubject::Snapshot(None), ErrorVerb::Write, error).into()
}

async fn stopped<C: RaftTypeConfig>() -> Fatal<C> {
    C::sleep(PAUSE).await;
    Fatal::Stopped
}

impl<C: RaftTypeConfig> fmt::Debug for Rejoin<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rejoin")
            .field("id", &self.id)
            .field("rejoin", &self.rejoin)
            .finish_non_exhaustive()
    }
}
