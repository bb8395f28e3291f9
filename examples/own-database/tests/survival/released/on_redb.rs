//! The database traits for redb, which admits one writer at a time.

use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use redb::{Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};

use super::{Database, Result, Snapshot, Transaction};

type Id = &'static str;
type Bytes = &'static [u8];

const KEYS: TableDefinition<'_, (), Bytes> = TableDefinition::new("keys");
const ROWS: TableDefinition<'_, Id, Bytes> = TableDefinition::new("secrets");

/// A redb file. Its clones serve the threads of one process.
#[derive(Debug, Clone)]
pub struct Redb {
    /// Only compaction needs the lock.
    db: Arc<RwLock<redb::Database>>,
    durability: Durability,
}

impl Redb {
    /// Opens or creates the file, with a cache of 16 MiB.
    pub fn open(path: &Path) -> Result<Self> {
        let db = redb::Builder::new().set_cache_size(16 << 20).create(path)?;
        let db = Self { db: Arc::new(RwLock::new(db)), durability: Durability::Immediate };
        db.write(|_| Ok(()))?; // creates the tables
        Ok(db)
    }

    /// Returns a clone whose commits last only once a durable one follows. The keys need no more care than the rows:
    /// a crash takes both back to the same commit.
    #[must_use]
    pub fn deferred(&self) -> Self {
        Self { durability: Durability::None, ..self.clone() }
    }

    /// Removes the free pages, which hold replaced rows.
    pub fn compact(&self) -> Result<()> {
        self.db.write().unwrap_or_else(PoisonError::into_inner).compact()?;
        Ok(())
    }
}

impl Database for Redb {
    fn read<T>(&self, body: impl FnOnce(&dyn Snapshot) -> Result<T>) -> Result<T> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        let tx = db.begin_read()?;
        body(&Tables { keys: tx.open_table(KEYS)?, rows: tx.open_table(ROWS)? })
    }

    fn write<T>(&self, body: impl FnOnce(&mut dyn Transaction) -> Result<T>) -> Result<T> {
        let db = self.db.read().unwrap_or_else(PoisonError::into_inner);
        let mut tx = db.begin_write()?;
        tx.set_durability(self.durability)?;
        let result = body(&mut Tables { keys: tx.open_table(KEYS)?, rows: tx.open_table(ROWS)? })?;
        tx.commit()?;
        Ok(result)
    }
}

struct Tables<K, R> {
    keys: K,
    rows: R,
}

impl<K: ReadableTable<(), Bytes>, R: ReadableTable<Id, Bytes>> Snapshot for Tables<K, R> {
    fn keys(&self) -> Result<Vec<u8>> {
        Ok(self.keys.get(())?.ok_or("the database has no keys")?.value().to_vec())
    }

    fn get(&self, id: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.rows.get(id)?.map(|row| row.value().to_vec()))
    }

    fn scan(&self, from: &str, visit: &mut dyn FnMut(&str, &[u8]) -> bool) -> Result<()> {
        for entry in self.rows.range(from..)? {
            let (id, row) = entry?;
            if !visit(id.value(), row.value()) {
                break;
            }
        }
        Ok(())
    }
}

impl Transaction for Tables<Table<'_, (), Bytes>, Table<'_, Id, Bytes>> {
    fn insert_keys_if_absent(&mut self, stored: &[u8]) -> Result<()> {
        if self.keys.get(())?.is_some() { Ok(()) } else { self.set_keys(stored) }
    }

    fn set_keys(&mut self, stored: &[u8]) -> Result<()> {
        self.keys.insert((), stored)?;
        Ok(())
    }

    fn put(&mut self, id: &str, row: &[u8]) -> Result<()> {
        self.rows.insert(id, row)?;
        Ok(())
    }

    fn swap(&mut self, id: &str, old: &[u8], new: &[u8]) -> Result<bool> {
        let Some(mut row) = self.rows.get_mut(id)?.filter(|row| row.value() == old) else {
            return Ok(false);
        };
        row.insert(new)?;
        Ok(true)
    }

    fn delete(&mut self, id: &str) -> Result<()> {
        self.rows.remove(id)?;
        Ok(())
    }
}
