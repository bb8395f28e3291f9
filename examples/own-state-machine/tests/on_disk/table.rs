//! The state machine with its rows in redb, under the node's row keys.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;

use nodeseal::Error;
use nodeseal::keyring::RowKeys;
use nodeseal_openraft10::{Application, ClusterCommand};
use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition};
use serde_json::Value;

use crate::rows::{Command, Put};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ROWS: TableDefinition<&str, &[u8]> = TableDefinition::new("rows");
const LAST: TableDefinition<(), u64> = TableDefinition::new("last");

/// Clones share the database, so the server can read it.
#[derive(Clone)]
pub struct Table {
    db: Arc<Database>,
    keys: RowKeys,
}

impl Table {
    pub fn open(path: &std::path::Path, keys: RowKeys) -> Result<Self> {
        let db = Database::create(path)?;
        let change = db.begin_write()?;
        drop((change.open_table(ROWS)?, change.open_table(LAST)?));
        change.commit()?;
        // Another node's database would pass the start, and fail every read.
        if let Some((key, sealed)) = db.begin_read()?.open_table(ROWS)?.first()?
            && let Err(Error::UnknownDek { .. }) = keys.open("rows", key.value(), sealed.value())
        {
            return Err("the database is another node's: check its path, or move it aside".into());
        }
        Ok(Self { db: Arc::new(db), keys })
    }

    pub fn get(&self, key: &str) -> Result<Option<Value>> {
        let Some(sealed) = self.db.begin_read()?.open_table(ROWS)?.get(key)? else {
            return Ok(None);
        };
        let value = self.keys.open("rows", key, sealed.value())?;
        Ok(Some(serde_json::from_slice(value.expose())?))
    }

    /// Writes the rows and `last` in one transaction, so that neither a crash nor a reader finds them half written.
    fn write(
        &self,
        replaces: bool,
        last: u64,
        fill: impl FnOnce(&mut redb::Table<&str, &[u8]>) -> Result<()>,
    ) -> Result<()> {
        let change = self.db.begin_write()?;
        if replaces {
            change.delete_table(ROWS)?;
        }
        fill(&mut change.open_table(ROWS)?)?;
        change.open_table(LAST)?.insert((), last)?;
        Ok(change.commit()?)
    }

    /// Loads a snapshot of this program on nodeseal 0.2, which has a line of JSON for each row. Backups may hold one.
    fn load_lines(&self, from: &mut dyn Read, last: u64) -> Result<()> {
        self.write(true, last, |rows| {
            for line in BufReader::new(from).lines() {
                let Put { key, value } = serde_json::from_str(&line?)?;
                let sealed = self.keys.seal("rows", &key, &serde_json::to_vec(&value)?)?;
                rows.insert(&*key, &*sealed)?;
            }
            Ok(())
        })
    }
}

impl Application for Table {
    type Command = Command;
    type Reply = Option<Value>;
    type Snapshot = (ReadTransaction, RowKeys);

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        command.keys()
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        in_io(|| Ok(self.db.begin_read()?.open_table(LAST)?.get(())?.map(|last| last.value())))
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, last: u64) -> io::Result<Vec<Self::Reply>> {
        let replies = vec![None; commands.len()];
        let written = self.write(false, last, |rows| {
            for (_index, command) in commands {
                let Command::Own(put) = command else { continue };
                let sealed = self.keys.seal("rows", &put.key, &serde_json::to_vec(&put.value)?)?;
                rows.insert(&*put.key, &*sealed)?;
            }
            Ok(())
        });
        written.map(|()| replies).map_err(io::Error::other)
    }

    fn snapshot(&mut self) -> io::Result<Self::Snapshot> {
        in_io(|| Ok((self.db.begin_read()?, self.keys.clone())))
    }

    fn save((read, keys): Self::Snapshot, to: &mut dyn Write) -> io::Result<()> {
        let saved: Result<()> = keys.save_rows(to, |put| {
            for row in read.open_table(ROWS)?.iter()? {
                let (key, sealed) = row?;
                put("rows", key.value().as_bytes(), sealed.value())?;
            }
            Ok(())
        });
        saved.map_err(io::Error::other)
    }

    fn load(&mut self, from: &mut dyn Read, last: u64) -> io::Result<()> {
        let mut first = Vec::new();
        from.take(1).read_to_end(&mut first)?;
        let from = &mut first.chain(from);
        // `save_rows` begins with this byte, and no text does.
        if first != [0xff] {
            return self.load_lines(from, last).map_err(io::Error::other);
        }
        let loaded = self.write(true, last, |rows| {
            self.keys.load_rows(from, |_table, key, sealed| {
                rows.insert(str::from_utf8(key)?, sealed)?;
                Ok(())
            })
        });
        loaded.map_err(io::Error::other)
    }
}

fn in_io<T>(call: impl FnOnce() -> Result<T>) -> io::Result<T> {
    call().map_err(io::Error::other)
}
