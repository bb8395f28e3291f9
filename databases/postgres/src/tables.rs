//! The locations of the stored keys and the values.

use std::time::Duration;

use crate::id::IdBytes;

/// A column of values, and the column that identifies their rows. Names are taken literally, so their case matters.
/// [`Tables`] has an example.
#[derive(Debug, Clone)]
#[must_use]
pub struct Column {
    pub(crate) schema: Option<String>,
    pub(crate) table: String,
    pub(crate) value: String,
    pub(crate) id: String,
    pub(crate) id_bytes: IdBytes,
}

impl Column {
    /// Names the column `value` of `table`. It is `bytea`, or `text` or `varchar`, which then holds base64.
    ///
    /// The column `id` is text, an integer or a UUID. It must be `NOT NULL` and unique by itself, as a primary key is.
    pub fn new(table: &str, value: &str, id: &str, id_bytes: IdBytes) -> Self {
        Self { schema: None, table: table.into(), value: value.into(), id: id.into(), id_bytes }
    }

    /// Names the table's schema. By default, the search path finds the table.
    pub fn in_schema(self, schema: &str) -> Self {
        Self { schema: Some(schema.into()), ..self }
    }
}

/// The columns of the stored keys, of the library's records and of each label.
///
/// # Examples
///
/// ```
/// use nodeseal_postgres::{Column, IdBytes, Tables};
///
/// let tables = Tables::new()
///     .keys(Column::new("keys", "stored", "id", IdBytes::Text), "1")
///     .label("tokens", Column::new("users", "token", "id", IdBytes::Uuid).in_schema("auth"))
///     .role("key_maintenance");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct Tables {
    pub(crate) keys: (Column, String),
    pub(crate) records: Column,
    pub(crate) labels: Vec<(String, Column)>,
    pub(crate) role: Option<String>,
    pub(crate) max_stall: Duration,
    pub(crate) prepares: bool,
}

impl Default for Tables {
    fn default() -> Self {
        Self::new()
    }
}

impl Tables {
    /// Creates a description without labels. It expects these tables:
    ///
    /// ```sql
    /// CREATE TABLE nodeseal_keys (id text PRIMARY KEY, value bytea NOT NULL);
    /// CREATE TABLE nodeseal_records (id text PRIMARY KEY, value bytea NOT NULL);
    /// ```
    pub fn new() -> Self {
        let column = |table| Column::new(table, "value", "id", IdBytes::Text);
        Self {
            keys: (column("nodeseal_keys"), "keys".into()),
            records: column("nodeseal_records"),
            labels: Vec::new(),
            role: None,
            max_stall: Duration::from_millis(800),
            prepares: false,
        }
    }

    /// Adds a label for one column. Two sealed columns of a table need two labels.
    pub fn label(mut self, label: &str, column: Column) -> Self {
        self.labels.push((label.into(), column));
        self
    }

    /// Keeps the stored keys in the row of `column` whose id prints as `id`. A key change briefly locks that table.
    pub fn keys(self, column: Column, id: &str) -> Self {
        Self { keys: (column, id.into()), ..self }
    }

    /// Keeps the library's records in this column. Its ids are text, and its values `bytea`.
    pub fn records(self, column: Column) -> Self {
        Self { records: column, ..self }
    }

    /// Scans, re-seals and changes keys under this role, which row-level security must not restrict. Your own reads and
    /// writes keep the connection's role.
    pub fn role(self, role: &str) -> Self {
        Self { role: Some(role.into()), ..self }
    }

    /// Runs `put`, `get` and `seal_in` as prepared statements with bound parameters. That is faster, and keeps ids and
    /// sealed values out of the queries' text, and so out of default logs.
    ///
    /// **This is not supported behind a pooler in transaction mode**, such as PgBouncer. Nothing detects one. There, a
    /// call fails if it reaches another of this package's statements, but one of your own has no such check.
    ///
    /// Do not let the pool run `DISCARD ALL` or `DEALLOCATE` on its connections. sqlx prepares a statement again only
    /// outside a transaction, so `seal_in` would fail.
    ///
    /// # Examples
    ///
    /// ```
    /// use nodeseal_postgres::{Column, IdBytes, Tables};
    ///
    /// let column = Column::new("secrets", "value", "name", IdBytes::Text);
    /// let tables = Tables::new().label("secrets", column).prepared_statements();
    /// ```
    pub fn prepared_statements(self) -> Self {
        Self { prepares: true, ..self }
    }

    /// Sets how long a key change may hold up new writers, in one try, while it waits for open transactions. It must be
    /// more than those take. The default is 800 ms, and the limit a minute.
    pub fn max_stall(self, time: Duration) -> Self {
        Self { max_stall: time.clamp(Duration::from_millis(1), Duration::from_secs(60)), ..self }
    }
}
