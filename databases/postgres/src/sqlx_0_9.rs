//! The database for `sqlx` 0.9.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::DataKeys;
use nodeseal::data_keys::{
    Database, DatabaseResult, GuardedWrite, KEYS, RECORDS, RowChange, Transaction,
};
use sha2::{Digest, Sha256};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::{Arguments, AssertSqlSafe, Executor, FromRow, PgPool, PgTransaction, Row};

use crate::id::IdType;
use crate::inputs::{Inputs, Parameter, Query};
use crate::sql::{self, Old, Table, quote};
use crate::tables::Tables;

const FIRST_STALL: Duration = Duration::from_millis(100);
const TRIES: usize = 20;

/// A pool of connections to the primary, and the tables in it. Its transactions work with
/// [`SharedKeys::seal_in`](nodeseal::data_keys::SharedKeys::seal_in).
///
/// It also works through a pooler in transaction mode, such as PgBouncer, with sqlx's statement cache on or off. On
/// direct connections, [`Tables::prepared_statements`] is faster.
///
/// The client's errors arrive as [`nodeseal::Error::Database`], and downcast to [`sqlx::Error`].
///
/// # Examples
///
/// ```
/// use nodeseal::data_keys::{DatabaseResult, SharedKeys, StartOptions};
/// use nodeseal_postgres::{Column, IdBytes, Tables, sqlx_0_9::Postgres};
///
/// async fn start(pool: sqlx::PgPool, key: nodeseal::UnlockKey) -> DatabaseResult<SharedKeys<Postgres>> {
///     let column = Column::new("secrets", "value", "name", IdBytes::Text);
///     let db = Postgres::new(pool, Tables::new().label("secrets", column)).await?;
///     Ok(SharedKeys::start(db, StartOptions::new("prod").key(key)).await?)
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Postgres {
    pool: PgPool,
    tables: Arc<BTreeMap<String, Table>>,
    keys_id: String,
    begin: String,
    max_stall: Duration,
    prepares: bool,
}

fn has_code(error: &sqlx::Error, codes: &[&str]) -> bool {
    error
        .as_database_error()
        .and_then(|error| error.code())
        .is_some_and(|code| codes.contains(&&*code))
}

/// A write that was deserialized has lost `as_caller`, but only a `put` overwrites.
const fn is_put(write: &GuardedWrite) -> bool {
    write.as_caller || write.overwrites
}

fn altered(table: &Table) -> String {
    format!("{} did not store a row as it was given: check its triggers", table.name)
}

/// Runs a statement with parameters, in the only way that is safe behind a pooler. sqlx prepares and binds in separate
/// round trips, so outside a transaction it could bind another client's statement. And it names the statements of all
/// connections alike.
async fn unnamed<T: for<'r> FromRow<'r, PgRow> + Send + Unpin>(
    tx: &mut PgTransaction<'_>,
    sql: String,
    arguments: PgArguments,
) -> sqlx::Result<Vec<T>> {
    sqlx::query_as_with(AssertSqlSafe(sql), arguments).persistent(false).fetch_all(&mut **tx).await
}

/// Returns a query in the form that sqlx executes. Without arguments, it takes the simple protocol.
fn bound(
    Query { sql, parameters }: Query,
) -> DatabaseResult<(AssertSqlSafe<String>, Option<PgArguments>)> {
    let Some(parameters) = parameters else { return Ok((AssertSqlSafe(sql), None)) };
    let mut arguments = PgArguments::default();
    for parameter in parameters {
        match parameter {
            Parameter::Text(text) => arguments.add(text)?,
            Parameter::Bytes(bytes) => arguments.add(bytes)?,
        }
    }
    Ok((AssertSqlSafe(sql), Some(arguments)))
}

/// Decodes the result of a query for one row. Returns `Some(None)` for NULL.
fn value_of(row: Option<PgRow>) -> DatabaseResult<Option<Option<Vec<u8>>>> {
    let Some(row) = row else { return Ok(None) };
    Ok(Some(row.try_get::<Option<&str>, _>(0)?.map(base16ct::lower::decode_vec).transpose()?))
}

