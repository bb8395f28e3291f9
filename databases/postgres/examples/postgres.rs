//! The life of a database's keys, on a throwaway PostgreSQL: `databases/try postgres`.

use std::time::Duration;

use nodeseal::UnlockKey;
use nodeseal::data_keys::{DatabaseResult, KeyChange, Permit, SharedKeys, StartOptions};
use nodeseal_postgres::sqlx_0_9::Postgres;
use nodeseal_postgres::{Column, IdBytes, Tables};
use nodeseal_test_servers::PostgresServer;
use sqlx::PgPool;

const SCHEMA: &str = "
    CREATE TABLE nodeseal_keys (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE nodeseal_records (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE secrets (name text PRIMARY KEY, owner text, value bytea);
    INSERT INTO secrets VALUES ('old', 'ops', 'from before encryption');";

#[tokio::main]
async fn main() -> DatabaseResult<()> {
    let server = PostgresServer::start();
    let pool = PgPool::connect(&server.url()).await?;
    sqlx::raw_sql(SCHEMA).execute(&pool).await?;
    // A real program reads these from where its operator has saved them.
    let (unlock_key, new_key) = (UnlockKey::generate()?, UnlockKey::generate()?);
    let key_after_leak = UnlockKey::generate()?;

    let column = Column::new("secrets", "value", "name", IdBytes::Text);
    let db = Postgres::new(pool.clone(), Tables::new().label("secrets", column)).await?;
    let options = StartOptions::new("prod").key(unlock_key);
    let options = options.unsealed(|_label, _id, plaintext| Some(plaintext.into()));
    let keys = SharedKeys::start(db.clone(), options).await?;

    keys.put("secrets", "password", b"hunter2").await?;

    let mut tx = pool.begin().await?;
    let sealed = keys.seal_in(&mut tx, "secrets", "token", b"s3cr3t").await?;
    let insert = sqlx::query("INSERT INTO secrets VALUES ('token', 'ops', $1)");
    insert.bind(sealed).execute(&mut *tx).await?;
    tx.commit().await?;

    println!("migration: {}", keys.migrate(|_label, _id| None).await?);

    keys.change(KeyChange::Rotate).await?;
    println!("rotation: {}", keys.maintain().await?);

    keys.change(KeyChange::AddUnlockKey(&new_key)).await?;
    keys.change(KeyChange::KeepUnlockKey(&new_key)).await?;
    println!("new unlock key: {}", keys.maintain().await?);

    keys.change(KeyChange::Leaked(&key_after_leak)).await?;
    println!("leak: {}", keys.maintain().await?);

    // Without the permit, this is refused for a week.
    let destroyed = keys.destroy(&[Permit::After(Duration::ZERO)]).await?;
    println!("destruction: {destroyed} DEKs are gone");

    let restarted = SharedKeys::start(db, StartOptions::new("prod").key(key_after_leak)).await?;
    let rows = [("old", "from before encryption"), ("password", "hunter2"), ("token", "s3cr3t")];
    for (id, expected) in rows {
        let value = restarted.get("secrets", id).await?;
        assert!(value.is_some_and(|value| value.expose() == expected.as_bytes()));
    }
    assert_eq!(restarted.duties().await?, []);
    println!("restart: all {} rows open, and no duty is left", rows.len());
    Ok(())
}
