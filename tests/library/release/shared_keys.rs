//! The rows that `SharedKeys` stored. `73893b2a/shared-keys/README.md` has the calls that wrote them.

use std::time::Duration;

use nodeseal::data_keys::DatabaseDuty::{
    Compact, Destroy, Erase, KeepUnlockKey, Maintain, ReviewRepair,
};
use nodeseal::data_keys::DekState::{Active, Disabled, Retired};
use nodeseal::data_keys::{
    DataKeysError, Database, DatabaseResult, GuardedWrite, KeyChange, Permit, SharedKeys,
    StartOptions, block_on,
};
use nodeseal::secret::SecretKey;
use nodeseal::time::Time;
use nodeseal::{Error, UnlockKey};
use nodeseal_testkit::database::Memory;

use super::{expected, items, number, text, unhex};

/// The database's revision when the release wrote to it.
const REVISION: u64 = 300;
const IDS: [&str; 6] = ["put", "plain-1", "plain-2", "acme/put", "acme/plain-1", "acme/plain-2"];

/// A database with history, like etcd.
#[derive(Clone)]
struct Revised {
    memory: Memory,
    revision: u64,
    compacted: u64,
}

impl Database for Revised {
    fn labels(&self) -> Vec<String> {
        self.memory.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        self.memory.get(label, id).await
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        self.memory.page(label, after).await
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        self.memory.write(write).await
    }

    async fn revision(&self) -> DatabaseResult<u64> {
        Ok(self.revision)
    }

    async fn is_compacted(&self, revision: u64) -> DatabaseResult<bool> {
        Ok(revision <= self.compacted)
    }
}

#[track_caller]
fn ok<T>(future: impl Future<Output = nodeseal::Result<T>> + Send) -> T {
    block_on(future).unwrap()
}

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

fn options(byte: u8) -> StartOptions {
    StartOptions::new("prod").key(key(byte)).tenants("tenants").max_age(Duration::ZERO)
}

fn start(db: &Revised, byte: u8) -> SharedKeys<Revised> {
    ok(SharedKeys::start(db.clone(), options(byte)))
}

/// The database is at a later revision, so a record that is written again differs from the release's.
fn load(name: &str) -> Revised {
    let memory = Memory::default();
    for row in items(&expected(&format!("73893b2a/shared-keys/{name}.json"))["rows"]) {
        let at = (text(&row["label"]).into(), text(&row["id"]).into());
        memory.rows().insert(at, unhex(&row["value"]));
    }
    Revised { memory, revision: REVISION + 1, compacted: REVISION }
}

fn assert_opens(keys: &SharedKeys<Revised>, more: &[&str]) {
    for id in IDS.iter().chain(more) {
        let owner = if id.starts_with("acme/") { keys.tenant("acme") } else { keys.clone() };
        let value = ok(owner.get("secrets", id)).unwrap();
        assert_eq!(value.expose(), format!("value of {id}").as_bytes());
    }
}

#[test]
fn written_and_migrated_values_open_without_a_change_to_the_database() {
    let db = load("first");
    let keys = start(&db, 1);
    assert_opens(&keys, &[]);
    assert_eq!(ok(keys.duties()), []);
    assert!(*db.memory.rows() == *load("first").memory.rows());
}

#[test]
fn a_key_change_continues_with_either_unlock_key() {
    for byte in [1, 2] {
        let db = load("changing");
        let keys = start(&db, byte);
        assert_opens(&keys, &["later"]);
        assert_eq!(ok(keys.duties()), [KeepUnlockKey, Maintain]);
        ok(keys.change(KeyChange::KeepUnlockKey(&key(2))));
        assert_eq!(ok(keys.maintain()).left, 0);
        assert_opens(&start(&db, 2), &["later"]);
        assert!(matches!(block_on(SharedKeys::start(db, options(1))), Err(Error::WrongKey)));
    }
}

#[test]
fn the_work_after_a_leak_continues() {
    let keys = start(&load("leaked"), 3);
    let status = ok(keys.status());
    let deks: Vec<_> = status.deks.iter().map(|dek| (dek.state, dek.exposed)).collect();
    assert_eq!((status.leaks, deks), (1, vec![(Retired, true), (Active, false)]));
    assert_opens(&keys, &[]);
    let refused = block_on(keys.tenant("acme").put("secrets", "acme/new", b""));
    assert!(matches!(refused, Err(Error::DataKeys(DataKeysError::TenantExposed))));
    assert_eq!(ok(keys.maintain()).left, 0);
    ok(keys.tenant("acme").put("secrets", "acme/new", b"value of acme/new"));
    assert_opens(&keys, &["acme/new"]);
}

#[test]
fn disabled_deks_keep_their_time_and_revision() {
    let keys = start(&Revised { compacted: REVISION - 1, ..load("records") }, 1);
    assert!(ok(keys.status()).deks.iter().map(|dek| dek.state).eq([Disabled, Active]));
    let duties = ok(keys.duties());
    assert!(matches!(duties[..], [ReviewRepair(_), Compact(REVISION), Destroy(_)]), "{duties:?}");

    let century = Duration::from_secs(100 * 365 * 86_400);
    let refused = block_on(keys.destroy(&[Permit::After(century)]));
    let Err(Error::DataKeys(DataKeysError::TooEarly(left))) = refused else {
        panic!("{refused:?}")
    };
    let time = number(&expected("73893b2a/shared-keys/records.json")["time"]);
    assert!((century - left).as_secs().abs_diff(Time::now().seconds().saturating_sub(time)) < 3600);

    let keys = start(&load("records"), 1);
    assert_eq!(ok(keys.destroy(&[Permit::After(Duration::ZERO)])), 2);
    assert_opens(&keys, &[]);
}

#[test]
fn a_repair_keeps_the_damaged_bytes() {
    let keys = start(&load("records"), 1);
    let duties = ok(keys.duties());
    let ReviewRepair(record) = &duties[0] else { panic!("{duties:?}") };
    assert_eq!(ok(keys.dismiss(record)), b"damaged");
}

#[test]
fn an_erased_tenant_that_returns_is_noticed() {
    let (db, at) = (load("changing"), ("tenants".to_owned(), b"gone".to_vec()));
    let row = load("first").memory.rows()[&at].clone();
    assert_eq!(db.memory.rows().insert(at, row), None);
    assert!(ok(start(&db, 1).duties()).contains(&Erase(b"gone".into())));
}

/// A replicated database has these in its log.
#[cfg(feature = "serde")]
#[test]
fn a_serialized_write_keeps_its_fields() {
    let forms = expected("73893b2a/shared-keys/write.json");
    let writes: [GuardedWrite; 2] = [
        serde_json::from_str(text(&forms["json"])).unwrap(),
        postcard::from_bytes(&unhex(&forms["postcard"])).unwrap(),
    ];
    for write in writes {
        let ([guard], [row]) = (&write.guards[..], &write.rows[..]) else { panic!("{write:?}") };
        assert_eq!(
            (&*guard.label, &*guard.id, &*guard.stamp),
            ("tenants", &b"acme"[..], &[7; 40][..])
        );
        assert_eq!((&*write.label, write.overwrites), ("secrets", true));
        assert_eq!((&*row.id, &row.old, &row.new), (&b"id"[..], &None, &Some(b"new".to_vec())));
        assert!(!write.as_caller);
        for as_caller in [false, true] {
            let write = GuardedWrite { as_caller, ..write.clone() };
            assert_eq!(serde_json::to_string(&write).unwrap(), text(&forms["json"]));
            assert_eq!(postcard::to_allocvec(&write).unwrap(), unhex(&forms["postcard"]));
        }
    }
}