impl Postgres {
    /// Looks the columns up in the catalog. It creates nothing. Call it again after you change their types.
    ///
    /// # Errors
    ///
    /// Fails if a column is missing or is not as [`Column::new`](crate::Column::new) demands, or if a label or a column
    /// is named twice.
    pub async fn new(pool: PgPool, tables: Tables) -> DatabaseResult<Self> {
        let Tables { keys: (keys, keys_id), records, mut labels, role, max_stall, prepares } =
            tables;
        labels.extend([(RECORDS.into(), records), (KEYS.into(), keys)]);
        let (mut tables, mut tx) = (BTreeMap::new(), pool.begin().await?);
        for (label, column) in labels {
            let schema = column.schema.as_ref().map(|schema| quote(schema) + ".");
            let name = schema.unwrap_or_default() + &quote(&column.table);
            let mut arguments = PgArguments::default();
            [&name, &column.id, &column.value].into_iter().try_for_each(|it| arguments.add(it))?;
            let described = unnamed(&mut tx, sql::DESCRIBE.into(), arguments).await?.pop();
            let table = Table::new(&column, described)?;
            let is_same =
                |other: &Table| (&other.name, &other.value) == (&table.name, &table.value);
            if tables.contains_key(&label) || tables.values().any(is_same) {
                return Err(format!("the label {label:?} or its column is named twice").into());
            }
            if label == RECORDS && (table.is_text || table.id_type != IdType::Text) {
                return Err(format!("{} needs text ids and bytea values", table.name).into());
            }
            tables.insert(label, table);
        }
        tx.commit().await?;
        let begin = sql::begin(role.as_deref());
        Ok(Self { pool, tables: Arc::new(tables), keys_id, begin, max_stall, prepares })
    }

    fn table(&self, label: &str) -> DatabaseResult<&Table> {
        self.tables.get(label).ok_or_else(|| format!("no column has the label {label:?}").into())
    }

    fn id(&self, label: &str, id: &[u8]) -> DatabaseResult<String> {
        if label == KEYS { Ok(self.keys_id.clone()) } else { self.table(label)?.id_text(id) }
    }

    const fn inputs(&self) -> Inputs {
        if self.prepares { Inputs::Bound(Vec::new()) } else { Inputs::Literal }
    }

