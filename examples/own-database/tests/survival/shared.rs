//! The example's databases under the conformance suite, and in turns with the released program.

use std::time::Duration;

use nodeseal::UnlockKey;
use nodeseal::data_keys::{KeyChange, Permit, SharedKeys, StartOptions, block_on};
use nodeseal_testkit::database::{Subject, check};
use own_database::{Embedded, Redb, Sqlite};

use crate::released;
use crate::site::{Engine, Site, renew};

struct Connections<F>(F);

impl<D: Embedded, F: Fn() -> D + Sync> Subject for Connections<F> {
    type Database = D;

    fn connect(&self) -> D {
        self.0()
    }

    fn put_in_transaction(
        &self,
        keys: &SharedKeys<D>,
        id: &[u8],
        value: &[u8],
        before_commit: &mut dyn FnMut(),
    ) -> bool {
        let put = self.0().transaction(|tx| {
            let sealed = block_on(keys.seal_in(tx, "secrets", id, value))?;
            D::put(tx, &[(id, &sealed)]).map(|()| before_commit())
        });
        put.is_ok()
    }
}

#[test]
fn redb_conforms() {
    let site = Site::empty();
    let db = Redb::open(&site.path()).unwrap();
    assert_eq!(check(&Connections(|| db.clone())), Ok(()));
}

#[test]
fn sqlite_conforms() {
    let site = Site::empty();
    assert_eq!(check(&Connections(|| Sqlite::open(&site.path()).unwrap())), Ok(()));
}

fn start<D: Embedded>(site: &Site) -> SharedKeys<D> {
    let key = UnlockKey::from_text(&site.unlock_key.to_text()).unwrap();
    let options = StartOptions::new("prod").key(key).max_age(Duration::ZERO);
    block_on(SharedKeys::start(D::open(&site.path()).unwrap(), options)).unwrap()
}

fn takes_over<Old: Engine, New: Embedded>() {
    let (site, db, mut oracle) = Site::with_rows::<Old>(20);
    renew(&db, &mut site.node(&db));
    drop(db);

    let keys = start::<New>(&site);
    block_on(keys.put("secrets", "new", b"value")).unwrap();
    oracle.acknowledged("new", Some("value"));
    block_on(keys.change(KeyChange::Rotate)).unwrap();
    assert_eq!(block_on(keys.maintain()).unwrap().replaced, 21);
    assert_eq!(block_on(keys.destroy(&[Permit::After(Duration::ZERO)])).unwrap(), 1);
    drop(keys);

    let db = Old::open(&site.path());
    assert_eq!(oracle.verify(&db, site.node(&db)), 0);
}

#[test]
fn the_released_program_and_this_one_share_a_file() {
    takes_over::<released::Redb, Redb>();
    takes_over::<released::Sqlite, Sqlite>();
}
