//! A node's log, vote and snapshot in redb, in plaintext.

use std::io;
use std::marker::PhantomData;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf};
use openraft::{RaftLogReader, RaftTypeConfig};
use redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{decode, encode};

const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone)]
pub struct Disk<C>(Arc<Database>, PhantomData<C>);

impl<C: RaftTypeConfig> Disk<C> {
    /// Like most programs, this takes a missing file for a first start.
    pub fn open(path: &Path) -> io::Result<Self> {
        // After a shutdown in this process, openraft's tasks keep redb's lock for a moment.
        let end = Instant::now() + Duration::from_secs(2);
        let database = loop {
            match Database::create(path) {
                Err(DatabaseError::DatabaseAlreadyOpen) if Instant::now() < end => {
                    thread::sleep(Duration::from_millis(5));
                }
                created => break created.map_err(io::Error::other)?,
            }
        };
        let disk = Self(database.into(), PhantomData);
        disk.write(|tx| Ok(tx.open_table(ENTRIES).and(tx.open_table(STATE)).map(drop)?))?;
        Ok(disk)
    }

    pub fn snapshot(&self) -> io::Result<Option<(SnapshotMetaOf<C>, Vec<u8>)>> {
        self.read(|tx| {
            let state = tx.open_table(STATE)?;
            let rows = state.get("rows")?.map(|rows| rows.value().to_vec());
            Ok(get(&state, "snapshot")?.zip(rows))
        })
    }

    /// Keeps a later snapshot, which may have arrived while this one was built.
    pub fn save_snapshot(&self, meta: &SnapshotMetaOf<C>, rows: &[u8]) -> io::Result<()> {
        self.write(|tx| {
            let held: Option<SnapshotMetaOf<C>> = get(&tx.open_table(STATE)?, "snapshot")?;
            if held.is_none_or(|held| held.last_log_id < meta.last_log_id) {
                set(tx, "snapshot", meta)?;
                tx.open_table(STATE)?.insert("rows", rows)?;
            }
            Ok(())
        })
    }

    /// Appends entries in one transaction.
    pub fn insert(&self, entries: impl Iterator<Item = io::Result<C::Entry>>) -> io::Result<()> {
        self.write(|tx| {
            let mut table = tx.open_table(ENTRIES)?;
            for entry in entries {
                let entry = entry?;
                table.insert(entry.index(), &*encode(&entry)?)?;
            }
            Ok(())
        })
    }

    fn state<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        self.read(|tx| get(&tx.open_table(STATE)?, name))
    }

    fn read<T>(&self, read: impl FnOnce(redb::ReadTransaction) -> Result<T>) -> io::Result<T> {
        read(self.0.begin_read().map_err(io::Error::other)?).map_err(io::Error::other)
    }

    fn write(&self, write: impl FnOnce(&mut WriteTransaction) -> Result) -> io::Result<()> {
        let mut tx = self.0.begin_write().map_err(io::Error::other)?;
        write(&mut tx).map_err(io::Error::other)?;
        tx.commit().map_err(io::Error::other)
    }
}

fn get<T: DeserializeOwned>(
    state: &impl ReadableTable<&'static str, &'static [u8]>,
    name: &str,
) -> Result<Option<T>> {
    state.get(name)?.map_or(Ok(None), |found| Ok(serde_json::from_slice(found.value())?))
}

fn set(tx: &WriteTransaction, name: &str, value: &impl Serialize) -> Result {
    tx.open_table(STATE)?.insert(name, &*serde_json::to_vec(value)?)?;
    Ok(())
}

impl<C: RaftTypeConfig> RaftLogReader<C> for Disk<C> {
    async fn try_get_log_entries<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<C::Entry>> {
        self.read(|tx| {
            let rows = tx.open_table(ENTRIES)?.range(range)?;
            rows.map(|row| Ok(decode(row?.1.value())?)).collect()
        })
    }

    async fn read_vote(&mut self) -> io::Result<Option<C::Vote>> {
        self.state("vote")
    }
}

impl<C: RaftTypeConfig> RaftLogStorage<C> for Disk<C> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let last =
            self.read(|tx| Ok(tx.open_table(ENTRIES)?.last()?.map_or(0, |row| row.0.value())))?;
        let last = self.try_get_log_entries(last..).await?.pop().map(|entry| entry.log_id());
        let purged = self.state("purged")?;
        Ok(LogState { last_log_id: last.or_else(|| purged.clone()), last_purged_log_id: purged })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &C::Vote) -> io::Result<()> {
        self.write(|tx| set(tx, "vote", vote))
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        self.write(|tx| {
            // It becomes durable with the next write.
            tx.set_durability(Durability::None)?;
            set(tx, "committed", &committed)
        })
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        self.state("committed")
    }

    async fn append<I: IntoIterator<Item = C::Entry>>(
        &mut self,
        entries: I,
        callback: IOFlushed<C>,
    ) -> io::Result<()> {
        self.insert(entries.into_iter().map(Ok))?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.write(|tx| Ok(tx.open_table(ENTRIES)?.retain_in(from.., |_, _| false)?))
    }

    async fn purge(&mut self, to: LogIdOf<C>) -> io::Result<()> {
        self.write(|tx| {
            // `retain_in` would copy pages for each entry that it removes.
            let mut entries = tx.open_table(ENTRIES)?;
            let first = entries.first()?.map_or(u64::MAX, |(index, _)| index.value());
            for index in first..=to.index {
                entries.remove(index)?;
            }
            set(tx, "purged", &to)
        })
    }
}
