//! Readmitting a node that may have lost votes or entries.

use core::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::Store;
use openraft::error::{Fatal, InstallSnapshotError, RaftError};
use openraft::network::snapshot_transport::Streaming;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
};
use openraft::{AsyncRuntime, RaftTypeConfig, StorageError, StorageIOError, Vote};
use tokio::sync::{Mutex, watch};

use crate::convert;
use crate::snapshot::SnapshotData;

/// The delay before returning an error to a leader, which retries immediately.
const PAUSE: Duration = Duration::from_millis(100);

/// A handler that readmits a node whose store was opened with
/// [`Options::accept`](nodeseal::store::Options::accept).
///
/// Such a node may have forgotten votes and entries. [`LogStore::new`](crate::LogStore::new) refuses
/// its store, so it cannot vote. Until a snapshot has replaced the log, the node's server passes the
/// leader's messages to this type instead of `Raft`, and answers requests for votes with an error:
///
/// ```no_run
/// # use std::sync::Arc;
/// # use nodeseal_openraft::{LogStore, Rejoin, SnapshotData};
/// # async fn start<C>(id: C::NodeId, store: nodeseal::Store) -> std::io::Result<LogStore<C>>
/// # where C: openraft::RaftTypeConfig<SnapshotData = SnapshotData> {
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
    receiving: Mutex<Option<Streaming<C>>>,
    done: Arc<watch::Sender<bool>>,
}

impl<C: RaftTypeConfig<SnapshotData = SnapshotData>> Rejoin<C> {
    /// Creates the handler for node `id` and its store.
    ///
    /// # Errors
    ///
    /// Fails like [`LogStore::new`](crate::LogStore::new).
    pub fn new(id: C::NodeId, store: Store) -> io::Result<Self> {
        let done = Arc::new(watch::Sender::new(store.accepted().is_empty()));
        let rejoin = nodeseal_raft::Rejoin::new::<C::NodeId>(store)?;
        Ok(Self { id, rejoin, receiving: Mutex::new(None), done })
    }

    /// Waits until a snapshot has replaced the log. [`LogStore::new`](crate::LogStore::new) then
    /// accepts the store, and the server must pass all messages to `Raft`.
    pub async fn done(&self) {
        // It cannot fail: the sender is a field.
        let _ = self.done.subscribe().wait_for(|done| *done).await;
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
    ) -> Result<AppendEntriesResponse<C::NodeId>, RaftError<C::NodeId>> {
        if let Err(higher) = self.check(&request.vote) {
            return Ok(AppendEntriesResponse::HigherVote(higher));
        }
        match request.prev_log_id {
            _ if *self.done.borrow() => Err(stopped::<C>().await.into()),
            // The leader looks further back, and sends a snapshot where it has purged its log. Success would
            // say that the node has this entry.
            Some(_) => Ok(AppendEntriesResponse::Conflict),
            None if request.entries.is_empty() => Ok(AppendEntriesResponse::Success),
            None => Err(stopped::<C>().await.into()),
        }
    }

    /// Receives a piece of a snapshot in place of `Raft::install_snapshot`. With the last piece,
    /// one change of the store replaces the log and clears [`Store::accepted`].
    ///
    /// # Errors
    ///
    /// Returns `Fatal::Stopped` for a snapshot that may lack entries that the node acknowledged, and once the
    /// log is replaced. Returns an error if the store fails. The leader then sends its snapshot again.
    pub async fn install_snapshot(
        &self,
        request: InstallSnapshotRequest<C>,
    ) -> Result<InstallSnapshotResponse<C::NodeId>, RaftError<C::NodeId, InstallSnapshotError>>
    {
        if let Err(vote) = self.check(&request.vote) {
            return Ok(InstallSnapshotResponse { vote });
        }
        let (vote, last) = (request.vote.clone(), request.done);
        let meta = convert::meta(&request.meta);
        let mut receiving = self.receiving.lock().await;
        let taken = meta.last.as_ref().is_some_and(|last| self.rejoin.takes(last));
        if !taken || *self.done.borrow() {
            drop(receiving);
            return Err(stopped::<C>().await.into());
        }
        if receiving.as_ref().is_none_or(|begun| *begun.snapshot_id() != meta.id) {
            let data = self.rejoin.begin().await.map_err(|e| failed::<C>(&e))?;
            *receiving = Some(Streaming::new(meta.id.clone(), Box::new(SnapshotData::new(data))));
        }
        if let Some(begun) = receiving.as_mut() {
            begun.receive(request).await?;
        }
        if let Some(whole) = receiving.take_if(|_| last) {
            let (done, data) = (Arc::clone(&self.done), whole.into_snapshot_data());
            let then = move || {
                done.send_replace(true);
            };
            let following = convert::vote(&vote);
            let replaced = self.rejoin.replace_log(following, &meta, data.into_transfer(), then);
            replaced.await.map_err(|e| failed::<C>(&e))?;
        }
        Ok(InstallSnapshotResponse { vote })
    }

    /// Fails for a leader that was not elected without this node, with the vote that makes it step down.
    fn check(&self, leader: &Vote<C::NodeId>) -> Result<(), Vote<C::NodeId>> {
        let checked = self.rejoin.check_term(leader.leader_id.term);
        checked.map_err(|raised| Vote::new(raised, self.id.clone()))
    }
}

fn failed<C: RaftTypeConfig>(error: &io::Error) -> StorageError<C::NodeId> {
    StorageIOError::write_snapshot(None, error).into()
}

async fn stopped<C: RaftTypeConfig>() -> Fatal<C::NodeId> {
    C::AsyncRuntime::sleep(PAUSE).await;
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
