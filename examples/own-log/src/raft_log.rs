//! A raft log in redb. Each change is one durable transaction, which also writes the state cell.
//!
//! It holds a snapshot in memory, and does not notice if the whole file is replaced with an older copy.

mod rotation;

use std::io::{Cursor, Read, Write};

use nodeseal::keyring::Keyspace;
use nodeseal::seal::{Era, LogId, LogState, SealedBatch, StreamId, StreamReader};
use nodeseal::secret::SecretBytes;
use nodeseal::{Error, Keyring};
use redb::{Database, ReadableDatabase, ReadableTableMetadata, TableDefinition, WriteTransaction};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const KEYSPACE: &str = "raft";
/// By index: the entry's term, the term of the entry before it, and the record. Opening needs both terms.
pub(crate) const ENTRIES: TableDefinition<'_, u64, (u64, u64, &[u8])> =
    TableDefinition::new("entries");
/// Holds [`STATE`] and [`SNAPSHOT`].
pub(crate) const NAMED: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("named");
const STATE: &str = "state";
const SNAPSHOT: &str = "snapshot";

pub(crate) struct RaftLog {
    db: Database,
    keyring: Keyring,
    keyspace: Keyspace,
    state: LogState,
    /// A commit has failed, so only opening the log again shows what is durable.
    is_poisoned: bool,
}

impl RaftLog {
    /// Creates an empty log in a database that has none.
    pub(crate) fn create(db: Database, keyring: &Keyring) -> Result<Self> {
        let mut log = Self::new(db, keyring, keyring.keyspace(KEYSPACE)?);
        let tx = log.begin()?;
        if !tx.open_table(ENTRIES)?.is_empty()? || !tx.open_table(NAMED)?.is_empty()? {
            return Err("the database has a log already: open it".into());
        }
        log.commit(tx, LogState::default())?;
        Ok(log)
    }

    /// Opens a log, and checks that it is the one that its state cell describes.
    pub(crate) fn open(db: Database, keyring: &Keyring) -> Result<Self> {
        let mut log = Self::new(db, keyring, keyring.existing_keyspace(KEYSPACE)?);
        log.state = log.keyspace.cells().open_state(&log.named(STATE)?)?;
        let mut last = log.state.purged;
        for row in log.db.begin_read()?.open_table(ENTRIES)?.range(0..)? {
            let (index, row) = row?;
            let (term, prev, record) = row.value();
            if (index.value(), prev) != (last.index + 1, last.era.get()) {
                return Err(format!("the log is broken after entry {}", last.index).into());
            }
            last = LogId::new(index.value(), Era::term(term));
            log.open_record(last, prev, record)?;
        }
        if last != log.state.last {
            return Err("the log does not end where its state cell says".into());
        }
        log.snapshot()?;
        // A killed process may have left its last commit unsynced.
        log.commit(log.begin()?, log.state.clone())?;
        Ok(log)
    }

    fn new(db: Database, keyring: &Keyring, keyspace: Keyspace) -> Self {
        Self {
            db,
            keyring: keyring.clone(),
            keyspace,
            state: LogState::default(),
            is_poisoned: false,
        }
    }

    pub(crate) const fn state(&self) -> &LogState {
        &self.state
    }

    /// Appends entries that continue the log.
    pub(crate) fn append(&mut self, entries: &[(LogId, &[u8])]) -> Result<()> {
        let log = self.keyspace.log();
        let mut batch = log.batch(self.state.last);
        for (id, entry) in entries {
            batch.push(*id, |out| out.extend_from_slice(entry))?;
        }
        let sealed = batch.seal()?;
        let stored = self.store_records(&sealed);
        // Only now may a sweep drop their DEK.
        if stored.is_ok() {
            sealed.durable()
        } else {
            sealed.abandon()
        }
        stored
    }

    fn store_records(&mut self, sealed: &SealedBatch) -> Result<()> {
        let (tx, mut last) = (self.begin()?, self.state.last);
        for record in sealed.records() {
            if record.id.index != last.index + 1 {
                return Err("the entries leave a gap".into());
            }
            let row = (record.id.era.get(), last.era.get(), record.bytes);
            tx.open_table(ENTRIES)?.insert(record.id.index, row)?;
            last = record.id;
        }
        self.commit(tx, LogState { last, ..self.state.clone() })
    }

    pub(crate) fn vote(&mut self, vote: &[u8]) -> Result<()> {
        self.commit(self.begin()?, LogState { vote: vote.into(), ..self.state.clone() })
    }

    /// Removes the entries after `last`.
    pub(crate) fn truncate_after(&mut self, last: LogId) -> Result<()> {
        if !self.has(last)? || last.index < self.state.committed.index {
            return Err(
                "cannot truncate: that entry is not in the log, or later ones are committed".into(),
            );
        }
        let tx = self.begin()?;
        tx.open_table(ENTRIES)?.retain_in(last.index + 1.., |_, _| false)?;
        self.commit(tx, LogState { last, ..self.state.clone() })
    }

