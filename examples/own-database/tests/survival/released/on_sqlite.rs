//! The database traits for SQLite, where `BEGIN IMMEDIATE` admits one writer at a time.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rusqlite::TransactionBehavior::{Deferred, Immediate};
use rusqlite::{Connection, ErrorCode, OptionalExtension};

use super::{Database, Result, Snapshot, Transaction};

const PATIENCE: Duration = Duration::from_secs(60);
const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS keys (id INTEGER PRIMARY KEY, stored BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS secrets (id TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;";

/// A connection to an SQLite file, which other processes may share.
#[derive(Debug)]
pub struct Sqlite(Connection);

impl Sqlite {
    /// Opens or creates the file.
    pub fn open(path: &Path) -> Result<Self> {
        let (db, start) = (Connection::open(path)?, Instant::now());
        db.busy_timeout(PATIENCE)?;
        // Of processes that switch to the WAL at once, SQLite refuses some without waiting.
        while let Err(error) = db.execute_batch(SCHEMA) {
            if error.sqlite_error_code() != Some(ErrorCode::DatabaseBusy)
                || start.elapsed() > PATIENCE
            {
                return Err(error.into());
            }
            thread::sleep(Duration::from_millis(10));
        }
        Ok(Self(db))
    }

    /// Removes the free pages and empties the WAL. Both hold replaced rows.
    pub fn compact(&self) -> Result<()> {
        self.0.execute_batch("VACUUM")?;
        let start = Instant::now();
        // The first column is true if another process's checkpoint was in the way.
        while self.0.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))? {
            if start.elapsed() > PATIENCE {
                return Err("the WAL is still in use: compact again".into());
            }
            thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

impl Database for Sqlite {
    fn read<T>(&self, body: impl FnOnce(&dyn Snapshot) -> Result<T>) -> Result<T> {
        body(&rusqlite::Transaction::new_unchecked(&self.0, Deferred)?)
    }

    fn write<T>(&self, body: impl FnOnce(&mut dyn Transaction) -> Result<T>) -> Result<T> {
        let mut tx = rusqlite::Transaction::new_unchecked(&self.0, Immediate)?;
        let result = body(&mut tx)?;
        tx.commit()?;
        Ok(result)
    }
}

impl Snapshot for rusqlite::Transaction<'_> {
    fn keys(&self) -> Result<Vec<u8>> {
        Ok(self.prepare_cached("SELECT stored FROM keys")?.query_row([], |row| row.get(0))?)
    }

    fn get(&self, id: &str) -> Result<Option<Vec<u8>>> {
        let sql = "SELECT value FROM secrets WHERE id = ?1";
        Ok(self.prepare_cached(sql)?.query_row([id], |row| row.get(0)).optional()?)
    }

    fn scan(&self, from: &str, visit: &mut dyn FnMut(&str, &[u8]) -> bool) -> Result<()> {
        let sql = "SELECT id, value FROM secrets WHERE id >= ?1 ORDER BY id";
        let mut query = self.prepare_cached(sql)?;
        let mut rows = query.query([from])?;
        while let Some(row) = rows.next()? {
            if !visit(row.get_ref(0)?.as_str()?, row.get_ref(1)?.as_blob()?) {
                break;
            }
        }
        Ok(())
    }
}

impl Transaction for rusqlite::Transaction<'_> {
    fn insert_keys_if_absent(&mut self, stored: &[u8]) -> Result<()> {
        self.execute("INSERT INTO keys VALUES (1, ?1) ON CONFLICT DO NOTHING", [stored])?;
        Ok(())
    }

    fn set_keys(&mut self, stored: &[u8]) -> Result<()> {
        self.execute("INSERT OR REPLACE INTO keys VALUES (1, ?1)", [stored])?;
        Ok(())
    }

    fn put(&mut self, id: &str, row: &[u8]) -> Result<()> {
        let sql = "INSERT INTO secrets VALUES (?1, ?2) ON CONFLICT DO UPDATE SET value = ?2";
        self.prepare_cached(sql)?.execute((id, row))?;
        Ok(())
    }

    fn swap(&mut self, id: &str, old: &[u8], new: &[u8]) -> Result<bool> {
        let sql = "UPDATE secrets SET value = ?3 WHERE id = ?1 AND value = ?2";
        Ok(self.prepare_cached(sql)?.execute((id, old, new))? == 1)
    }

    fn delete(&mut self, id: &str) -> Result<()> {
        self.prepare_cached("DELETE FROM secrets WHERE id = ?1")?.execute([id])?;
        Ok(())
    }
}
