//! The test kit's suite, on each kind of column.

use nodeseal::data_keys::DatabaseResult;
use nodeseal_testkit::database::{Subject, check, check_under_faults};
use tokio::runtime::Runtime;

use super::*;

struct Schema {
    db: Postgres,
    pool: PgPool,
    runtime: Runtime,
    id: fn(u16) -> Vec<u8>,
    upsert: String,
}

fn odd_tables(bytes: IdBytes) -> Tables {
    let odd = |table| Column::new(table, "old $1", "Select", bytes).in_schema("a.B");
    let tables = Tables::new().label("secrets", odd("x\"; --")).label("tenants", odd("w"));
    tables.keys(column("keys"), "1")
}

/// `values` makes a row of the id's bytes and the sealed bytes.
fn schema(
    types: [&str; 2],
    bytes: IdBytes,
    id: fn(u16) -> Vec<u8>,
    values: &str,
) -> (Schema, PostgresServer) {
    let (runtime, [id_type, value_type]) = (Runtime::new().unwrap(), types);
    let Site { server, pool } = runtime.block_on(Site::new(&format!(
        r#"CREATE SCHEMA "a.B";
        CREATE TABLE "a.B"."x""; --" ("Select" {id_type} PRIMARY KEY, "old $1" {value_type});
        CREATE TABLE "a.B".w ("Select" {id_type} PRIMARY KEY, "old $1" {value_type} NOT NULL);
        CREATE TABLE keys (id int PRIMARY KEY, value {value_type} NOT NULL)"#
    )));
    let db = runtime.block_on(Postgres::new(pool.clone(), odd_tables(bytes))).unwrap();
    let upsert = format!(
        r#"INSERT INTO "a.B"."x""; --" VALUES ({values})
        ON CONFLICT ("Select") DO UPDATE SET "old $1" = excluded."old $1""#
    );
    (Schema { db, pool, runtime, id, upsert }, server)
}

impl Subject for Schema {
    type Database = Postgres;

    fn connect(&self) -> Postgres {
        self.db.clone()
    }

    fn put_in_transaction(
        &self,
        keys: &SharedKeys<Postgres>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool {
        let put = async {
            let mut tx = self.pool.begin().await?;
            let sealed = keys.seal_in(&mut tx, "secrets", id, value).await?;
            sqlx::query(AssertSqlSafe(&*self.upsert))
                .persistent(false)
                .bind(id)
                .bind(sealed)
                .execute(&mut *tx)
                .await?;
            before_commit();
            DatabaseResult::Ok(tx.commit().await?)
        };
        self.block_on(put).is_ok()
    }

    fn id(&self, number: u16) -> Vec<u8> {
        (self.id)(number)
    }

    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }
}

/// The collation's order is not that of the bytes.
fn with_text_ids() -> (Schema, PostgresServer) {
    let id = |n| format!("{}{n}", ["a", "B", "é", "'\\"][usize::from(n % 4)]).into();
    schema(
        [r#"text COLLATE "en-x-icu""#, "bytea"],
        IdBytes::Text,
        id,
        "convert_from($1, 'UTF8'), $2",
    )
}

/// Checks a schema without prepared statements, and then with them.
fn check_both((mut schema, _server): (Schema, PostgresServer), bytes: IdBytes) {
    assert_eq!(check(&schema), Ok(()));
    let db = Postgres::new(schema.pool.clone(), odd_tables(bytes).prepared_statements());
    schema.db = schema.block_on(db).unwrap();
    assert_eq!(check(&schema), Ok(()));
}

#[test]
fn text_ids_and_binary_values() {
    check_both(with_text_ids(), IdBytes::Text);
}

#[test]
fn behind_pgbouncer_with_and_without_the_statement_cache() {
    let (mut schema, server) = with_text_ids();
    let pooler = server.pgbouncer(4);
    for cache in [0, 100] {
        schema.pool = schema.block_on(connect(&pooler.url, cache));
        let db = Postgres::new(schema.pool.clone(), odd_tables(IdBytes::Text));
        schema.db = schema.block_on(db).unwrap();
        assert_eq!(check(&schema), Ok(()), "{cache}");
    }
}

#[test]
fn integer_ids_and_values_in_base64() {
    let id = |n| (i64::from(n) - 1200).to_be_bytes().into();
    let values = "('x' || encode($1, 'hex'))::bit(64)::int8, encode($2, 'base64')";
    check_both(schema(["int", "text"], IdBytes::BigEndian64, id, values), IdBytes::BigEndian64);
}

#[test]
fn uuids_and_bytes_that_are_assigned_to_text() {
    let (id, values) = (|n: u16| n.to_le_bytes().repeat(8), "encode($1, 'hex')::uuid, $2");
    check_both(schema(["uuid", "varchar(20000)"], IdBytes::Uuid, id, values), IdBytes::Uuid);
}

#[test]
#[ignore = "slow: it kills the server ten times"]
fn a_killed_server_loses_no_row() {
    let (schema, mut server) = with_text_ids();
    check_under_faults(&schema, || {
        for round in 0..10 {
            std::thread::sleep(Duration::from_millis(1000 + 170 * round));
            server.kill();
            server.resume();
        }
    });
}
