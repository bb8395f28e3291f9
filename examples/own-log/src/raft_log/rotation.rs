//! Re-sealing the log under the active DEK, and dropping the other DEKs.

use std::io::Cursor;

use nodeseal::seal::{Era, InFlight, LogId};
use nodeseal::{Error, Misuse};
use redb::{ReadableDatabase, ReadableTable};

use super::{ENTRIES, KEYSPACE, NAMED, RaftLog, Result, SNAPSHOT};

/// The number of entries that one transaction re-seals.
const STEP: usize = 1000;

impl RaftLog {
    /// Ends every rotation that is running or queued. Call it after each key change, and at each start.
    pub(crate) fn finish_rotations(&mut self) -> Result<()> {
        // A sweep that drops a DEK begins the next rotation, if one is queued.
        while self.keyring.status().deks.len() > 1 {
            for from in (self.state.purged.index + 1..=self.state.last.index).step_by(STEP) {
                let mut guards = Vec::new();
                let stored = self.reseal_entries(from, &mut guards);
                let end = if stored.is_ok() { InFlight::durable } else { InFlight::abandon };
                guards.into_iter().for_each(end);
                stored?;
            }
            self.reseal_snapshot()?;
            self.commit(self.begin()?, self.state.clone())?; // for the state cell
            self.sweep()?;
        }
        Ok(())
    }

    fn reseal_entries(&mut self, from: u64, guards: &mut Vec<InFlight>) -> Result<()> {
        let (log, tx) = (self.keyspace.log(), self.begin()?);
        for row in self.db.begin_read()?.open_table(ENTRIES)?.range(from..)?.take(STEP) {
            let (index, row) = row?;
            let (term, prev, record) = row.value();
            let (id, mut record) = (LogId::new(index.value(), Era::term(term)), record.to_vec());
            if let Some(guard) = log.reseal(id, Era::term(prev), &mut record)? {
                guards.push(guard);
                tx.open_table(ENTRIES)?.insert(id.index, (term, prev, &record[..]))?;
            }
        }
        self.commit(tx, self.state.clone())
    }

    fn reseal_snapshot(&mut self) -> Result<()> {
        let Some(reader) = self.open_snapshot()? else { return Ok(()) };
        let (streams, id) = (self.keyspace.streams(), reader.info().id);
        let mut stream = reader.into_inner().into_inner();
        let header = stream.first_chunk_mut().ok_or("the snapshot is truncated")?;
        match streams.reseal_header(SNAPSHOT, header) {
            Ok(None) => Ok(()),
            Ok(Some(guard)) => {
                let stored = self.store_snapshot(id, &stream, None);
                if stored.is_ok() {
                    guard.durable()
                } else {
                    guard.abandon()
                }
                stored
            }
            // The key in the header has leaked too. A copy has another, and so another id.
            Err(Error::Misuse(Misuse::ExposedStream)) => {
                let (copy, sealed) =
                    streams.rewrite(SNAPSHOT, Cursor::new(stream), Cursor::new(Vec::new()))?;
                let stored = self.store_snapshot(sealed.id(), copy.get_ref(), None);
                if stored.is_ok() {
                    sealed.durable()
                } else {
                    sealed.abandon()
                }
                stored
            }
            Err(error) => Err(error.into()),
        }
    }

    fn sweep(&self) -> Result<()> {
        let mut sweep = self.keyring.sweep()?; // before the read transaction
        let tx = self.db.begin_read()?;
        for row in tx.open_table(ENTRIES)?.iter()? {
            sweep.see(row?.1.value().2)?;
        }
        for row in tx.open_table(NAMED)?.iter()? {
            sweep.see(row?.1.value())?;
        }
        sweep.shown(KEYSPACE);
        // Every commit here is durable, so there is nothing to sync.
        let left = sweep.finish_after(|| Ok(()))?;
        if left.is_empty() {
            Ok(())
        } else {
            Err("rows are still under an old DEK: try again".into())
        }
    }
}
