//! redb and SQLite as the database of `SharedKeys`. Both admit one writer at a time, and need no runtime.

#![expect(clippy::missing_errors_doc, reason = "each call passes on the errors of the database")]

use std::path::Path;

use nodeseal::data_keys::{Database, DatabaseResult, Transaction};

mod on_redb;
mod on_sqlite;

pub use on_redb::Redb;
pub use on_sqlite::Sqlite;

/// The labels, which are also the names of their tables.
const LABELS: [&str; 2] = ["secrets", "tenants"];
/// The number of rows in a page.
const PAGE: usize = 1000;

/// The program's use of its database, besides encryption.
pub trait Embedded: Database + Clone {
    /// A write transaction.
    type Transaction<'a>: Transaction<Self>;

    /// Opens or creates the file.
    fn open(path: &Path) -> DatabaseResult<Self>;

    /// Runs `body`, and commits if it returns `Ok`.
    fn transaction<T>(
        &self,
        body: impl FnOnce(&mut Self::Transaction<'_>) -> DatabaseResult<T>,
    ) -> DatabaseResult<T>;

    /// Inserts or replaces rows of `secrets`.
    fn put(tx: &Self::Transaction<'_>, rows: &[(impl AsRef<[u8]>, &[u8])]) -> DatabaseResult<()>;

    /// Removes the free space, which holds replaced rows.
    fn compact(&self) -> DatabaseResult<()>;
}
