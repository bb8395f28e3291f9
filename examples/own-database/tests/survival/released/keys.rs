//! All of the key handling. It is the same for every database.

use nodeseal::data_keys::{DekState, KeyChange, Resealer};
use nodeseal::secret::SecretBytes;
use nodeseal::{DataKeys, DekId, UnlockKey};

use super::{Database, Result, Snapshot, Transaction};

/// The name of the cluster, to which the stored keys are bound.
pub const CLUSTER: &str = "prod";
/// The permanent label of the table, to which its values are bound.
pub const TABLE: &str = "secrets";

/// The keys of one node.
#[derive(Debug)]
pub struct Keys {
    handle: DataKeys,
    unlock_key: UnlockKey,
    /// Accepts plaintext rows. While it is set, anyone who can write a row can plant a value.
    pub migrating: bool,
}

impl Keys {
    /// Unlocks the stored keys. Of racing first starts, one insert wins, and all unlock the winner's bytes.
    pub fn start(db: &impl Database, unlock_key: UnlockKey) -> Result<Self> {
        let new = DataKeys::create(CLUSTER, &[TABLE], &unlock_key)?;
        let stored = db.write(|tx| tx.insert_keys_if_absent(&new).and_then(|()| tx.keys()))?;
        let handle = DataKeys::unlock(&stored, CLUSTER, &unlock_key)?;
        Ok(Self { handle, unlock_key, migrating: false })
    }

    /// Seals and stores a value. `follow` checks the stamp of this transaction's keys, and loads them if it differs.
    pub fn put(&mut self, tx: &mut dyn Transaction, id: &str, value: &[u8]) -> Result<()> {
        tx.put(id, &self.handle.follow(&tx.keys()?, &self.unlock_key)?.seal(TABLE, id, value)?)
    }

    /// Returns the handle for a read. A snapshot may lag, so older keys are refused here, where a write follows them.
    pub fn reload(&mut self, stored: &[u8]) -> Result<&DataKeys> {
        self.handle.reload(stored, &self.unlock_key)?;
        Ok(&self.handle)
    }

    /// Reads and opens a value.
    pub fn get(&mut self, tx: &dyn Snapshot, id: &str) -> Result<Option<SecretBytes>> {
        let Some(row) = tx.get(id)? else { return Ok(None) };
        Ok(Some(if self.migrating {
            self.reload(&tx.keys()?)?.open_or(TABLE, id, &row, |plain| Result::Ok(plain.into()))?
        } else {
            self.reload(&tx.keys()?)?.open(TABLE, id, &row)?
        }))
    }

    /// Changes the stored keys. Every node, this one included, loads them in its next transaction.
    pub fn change(&mut self, tx: &mut dyn Transaction, change: KeyChange<'_>) -> Result<()> {
        let stored = tx.keys()?;
        tx.set_keys(&self.handle.follow(&stored, &self.unlock_key)?.change(&stored, change)?)
    }

    /// Brings every row under the active DEK, a page at a time, and returns the counts and the rows that it left.
    pub fn reseal(&mut self, db: &impl Database) -> Result<Resealer<'static>> {
        // A crash during `destroy` leaves DEKs disabled.
        let disabled = db.read(|tx| Ok(self.reload(&tx.keys()?)?.deks(DekState::Disabled)))?;
        if !disabled.is_empty() {
            db.write(|tx| self.change(tx, KeyChange::Enable(&disabled)))?;
        }
        let mut resealer = Resealer::new(TABLE);
        if self.migrating {
            resealer = resealer.migrate(|_, plain| Some(plain.into()));
        }
        let mut page = db.read(|tx| tx.page(None))?;
        while let Some((last, _)) = page.last() {
            db.write(|tx| {
                let keys = self.handle.follow(&tx.keys()?, &self.unlock_key)?;
                resealer.values(keys, &page, |id, old, new| tx.swap(id, old, new))
            })?;
            page = db.read(|tx| tx.page(Some(last)))?;
        }
        Ok(resealer)
    }

    /// Destroys DEKs that were retired before the last [`reseal`](Self::reseal), unless a row still needs one.
    pub fn destroy(&mut self, db: &impl Database, old: &[DekId]) -> Result<()> {
        db.write(|tx| self.change(tx, KeyChange::Disable(old)))?;
        db.read(|tx| {
            let stored = tx.keys()?;
            let mut census = self.reload(&stored)?.census(&stored)?;
            census.scan(TABLE, |tally| tx.for_each(&mut |row| tally.see(row))).map(|()| census)
        })
        .and_then(|census| db.write(|tx| self.change(tx, KeyChange::Destroy(old, &census))))
        // The rows that stood in the way must open again.
        .or_else(|refusal| db.write(|tx| self.change(tx, KeyChange::Enable(old))).and(Err(refusal)))
    }
}
