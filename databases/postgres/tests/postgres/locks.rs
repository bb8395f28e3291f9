//! Key changes among the caller's transactions.

use nodeseal::data_keys::DatabaseDuty;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::*;

async fn until_blocked<T>(site: &Site, task: &JoinHandle<T>) {
    while site.psql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "0" {
        assert!(!task.is_finished());
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn key_changes_get_past_transactions_that_always_overlap() {
    let (site, keys) = Site::with_rows(1).await;
    keys.create_tenant("acme").await.unwrap();
    let mut writers = JoinSet::<()>::new();
    for n in 0..16 {
        let (pool, acme) = (site.pool.clone(), keys.tenant("acme"));
        writers.spawn(async move {
            loop {
                let mut tx = pool.begin().await.unwrap();
                acme.seal_in(&mut tx, "secrets", "a", b"").await.unwrap();
                sleep(Duration::from_millis(150 + 7 * n)).await;
                tx.commit().await.unwrap();
            }
        });
    }
    sleep(Duration::from_secs(1)).await;
    let mut changes = JoinSet::new();
    for keys in [site.node().await, site.node().await, keys.tenant("acme")] {
        changes.spawn(async move { keys.change(KeyChange::Rotate).await.unwrap() });
    }
    changes.join_all().await;
    assert!(writers.try_join_next().is_none());
    assert_eq!(site.stored_keys(1).await.status().deks.len(), 3);
}

#[tokio::test]
async fn a_transaction_that_stays_open_stops_the_change_but_no_writer() {
    let (site, keys) = Site::with_rows(1).await;
    let mut open = site.pool.begin().await.unwrap();
    keys.seal_in(&mut open, "secrets", "a", b"").await.unwrap();
    let hasty = start(&site.pool, tables().max_stall(Duration::from_millis(50))).await.unwrap();
    let change = tokio::spawn(async move { hasty.change(KeyChange::Rotate).await });
    while !change.is_finished() {
        keys.put("secrets", "1", b"1").await.unwrap();
    }
    assert!(matches!(change.await.unwrap(), Err(Error::Database(_))));
    assert_eq!(site.stored_keys(1).await.status().generation, 1);
}

#[tokio::test]
async fn a_snapshot_from_before_a_key_change_gets_a_serialization_failure() {
    let (site, keys) = Site::with_rows(1).await;
    let mut tx =
        site.pool.begin_with("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    renew(&site.node().await).await;
    assert_eq!(sql_state(keys.seal_in(&mut tx, "secrets", "a", b"").await), "40001");
}

#[tokio::test]
async fn one_connection_suffices_and_survives_timeouts() {
    let (site, other) = Site::with_rows(30).await;
    let pool = PgPoolOptions::new().max_connections(1).connect(&site.server.url()).await.unwrap();
    let keys = start(&pool, tables()).await.unwrap();
    for millis in 0..60 {
        _ = timeout(Duration::from_millis(millis * 3), renew(&keys)).await;
        let mut tx = pool.begin().await.unwrap();
        let query = sqlx::query_as(
            "SELECT current_setting('row_security'), value FROM secrets WHERE id = '1'",
        );
        let (row_security, stored): (String, Vec<u8>) = query.fetch_one(&mut *tx).await.unwrap();
        assert_eq!(row_security, "on");
        assert_eq!(keys.open_in(&mut tx, "secrets", "1", &stored).await.unwrap().expose(), b"1");
    }
    renew(&other).await;
    assert_eq!(site.whole_rows(1).await, 30);
}

#[tokio::test]
async fn a_locked_row_is_listed_and_holds_up_no_other() {
    let (site, _) = Site::with_rows(2000).await;
    let keys = start(&site.pool, tables().max_stall(Duration::from_millis(50))).await.unwrap();
    let leaked = site.stored_keys(1).await;
    // A foreign key takes the second kind of lock, which lets an update pass.
    let locks = "BEGIN; SELECT FROM secrets WHERE id = '1000' FOR UPDATE;
        SELECT FROM secrets WHERE id = '7' FOR KEY SHARE";
    let busy = site.pool.begin_with(locks).await.unwrap();
    keys.change(KeyChange::Leaked(&key(2))).await.unwrap();
    let report = keys.maintain().await.unwrap();
    assert_eq!((report.replaced, report.left, &*report.listed[0].1), (1999, 1, &b"1000"[..]));
    assert_eq!(report.duties, [DatabaseDuty::Maintain]);
    let mut rows: Vec<(String, Vec<u8>)> =
        sqlx::query_as("TABLE secrets").fetch_all(&site.pool).await.unwrap();
    rows.retain(|(id, sealed)| leaked.open("secrets", id, sealed).is_ok());
    assert_eq!((rows.len(), keys.destroy(NOW).await.unwrap()), (1, 0));

    busy.commit().await.unwrap();
    assert_eq!(keys.maintain().await.unwrap().replaced, 1);
    assert_eq!((keys.destroy(NOW).await.unwrap(), site.whole_rows(2).await), (1, 2000));
}

#[tokio::test]
async fn locked_keys_guards_and_records_are_not_skipped() {
    let (site, keys) = Site::with_rows(1).await;
    keys.create_tenant("acme").await.unwrap();
    let hasty = start(&site.pool, tables().max_stall(Duration::from_millis(5))).await.unwrap();
    for table in ["tenants", "nodeseal_keys", "nodeseal_records"] {
        keys.change(KeyChange::Rotate).await.unwrap();
        let lock = AssertSqlSafe(format!("BEGIN; SELECT FROM {table} FOR UPDATE"));
        let busy = site.pool.begin_with(lock).await.unwrap();
        assert!(matches!(hasty.maintain().await, Err(Error::Database(_))), "{table}");
        busy.commit().await.unwrap();
        assert_eq!(keys.maintain().await.unwrap().left, 0);
        // So that the next round gets as far as a value's guard.
        keys.erase_tenant("acme").await.unwrap();
    }
}

#[tokio::test]
async fn a_put_repeats_itself_after_a_serialization_failure() {
    let (site, _) = Site::with_rows(1).await;
    site.run("ALTER ROLE postgres SET default_transaction_isolation = 'repeatable read'").await;
    let keys = start(&connect(&site.server.url(), 100).await, tables()).await.unwrap();
    let other = site.pool.begin_with("BEGIN; UPDATE secrets SET value = ''").await.unwrap();
    let put = tokio::spawn(async move { keys.put("secrets", "1", b"1").await });
    until_blocked(&site, &put).await;
    other.commit().await.unwrap();
    put.await.unwrap().unwrap();
    assert_eq!(site.whole_rows(1).await, 1);
}

/// Its caller may restart next, and so discard the last copy of that row's DEK.
#[tokio::test]
async fn a_repair_waits_for_a_locked_row() {
    let (site, keys) = Site::with_rows(3).await;
    site.run("CREATE TABLE old AS TABLE nodeseal_keys").await;
    renew(&keys).await;
    site.run("UPDATE nodeseal_keys SET value = (SELECT value FROM old)").await;
    let busy = site.pool.begin_with("BEGIN; SELECT FROM secrets LIMIT 1 FOR UPDATE").await.unwrap();
    let repair = tokio::spawn(async move { keys.repair(&[]).await.unwrap().replaced });
    until_blocked(&site, &repair).await;
    busy.commit().await.unwrap();
    assert_eq!((repair.await.unwrap(), site.whole_rows(1).await), (3, 3));
}
