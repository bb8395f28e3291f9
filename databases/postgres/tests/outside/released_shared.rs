//! `SharedKeys` of a release and of today's code take turns in one database. `.ci/released-node` builds this.

use std::time::Duration;

use nodeseal::data_keys::{DatabaseResult, KeyChange, Permit};
use nodeseal::{Costs, Passphrase};
use nodeseal_test_servers::PostgresServer;
use released::data_keys as earlier;
use sqlx::PgPool;

const SCHEMA: &str = "
    CREATE TABLE nodeseal_keys (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE nodeseal_records (LIKE nodeseal_keys INCLUDING ALL);
    CREATE TABLE secrets (LIKE nodeseal_keys INCLUDING ALL);
    CREATE TABLE tenants (LIKE nodeseal_keys INCLUDING ALL)";

macro_rules! start {
    ($library:ident, $postgres:ident, $pool:expr) => {{
        use $library::data_keys::{SharedKeys, StartOptions};
        use $postgres::{Column, IdBytes, Tables, sqlx_0_9::Postgres};
        let column = |table| Column::new(table, "value", "id", IdBytes::Text);
        let tables = Tables::new().label("s", column("secrets")).label("t", column("tenants"));
        let key = $library::secret::SecretKey::init(|key| key.fill(1));
        let options = StartOptions::new("prod").key($library::UnlockKey::from_key(key));
        SharedKeys::start(Postgres::new($pool.clone(), tables).await?, options.tenants("t")).await?
    }};
}

#[tokio::main]
async fn main() -> DatabaseResult<()> {
    let server = PostgresServer::start();
    let pool = PgPool::connect(&server.url()).await?;
    sqlx::raw_sql(SCHEMA).execute(&pool).await?;
    let old = start!(released, released_postgres, pool);
    let new = start!(nodeseal, nodeseal_postgres, pool);
    old.put("s", "a", b"a").await?;
    new.put("s", "b", b"b").await?;
    old.create_tenant("acme").await?;
    assert_eq!(new.move_to_tenants(|_, _| Some("acme".into())).await?.replaced, 2);

    let phrase = Passphrase::new(b"correct horse"[..].into())?;
    new.change(KeyChange::SetPassphrase(&phrase, Costs::FLOOR)).await?;
    let with_dropped_slot = new.stored_keys();
    new.change(KeyChange::SetPassphrase(&phrase, Costs::FLOOR)).await?;
    assert_eq!(new.maintain().await?.replaced, 2);
    assert_eq!(old.destroy(&[earlier::Permit::After(Duration::ZERO)]).await?, 2);
    old.change(earlier::KeyChange::Rotate).await?;
    assert_eq!(old.maintain().await?.replaced, 2);
    assert_eq!(new.destroy(&[Permit::After(Duration::ZERO)]).await?, 2);

    let old = start!(released, released_postgres, pool);
    let new = start!(nodeseal, nodeseal_postgres, pool);
    for id in ["a", "b"] {
        assert_eq!(old.tenant("acme").get("s", id).await?.ok_or(id)?.expose(), id.as_bytes());
        assert_eq!(new.tenant("acme").get("s", id).await?.ok_or(id)?.expose(), id.as_bytes());
    }
    // The release's own changes have kept the record of the dropped slot.
    let restore = sqlx::query("UPDATE nodeseal_keys SET value = $1");
    restore.bind(with_dropped_slot).execute(&pool).await?;
    assert_eq!((old.status().await?.returned.len(), new.status().await?.returned.len()), (1, 1));
    println!("both nodes open all rows, and know the dropped slot");
    Ok(())
}
