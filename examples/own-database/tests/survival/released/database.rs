//! The little that [`Keys`](super::Keys) asks of a database: transactions over the stored keys and a table of rows.

use super::Result;

/// The number of rows that re-sealing holds in memory, and replaces in one transaction.
pub const PAGE: usize = 1000;

/// A database with transactions.
pub trait Database {
    /// Runs `body` on one consistent state.
    fn read<T>(&self, body: impl FnOnce(&dyn Snapshot) -> Result<T>) -> Result<T>;

    /// Runs `body`, and commits if it returns `Ok`. No other transaction may change the stored keys between
    /// [`Snapshot::keys`] and the commit: where writers run side by side, read them with `FOR SHARE`.
    fn write<T>(&self, body: impl FnOnce(&mut dyn Transaction) -> Result<T>) -> Result<T>;
}

/// The reads of a transaction.
pub trait Snapshot {
    /// Returns the stored keys, and fails if there are none.
    fn keys(&self) -> Result<Vec<u8>>;

    /// Returns a row as it is stored.
    fn get(&self, id: &str) -> Result<Option<Vec<u8>>>;

    /// Visits the rows in order, beginning at `from`, for as long as `visit` returns true.
    fn scan(&self, from: &str, visit: &mut dyn FnMut(&str, &[u8]) -> bool) -> Result<()>;

    /// Visits every row.
    fn for_each(&self, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        self.scan("", &mut |_, row| {
            visit(row);
            true
        })
    }

    /// Returns the first [`PAGE`] rows, or those that follow `after`.
    fn page(&self, after: Option<&str>) -> Result<Vec<(String, Vec<u8>)>> {
        let mut page = Vec::new();
        self.scan(after.unwrap_or(""), &mut |id, row| {
            if Some(id) != after {
                page.push((id.to_owned(), row.to_vec()));
            }
            page.len() < PAGE
        })?;
        Ok(page)
    }
}

/// The writes of a transaction.
pub trait Transaction: Snapshot {
    /// Stores the keys unless there are some.
    fn insert_keys_if_absent(&mut self, stored: &[u8]) -> Result<()>;

    /// Replaces the stored keys.
    fn set_keys(&mut self, stored: &[u8]) -> Result<()>;

    /// Inserts or replaces a row.
    fn put(&mut self, id: &str, row: &[u8]) -> Result<()>;

    /// Replaces a row only if it still holds `old`, and returns whether it did.
    fn swap(&mut self, id: &str, old: &[u8], new: &[u8]) -> Result<bool>;

    /// Deletes a row.
    fn delete(&mut self, id: &str) -> Result<()>;
}
