//! Columns and ids of all shapes.

use nodeseal::data_keys::Database;

use super::*;

#[tokio::test]
async fn columns_that_could_lose_rows_are_refused() {
    let site = Site::new(
        r#"CREATE VIEW view AS TABLE secrets;
        CREATE TABLE padded (id text PRIMARY KEY, value char(200));
        CREATE TABLE nullable (id text UNIQUE, value bytea);
        CREATE TABLE composite (id text, more text, value bytea, PRIMARY KEY (id, more));
        CREATE TABLE fraction (id numeric PRIMARY KEY, value bytea);
        CREATE TABLE inherited (id text PRIMARY KEY, value bytea); CREATE TABLE heir () INHERITS (inherited);
        CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE TABLE caseless (id text COLLATE any_case PRIMARY KEY, value bytea)"#,
    )
    .await;
    for table in
        "view padded nullable composite fraction inherited caseless secrets missing a\0b".split(' ')
    {
        let tables = tables().label("more", column(table));
        assert!(Postgres::new(site.pool.clone(), tables).await.is_err(), "{table}");
    }
}

#[tokio::test]
async fn an_id_has_one_spelling() {
    let site = Site::new(
        "CREATE TABLE n (id int PRIMARY KEY, value bytea); CREATE TABLE u (id uuid PRIMARY KEY, value bytea);
        CREATE TABLE v (id varchar(2) PRIMARY KEY, value bytea); CREATE TABLE b (id int PRIMARY KEY, value bytea)",
    )
    .await;
    let all = ["n", "u", "v"].iter().fold(tables(), |all, it| all.label(it, column(it)));
    let all = all.label("b", Column::new("b", "value", "id", IdBytes::BigEndian32));
    let keys = start(&site.pool, all).await.unwrap();
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let (upper, bare) = (uuid.to_uppercase(), uuid.replace('-', ""));
    for (label, right, wrong) in [
        ("n", "7", ["07", "+7"]),
        ("u", uuid, [&upper, &bare]),
        ("v", "éé", ["éé ", "a\0"]),
        ("b", "\0\0\0\x07", ["7", "\0\0\0\0\0\0\0\x07"]),
    ] {
        keys.put(label, right, b"value").await.unwrap();
        let mut tx = site.pool.begin().await.unwrap();
        for id in wrong {
            assert!(keys.seal_in(&mut tx, label, id, b"").await.is_err(), "{id}");
        }
    }
    site.run("ALTER TABLE b ALTER id TYPE int8").await;
    renew(&keys).await;
    assert!(keys.get("b", 7i32.to_be_bytes()).await.unwrap().is_some());
}

#[tokio::test]
async fn a_migration_leaves_nulls_other_columns_and_rows_that_would_not_fit() {
    let site = Site::new(
        "ALTER TABLE secrets ALTER value TYPE varchar(100), ADD owner text NOT NULL;
        ALTER TABLE tenants ALTER value DROP NOT NULL, ADD name text NOT NULL;
        INSERT INTO tenants VALUES ('acme', NULL, 'Acme');
        INSERT INTO secrets VALUES ('null', NULL, 'o'), ('empty', '', 'o'), ('base64', 'aGk=', 'o'),
            ('long', repeat('é', 50), 'o')",
    )
    .await;
    let keys = site.node().await;
    let report = keys.migrate(|_, _| None).await.unwrap();
    assert_eq!((report.replaced, report.left), (2, 1));
    assert!(keys.get("secrets", "null").await.unwrap().is_none());
    for (id, value) in [("empty", ""), ("base64", "aGk="), ("long", &"é".repeat(50))] {
        let stored = nodeseal_postgres::from_text(
            site.psql(&format!("SELECT value FROM secrets WHERE id = '{id}'")),
        );
        assert_eq!(keys.open("secrets", id, &stored).await.unwrap().expose(), value.as_bytes());
    }
    assert!(matches!(keys.put("secrets", "new", b"").await, Err(Error::Database(_))));
    assert!(keys.create_tenant("acme").await.unwrap());
    keys.tenant("acme").put("secrets", "null", b"").await.unwrap();
    assert!(keys.erase_tenant("acme").await.unwrap());
    assert_eq!(site.psql("TABLE tenants"), "acme||Acme");
}

