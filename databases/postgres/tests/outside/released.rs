//! A node on a release's `DataKeys` and one on today's code take turns at changing the keys of one database.
//! `.ci/released-node` builds this with both libraries.

use std::time::Duration;

use nodeseal::data_keys::{DatabaseResult, KeyChange, Permit, SharedKeys, StartOptions};
use nodeseal_postgres::sqlx_0_9::Postgres;
use nodeseal_postgres::{Column, IdBytes, Tables};
use nodeseal_test_servers::PostgresServer;
use released::data_keys::{DekState, KeyChange as OldChange};
use released::{DataKeys, UnlockKey};
use sqlx::{PgPool, PgTransaction};

const SCHEMA: &str = "
    CREATE TABLE keys (id int PRIMARY KEY, stored bytea NOT NULL);
    CREATE TABLE secrets (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE nodeseal_records (id text PRIMARY KEY, value bytea NOT NULL)";

/// The procedures of the manual of 5043cca3. Each row holds its id.
struct OldNode<'a> {
    pool: PgPool,
    keys: DataKeys,
    unlock_key: &'a UnlockKey,
}

impl OldNode<'_> {
    async fn begin(&mut self) -> DatabaseResult<PgTransaction<'static>> {
        let mut tx = self.pool.begin().await?;
        let query = sqlx::query_scalar("SELECT stored FROM keys FOR SHARE");
        let stored: Vec<u8> = query.fetch_one(&mut *tx).await?;
        self.keys.follow(&stored, self.unlock_key)?;
        Ok(tx)
    }

    async fn put(&mut self, id: &str) -> DatabaseResult<()> {
        let mut tx = self.begin().await?;
        let sealed = self.keys.seal("secrets", id, id.as_bytes())?;
        let sql = "INSERT INTO secrets VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET value = $2";
        sqlx::query(sql).bind(id).bind(sealed).execute(&mut *tx).await?;
        Ok(tx.commit().await?)
    }

    async fn change(&mut self, change: OldChange<'_>) -> DatabaseResult<()> {
        let mut tx = self.begin().await?;
        let stored = self.keys.change(&self.keys.stamp(), change)?;
        sqlx::query("UPDATE keys SET stored = $1").bind(stored).execute(&mut *tx).await?;
        Ok(tx.commit().await?)
    }

    async fn whole_rows(&mut self) -> DatabaseResult<Vec<(String, Vec<u8>)>> {
        let mut tx = self.begin().await?;
        let rows: Vec<(String, Vec<u8>)> =
            sqlx::query_as("TABLE secrets").fetch_all(&mut *tx).await?;
        for (id, sealed) in &rows {
            assert_eq!(self.keys.open("secrets", id, sealed)?.expose(), id.as_bytes());
        }
        Ok(rows)
    }

    async fn reseal_and_destroy(&mut self) -> DatabaseResult<()> {
        for (id, _) in self.whole_rows().await? {
            self.put(&id).await?;
        }
        self.change(OldChange::Disable(&self.keys.deks(DekState::Retired))).await?;
        let (rows, mut census) = (self.whole_rows().await?, self.keys.census(&self.keys.stamp())?);
        census.scan("secrets", |tally| {
            rows.iter().for_each(|(_, sealed)| tally.see(sealed));
            released::Result::<()>::Ok(())
        })?;
        self.change(OldChange::Destroy(&self.keys.deks(DekState::Disabled), &census)).await
    }
}

#[tokio::main]
async fn main() -> DatabaseResult<()> {
    let server = PostgresServer::start();
    let pool = PgPool::connect(&server.url()).await?;
    sqlx::raw_sql(SCHEMA).execute(&pool).await?;
    let [first, second, third] =
        [UnlockKey::generate()?, UnlockKey::generate()?, UnlockKey::generate()?];
    let today = |key: &UnlockKey| nodeseal::UnlockKey::from_text(&key.to_text());
    let stored = DataKeys::create("prod", &["secrets"], &first)?;
    sqlx::query("INSERT INTO keys VALUES (1, $1)").bind(&stored).execute(&pool).await?;
    let keys = DataKeys::unlock(&stored, "prod", &first)?;
    let mut old = OldNode { pool: pool.clone(), keys, unlock_key: &first };
    old.put("first").await?;

    let tables = Tables::new()
        .keys(Column::new("keys", "stored", "id", IdBytes::Text), "1")
        .label("secrets", Column::new("secrets", "value", "id", IdBytes::Text));
    // Only the guards tell this node of changes.
    let options =
        StartOptions::new("prod").key(today(&first)?).key(today(&second)?).max_age(Duration::MAX);
    let new = SharedKeys::start(Postgres::new(pool, tables).await?, options).await?;
    let writer = new.clone();
    let (stop, stopped) = std::sync::mpsc::channel();
    let writer = tokio::spawn(async move {
        let mut count = 0;
        while stopped.try_recv().is_err() {
            writer.put("secrets", count.to_string(), count.to_string().as_bytes()).await?;
            count += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        nodeseal::Result::<usize>::Ok(count)
    });

    old.change(OldChange::Rotate).await?;
    old.reseal_and_destroy().await?;
    new.change(KeyChange::Rotate).await?;
    assert_eq!(new.maintain().await?.left, 0);
    old.change(OldChange::Leaked(&second)).await?;
    old.unlock_key = &second;
    old.reseal_and_destroy().await?;
    assert_eq!(new.maintain().await?.duties, []);

    new.change(KeyChange::AddUnlockKey(&today(&third)?)).await?;
    old.unlock_key = &third;
    new.change(KeyChange::KeepUnlockKey(&today(&third)?)).await?;
    assert_eq!(new.maintain().await?.left, 0);
    assert_eq!(new.destroy(&[Permit::After(Duration::ZERO)]).await?, 1);
    old.put("last").await?;

    stop.send(())?;
    let (written, rows) = (writer.await??, old.whole_rows().await?);
    assert_eq!(rows.len(), written + 2);
    for (id, sealed) in &rows {
        assert_eq!(new.open("secrets", id, sealed).await?.expose(), id.as_bytes());
    }
    println!("both nodes open all {} rows", rows.len());
    Ok(())
}
