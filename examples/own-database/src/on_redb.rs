//! redb, which admits one writer at a time.

use std::ops::Bound::{Excluded, Unbounded};
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use nodeseal::data_keys::{Database, DatabaseResult, GuardedWrite, KEYS, RECORDS, Transaction};
use redb::{ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use crate::{Embedded, LABELS, PAGE};

const STORED_KEYS: TableDefinition<'_, (), &[u8]> = TableDefinition::new("keys");

/// A redb file, with a cache of 16 MiB. Only compaction needs the lock.
#[derive(Debug, Clone)]
pub struct Redb(Arc<RwLock<redb::Database>>);

const fn table(label: &str) -> TableDefinition<'_, &'static str, &'static [u8]> {
    TableDefinition::new(label)
}

fn get(tx: &WriteTransaction, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
    Ok(match label {
        KEYS => tx.open_table(STORED_KEYS)?.get(())?.map(|row| row.value().into()),
        _ => tx.open_table(table(label))?.get(str::from_utf8(id)?)?.map(|row| row.value().into()),
    })
}

impl Redb {
    fn db(&self) -> RwLockReadGuard<'_, redb::Database> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Database for Redb {
    fn labels(&self) -> Vec<String> {
        LABELS.map(String::from).into()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        let db = self.db();
        let tx = db.begin_read()?;
        Ok(match label {
            KEYS => tx.open_table(STORED_KEYS)?.get(())?.map(|row| row.value().into()),
            _ => {
                tx.open_table(table(label))?.get(str::from_utf8(id)?)?.map(|row| row.value().into())
            }
        })
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let (db, from) =
            (self.db(), after.map(str::from_utf8).transpose()?.map_or(Unbounded, Excluded));
        let table = db.begin_read()?.open_table(table(label))?;
        let rows = table.range::<&str>((from, Unbounded))?.take(PAGE);
        rows.map(|row| Ok(row.map(|(id, value)| (id.value().into(), value.value().into()))?))
            .collect()
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.transaction(|tx| {
            // Opening a table is slow, so that of the rows stays open.
            let open = if write.label == KEYS { RECORDS } else { &write.label };
            write.apply(
                &mut tx.open_table(table(open))?,
                |rows, label, id| match label == open {
                    true => Ok(rows.get(str::from_utf8(id)?)?.map(|row| row.value().into())),
                    false => get(tx, label, id),
                },
                |rows, label, id, value| {
                    match (label, value) {
                        (KEYS, Some(value)) => drop(tx.open_table(STORED_KEYS)?.insert((), value)?),
                        (KEYS, None) => drop(tx.open_table(STORED_KEYS)?.remove(())?),
                        (_, Some(value)) => drop(rows.insert(str::from_utf8(id)?, value)?),
                        (_, None) => drop(rows.remove(str::from_utf8(id)?)?),
                    }
                    Ok(())
                },
            )
        })
    }
}

impl Transaction<Redb> for WriteTransaction {
    async fn guard(
        &mut self,
        _: &Redb,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        get(self, label, id)
    }
}

impl Embedded for Redb {
    type Transaction<'a> = WriteTransaction;

    fn open(path: &Path) -> DatabaseResult<Self> {
        let db = Self(Arc::new(redb::Builder::new().set_cache_size(16 << 20).create(path)?.into()));
        // A write transaction creates the tables that it reads.
        let mut labels = [KEYS, RECORDS].into_iter().chain(LABELS);
        db.transaction(|tx| labels.try_for_each(|label| get(tx, label, b"").map(drop)))?;
        Ok(db)
    }

    fn transaction<T>(
        &self,
        body: impl FnOnce(&mut WriteTransaction) -> DatabaseResult<T>,
    ) -> DatabaseResult<T> {
        let db = self.db();
        let mut tx = db.begin_write()?;
        let result = body(&mut tx)?;
        tx.commit()?;
        Ok(result)
    }

    fn put(tx: &WriteTransaction, rows: &[(impl AsRef<[u8]>, &[u8])]) -> DatabaseResult<()> {
        let mut table = tx.open_table(table("secrets"))?;
        for (id, value) in rows {
            table.insert(str::from_utf8(id.as_ref())?, value)?;
        }
        Ok(())
    }

    fn compact(&self) -> DatabaseResult<()> {
        self.0.write().unwrap_or_else(PoisonError::into_inner).compact()?;
        Ok(())
    }
}
