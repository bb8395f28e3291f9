//! Rows that a scan might not see.

use nodeseal::data_keys::{Database, DatabaseResult, GuardedWrite};

use super::*;

#[tokio::test]
async fn row_level_security_fails_a_scan_unless_its_role_sees_all() {
    let (site, keys) = Site::with_rows(300).await;
    keys.create_tenant("acme").await.unwrap();
    site.run(
        r#"CREATE ROLE "Keeper" BYPASSRLS; CREATE ROLE app LOGIN PASSWORD 'app' IN ROLE "Keeper";
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO "Keeper";
        ALTER TABLE secrets ENABLE ROW LEVEL SECURITY; ALTER TABLE tenants ENABLE ROW LEVEL SECURITY;
        CREATE POLICY some_rows ON secrets USING (id::int <= 100)"#,
    )
    .await;
    let options = (*site.pool.connect_options()).clone().username("app").password("app");
    let pool = PgPoolOptions::new().max_connections(1).connect_with(options).await.unwrap();

    let app = start(&pool, tables()).await.unwrap();
    app.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(sql_state(app.maintain().await), "42501");
    assert_eq!(sql_state(app.destroy(NOW).await), "42501");
    assert_eq!(sql_state(app.erase_tenant("acme").await), "42501");

    let keeper = start(&pool, tables().role("Keeper")).await.unwrap();
    renew(&keeper).await;
    assert!(!keeper.create_tenant("acme").await.unwrap());
    assert!(keeper.erase_tenant("acme").await.unwrap());
    assert!(keeper.get("secrets", "101").await.unwrap().is_none());
    assert_eq!(sql_state(keeper.put("secrets", "101", b"").await), "42501");
    assert_eq!(site.whole_rows(1).await, 300);

    // A tenant's `put` is subject to the policies too.
    site.run("CREATE POLICY all_rows ON tenants USING (true)").await;
    assert!(keeper.create_tenant("globex").await.unwrap());
    app.tenant("globex").put("secrets", "-1", b"").await.unwrap();
    assert_eq!(sql_state(keeper.tenant("globex").put("secrets", "301", b"").await), "42501");
    site.run("DROP POLICY all_rows ON tenants").await;

    // The usual policy raises an error on a connection without its setting.
    site.run(
        "ALTER POLICY some_rows ON secrets USING (id = current_setting('app.tenant'));
        CREATE POLICY own_row ON tenants USING (id = current_setting('app.tenant'))",
    )
    .await;
    assert!(keeper.create_tenant("acme").await.unwrap());
    keeper.tenant("acme").change(KeyChange::Rotate).await.unwrap();
    renew(&keeper).await;
    let mut tx = pool.begin_with("BEGIN; SET LOCAL app.tenant = 'acme'").await.unwrap();
    keeper.tenant("acme").seal_in(&mut tx, "secrets", "acme", b"").await.unwrap();
    drop(tx);

    site.run("DELETE FROM nodeseal_keys; DROP POLICY some_rows ON secrets").await;
    assert_eq!(sql_state(start(&pool, tables()).await), "42501");
}

/// Forwards only the methods that have no default.
struct Wrapper(Postgres);

impl Database for Wrapper {
    fn labels(&self) -> Vec<String> {
        self.0.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        self.0.get(label, id).await
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        self.0.page(label, after).await
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.0.write(write).await
    }
}

#[tokio::test]
async fn row_level_security_applies_to_a_put_through_a_wrapper() {
    let site = Site::new("").await;
    site.node().await.create_tenant("acme").await.unwrap();
    site.run(
        r#"CREATE ROLE "Keeper" BYPASSRLS; CREATE ROLE app LOGIN PASSWORD 'app' IN ROLE "Keeper";
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO "Keeper";
        ALTER TABLE secrets ENABLE ROW LEVEL SECURITY;
        CREATE POLICY some_rows ON secrets USING (id::int <= 100)"#,
    )
    .await;
    let options = (*site.pool.connect_options()).clone().username("app").password("app");
    let pool = PgPoolOptions::new().max_connections(1).connect_with(options).await.unwrap();
    let db = Wrapper(Postgres::new(pool, tables().role("Keeper")).await.unwrap());
    let options = StartOptions::new("prod").key(key(1)).tenants("tenants");
    let keys = SharedKeys::start(db, options).await.unwrap();

    for (keys, allowed) in [(keys.tenant("acme"), "1"), (keys, "2")] {
        keys.put("secrets", allowed, b"").await.unwrap();
        assert_eq!(sql_state(keys.put("secrets", "101", b"").await), "42501");
    }
    assert_eq!(site.psql("SELECT string_agg(id, ' ' ORDER BY id) FROM secrets"), "1 2");
}

#[tokio::test]
async fn a_standby_is_refused() {
    let (mut site, keys) = Site::with_rows(1).await;
    site.server.demote();
    assert_eq!(sql_state(keys.duties().await), "0A000");
    assert_eq!(site.whole_rows(1).await, 1);
}

#[tokio::test]
async fn a_table_that_is_rewritten_during_the_count_does_not_look_empty() {
    let (site, _) = Site::with_rows(3).await;
    site.run("CREATE TABLE old AS TABLE secrets; ALTER ROLE postgres SET default_transaction_isolation = 'repeatable read'").await;
    let keys = start(&PgPool::connect(&site.server.url()).await.unwrap(), tables()).await.unwrap();
    keys.change(KeyChange::Rotate).await.unwrap();
    assert_eq!(keys.maintain().await.unwrap().replaced, 3);
    site.run("UPDATE secrets s SET value = old.value FROM old WHERE s.id = old.id").await;

    let mut tx = site.pool.begin().await.unwrap();
    sqlx::query("ALTER TABLE secrets ADD x float DEFAULT random()")
        .execute(&mut *tx)
        .await
        .unwrap();
    let duties = tokio::spawn(async move { keys.duties().await.unwrap() });
    while site.psql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "0" {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tx.commit().await.unwrap();
    assert!(matches!(duties.await.unwrap()[0], nodeseal::data_keys::DatabaseDuty::Enable(..)));
}
