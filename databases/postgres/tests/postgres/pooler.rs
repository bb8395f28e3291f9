//! Behind PgBouncer in transaction mode, where many clients take turns on each connection to the server.

use tokio::task::JoinSet;

use super::*;

const ROWS: usize = 60;

async fn two_labels(cache: usize) {
    let site = Site::new("CREATE TABLE tokens (LIKE secrets INCLUDING ALL)").await;
    let both = || tables().label("tokens", column("tokens"));
    let pooler = site.server.pgbouncer(3);
    let pool = connect(&pooler.url, cache).await;
    let keys = start(&pool, both()).await.unwrap();

    let mut tasks = JoinSet::new();
    for (writer, label) in ["secrets", "tokens"].repeat(4).into_iter().enumerate() {
        let (keys, pool) = (keys.clone(), pool.clone());
        tasks.spawn(async move {
            for id in (0..ROWS).map(|n| format!("{}-{n}", writer / 2)) {
                keys.put(label, &id, label.as_bytes()).await.unwrap();
                assert_eq!(keys.get(label, &id).await.unwrap().unwrap().expose(), label.as_bytes());
                keys.seal_in(&mut pool.begin().await.unwrap(), label, &id, b"").await.unwrap();
            }
        });
    }
    for _ in 0..3 {
        let node = start(&pool, both()).await.unwrap();
        node.change(KeyChange::Rotate).await.unwrap();
        assert_eq!(node.maintain().await.unwrap().left, 0);
    }
    tasks.join_all().await;

    let stored = site.stored_keys(1).await;
    for label in ["secrets", "tokens"] {
        let query = sqlx::query_as(AssertSqlSafe(format!("TABLE {label}")));
        let rows: Vec<(String, Vec<u8>)> = query.fetch_all(&site.pool).await.unwrap();
        assert_eq!(rows.len(), 4 * ROWS);
        for (id, sealed) in rows {
            assert_eq!(stored.open(label, id, &sealed).unwrap().expose(), label.as_bytes());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_row_reaches_its_table_without_the_statement_cache() {
    two_labels(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_row_reaches_its_table_with_the_statement_cache() {
    two_labels(100).await;
}

/// The changelog's steps.
#[tokio::test]
async fn a_row_in_another_labels_table_is_found_and_opened() {
    let site = Site::new("CREATE TABLE tokens (LIKE secrets INCLUDING ALL)").await;
    let db = Postgres::new(site.pool.clone(), tables().label("tokens", column("tokens"))).await;
    let options = StartOptions::new("prod").key(key(1)).unsealed(|_, _, _| None);
    let keys = SharedKeys::start(db.unwrap(), options).await.unwrap();
    keys.put("tokens", "a", b"astray").await.unwrap();
    keys.put("secrets", "b", b"b").await.unwrap();
    site.run("INSERT INTO secrets TABLE tokens; TRUNCATE tokens").await;

    let report = keys.migrate(|_, _| None).await.unwrap();
    let [(label, id, Error::Unauthentic)] = &report.listed[..] else { panic!("{report}") };
    assert_eq!((&**label, &**id, report.replaced), ("secrets", &b"a"[..], 0));
    let query = sqlx::query_scalar("SELECT value FROM secrets WHERE id = 'a'");
    let stored: Vec<u8> = query.fetch_one(&site.pool).await.unwrap();
    assert_eq!(keys.open("tokens", id, &stored).await.unwrap().expose(), b"astray");
}
