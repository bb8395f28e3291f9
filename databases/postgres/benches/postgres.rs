//! Guarded writes, key changes and re-sealing on a throwaway server, each beside the same work in plaintext:
//! `cargo bench -p nodeseal-postgres --all-features [-- ROWS]`.

use std::time::{Duration, Instant};
use std::{env, fs};

use nodeseal::data_keys::{DatabaseResult, KeyChange, SharedKeys, StartOptions};
use nodeseal::{DataKeys, UnlockKey};
use nodeseal_postgres::sqlx_0_9::Postgres;
use nodeseal_postgres::{Column, IdBytes, Tables};
use nodeseal_test_servers::PostgresServer;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::task::JoinSet;
use tokio::time::sleep;

const WRITERS: u32 = 16;
const VALUE: &[u8] = &[b'v'; 100];
const SCHEMA: &str = "
    CREATE TABLE nodeseal_keys (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE nodeseal_records (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE tenants (id text PRIMARY KEY, value bytea NOT NULL);
    CREATE TABLE sealed (id int8 PRIMARY KEY, value bytea NOT NULL) WITH (autovacuum_enabled = off);
    CREATE TABLE plain (id int8 PRIMARY KEY, value bytea NOT NULL) WITH (autovacuum_enabled = off)";
const PUT_PLAIN: &str =
    "INSERT INTO plain VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET value = $2";
const PUT_SEALED: &str =
    "INSERT INTO sealed VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET value = $2";

#[derive(Clone)]
struct Bench {
    pool: PgPool,
    keys: SharedKeys<Postgres>,
}

#[tokio::main]
async fn main() -> DatabaseResult<()> {
    let rows = env::args().find_map(|arg| arg.parse().ok()).unwrap_or(1_000_000);
    let server = PostgresServer::start();
    let pool = PgPoolOptions::new().max_connections(WRITERS + 2).connect(&server.url()).await?;
    sqlx::raw_sql(SCHEMA).execute(&pool).await?;
    let key = std::sync::Arc::new(UnlockKey::generate()?);
    let tables = Tables::new()
        .label("t", Column::new("sealed", "value", "id", IdBytes::BigEndian64))
        .label("tenants", Column::new("tenants", "value", "id", IdBytes::Text));
    let start = async |tables| -> DatabaseResult<_> {
        let options = StartOptions::new("prod")
            .key(key.clone())
            .tenants("tenants")
            // So that the cluster's `put` reads nothing, as in a database without tenants.
            .adopting_tenants()
            .unsealed(|_, _, it| Some(it.into()));
        let keys = SharedKeys::start(Postgres::new(pool.clone(), tables).await?, options).await?;
        Ok(Bench { pool: pool.clone(), keys })
    };
    let (bench, prepared) =
        (start(tables.clone()).await?, start(tables.prepared_statements()).await?);
    println!("{}", server.run("postgres", &["--version"]));

    bench.writes("default").await?;
    prepared.writes("prepared").await?;
    bench.keys.create_tenant("acme").await?;
    for (Bench { pool, keys }, mode) in [(bench.clone(), "default"), (prepared.clone(), "prepared")]
    {
        Bench { pool, keys: keys.tenant("acme") }.writes(&format!("{mode}, a tenant")).await?;
    }
    bench.key_changes().await?;
    bench.reseal(rows).await?;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    println!(
        "{}",
        status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or("memory unknown")
    );

    let mut stored = bench.keys.stored_keys();
    for _ in bench.keys.status().await?.deks.len()..3650 {
        stored = DataKeys::unlock(&stored, "prod", &key)?.change(&stored, KeyChange::Rotate)?;
    }
    sqlx::query("UPDATE nodeseal_keys SET value = $1").bind(stored).execute(&bench.pool).await?;
    bench.writes("default").await?;
    prepared.writes("prepared").await
}

/// Prints the round with the median ratio. In each round the two took turns, so a busy machine slows them alike.
fn compare(what: &str, mut rounds: Vec<[f64; 2]>) {
    rounds.sort_by(|[a, b], [c, d]| f64::total_cmp(&(b / a), &(d / c)));
    let [plain, sealed] = rounds[rounds.len() / 2];
    println!("{what}: {sealed:.0} rows/s, in plaintext {plain:.0}: {:.2}×", sealed / plain);
}

impl Bench {
    async fn run(&self, sql: &'static str) -> DatabaseResult<()> {
        Ok(sqlx::raw_sql(sql).execute(&self.pool).await.map(drop)?)
    }

    /// With `open_for`, the write is made in a transaction that stays open for so long.
    async fn write(&self, id: i64, seals: bool, open_for: Option<Duration>) -> DatabaseResult<()> {
        let plain = sqlx::query(PUT_PLAIN).bind(id).bind(VALUE);
        let (mut tx, time) = match open_for {
            None if seals => return Ok(self.keys.put("t", id.to_be_bytes(), VALUE).await?),
            None => return Ok(plain.execute(&self.pool).await.map(drop)?),
            Some(time) => (self.pool.begin().await?, time),
        };
        if seals {
            let sealed = self.keys.seal_in(&mut tx, "t", id.to_be_bytes(), VALUE).await?;
            sqlx::query(PUT_SEALED).bind(id).bind(sealed).execute(&mut *tx).await?;
        } else {
            plain.execute(&mut *tx).await?;
        }
        if !time.is_zero() {
            sleep(time).await;
        }
        Ok(tx.commit().await?)
    }

    /// Returns the rows that all writers commit in a second.
    async fn rate(
        &self,
        seals: bool,
        open_for: Option<Duration>,
        seconds: u64,
    ) -> DatabaseResult<f64> {
        let (mut writers, began) = (JoinSet::new(), Instant::now());
        for writer in 0..WRITERS {
            let (bench, mut count) = (self.clone(), 0);
            writers.spawn(async move {
                sleep(open_for.unwrap_or_default() * writer / WRITERS).await;
                while began.elapsed().as_secs() < seconds {
                    bench.write((count * WRITERS + writer).into(), seals, open_for).await?;
                    count += 1;
                }
                Ok(count)
            });
        }
        let count = writers.join_all().await.into_iter().sum::<DatabaseResult<u32>>()?;
        Ok(f64::from(count) / began.elapsed().as_secs_f64())
    }

    async fn writes(&self, mode: &str) -> DatabaseResult<()> {
        for (what, open_for) in [("put", None), ("seal_in", Some(Duration::ZERO))] {
            let mut rounds = Vec::new();
            for _ in 0..5 {
                self.run("TRUNCATE plain, sealed").await?;
                rounds.push([
                    self.rate(false, open_for, 2).await?,
                    self.rate(true, open_for, 2).await?,
                ]);
            }
            compare(
                &format!("{what}, {mode}, {} DEKs", self.keys.status().await?.deks.len()),
                rounds,
            );
        }
        Ok(())
    }

    async fn key_changes(&self) -> DatabaseResult<()> {
        let changes = async {
            let (mut times, began) = (Vec::new(), Instant::now());
            while began.elapsed().as_secs() < 4 {
                sleep(Duration::from_millis(310)).await;
                let began = Instant::now();
                self.keys.change(KeyChange::Rotate).await?;
                times.push(began.elapsed());
            }
            times.sort();
            Ok(times)
        };
        let (_, times) =
            tokio::try_join!(self.rate(true, Some(Duration::from_millis(50)), 6), changes)?;
        println!("key changes among transactions of 50 ms: {times:.0?}");
        Ok(())
    }

    async fn reseal(&self, rows: i32) -> DatabaseResult<()> {
        self.run("TRUNCATE plain, sealed").await?;
        let fill = sqlx::query("INSERT INTO plain SELECT generate_series(1, $1), $2");
        fill.bind(rows).bind(VALUE).execute(&self.pool).await?;
        self.run("INSERT INTO sealed TABLE plain").await?;
        assert_eq!(self.keys.migrate(|_, _| None).await?.replaced, u64::try_from(rows)?);
        self.rewrite().await?;
        let mut rounds = Vec::new();
        for _ in 0..3 {
            self.run("VACUUM ANALYZE").await?;
            self.keys.change(KeyChange::Rotate).await?;
            let began = Instant::now();
            self.rewrite().await?;
            let (plain, began) = (began.elapsed(), Instant::now());
            assert_eq!(self.keys.maintain().await?.replaced, u64::try_from(rows)?);
            rounds.push([plain, began.elapsed()].map(|time| f64::from(rows) / time.as_secs_f64()));
        }
        compare(&format!("maintain, {rows} rows"), rounds);
        Ok(())
    }

    /// Reads the plaintext in pages, and writes each back in one statement.
    async fn rewrite(&self) -> DatabaseResult<()> {
        let mut after = 0i64;
        loop {
            let page = sqlx::query_as("SELECT * FROM plain WHERE id > $1 ORDER BY id LIMIT 1000");
            let page: Vec<(i64, Vec<u8>)> = page.bind(after).fetch_all(&self.pool).await?;
            let (ids, values): (Vec<_>, Vec<_>) = page.into_iter().unzip();
            let Some(last) = ids.last() else { return Ok(()) };
            after = *last;
            let sql = "UPDATE plain t SET value = n.value FROM unnest($1, $2) n (id, value) WHERE t.id = n.id";
            sqlx::query(sql).bind(ids).bind(values).execute(&self.pool).await?;
        }
    }
}
