//! Nodes whose loaded keys are no longer the stored ones.

use crate::released::{CLUSTER, Database, Result, TABLE};
use nodeseal::data_keys::{DataKeysError, KeyChange};
use nodeseal::{DataKeys, Error, ErrorKind, UnlockKey};

use crate::site::{Engine, Site, id, on_both, refusal, renew, rotate, stored};

on_both!(
    a_node_that_slept_through_a_destruction_loses_no_row,
    a_node_that_slept_through_a_new_unlock_key_writes_nothing,
    a_rolled_back_rotation_loses_no_row,
    a_restore_under_a_running_node_loses_no_row,
);

/// Proves the danger: had this handle sealed a row, the stored keys would not open it.
fn assert_would_lose(stale: &DataKeys, site: &Site, db: &impl Database) {
    assert!(site.handle(db).open(TABLE, "a", &stale.seal(TABLE, "a", b"value").unwrap()).is_err());
}

fn a_node_that_slept_through_a_destruction_loses_no_row<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(10);
    let (mut sleeper, its_keys) = (site.node(&db), site.handle(&db));
    renew(&db, &mut site.node(&db));
    assert_would_lose(&its_keys, &site, &db);
    assert_eq!(refusal(its_keys.check(&stored(&db))), DataKeysError::Reload);

    oracle.put(&db, &mut sleeper, &id(0), "second");
    oracle.verify(&db, site.node(&db));
    oracle.verify(&db, sleeper);
}

fn a_node_that_slept_through_a_new_unlock_key_writes_nothing<D: Engine>() {
    let (mut site, db, mut oracle) = Site::with_rows::<D>(10);
    let (mut sleeper, mut keys) = (site.node(&db), site.node(&db));
    site.unlock_key = UnlockKey::generate().unwrap();
    db.write(|tx| keys.change(tx, KeyChange::Leaked(&site.unlock_key))).unwrap();

    let error = db.write(|tx| sleeper.put(tx, &id(0), b"second")).unwrap_err();
    assert_eq!(error.downcast::<Error>().unwrap().kind(), ErrorKind::Key);
    oracle.verify(&db, site.node(&db));
}

fn a_rolled_back_rotation_loses_no_row<D: Engine>() {
    // Another node's rotations then leave the stored keys behind the node's, level with them, or ahead.
    for others in 0..3 {
        let (site, db, mut oracle) = Site::with_rows::<D>(10);
        let (mut keys, before, mut rolled_back) = (site.node(&db), stored(&db), Vec::new());
        let outcome: Result<()> = db.write(|tx| {
            keys.change(tx, KeyChange::Rotate)?;
            rolled_back = tx.keys()?;
            assert!(rolled_back.starts_with(&keys.reload(&rolled_back)?.stamp()));
            keys.put(tx, &id(0), b"rolled back")?;
            Err("the transaction fails".into())
        });
        assert!(outcome.is_err() && stored(&db) == before);
        for _ in 0..others {
            rotate(&db, &mut site.node(&db));
        }
        let its_keys = DataKeys::unlock(&rolled_back, CLUSTER, &site.unlock_key).unwrap();
        assert_would_lose(&its_keys, &site, &db);

        oracle.put(&db, &mut keys, &id(1), "second");
        oracle.verify(&db, site.node(&db));
        renew(&db, &mut keys);
        oracle.verify(&db, site.node(&db));
    }
}

fn a_restore_under_a_running_node_loses_no_row<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(10);
    let (old_keys, old_rows) = db.read(|tx| Ok((tx.keys()?, tx.page(None)?))).unwrap();
    let mut keys = site.node(&db);
    renew(&db, &mut keys);
    let its_keys = site.handle(&db);
    db.write(|tx| {
        old_rows.iter().try_for_each(|(id, row)| tx.put(id, row))?;
        tx.set_keys(&old_keys)
    })
    .unwrap();
    assert_would_lose(&its_keys, &site, &db);

    oracle.put(&db, &mut keys, &id(0), "second");
    oracle.verify(&db, site.node(&db));
}
