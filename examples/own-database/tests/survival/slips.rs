//! Slips of the caller, after which a destruction must be refused.

use crate::released::{Database, Result, Snapshot, Sqlite, TABLE, Transaction};
use nodeseal::data_keys::{DataKeysError, KeyChange};

use crate::site::{Engine, Site, id, on_both, refusal, renew, rotate};

on_both!(
    rows_that_were_not_resealed_keep_their_dek,
    values_behind_a_tag_byte_keep_their_dek,
    a_census_in_an_early_read_transaction_destroys_nothing,
    a_read_transaction_outlives_a_destruction,
);

fn rows_that_were_not_resealed_keep_their_dek<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(100);
    let mut keys = site.node(&db);
    // The least id is the easiest for a scan to miss.
    oracle.put(&db, &mut keys, "", "nameless");
    let old = rotate(&db, &mut keys);
    assert!(matches!(refusal(keys.destroy(&db, &old)), DataKeysError::InUse { count: 101, .. }));
    oracle.verify(&db, site.node(&db));
    assert_eq!(keys.reseal(&db).unwrap().replaced, 101);
    keys.destroy(&db, &old).unwrap();
    oracle.verify(&db, site.node(&db));
}

fn values_behind_a_tag_byte_keep_their_dek<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(100);
    let recode = |code: &dyn Fn(&[u8]) -> Vec<u8>| {
        db.write(|tx| tx.page(None)?.iter().try_for_each(|(id, row)| tx.put(id, &code(row))))
            .unwrap();
    };
    let mut keys = site.node(&db);
    // Not even a migration may take them for plaintext, and hide them under another layer.
    keys.migrating = true;
    let old = rotate(&db, &mut keys);
    for tag in 0..=4 {
        recode(&|row| [&[tag], row].concat());
        let done = keys.reseal(&db).unwrap();
        assert_eq!((done.replaced, done.unreadable), (0, 100));
        assert!(matches!(
            refusal(keys.destroy(&db, &old)),
            DataKeysError::Strays { count: 100, .. }
        ));
        recode(&|row| row[1..].to_vec());
        oracle.verify(&db, site.node(&db));
    }
}

/// A database whose reads all happen in one transaction that is already open.
struct Early<'a, D>(&'a D, &'a dyn Snapshot);

impl<D: Database> Database for Early<'_, D> {
    fn read<T>(&self, body: impl FnOnce(&dyn Snapshot) -> Result<T>) -> Result<T> {
        body(self.1)
    }

    fn write<T>(&self, body: impl FnOnce(&mut dyn Transaction) -> Result<T>) -> Result<T> {
        self.0.write(body)
    }
}

fn a_census_in_an_early_read_transaction_destroys_nothing<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(0);
    let mut keys = site.node(&db);
    db.connect(&site.path())
        .read(|early| {
            let (its_keys, its_handle) = (early.keys()?, site.handle(&db));
            oracle.put(&db, &mut keys, "late", "unseen by the census");
            assert_eq!(early.get("late")?, None);
            let old = rotate(&db, &mut keys);
            assert_eq!(refusal(keys.destroy(&Early(&db, early), &old)), DataKeysError::Older);

            // A handle as old as the snapshot does take the census, which then counts for nothing.
            let mut census = its_handle.census(&its_keys)?;
            census.scan(TABLE, |tally| early.for_each(&mut |row| tally.see(row)))?;
            let destroyed = db.write(|tx| {
                keys.change(tx, KeyChange::Disable(&old))?;
                keys.change(tx, KeyChange::Destroy(&old, &census))
            });
            assert_eq!(refusal(destroyed), DataKeysError::NotScanned(TABLE.into()));
            Ok(())
        })
        .unwrap();
    oracle.verify(&db, site.node(&db));
}

fn a_read_transaction_outlives_a_destruction<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(10);
    let (mut keys, mut reader, first) = (site.node(&db), site.node(&db), site.deks(&db)[0]);
    db.connect(&site.path())
        .read(|early| {
            early.keys()?; // SQLite takes its snapshot at the first read
            renew(&db, &mut keys);
            assert!(!site.deks(&db).contains(&first));
            assert_eq!(reader.get(early, &id(0))?.unwrap().expose(), b"first of row0000");
            assert_eq!(refusal(keys.get(early, &id(0))), DataKeysError::Older);
            Ok(())
        })
        .unwrap();
    oracle.put(&db, &mut reader, &id(0), "second");
    oracle.verify(&db, site.node(&db));
}

#[test]
fn a_table_that_the_census_leaves_out_keeps_its_dek() {
    let (site, db, mut oracle) = Site::with_rows::<Sqlite>(10);
    let mut keys = site.node(&db);
    db.write(|tx| keys.change(tx, KeyChange::Declare(&["tokens"]))).unwrap();
    let sql = rusqlite::Connection::open(site.path()).unwrap();
    let token = site.handle(&db).seal("tokens", "a", b"token").unwrap();
    sql.execute("CREATE TABLE tokens AS SELECT ?1 AS value", [token]).unwrap();

    let old = rotate(&db, &mut keys);
    assert_eq!(keys.reseal(&db).unwrap().replaced, 10);
    assert_eq!(refusal(keys.destroy(&db, &old)), DataKeysError::NotScanned("tokens".into()));

    let token: Vec<u8> = sql.query_row("SELECT value FROM tokens", [], |row| row.get(0)).unwrap();
    assert_eq!(site.handle(&db).open("tokens", "a", &token).unwrap().expose(), b"token");
    oracle.verify(&db, site.node(&db));
}
