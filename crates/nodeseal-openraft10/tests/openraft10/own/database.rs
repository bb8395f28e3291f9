//! Sealed rows in a real database. Their names are their numbers.

use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use nodeseal::keyring::RowKeys;
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

const TABLE: TableDefinition<u32, &[u8]> = TableDefinition::new("rows");

type Done<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Redb,
    Sqlite,
}

enum Handle {
    Redb(redb::Database),
    Sqlite(rusqlite::Connection),
}

/// Row 0 holds the last index.
pub struct Database {
    handle: Mutex<Option<Handle>>,
    pub keys: RowKeys,
    pub loads: AtomicUsize,
    pub fails_loads: AtomicBool,
    /// No `load` begins while it is set.
    pub holds_loads: AtomicBool,
}

impl Database {
    pub fn open(kind: Kind, path: &Path, keys: RowKeys) -> Self {
        let handle = match kind {
            Kind::Redb => Handle::Redb(redb::Database::create(path).unwrap()),
            Kind::Sqlite => {
                let db = rusqlite::Connection::open(path).unwrap();
                db.execute_batch(
                    "CREATE TABLE IF NOT EXISTS rows (n INTEGER PRIMARY KEY, value BLOB)",
                )
                .unwrap();
                Handle::Sqlite(db)
            }
        };
        let (loads, fails_loads, holds_loads) = Default::default();
        let this = Self { handle: Mutex::new(Some(handle)), keys, loads, fails_loads, holds_loads };
        this.put(false, Vec::new()).unwrap();
        this
    }

    /// Ends its process, so that every later call fails.
    pub fn close(&self) {
        self.handle.lock().unwrap().take();
    }

    fn with<T>(&self, call: impl FnOnce(&mut Handle) -> Done<T>) -> io::Result<T> {
        call(self.handle.lock().unwrap().as_mut().ok_or(io::ErrorKind::BrokenPipe)?)
            .map_err(io::Error::other)
    }

    fn stored(&self) -> io::Result<Vec<Vec<u8>>> {
        self.with(|handle| match handle {
            Handle::Redb(db) => {
                let table = db.begin_read()?.open_table(TABLE)?;
                table.iter()?.map(|row| Ok(row?.1.value().to_vec())).collect()
            }
            Handle::Sqlite(db) => {
                let mut all = db.prepare("SELECT value FROM rows ORDER BY n")?;
                all.query_map([], |row| row.get(0))?.map(|row| Ok(row?)).collect()
            }
        })
    }

    /// Writes in one transaction.
    pub fn put(&self, replaces: bool, rows: Vec<(u32, Vec<u8>)>) -> io::Result<()> {
        self.with(|handle| match handle {
            Handle::Redb(db) => {
                let change = db.begin_write()?;
                if replaces {
                    change.delete_table(TABLE)?;
                }
                let mut table = change.open_table(TABLE)?;
                rows.iter().try_for_each(|(n, value)| table.insert(n, &**value).map(drop))?;
                drop(table);
                Ok(change.commit()?)
            }
            Handle::Sqlite(db) => {
                let change = db.transaction()?;
                change.execute("DELETE FROM rows WHERE ?", [replaces])?;
                for (n, value) in rows {
                    change.execute("REPLACE INTO rows VALUES (?, ?)", (n, value))?;
                }
                Ok(change.commit()?)
            }
        })
    }

    pub fn last(&self) -> io::Result<Option<u64>> {
        Ok(self.stored()?.first().map(|last| u64::from_le_bytes(last[..].try_into().unwrap())))
    }

    pub fn sealed(&self) -> io::Result<Vec<Vec<u8>>> {
        Ok(self.stored()?.into_iter().skip(1).collect())
    }

    /// Replaces the rows with ones that are sealed already.
    pub fn copy_in(&self, sealed: Vec<Vec<u8>>, last: u64) -> io::Result<()> {
        self.loads.fetch_add(1, SeqCst);
        self.put(true, (0..).zip([last.to_le_bytes().to_vec()].into_iter().chain(sealed)).collect())
    }

    pub fn write(&self, replaces: bool, rows: &[String], last: u64) -> io::Result<()> {
        self.loads.fetch_add(replaces.into(), SeqCst);
        while replaces && self.holds_loads.load(SeqCst) {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        if replaces && self.fails_loads.load(SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let first = if replaces { 1 } else { u32::try_from(self.sealed()?.len()).unwrap() + 1 };
        let mut all = vec![(0, last.to_le_bytes().to_vec())];
        for (n, row) in (first..).zip(rows) {
            all.push((n, self.keys.seal("rows", n.to_string(), row.as_bytes())?));
        }
        self.put(replaces, all)
    }
}

/// Returns each row, or its error.
pub fn open(keys: &RowKeys, sealed: &[Vec<u8>]) -> Vec<nodeseal::Result<String>> {
    let text = |it: nodeseal::secret::SecretBytes| String::from_utf8(it.expose().to_vec()).unwrap();
    (1_u32..).zip(sealed).map(|(n, row)| keys.open("rows", n.to_string(), row).map(text)).collect()
}
