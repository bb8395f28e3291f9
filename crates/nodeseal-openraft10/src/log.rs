//! The raft log and vote, backed by a store.

use core::fmt::{self, Debug};
use std::io;
use std::ops::RangeBounds;

use nodeseal::Store;
use nodeseal::store::StoreStats;
use nodeseal_raft::{Log, Settings};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::LogIdOf;
use openraft::{OptionalSend, RaftLogReader, RaftTypeConfig};

use crate::convert::{Stored, loaded, log_id, stored, to_log_id, to_vote, vote};
use crate::{Snapshots, Types};

/// openraft's log and vote in a [`Store`]. Clones are handles to the same instance.
///
/// The I/O threads finish their pending work and exit when the last handle is dropped. Only then is
/// the store's lock released.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Keyring, Store, store::Options};
/// # use nodeseal_openraft10::{LogStore, Types};
/// # fn open<C: Types>(keyring: &Keyring) -> Result<(), Box<dyn std::error::Error>> {
/// let store = Store::open("/var/lib/prod/raft", keyring, Options::new("raft"))?;
/// let log = LogStore::<C>::new(store)?; // for `Raft::new`
/// let snapshots = log.snapshots(); // for the state machine
/// # Ok(())
/// # }
/// ```
pub struct LogStore<C: RaftTypeConfig> {
    reader: LogReader<C>,
}

/// A reader of log entries and the vote. Any number of readers can run concurrently.
pub struct LogReader<C: RaftTypeConfig> {
    log: Log<C::NodeId>,
}

impl<C: Types> LogStore<C> {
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
    pub fn snapshots(&self) -> Snapshots<C> {
        Snapshots::new(self.reader.log.snapshots())
    }

    pub(crate) const fn shared(&self) -> &Log<C::NodeId> {
        &self.reader.log
    }
}

fn load<C: Types>(read: io::Result<Vec<Stored<C>>>) -> io::Result<Vec<C::Entry>> {
    read?.into_iter().map(loaded::<C>).collect()
}

impl<C: Types> RaftLogReader<C> for LogReader<C> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<C::Entry>> {
        load::<C>(self.log.read(range).await)
    }

    /// Returns a vote from before a restart as one that no quorum has granted yet. See
    /// [`Log::vote`].
    async fn read_vote(&mut self) -> io::Result<Option<C::Vote>> {
        self.log.vote()?.map(to_vote::<C>).transpose()
    }

    /// Returns nothing if the node led once, and its log was truncated, or purged beyond `start`,
    /// since. openraft then sends a heartbeat and learns that the node no longer leads. An
    /// error would stop the node.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        load::<C>(self.log.read_for_follower(start, end).await)
    }
}

impl<C: Types> RaftLogStorage<C> for LogStore<C> {
    type LogReader = LogReader<C>;

    /// openraft asks at its start, before it writes anything. So this also calls [`Log::check_types`].
    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        self.reader.log.check_types::<C::Node, C::D>().await?;
        let ends = self.reader.log.ends().await?;
        Ok(LogState {
            last_purged_log_id: ends.purged.map(to_log_id::<C>).transpose()?,
            last_log_id: ends.last.map(to_log_id::<C>).transpose()?,
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        LogReader { log: self.reader.log.reader() }
    }

    async fn save_vote(&mut self, new: &C::Vote) -> io::Result<()> {
        self.reader.log.save_vote(vote::<C>(new)?).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        let committed = committed.as_ref().map(log_id::<C>).transpose()?;
        self.reader.log.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        self.reader.log.committed()?.map(to_log_id::<C>).transpose()
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(stored::<C>).collect::<io::Result<Vec<_>>>()?;
        self.reader.log.append(entries, |durable| callback.io_completed(durable)).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        self.reader.log.truncate(last.map_or(0, |last| last.index.saturating_add(1))).await
    }

    /// Does not wait for the snapshot that openraft has not installed yet. See [`Log::purge`].
    async fn purge(&mut self, to: LogIdOf<C>) -> io::Result<()> {
        self.reader.log.purge(log_id::<C>(&to)?).await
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
