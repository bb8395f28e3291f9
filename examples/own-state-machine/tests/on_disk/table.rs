//! The state machine with its rows in redb, under the node's row keys.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;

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
        puts: impl Iterator<Item = Result<Put>>,
        last: u64,
    ) -> Result<()> {
        let change = self.db.begin_write()?;
        if replaces {
            change.delete_table(ROWS)?;
        }
        let mut rows = change.open_table(ROWS)?;
        for put in puts {
            let Put { key, value } = put?;
            let sealed = self.keys.seal("rows", &key, &serde_json::to_vec(&value)?)?;
            rows.insert(&*key, &*sealed)?;
        }
        drop(rows);
        change.open_table(LAST)?.insert((), last)?;
        Ok(change.commit()?)
    }
}

impl Application for Table {
    type Command = Command;
    type Reply = Option<Value>;
    type Snapshot = (ReadTransaction, RowKeys);

    fn cluster_command(command: &Command) -> Option<&ClusterCommand> {
        if let Command::Keys(command) = command { Some(command) } else { None }
    }

    fn applied(&mut self) -> io::Result<Option<u64>> {
        in_io(|| Ok(self.db.begin_read()?.open_table(LAST)?.get(())?.map(|last| last.value())))
    }

    fn apply(&mut self, commands: Vec<(u64, Command)>, last: u64) -> io::Result<Vec<Self::Reply>> {
        let replies = vec![None; commands.len()];
        let puts = commands.into_iter().filter_map(|(_index, command)| match command {
            Command::Put(put) => Some(Ok(put.into_inner())),
            Command::Keys(_) => None,
        });
        in_io(|| self.write(false, puts, last).map(|()| replies))
    }

    fn snapshot(&mut self) -> io::Result<Self::Snapshot> {
        in_io(|| Ok((self.db.begin_read()?, self.keys.clone())))
    }

    /// Writes the opened rows, because other nodes do not have these keys.
    fn save((read, keys): Self::Snapshot, to: &mut dyn Write) -> io::Result<()> {
        in_io(|| {
            for row in read.open_table(ROWS)?.iter()? {
                let (key, sealed) = row?;
                let value = keys.open("rows", key.value(), sealed.value())?;
                let put =
                    Put { key: key.value().into(), value: serde_json::from_slice(value.expose())? };
                writeln!(to, "{}", serde_json::to_string(&put)?)?;
            }
            Ok(())
        })
    }

    fn load(&mut self, from: &mut dyn Read, last: u64) -> io::Result<()> {
        let puts = BufReader::new(from).lines().map(|line| Ok(serde_json::from_str(&line?)?));
        in_io(|| self.write(true, puts, last))
    }
}

fn in_io<T>(call: impl FnOnce() -> Result<T>) -> io::Result<T> {
    call().map_err(io::Error::other)
}