    async fn begin(&self, more: &str) -> sqlx::Result<PgTransaction<'static>> {
        self.pool.begin_with(AssertSqlSafe(format!("{}{more}", self.begin))).await
    }

    /// Returns the guards' conditions.
    fn guards(&self, inputs: &mut Inputs, write: &GuardedWrite) -> DatabaseResult<String> {
        let mut conditions = String::new();
        for guard in &write.guards {
            let id = self.id(&guard.label, &guard.id)?;
            conditions += &self.table(&guard.label)?.guard(inputs, &id, &guard.stamp);
        }
        Ok(conditions)
    }

    async fn put_or_swap(&self, write: &GuardedWrite, as_caller: bool) -> DatabaseResult<usize> {
        let table = self.table(&write.label)?;
        let changed =
            if as_caller { self.put(write).await? } else { self.swap(write, Old::Bytes).await? };
        if let [RowChange { id, old: None, .. }] = &write.rows[..]
            && changed == 0
            && !table.is_insertable
            && self.row(&write.label, id, as_caller).await?.is_none()
        {
            return Err(format!(
                "a new row of {} needs more columns: insert it yourself, with seal_in",
                table.name
            )
            .into());
        }
        Ok(changed)
    }

    async fn put(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        let (table, mut changed) = (self.table(&write.label)?, 0);
        for row in &write.rows {
            let (id, mut inputs) = (self.id(&write.label, &row.id)?, self.inputs());
            let guards = self.guards(&mut inputs, write)?;
            let query = bound(table.put(inputs, &id, row, write.overwrites, &guards))?;
            changed += match self.pool.execute(query).await {
                // A race that was lost under REPEATABLE READ or SERIALIZABLE. `SharedKeys::put` tries again.
                Err(error) if has_code(&error, &["40001"]) => 0,
                Err(error) if has_code(&error, &["22012"]) => return Err(altered(table).into()),
                done => usize::try_from(done?.rows_affected())?,
            };
        }
        Ok(changed)
    }

    /// Waits for locks only briefly, and then lets the writers through for as long. A transaction of the caller is thus
    /// neither stalled nor, as a rule, made the victim of a deadlock. `sealed` is the form for old bytes that are sealed.
    async fn swap(&self, write: &GuardedWrite, sealed: Old) -> DatabaseResult<usize> {
        let mut stall = FIRST_STALL.min(self.max_stall);
        for _ in 0..TRIES {
            match self.try_swap(write, sealed, stall).await {
                Err(error)
                    if error.downcast_ref().is_some_and(|it| has_code(it, &["55P03", "40P01"])) => {
                }
                done => return done,
            }
            // The server sleeps, because this package has no runtime of its own.
            let sleep = format!("SELECT pg_sleep({})", stall.as_secs_f64());
            self.pool.execute(AssertSqlSafe(sleep)).await?;
            stall = self.max_stall.min(stall * 2);
        }
        let name = &self.table(&write.label)?.name;
        Err(format!("open transactions kept locks that a write to {name} needs: end them, or raise Tables::max_stall, and try again").into())
    }

    async fn try_swap(
        &self,
        write: &GuardedWrite,
        sealed: Old,
        stall: Duration,
    ) -> DatabaseResult<usize> {
        // The second limit frees the locks of a node that hangs.
        let mut start = format!(
            "; SET LOCAL lock_timeout = {}; SET LOCAL idle_in_transaction_session_timeout = '10s'",
            stall.as_millis()
        );
        // Planning for the very arrays takes as long as the update.
        start += "; SET LOCAL plan_cache_mode = force_generic_plan";
        if write.changes_keys() {
            // New FOR SHARE locks overtake an update that waits for a row, but they queue behind a table's lock.
            start += &format!("; LOCK TABLE {} IN EXCLUSIVE MODE", self.table(KEYS)?.name);
        }
        let mut by_kind: BTreeMap<_, (Vec<_>, Vec<_>, Vec<_>)> = BTreeMap::new();
        for RowChange { id, old, new } in &write.rows {
            let (kind, old) = match old {
                None => (Old::Absent, None),
                Some(old) if DataKeys::is_sealed(old) => (sealed, Some(old.clone())),
                Some(old) => (Old::Hash, Some(Sha256::digest(old).to_vec())),
            };
            let row = (self.id(&write.label, id)?, old, new.as_deref());
            by_kind.entry((kind, new.is_some())).or_default().extend([row]);
        }
        let (table, mut changed) = (self.table(&write.label)?, 0);
        let mut tx = self.begin(&start).await?;
        for ((kind, gets_value), (ids, old, new)) in by_kind {
            let mut arguments = PgArguments::default();
            arguments.add(ids)?;
            arguments.add(old)?;
            arguments.add(new)?;
            let sql = table.swap(kind, gets_value, &self.guards(&mut Inputs::Literal, write)?);
            let [(count, true)] = unnamed::<(i64, bool)>(&mut tx, sql, arguments).await?[..] else {
                return Err(altered(table).into());
            };
            changed += usize::try_from(count)?;
        }
        tx.commit().await?;
        Ok(changed)
    }

    /// Returns `Some(None)` for NULL.
    async fn row(
        &self,
        label: &str,
        id: &[u8],
        as_caller: bool,
    ) -> DatabaseResult<Option<Option<Vec<u8>>>> {
        let query = bound(self.table(label)?.get(self.inputs(), &self.id(label, id)?))?;
        if as_caller {
            return value_of(self.pool.fetch_optional(query).await?);
        }
        let mut tx = self.begin("").await?;
        let row = tx.fetch_optional(query).await?;
        tx.commit().await?;
        value_of(row)
    }
}

impl Database for Postgres {
    fn labels(&self) -> Vec<String> {
        self.tables.keys().filter(|label| *label != KEYS && *label != RECORDS).cloned().collect()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        Ok(self.row(label, id, true).await?.flatten())
    }

    async fn get_unfiltered(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        Ok(self.row(label, id, false).await?.flatten())
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let table = self.table(label)?;
        let mut arguments = PgArguments::default();
        arguments.add(after.map(|id| table.id_text(id)).transpose()?)?;
        // Without statistics, as after a restore, the planner would sort the whole table for each page.
        let mut tx = self.begin("; SET LOCAL enable_sort = off").await?;
        let rows: Vec<(String, Vec<u8>)> =
            unnamed(&mut tx, table.page(after.is_none()), arguments).await?;
        tx.commit().await?;
        rows.into_iter().map(|(id, value)| Ok((table.id_bytes(id)?, value))).collect()
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.put_or_swap(write, is_put(write)).await
    }

    async fn write_skipping_locked(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        if is_put(write) || write.changes_keys() {
            return self.write(write).await;
        }
        self.swap(write, Old::BytesUnlessLocked).await
    }

    fn accepts(&self, label: &str, id: &[u8], len: usize) -> DatabaseResult<()> {
        self.id(label, id)?;
        self.table(label)?.check_len(len)
    }
}

impl Transaction<Postgres> for PgTransaction<'_> {
    async fn guard(
        &mut self,
        db: &Postgres,
        label: &str,
        id: &[u8],
        stamp: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        let query = bound(db.table(label)?.lock(db.inputs(), &db.id(label, id)?, stamp))?;
        Ok(value_of(self.fetch_optional(query).await?)?.flatten())
    }
}
