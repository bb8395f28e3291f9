//! Something else happens during a write, or between a read and its use.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use nodeseal::data_keys::{DatabaseResult, GuardedWrite, Transaction};

use super::super::dek_of;
use super::starting::tenant_of;
use super::*;

type Write = fn(&Memory, &GuardedWrite) -> usize;

/// A database whose first writes of secrets go through a function.
#[derive(Clone)]
struct Raced(Memory, Write, Arc<AtomicUsize>);

fn raced(db: &Memory, times: usize, write: Write) -> SharedKeys<Raced> {
    start(&Raced(db.clone(), write, Arc::new(times.into())), migrating())
}

fn commit(db: &Memory, write: &GuardedWrite) -> usize {
    block_on(db.write(write)).unwrap()
}

impl Database for Raced {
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
        // An implementation takes its locks by this.
        assert_eq!(write.changes_keys(), [KEYS, "tenants"].contains(&write.label.as_str()));
        if write.label != "secrets" || self.2.load(Relaxed) == 0 {
            return self.0.write(write).await;
        }
        self.2.fetch_sub(1, Relaxed);
        Ok(self.1(&self.0, write))
    }
}

/// Returns a database with keys, whose rows are all in plaintext.
fn unsealed() -> Memory {
    let (db, _) = filled();
    ROWS.iter().for_each(|id| set(&db, "secrets", id, id.as_bytes()));
    db
}

#[test]
fn a_pass_repeats_the_page_whose_commit_lost_a_race() {
    let races: [Write; 3] = [
        |_, _| 0,
        |db, write| {
            let written = commit(db, write);
            change_by_hand(db, KeyChange::Rotate);
            written
        },
        |db, write| {
            let tenant = start(db, options(1)).tenant("acme");
            ok(tenant.change(KeyChange::Rotate));
            assert_eq!(ok(tenant.status()).deks.len(), 2);
            commit(db, write)
        },
    ];
    for race in races {
        let db = unsealed();
        let keys = raced(&db, 1, race);
        let report = ok(keys.migrate(tenant_of));
        assert_eq!((report.replaced, report.left), (9, 0));
        retire(&keys);
        assert_whole(&db, 1);
    }
}

#[test]
fn a_pass_that_loses_every_race_reports_its_rows() {
    let report = ok(raced(&unsealed(), 1000, |_, _| 0).migrate(tenant_of));
    assert_eq!((report.replaced, report.left), (0, 9));
}

#[test]
fn a_newer_plaintext_is_not_taken_for_an_altered_row() {
    let (db, _) = filled();
    set(&db, "secrets", "0", b"older");
    let keys = raced(&db, 1, |db, write| {
        let written = commit(db, write);
        set(db, "secrets", "0", b"newer");
        written
    });
    let _ = ok(keys.migrate(tenant_of));
    assert_eq!(ok(keys.get("secrets", "0")).unwrap().expose(), b"newer");
}

#[test]
fn rows_that_a_character_set_altered_are_put_back() {
    let db = unsealed();
    let before = backup(&db);
    let keys = raced(&db, 1000, |db, write| {
        let mut write = write.clone();
        for new in write.rows.iter_mut().flat_map(|row| &mut row.new) {
            *new = String::from_utf8_lossy(new).into_owned().into();
        }
        commit(db, &write)
    });
    refused!(block_on(keys.migrate(tenant_of)), Database(_));
    assert_eq!(backup(&db), before);
}

/// A transaction whose first read arrives after the node has rotated.
struct Slow<'a>(Option<&'a SharedKeys<Memory>>);

impl Transaction<Memory> for Slow<'_> {
    async fn guard(
        &mut self,
        db: &Memory,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        let stored = db.get(label, id).await;
        if let Some(keys) = self.0.take() {
            keys.change(KeyChange::Rotate).await?;
        }
        stored
    }
}

#[test]
fn a_node_does_not_follow_a_slow_read_back_to_older_keys() {
    let (_, keys) = filled();
    let sealed = ok(keys.seal_in(&mut Slow(Some(&keys)), "secrets", "0", b"0"));
    assert_eq!(dek_of(&sealed), ok(keys.status()).deks[1].id);
}

#[test]
fn a_put_spares_the_value_that_another_tenant_writes_meanwhile() {
    for id in ["absent", "0", "acme/absent", "acme/0"] {
        let (db, keys) = filled();
        ok(keys.create_tenant("globex"));
        let node = raced(&db, 1, |db, write| {
            let id = &write.rows[0].id;
            db.rows().remove(&("secrets".into(), id.clone()));
            ok(start(db, options(1)).tenant("globex").put("secrets", id, b"first"));
            commit(db, write)
        });
        refused!(block_on(owner(&node, id).put("secrets", id, b"late")), DataKeys(Foreign));
        assert_eq!(ok(keys.tenant("globex").get("secrets", id)).unwrap().expose(), b"first");
    }
}

#[test]
fn a_tenant_outlasts_its_own_writers_of_the_same_row() {
    let (db, keys) = filled();
    let node = raced(&db, 200, |db, write| {
        ok(start(db, options(1)).tenant("acme").put("secrets", "acme/0", b"earlier"));
        commit(db, write)
    });
    ok(node.tenant("acme").put("secrets", "acme/0", b"last"));
    assert_eq!(ok(keys.tenant("acme").get("secrets", "acme/0")).unwrap().expose(), b"last");
}

#[test]
fn a_wrapper_that_forwards_only_write_passes_on_whose_write_it_is() {
    let db = unsealed();
    let keys = raced(&db, 1000, |db, write| {
        assert_eq!(write.as_caller, write.rows[0].id.ends_with(b"put"));
        commit(db, write)
    });
    ["put", "acme/put"].iter().for_each(|id| ok(owner(&keys, id).put("secrets", id, b"")));
    assert_eq!(ok(keys.migrate(tenant_of)).replaced, 9);
}
