//! Rows of redb and of SQLite, sealed under keys that live beside them. Begin with [`Keys`].

#![expect(
    clippy::missing_errors_doc,
    reason = "each call passes on the errors of the database and of nodeseal"
)]

mod database;
mod keys;
mod on_redb;
mod on_sqlite;

pub use database::{Database, PAGE, Snapshot, Transaction};
pub use keys::{CLUSTER, Keys, TABLE};
pub use on_redb::Redb;
pub use on_sqlite::Sqlite;

/// A value, or an error of the database or of nodeseal.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
