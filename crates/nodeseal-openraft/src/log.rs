//! The raft log and vote, backed by a store.

use core::fmt::{self, Debug};
use std::io;
use std::ops::RangeBounds;

use nodeseal::Store;
use nodeseal::store::StoreStats;
use nodeseal_raft::{Log, Settings};
use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{
    LogId, OptionalSend, RaftLogReader, RaftTypeConfig, StorageError, StorageIOError, Vote,
};

use crate::convert::{log_id, to_log_id, to_vote, vote};
use crate::entry::{EntryData, Stored, loaded, stored};
use crate::snapshot::Snapshots;

/// openraft's log and vote in a [`Store`]. Clones are handles to the same instance.
///
/// The I/O threads finish their pending work and exit when the last handle is dropped. Only then is
/// the store's lock released.
///
/// # Examples
///
/// The [`StateMachine` example](crate::StateMachine#examples) starts openraft on a `LogStore`.
pub struct LogStore<C: RaftTypeConfig> {
    reader: LogReader<C>,
}

/// A reader of log entries. Any number of readers can run concurrently.
pub struct LogReader<C: RaftTypeConfig> {
    log: Log<C::NodeId>,
}

impl<C: RaftTypeConfig> LogStore<C> {
    /// Wraps a store that only openraft uses. The state machine may keep its snapshots in the store,
    /// through [`LogStore::snapshots`], or [elsewhere](Settings::snapshots_elsewhere).
    ///
    /// # Errors
    ///
    /// Returns an error if the store holds another engine's vote. Fails with a [`LogRefusal`](crate::LogRefusal) inside if
    /// the store was exported, or if [`Store::accepted`] is not empty: such a node must not vote before
    /// [`Rejoin`](crate::Rejoin) has replaced its log.
    pub fn new(store: Store) -> io::Result<Self> {
        Self::with(store, Settings::new())
    }

    /// Like [`LogStore::new`], with custom settings.
    ///
    /// # Errors
    ///
    /// Fails like [`LogStore::new`].
    pub fn with(store: Store, settings: Settings) -> io::Result<Self> {
        Ok(Self { reader: LogReader { log: Log::with(store, settings)? } })
    }

    /// Returns the store's counters and the depth of its queue, without waiting for the disk. Changes wait for
    /// [room](Store::room) while that queue is full.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        self.reader.log.stats()
    }

    /// Returns the state machine's snapshots, in this log's store.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        Snapshots::new(self.reader.log.snapshots())
    }

    pub(crate) const fn shared(&self) -> &Log<C::NodeId> {
        &self.reader.log
    }
}

fn load<C: RaftTypeConfig>(read: io::Result<Vec<Stored<C>>>) -> io::Result<Vec<C::Entry>> {
    read?.into_iter().map(loaded::<C>).collect()
}

impl<C: RaftTypeConfig> RaftLogReader<C> for LogReader<C> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<C::Entry>, StorageError<C::NodeId>> {
        let read = load::<C>(self.log.read(range).await);
        Ok(read.map_err(|e| StorageIOError::read_logs(&e))?)
    }

    /// Returns nothing if the node led once, and its log was truncated, or purged beyond `start`,
    /// since. openraft then sends a heartbeat and learns that the node no longer leads. An
    /// error would stop the node.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<C::Entry>, StorageError<C::NodeId>> {
        let read = load::<C>(self.log.read_for_follower(start, end).await);
        Ok(read.map_err(|e| StorageIOError::read_logs(&e))?)
    }
}

impl<C: RaftTypeConfig> RaftLogReader<C> for LogStore<C> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<C::Entry>, StorageError<C::NodeId>> {
        self.reader.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<C::Entry>, StorageError<C::NodeId>> {
        self.reader.limited_get_log_entries(start, end).await
    }
}

impl<C> RaftLogStorage<C> for LogStore<C>
where
    C: RaftTypeConfig,
    C::Entry: EntryData<C>,
{
    type LogReader = LogReader<C>;

    /// openraft asks at its start, before it writes anything. So this also calls [`Log::check_types`].
    async fn get_log_state(&mut self) -> Result<LogState<C>, StorageError<C::NodeId>> {
        let checked = self.reader.log.check_types::<C::Node, C::D>().await;
        checked.map_err(|e| StorageIOError::read_logs(&e))?;
        let ends = self.reader.log.ends().await.and_then(|ends| {
            let last_purged_log_id = ends.purged.map(to_log_id).transpose()?;
            Ok(LogState { last_purged_log_id, last_log_id: ends.last.map(to_log_id).transpose()? })
        });
        Ok(ends.map_err(|e| StorageIOError::read_logs(&e))?)
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        LogReader { log: self.reader.log.reader() }
    }

    async fn save_vote(&mut self, new: &Vote<C::NodeId>) -> Result<(), StorageError<C::NodeId>> {
        let saved = self.reader.log.save_vote(vote(new)).await;
        Ok(saved.map_err(|e| StorageIOError::write_vote(&e))?)
    }

    /// Returns a vote from before a restart as one that no quorum has granted yet. See
    /// [`Log::vote`].
    async fn read_vote(&mut self) -> Result<Option<Vote<C::NodeId>>, StorageError<C::NodeId>> {
        let vote = self.reader.log.vote().and_then(|vote| vote.map(to_vote).transpose());
        Ok(vote.map_err(|e| StorageIOError::read_vote(&e))?)
    }

    async fn save_committed(
        &mut self,
        committed: Option<LogId<C::NodeId>>,
    ) -> Result<(), StorageError<C::NodeId>> {
        let saved = self.reader.log.save_committed(committed.as_ref().map(log_id)).await;
        Ok(saved.map_err(|e| StorageIOError::write(&e))?)
    }

    async fn read_committed(
        &mut self,
    ) -> Result<Option<LogId<C::NodeId>>, StorageError<C::NodeId>> {
        let committed = self.reader.log.committed().and_then(|id| id.map(to_log_id).transpose());
        Ok(committed.map_err(|e| StorageIOError::read(&e))?)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<C>,
    ) -> Result<(), StorageError<C::NodeId>>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(stored::<C>);
        let appended =
            self.reader.log.append(entries, |durable| callback.log_io_completed(durable));
        Ok(appended.await.map_err(|e| StorageIOError::write_logs(&e))?)
    }

    async fn truncate(&mut self, from: LogId<C::NodeId>) -> Result<(), StorageError<C::NodeId>> {
        let truncated = self.reader.log.truncate(from.index).await;
        Ok(truncated.map_err(|e| StorageIOError::write_logs(&e))?)
    }

    /// Does not wait for the snapshot that openraft has not installed yet. See [`Log::purge`].
    async fn purge(&mut self, to: LogId<C::NodeId>) -> Result<(), StorageError<C::NodeId>> {
        let purged = self.reader.log.purge(log_id(&to)).await;
        Ok(purged.map_err(|e| StorageIOError::write_logs(&e))?)
    }
}

impl<C: RaftTypeConfig> Clone for LogReader<C> {
    fn clone(&self) -> Self {
        Self { log: self.log.clone() }
    }
}

impl<C: RaftTypeConfig> Clone for LogStore<C> {
    fn clone(&self) -> Self {
        Self { reader: self.reader.clone() }
    }
}

impl<C: RaftTypeConfig> Debug for LogReader<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogReader").field("log", &self.log).finish()
    }
}

impl<C: RaftTypeConfig> Debug for LogStore<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStore").field("log", &self.reader.log).finish()
    }
}
