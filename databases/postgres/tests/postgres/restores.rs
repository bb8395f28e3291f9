//! Backups, with PostgreSQL's own programs.

use super::*;

#[tokio::test]
async fn a_running_node_follows_a_restore_but_not_to_a_leaked_key() {
    let (site, keys) = Site::with_rows(50).await;
    site.server.run("pg_dump", &["-Fc", "-f", "dump"]);
    let restore = || site.server.run("pg_restore", &["--clean", "-1", "-d", "postgres", "dump"]);
    renew(&keys).await;
    restore();
    assert!(keys.get("secrets", "1").await.unwrap().is_some());
    keys.put("secrets", "a", b"a").await.unwrap();
    assert_eq!(site.whole_rows(1).await, 51);

    keys.change(KeyChange::Leaked(&key(2))).await.unwrap();
    restore();
    let refused = keys.put("secrets", "b", b"b").await;
    assert!(matches!(refused, Err(Error::DataKeys(DataKeysError::Restored))));
    keys.change(KeyChange::Leaked(&key(2))).await.unwrap();
    keys.put("secrets", "b", b"b").await.unwrap();
    assert_eq!(site.whole_rows(2).await, 51);
}

#[tokio::test]
async fn rows_that_are_restored_beside_new_keys_are_rescued() {
    let (site, _) = Site::with_rows(50).await;
    let of_backup = site.stored_keys(1).await;
    site.server.run("pg_dump", &["-Fc", "-f", "dump"]);
    site.run("TRUNCATE secrets, nodeseal_keys").await;
    let early = site.node().await;
    early.put("secrets", "a", b"a").await.unwrap();
    site.server.run("pg_restore", &["--data-only", "-t", "secrets", "-d", "postgres", "dump"]);
    assert_eq!(early.rescue(&of_backup, &[]).await.unwrap().replaced, 50);
    assert_eq!(site.whole_rows(1).await, 51);
}

#[tokio::test]
async fn a_damaged_or_deleted_key_row_is_repaired() {
    let (site, keys) = Site::with_rows(5).await;
    for damage in
        ["UPDATE nodeseal_keys SET value = set_byte(value, 900, 0)", "DELETE FROM nodeseal_keys"]
    {
        site.run(damage).await;
        for refused in
            [keys.put("secrets", "a", b"a").await, start(&site.pool, tables()).await.map(drop)]
        {
            assert!(matches!(refused, Err(Error::DataKeys(DataKeysError::NeedsRepair))));
        }
        assert_ne!(keys.repair(&[]).await.unwrap().duties, []);
        assert_eq!(site.whole_rows(1).await, 5);
    }
}

/// The manual's steps.
#[tokio::test]
async fn the_clean_up_removes_plaintext_from_the_table_and_its_statistics() {
    let site = Site::new(
        "INSERT INTO secrets SELECT n, ('hunter' || n)::bytea FROM generate_series(1, 200) n; ANALYZE secrets",
    )
    .await;
    assert_eq!(site.node().await.migrate(|_, _| None).await.unwrap().replaced, 200);
    let search = "SELECT position('hunter' IN pg_read_binary_file(pg_relation_filepath('secrets'))) > 0,
        bool_or(histogram_bounds::text ~ encode('hunter', 'hex')) FROM pg_stats WHERE tablename = 'secrets'";
    for (step, found) in
        [("SELECT 1", "t|t"), ("VACUUM FULL secrets", "f|t"), ("ANALYZE secrets", "f|f")]
    {
        site.psql(step);
        site.psql("CHECKPOINT");
        assert_eq!(site.psql(search), found, "{step}");
    }
}
