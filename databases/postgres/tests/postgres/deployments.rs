//! The rows of the manual's table of deployments that no other test covers.

use super::*;

#[tokio::test]
async fn serializable_transactions_a_timeout_and_hash_partitions_work() {
    let site = Site::new(
        "DROP TABLE secrets; CREATE TABLE secrets (id text PRIMARY KEY, value bytea) PARTITION BY HASH (id);
        CREATE TABLE even PARTITION OF secrets FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE odd PARTITION OF secrets FOR VALUES WITH (MODULUS 2, REMAINDER 1);
        ALTER ROLE postgres SET default_transaction_isolation = serializable;
        ALTER ROLE postgres SET statement_timeout = '20s'",
    )
    .await;
    for tables in [tables(), tables().prepared_statements()] {
        let keys = start(&connect(&site.server.url(), 100).await, tables).await.unwrap();
        for id in (0..20).map(|n| n.to_string()) {
            keys.put("secrets", &id, id.as_bytes()).await.unwrap();
        }
        renew(&keys).await;
        assert_eq!(site.whole_rows(1).await, 20);
    }
}

#[tokio::test]
async fn a_node_follows_a_failover_to_a_copy_that_lacks_its_dek() {
    let (mut site, keys) = Site::with_rows(3).await;
    site.server.run("pg_basebackup", &["-D", "copy", "--checkpoint=fast", "--no-sync"]);
    renew(&keys).await;
    site.server.kill();
    site.server.run("sh", &["-c", "mv data lost && mv copy data"]);
    site.server.resume();
    keys.put("secrets", "4", b"4").await.unwrap();
    assert_eq!(site.whole_rows(1).await, 4);
}

#[tokio::test]
async fn jsonb_and_citext_are_refused() {
    let site = Site::new(
        "CREATE EXTENSION citext; CREATE TABLE a (id citext PRIMARY KEY, value bytea);
        CREATE TABLE b (id text PRIMARY KEY, value jsonb)",
    )
    .await;
    for table in ["a", "b"] {
        assert!(
            Postgres::new(site.pool.clone(), tables().label("t", column(table))).await.is_err()
        );
    }
}

#[tokio::test]
async fn a_check_on_another_column_fails_put_and_a_row_that_violates_it_fails_maintain() {
    let (site, keys) = Site::with_rows(2).await;
    site.run("ALTER TABLE secrets ADD owner text, ADD CHECK (owner IS NOT NULL) NOT VALID").await;
    keys.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(sql_state(keys.maintain().await), "23514");
    site.run("UPDATE secrets SET owner = 'ops'").await;
    renew(&keys).await;
    assert_eq!(sql_state(keys.put("secrets", "1", b"other").await), "23514");
    assert_eq!(site.whole_rows(1).await, 2);
}

#[tokio::test]
async fn tenants_keys_need_a_policy_for_update() {
    let (site, keys) = Site::with_rows(1).await;
    keys.create_tenant("acme").await.unwrap();
    site.run(
        "CREATE ROLE app; GRANT ALL ON ALL TABLES IN SCHEMA public TO app;
        ALTER TABLE tenants ENABLE ROW LEVEL SECURITY; CREATE POLICY r ON tenants FOR SELECT USING (true)",
    )
    .await;
    let options = (*site.pool.connect_options()).clone().options([("role", "app")]);
    let pool = PgPool::connect_with(options).await.unwrap();
    let acme = start(&pool, tables()).await.unwrap().tenant("acme");
    let writes = async || {
        let sealed = acme.seal_in(&mut pool.begin().await.unwrap(), "secrets", "a", b"a").await;
        [sealed.is_ok(), acme.put("secrets", "a", b"a").await.is_ok()]
    };
    assert_eq!(writes().await, [false; 2]);
    site.run("CREATE POLICY w ON tenants FOR UPDATE USING (true)").await;
    assert_eq!(writes().await, [true; 2]);
}

#[tokio::test]
async fn a_read_only_transaction_cannot_read_the_keys() {
    let (site, keys) = Site::with_rows(1).await;
    let query = sqlx::query_scalar("SELECT value FROM secrets");
    let stored: Vec<u8> = query.fetch_one(&site.pool).await.unwrap();
    let mut tx = site.pool.begin_with("BEGIN READ ONLY").await.unwrap();
    assert_eq!(sql_state(keys.open_in(&mut tx, "secrets", "1", &stored).await), "25006");
    assert_eq!(keys.open("secrets", "1", &stored).await.unwrap().expose(), b"1");
}

#[tokio::test]
async fn two_sets_of_keys_need_their_own_records() {
    for (records, is_kept) in [("records", true), ("nodeseal_records", false)] {
        let (site, keys) = Site::with_rows(1).await;
        for table in ["records", "a", "b"] {
            site.run(&format!("CREATE TABLE {table} (LIKE tenants INCLUDING ALL)")).await;
        }
        keys.change(KeyChange::Rotate).await.unwrap();
        assert_eq!(keys.maintain().await.unwrap().left, 0);
        let before = site.psql("TABLE nodeseal_records");
        let tables = Tables::new().label("secrets", column("a")).label("tenants", column("b"));
        let tables = tables.keys(column("nodeseal_keys"), "other").records(column(records));
        let other = start(&site.pool, tables).await.unwrap();
        other.put("secrets", "1", b"1").await.unwrap();
        renew(&other).await;
        assert_eq!(site.psql("TABLE nodeseal_records").contains(&before), is_kept);
    }
}