    /// Removes the entries up to `purged`, which the snapshot must cover.
    pub(crate) fn purge(&mut self, purged: LogId) -> Result<()> {
        if !self.has(purged)? || purged.index > self.snapshot_index()? {
            return Err("cannot purge: that entry is not in the log, or not in the snapshot".into());
        }
        let tx = self.begin()?;
        tx.open_table(ENTRIES)?.retain_in(..=purged.index, |_, _| false)?;
        self.commit(tx, LogState { purged, ..self.state.clone() })
    }

    /// Saves the state after the entry `at`. A leader's snapshot of an entry that this log lacks replaces the log.
    pub(crate) fn save_snapshot(&mut self, at: LogId, contents: &[u8]) -> Result<()> {
        if at.index <= self.state.committed.index && at != self.state.committed {
            return Err("the stored snapshot is newer, or contradicts this one".into());
        }
        let mut writer = self.keyspace.streams().create(SNAPSHOT, Cursor::new(Vec::new()))?;
        writer.write_all(contents)?;
        let (stream, sealed) = writer.finish(at, &[])?;
        let stored = self.store_snapshot(sealed.id(), stream.get_ref(), Some(at));
        if stored.is_ok() {
            sealed.durable()
        } else {
            sealed.abandon()
        }
        stored
    }

    /// `new` is the last entry of a snapshot that is more than a re-sealed copy.
    fn store_snapshot(&mut self, id: StreamId, stream: &[u8], new: Option<LogId>) -> Result<()> {
        let (tx, mut state) =
            (self.begin()?, LogState { snapshot: Some(id), ..self.state.clone() });
        if let Some(at) = new {
            state.committed = at;
            if !self.has(at)? {
                tx.open_table(ENTRIES)?.retain(|_, _| false)?;
                (state.purged, state.last) = (at, at);
            }
        }
        tx.open_table(NAMED)?.insert(SNAPSHOT, stream)?;
        self.commit(tx, state)
    }

    pub(crate) fn entry(&self, index: u64) -> Result<(LogId, SecretBytes)> {
        let row = self.db.begin_read()?.open_table(ENTRIES)?.get(index)?.ok_or("no such entry")?;
        let (term, prev, record) = row.value();
        let id = LogId::new(index, Era::term(term));
        Ok((id, self.open_record(id, prev, record)?))
    }

    /// Returns the last entry that the snapshot covers, and its contents.
    pub(crate) fn snapshot(&self) -> Result<Option<(LogId, SecretBytes)>> {
        let Some(mut reader) = self.open_snapshot()? else { return Ok(None) };
        let mut contents = SecretBytes::from(vec![0; reader.info().len.try_into()?]);
        reader.read_exact(contents.expose_mut())?;
        Ok(Some((reader.info().at, contents)))
    }

    fn open_record(&self, id: LogId, prev: u64, record: &[u8]) -> Result<SecretBytes> {
        Ok(self.keyspace.log().open(id, Era::term(prev), record)?)
    }

    fn open_snapshot(&self) -> Result<Option<StreamReader<Cursor<Vec<u8>>>>> {
        let Some(id) = self.state.snapshot else { return Ok(None) };
        let reader = self.keyspace.streams().open(SNAPSHOT, Cursor::new(self.named(SNAPSHOT)?))?;
        // An older snapshot would open too.
        if reader.info().id != id {
            return Err("the snapshot is not the one that the state cell names".into());
        }
        Ok(Some(reader))
    }

    fn snapshot_index(&self) -> Result<u64> {
        Ok(self.open_snapshot()?.map_or(0, |reader| reader.info().at.index))
    }

    /// Returns `true` if `id` is in the log, or is the last entry that was purged.
    fn has(&self, id: LogId) -> Result<bool> {
        let row = self.db.begin_read()?.open_table(ENTRIES)?.get(id.index)?;
        Ok(id == self.state.purged || row.is_some_and(|row| row.value().0 == id.era.get()))
    }

    fn named(&self, name: &str) -> Result<Vec<u8>> {
        let row = self.db.begin_read()?.open_table(NAMED)?.get(name)?;
        Ok(row.ok_or_else(|| format!("the {name} is missing"))?.value().into())
    }

    fn begin(&self) -> Result<WriteTransaction> {
        if self.is_poisoned { Err(Error::Poisoned.into()) } else { Ok(self.db.begin_write()?) }
    }

    /// Commits a change together with the state that it leads to.
    fn commit(&mut self, tx: WriteTransaction, mut state: LogState) -> Result<()> {
        state.sequence += 1;
        let cell = self.keyspace.cells().seal_state(&state)?;
        let stored = self.store_state(tx, cell.bytes());
        // After a failed commit, nothing is swept until the log is opened again.
        if stored.is_ok() {
            cell.durable()
        } else {
            cell.abandon()
        }
        stored.map(|()| self.state = state)
    }

    fn store_state(&mut self, tx: WriteTransaction, cell: &[u8]) -> Result<()> {
        tx.open_table(NAMED)?.insert(STATE, cell)?;
        Ok(tx.commit().inspect_err(|_| self.is_poisoned = true)?)
    }
}
