//! PostgreSQL as the database of [`SharedKeys`](nodeseal::data_keys::SharedKeys).
//!
//! Describe your columns with [`Tables`]. Each version of the client has a feature and a module: `sqlx-0_9` enables
//! `sqlx_0_9::Postgres`. The page "Databases" of nodeseal's manual has the tables and privileges that it needs.

#![cfg_attr(not(feature = "sqlx-0_9"), allow(dead_code, reason = "only a client uses the queries"))]

use base64ct::{Base64, Encoding};

mod id;
mod inputs;
mod sql;
#[cfg(feature = "sqlx-0_9")]
pub mod sqlx_0_9;
mod tables;

pub use id::IdBytes;
pub use tables::{Column, Tables};

/// Returns the bytes to [open](nodeseal::data_keys::SharedKeys::open) for what your own query read from a `text` column:
/// a sealed value without its encoding, or else the text of a row that is not yet migrated.
///
/// # Examples
///
/// ```
/// assert_eq!(nodeseal_postgres::from_text("aGk=".into()), b"aGk=");
/// assert_eq!(nodeseal_postgres::from_text("wW5zZWH/\nAQ==".into()), b"\xc1nsea\xff\x01");
/// ```
#[must_use]
pub fn from_text(text: String) -> Vec<u8> {
    let hex = text.strip_prefix("\\x").filter(|hex| hex.starts_with(sql::HEX_MARKER));
    if let Some(Ok(sealed)) = hex.map(base16ct::lower::decode_vec) {
        return sealed;
    }
    let decode = || Base64::decode_vec(&text.replace('\n', "")).ok();
    text.starts_with(sql::MARKER).then(decode).flatten().unwrap_or_else(|| text.into())
}
