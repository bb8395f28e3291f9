//! A plaintext log on the crate `raft-log`. It reads entries from its cache, and syncs on a thread of its own.

use std::io::{self, ErrorKind::Unsupported, Read, Write};
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{EntryPayload, RaftLogReader};
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode};
use raft_log::{Callback, Config, RaftLog};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::node::{Command, Types};
use crate::{decode, encode};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Postcard<T>(T);

impl<T: Serialize> Encode for Postcard<T> {
    fn encode<W: Write>(&self, to: W) -> io::Result<usize> {
        encode(&self.0).map_err(io::Error::other)?.encode(to)
    }
}

impl<T: DeserializeOwned> Decode for Postcard<T> {
    fn decode<R: Read>(from: R) -> io::Result<Self> {
        decode(&Vec::<u8>::decode(from)?).map(Self).map_err(io::Error::other)
    }
}

struct Flushed(IOFlushed<Types>);

impl Callback for Flushed {
    fn send(self, result: io::Result<()>) {
        self.0.io_completed(result);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Stored;

impl raft_log::Types for Stored {
    type LogId = Postcard<LogIdOf<Types>>;
    type LogPayload = Postcard<EntryOf<Types>>;
    type Vote = Postcard<VoteOf<Types>>;
    type Callback = Flushed;
    type UserData = ();

    fn log_index(id: &Self::LogId) -> u64 {
        id.0.index
    }

    fn payload_size(entry: &Self::LogPayload) -> u64 {
        match &entry.0.payload {
            EntryPayload::Normal(Command::Text(text)) => text.len() as u64,
            EntryPayload::Normal(Command::Vector(bytes) | Command::Bytes(bytes)) => {
                bytes.len() as u64
            }
            _ => 0,
        }
    }
}

#[derive(Clone)]
pub struct OnRaftLog(Arc<RwLock<RaftLog<Stored>>>);

impl OnRaftLog {
    /// Unless it `waits`, `flush_batch_wait` is zero in place of its default.
    pub fn open(dir: &Path, waits: bool) -> io::Result<Self> {
        let mut config = Config::new(dir.display());
        config.wal.flush_batch_wait = (!waits).then_some(Duration::ZERO);
        Ok(Self(Arc::new(RaftLog::open(config.into())?.into())))
    }

    fn read(&self) -> RwLockReadGuard<'_, RaftLog<Stored>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, RaftLog<Stored>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftLogReader<Types> for OnRaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let (from, end) = match (range.start_bound(), range.end_bound()) {
            (Bound::Included(from), Bound::Excluded(end)) => (*from, *end),
            (Bound::Included(from), Bound::Included(last)) => (*from, last + 1),
            _ => return Err(Unsupported.into()),
        };
        self.read().read(from, end).map(|entry| Ok(entry?.1.0)).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.read().log_state().vote().map(|vote| vote.0))
    }
}

impl RaftLogStorage<Types> for OnRaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last_log_id = self.read().log_state().last().map(|id| id.0);
        Ok(LogState { last_log_id, last_purged_log_id: None })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let mut log = self.write();
        log.save_vote(Postcard(*vote))?;
        log.flush(true, None)?;
        log.wait_worker_idle()
    }

    /// The mark stays in memory until the next append.
    async fn save_committed(&mut self, committed: Option<LogIdOf<Types>>) -> io::Result<()> {
        committed.map_or(Ok(()), |id| self.write().commit(Postcard(id)).map(drop))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<Types>>> {
        Ok(self.read().log_state().committed().map(|id| id.0))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>>,
    {
        let mut log = self.write();
        log.append(entries.into_iter().map(|entry| (Postcard(entry.log_id), Postcard(entry))))?;
        log.flush(true, Some(Flushed(callback)))
    }

    async fn truncate_after(&mut self, _: Option<LogIdOf<Types>>) -> io::Result<()> {
        Err(Unsupported.into())
    }

    async fn purge(&mut self, to: LogIdOf<Types>) -> io::Result<()> {
        self.write().purge(Postcard(to)).map(drop)
    }
}
