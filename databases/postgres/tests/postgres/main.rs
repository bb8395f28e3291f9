//! `SharedKeys` on a real PostgreSQL.
#![cfg(test)]

mod columns;
mod conformance;
mod deployments;
mod locks;
mod pooler;
mod prepared;
mod restores;
mod visibility;

use std::time::Duration;

use nodeseal::data_keys::{DataKeysError, KeyChange, Permit, SharedKeys, StartOptions};
use nodeseal::secret::SecretKey;
use nodeseal::{DataKeys, Error, UnlockKey};
use nodeseal_postgres::sqlx_0_9::Postgres;
use nodeseal_postgres::{Column, IdBytes, Tables};
use nodeseal_test_servers::PostgresServer;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgPool};

const NOW: &[Permit<'_>] = &[Permit::After(Duration::ZERO)];
const SCHEMA: &str = "
    CREATE TABLE nodeseal_keys (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE nodeseal_records (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE tenants (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE secrets (id text PRIMARY KEY, value bytea);";

struct Site {
    server: PostgresServer,
    pool: PgPool,
}

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

fn column(table: &str) -> Column {
    Column::new(table, "value", "id", IdBytes::Text)
}

fn tables() -> Tables {
    Tables::new().label("secrets", column("secrets")).label("tenants", column("tenants"))
}

/// Connects with room for so many statements in sqlx's cache.
async fn connect(url: &str, cache: usize) -> PgPool {
    let url = format!("{url}?statement-cache-capacity={cache}");
    PgPoolOptions::new().max_connections(20).connect(&url).await.unwrap()
}

async fn start(pool: &PgPool, tables: Tables) -> nodeseal::Result<SharedKeys<Postgres>> {
    let options = StartOptions::new("prod").key(key(1)).tenants("tenants").max_age(Duration::ZERO);
    let db = Postgres::new(pool.clone(), tables).await.map_err(Error::Database)?;
    SharedKeys::start(db, options.unsealed(|_, _, plain| Some(plain.into()))).await
}

/// Rotates, re-seals and destroys.
async fn renew(keys: &SharedKeys<Postgres>) {
    keys.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(keys.maintain().await.unwrap().left, 0);
    assert_ne!(keys.destroy(NOW).await.unwrap(), 0);
}

#[track_caller]
fn sql_state<T>(result: nodeseal::Result<T>) -> String {
    let Err(Error::Database(error)) = result else { panic!("{:?}", result.map(drop)) };
    error.downcast::<sqlx::Error>().unwrap().as_database_error().unwrap().code().unwrap().into()
}

impl Site {
    async fn new(sql: &str) -> Self {
        let server = PostgresServer::start();
        let pool = connect(&server.url(), 100).await;
        let site = Self { server, pool };
        site.run(&format!("{SCHEMA}{sql}")).await;
        site
    }

    /// Each row holds its id.
    async fn with_rows(rows: usize) -> (Self, SharedKeys<Postgres>) {
        let sql = format!(
            "INSERT INTO secrets SELECT n, n::text::bytea FROM generate_series(1, {rows}) n"
        );
        let site = Self::new(&sql).await;
        let keys = site.node().await;
        assert_eq!(keys.migrate(|_, _| None).await.unwrap().duties, []);
        (site, keys)
    }

    async fn run(&self, sql: &str) {
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&self.pool).await.unwrap();
    }

    fn psql(&self, sql: &str) -> String {
        self.server.run("psql", &["-Atc", sql])
    }

    async fn node(&self) -> SharedKeys<Postgres> {
        start(&self.pool, tables()).await.unwrap()
    }

    async fn stored_keys(&self, byte: u8) -> DataKeys {
        let query = sqlx::query_scalar("SELECT value FROM nodeseal_keys");
        let stored: Vec<u8> = query.fetch_one(&self.pool).await.unwrap();
        DataKeys::unlock(&stored, "prod", &key(byte)).unwrap()
    }

    /// Returns the number of rows, all of which must hold their id. It does not use the package under test.
    async fn whole_rows(&self, byte: u8) -> usize {
        let (keys, query) =
            (self.stored_keys(byte).await, sqlx::query_as("SELECT id, value FROM secrets"));
        let rows: Vec<(String, Vec<u8>)> = query.fetch_all(&self.pool).await.unwrap();
        for (id, sealed) in &rows {
            assert_eq!(keys.open("secrets", id, sealed).unwrap().expose(), id.as_bytes());
        }
        rows.len()
    }
}
