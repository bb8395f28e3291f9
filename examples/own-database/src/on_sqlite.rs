//! SQLite, where `BEGIN IMMEDIATE` admits one writer at a time.

use std::future::ready;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nodeseal::data_keys::{Database, DatabaseResult, GuardedWrite, KEYS, RECORDS, Transaction};
use rusqlite::{Connection, OptionalExtension, TransactionBehavior};

use crate::{Embedded, LABELS, PAGE};

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS keys (id INTEGER PRIMARY KEY, stored BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS records (id TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS secrets (id TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS tenants (id TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;";

/// A connection to an SQLite file, which other processes may share.
#[derive(Debug, Clone)]
pub struct Sqlite(Arc<Mutex<Connection>>);

/// Returns the table, the column and the id of a row.
fn place<'a>(label: &'a str, id: &'a [u8]) -> DatabaseResult<(&'a str, &'a str, &'a str)> {
    match label {
        KEYS => Ok(("keys", "stored", "1")),
        RECORDS => Ok(("records", "value", str::from_utf8(id)?)),
        _ if LABELS.contains(&label) => Ok((label, "value", str::from_utf8(id)?)),
        _ => Err("there is no such table".into()),
    }
}

fn get(db: &Connection, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
    let (table, column, id) = place(label, id)?;
    let mut query = db.prepare_cached(&format!("SELECT {column} FROM {table} WHERE id = ?1"))?;
    Ok(query.query_row([id], |row| row.get(0)).optional()?)
}

fn set(db: &Connection, label: &str, id: &[u8], value: Option<&[u8]>) -> DatabaseResult<()> {
    let (table, column, id) = place(label, id)?;
    let upsert =
        format!("INSERT INTO {table} VALUES (?1, ?2) ON CONFLICT DO UPDATE SET {column} = ?2");
    match value {
        Some(value) => db.prepare_cached(&upsert)?.execute((id, value))?,
        None => db.execute(&format!("DELETE FROM {table} WHERE id = ?1"), [id])?,
    };
    Ok(())
}

impl Sqlite {
    fn connection(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Database for Sqlite {
    fn labels(&self) -> Vec<String> {
        LABELS.map(String::from).into()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        get(&self.connection(), label, id)
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let (db, (table, _, id)) = (self.connection(), place(label, after.unwrap_or_default())?);
        let follows = if after.is_some() { ">" } else { ">=" };
        let sql =
            format!("SELECT id, value FROM {table} WHERE id {follows} ?1 ORDER BY id LIMIT {PAGE}");
        let mut query = db.prepare_cached(&sql)?;
        let rows =
            query.query_map([id], |row| Ok((String::into_bytes(row.get(0)?), row.get(1)?)))?;
        Ok(rows.collect::<Result<_, _>>()?)
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.transaction(|tx| {
            write.apply(
                tx,
                |tx, label, id| get(tx, label, id),
                |tx, label, id, value| set(tx, label, id, value),
            )
        })
    }
}

impl Transaction<Sqlite> for rusqlite::Transaction<'_> {
    /// The transaction is not `Send`, so the read is done before the future is made.
    fn guard(
        &mut self,
        _: &Sqlite,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> impl Future<Output = DatabaseResult<Option<Vec<u8>>>> + Send {
        ready(get(self, label, id))
    }
}

impl Embedded for Sqlite {
    type Transaction<'a> = rusqlite::Transaction<'a>;

    fn open(path: &Path) -> DatabaseResult<Self> {
        let db = Connection::open(path)?;
        db.busy_timeout(Duration::from_secs(60))?;
        db.execute_batch(SCHEMA)?;
        Ok(Self(Arc::new(Mutex::new(db))))
    }

    fn transaction<T>(
        &self,
        body: impl FnOnce(&mut Self::Transaction<'_>) -> DatabaseResult<T>,
    ) -> DatabaseResult<T> {
        let mut db = self.connection();
        let mut tx = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let result = body(&mut tx)?;
        tx.commit()?;
        Ok(result)
    }

    fn put(tx: &Self::Transaction<'_>, rows: &[(impl AsRef<[u8]>, &[u8])]) -> DatabaseResult<()> {
        rows.iter().try_for_each(|(id, value)| set(tx, "secrets", id.as_ref(), Some(value)))
    }

    fn compact(&self) -> DatabaseResult<()> {
        let db = self.connection();
        db.execute_batch("VACUUM")?;
        let is_busy = db.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))?;
        if is_busy { Err("the WAL is still in use: compact again".into()) } else { Ok(()) }
    }
}
