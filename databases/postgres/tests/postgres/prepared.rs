//! `Tables::prepared_statements`, also where it is not supported.

use nodeseal::data_keys::{Database, Transaction};
use tokio::task::JoinSet;

use super::*;

const TOKENS: &str = "CREATE TABLE tokens (LIKE secrets INCLUDING ALL)";

fn both() -> Tables {
    tables().label("tokens", column("tokens")).prepared_statements()
}

async fn single(url: &str) -> PgPool {
    PgPoolOptions::new().max_connections(1).connect(url).await.unwrap()
}

/// The server and sqlx log a query's text by default, but not its parameters.
#[tokio::test]
async fn no_text_depends_on_an_id_or_a_value() {
    let site = Site::new(TOKENS).await;
    let pool = single(&site.server.url()).await;
    let (keys, mut texts) = (start(&pool, both()).await.unwrap(), Vec::new());
    let last = "SELECT query FROM pg_stat_activity WHERE backend_type = 'client backend'
        AND application_name <> 'psql' ORDER BY query_start DESC NULLS LAST LIMIT 1";
    for id in ["a", "b"] {
        keys.put("secrets", id, id.as_bytes()).await.unwrap();
        texts.push(site.psql(last));
        keys.seal_in(&mut pool.begin().await.unwrap(), "secrets", id, b"").await.unwrap();
        keys.get("secrets", id).await.unwrap().unwrap();
        let all =
            "SELECT string_agg(statement, ';' ORDER BY statement) FROM pg_prepared_statements";
        texts.push(sqlx::query_scalar(all).fetch_one(&pool).await.unwrap());
    }
    assert_eq!(texts[..2], texts[2..]);
    assert!(texts[0].starts_with("INSERT") && texts[1].matches("FOR SHARE").count() == 2);
    assert_eq!(site.whole_rows(1).await, 2);
}

#[tokio::test]
async fn without_them_a_tenants_put_tells_nothing_of_the_plaintext_that_it_replaces() {
    let site = Site::new(
        "INSERT INTO secrets VALUES ('a', 'hunter2'); CREATE TABLE seen (query text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO seen VALUES (current_query()); RETURN NEW; END';
        CREATE TRIGGER note BEFORE UPDATE ON secrets FOR EACH ROW EXECUTE FUNCTION note()",
    )
    .await;
    let keys = site.node().await;
    keys.create_tenant("acme").await.unwrap();
    keys.tenant("acme").put("secrets", "a", b"new").await.unwrap();
    let found = site.psql(
        "SELECT strpos(query, encode('hunter2', 'hex')), strpos(query, encode(sha256('hunter2'), 'hex')) FROM seen",
    );
    assert_eq!(found.trim(), "0|0");
    assert_eq!(keys.tenant("acme").get("secrets", "a").await.unwrap().unwrap().expose(), b"new");
}

#[tokio::test]
async fn a_trigger_that_cuts_a_value_fails_the_put() {
    let site = Site::new(
        "CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN NEW.value = substring(NEW.value FOR 9); RETURN NEW; END';
        CREATE TRIGGER cut BEFORE INSERT ON secrets FOR EACH ROW EXECUTE FUNCTION cut()",
    )
    .await;
    let keys = start(&site.pool, tables().prepared_statements()).await.unwrap();
    assert!(keys.put("secrets", "a", b"a").await.is_err());
    assert_eq!(site.whole_rows(1).await, 0);
}