#[tokio::test]
async fn a_trigger_that_cuts_values_changes_no_row() {
    let site = Site::new(
        "INSERT INTO secrets VALUES ('a', 'the only plaintext');
        CREATE FUNCTION cut() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN new.value = substring(new.value FOR 60); RETURN new; END';
        CREATE TRIGGER cut BEFORE INSERT OR UPDATE ON secrets FOR EACH ROW EXECUTE FUNCTION cut()",
    )
    .await;
    let (keys, before) = (site.node().await, site.psql("SELECT xmin, * FROM secrets"));
    assert!(keys.migrate(|_, _| None).await.is_err());
    assert!(keys.put("secrets", "a", b"another value").await.is_err());
    assert_eq!(site.psql("SELECT xmin, * FROM secrets"), before);
}

#[tokio::test]
async fn a_page_of_large_values_is_short() {
    let site = Site::new(
        "INSERT INTO secrets SELECT n, repeat('x', 3000000)::bytea FROM generate_series(1, 9) n",
    )
    .await;
    let db = Postgres::new(site.pool.clone(), tables()).await.unwrap();
    assert_eq!(db.page("secrets", None).await.unwrap().len(), 2);
}

#[tokio::test]
async fn an_erasure_that_fails_is_not_recorded() {
    let site = Site::new("CREATE TABLE users (tenant text REFERENCES tenants)").await;
    let keys = site.node().await;
    keys.create_tenant("acme").await.unwrap();
    site.run("INSERT INTO users VALUES ('acme')").await;
    assert_eq!(sql_state(keys.erase_tenant("acme").await), "23503");
    assert_eq!(site.psql("TABLE nodeseal_records"), "");
}

#[tokio::test]
async fn ids_stay_text_and_use_the_index_whatever_the_servers_settings() {
    check_ids(tables()).await;
    check_ids(tables().prepared_statements()).await;
}

async fn check_ids(tables: Tables) {
    let site = Site::new("").await;
    site.run(
        "ALTER ROLE postgres SET bytea_output = escape; ALTER ROLE postgres SET enable_seqscan = off;
        ALTER ROLE postgres SET standard_conforming_strings = off",
    )
    .await;
    for encoding in ["utf8", "latin1", "sql_ascii"] {
        site.run(&format!("CREATE DATABASE {encoding} ENCODING {encoding} TEMPLATE template0"))
            .await;
        let options = (*site.pool.connect_options()).clone().database(encoding);
        let pool = PgPoolOptions::new().max_connections(1).connect_with(options).await.unwrap();
        sqlx::raw_sql(SCHEMA).execute(&pool).await.unwrap();
        let keys = start(&pool, tables.clone()).await.unwrap();
        let scans = async || -> i64 {
            sqlx::raw_sql("SELECT pg_stat_force_next_flush()").execute(&pool).await.unwrap();
            let sql = "SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'secrets'";
            sqlx::query_scalar(sql).fetch_one(&pool).await.unwrap()
        };
        let before = scans().await;
        let ids =
            ["", "\n\u{1}a", "$1 $$", "'; TRUNCATE secrets; --", "NULL", "\\", "\\x41", "é\\'"];
        for id in ids {
            assert!(keys.create_tenant(id).await.unwrap());
            let tenant = keys.tenant(id);
            tenant.put("secrets", id, id.as_bytes()).await.unwrap();
            assert_eq!(tenant.get("secrets", id).await.unwrap().unwrap().expose(), id.as_bytes());
        }
        assert_eq!(scans().await, before);
        let query = sqlx::query_scalar::<_, String>("SELECT id FROM secrets ORDER BY id");
        assert_eq!(query.fetch_all(&pool).await.unwrap(), ids);
        renew(&keys).await;
    }
}
