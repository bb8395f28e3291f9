//! The program that the manual of release 5043cca3 told authors to copy. It must keep working.

#![allow(unreachable_pub, dead_code, reason = "it was a library, and stays as it was released")]

mod database;
mod keys;
mod on_redb;
mod on_sqlite;

pub use database::{Database, PAGE, Snapshot, Transaction};
pub use keys::{CLUSTER, Keys, TABLE};
pub use on_redb::Redb;
pub use on_sqlite::Sqlite;

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