/// Two clients give their statements the same names, on the pooler's only connection.
#[tokio::test]
async fn a_call_that_reaches_another_tables_statement_fails() {
    // With another column that a new row needs, `put` is an UPDATE.
    let wider = "ALTER TABLE secrets ADD n int NOT NULL; ALTER TABLE tokens ADD n int NOT NULL;
        INSERT INTO secrets VALUES ('a', NULL, 0); INSERT INTO tokens TABLE secrets";
    for (plan, more) in [("custom", ""), ("generic", ""), ("generic", wider)] {
        let site = Site::new(&format!("{TOKENS}; {more}")).await;
        start(&site.pool, both()).await.unwrap();
        site.run(&format!("ALTER ROLE postgres SET plan_cache_mode = force_{plan}_plan")).await;
        let (pooler, mut nodes) = (site.server.pgbouncer(1), Vec::new());
        for label in ["secrets", "tokens"] {
            let pool = single(&pooler.url).await;
            // As if the pooler had opened a new connection.
            sqlx::raw_sql("DEALLOCATE ALL").execute(&pool).await.unwrap();
            let db = Postgres::new(pool.clone(), both()).await.unwrap();
            // With tenants, `put` would fail at its read, and never reach its own statement.
            let options = StartOptions::new("prod").key(key(1)).max_age(Duration::ZERO);
            let keys = SharedKeys::start(db.clone(), options).await.unwrap();
            keys.put(label, "a", b"a").await.unwrap();
            db.get(label, b"a").await.unwrap().unwrap();
            pool.begin().await.unwrap().guard(&db, label, b"a", None).await.unwrap().unwrap();
            nodes.push((keys, db, pool));
        }
        let ((keys, db, pool), before) = (&nodes[0], site.psql("TABLE tokens"));
        for id in ["a", "absent"] {
            assert_eq!(sql_state(keys.put("secrets", id, b"").await), "22P02");
            let read = db.get("secrets", id.as_bytes()).await;
            assert_eq!(sql_state(read.map_err(Error::Database)), "22P02");
            let locked =
                pool.begin().await.unwrap().guard(db, "secrets", id.as_bytes(), None).await;
            assert_eq!(sql_state(locked.map_err(Error::Database)), "22P02");
        }
        assert_eq!((site.psql("TABLE tokens"), site.whole_rows(1).await), (before, 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_pgbouncer_no_acknowledged_row_is_lost_or_misplaced() {
    for cache in [0, 100] {
        let site = Site::new(TOKENS).await;
        start(&site.pool, both()).await.unwrap();
        let (pooler, mut tasks) = (site.server.pgbouncer(3), JoinSet::new());
        let pool = connect(&pooler.url, cache).await;
        let db = Postgres::new(pool, both()).await.unwrap();
        let options = || StartOptions::new("prod").key(key(1)).tenants("tenants");
        let mut started = SharedKeys::start(db.clone(), options()).await;
        for _ in 0..20 {
            if started.is_err() {
                started = SharedKeys::start(db.clone(), options()).await;
            }
        }
        let keys = started.unwrap();
        for (writer, label) in ["secrets", "tokens"].repeat(4).into_iter().enumerate() {
            let keys = keys.clone();
            tasks.spawn(async move {
                let mut acknowledged = Vec::new();
                for id in (0..100).map(|n| format!("{}-{n}", writer / 2)) {
                    if keys.put(label, &id, label.as_bytes()).await.is_ok() {
                        assert!(!matches!(keys.get(label, &id).await, Ok(None)));
                        acknowledged.push((label.to_owned(), id));
                    }
                }
                acknowledged
            });
        }
        let (acknowledged, stored) = (tasks.join_all().await.concat(), site.stored_keys(1).await);
        let all = "SELECT 'secrets', * FROM secrets UNION ALL SELECT 'tokens', * FROM tokens";
        let rows: Vec<(String, String, Vec<u8>)> =
            sqlx::query_as(all).fetch_all(&site.pool).await.unwrap();
        for (label, id, sealed) in &rows {
            assert_eq!(stored.open(label, id, sealed).unwrap().expose(), label.as_bytes());
        }
        assert!(!acknowledged.is_empty());
        assert!(
            acknowledged.iter().all(|it| rows.iter().any(|row| (&row.0, &row.1) == (&it.0, &it.1)))
        );
    }
}
