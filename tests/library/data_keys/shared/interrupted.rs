//! Procedures that are dropped, fail or are overtaken, before and after each call of the database.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::task::Poll;

use nodeseal::data_keys::{DatabaseResult, GuardedWrite};

use super::starting::tenant_of;
use super::*;

#[derive(Clone, Copy)]
enum Event {
    Drop,
    Fail,
    Run(fn(&Memory)),
}

#[derive(Clone)]
struct Eventful {
    db: Memory,
    event: Event,
    /// The points that are left before the event.
    left: Arc<AtomicI64>,
}

impl Eventful {
    async fn point(&self) -> DatabaseResult<()> {
        match self.event {
            _ if self.left.fetch_sub(1, Relaxed) != 0 => {}
            Event::Drop => pending().await,
            Event::Fail => return Err("the connection is lost".into()),
            Event::Run(other) => other(&self.db),
        }
        Ok(())
    }
}

impl Database for Eventful {
    fn labels(&self) -> Vec<String> {
        self.db.labels()
    }

    async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
        let row = self.db.get(label, id).await;
        self.point().await.and(row)
    }

    async fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
        let page = self.db.page(label, after).await;
        self.point().await.and(page)
    }

    async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
        let written = self.db.write(write).await;
        self.point().await.and(written)
    }
}

/// Runs `procedure` from the state of `from`, with the event at each point in turn, and then `afterwards`.
fn at_each_point(
    from: &Memory,
    event: Event,
    procedure: impl AsyncFn(&SharedKeys<Eventful>, &Memory) -> nodeseal::Result<()>,
    afterwards: impl Fn(&SharedKeys<Eventful>, &Memory),
) {
    for point in 0.. {
        let (db, left) = (Memory::default(), Arc::new(AtomicI64::new(-1)));
        *db.rows() = backup(from);
        let keys = start(&Eventful { db: db.clone(), event, left: left.clone() }, migrating());
        left.store(point, Relaxed);
        let result = {
            let mut running = pin!(procedure(&keys, &db));
            block_on(poll_fn(|context| match (running.as_mut().poll(context), event) {
                (_, Event::Drop) if left.load(Relaxed) < 0 => Poll::Ready(Ok(())),
                (polled, _) => polled,
            }))
        };
        if left.load(Relaxed) >= 0 {
            assert!(point > 1);
            return result.unwrap();
        }
        for id in ROWS {
            assert_eq!(ok(owner(&keys, id).get("secrets", id)).unwrap().expose(), id.as_bytes());
        }
        afterwards(&keys, &db);
    }
}

async fn finish(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    let _ = keys.maintain().await?;
    keys.destroy(&[NOW]).await.map(drop)
}

#[test]
fn a_leak_resumes() {
    let (from, _) = filled();
    let leak = async |keys: &SharedKeys<Eventful>, _: &Memory| {
        if keys.status().await?.leaks == 0 {
            keys.change(KeyChange::Leaked(&key(2))).await?;
        }
        finish(keys).await
    };
    for event in [Event::Drop, Event::Fail] {
        at_each_point(&from, event, leak, |keys, db| {
            block_on(leak(keys, db)).unwrap();
            assert_eq!((ok(keys.duties()), opened(db, &backup(&from), 1)), (Vec::new(), 0));
            assert_whole(db, 2);
        });
    }
}

#[test]
fn a_migration_and_a_repair_resume() {
    let (from, _) = filled();
    ROWS.iter().for_each(|id| set(&from, "secrets", id, id.as_bytes()));
    let both = async |keys: &SharedKeys<Eventful>, db: &Memory| {
        let _ = keys.migrate(tenant_of).await?;
        set(db, KEYS, "", b"damaged");
        keys.repair(&[]).await.map(drop)
    };
    at_each_point(&from, Event::Drop, both, |keys, db| {
        let _ = (ok(keys.repair(&[])), ok(keys.migrate(tenant_of)));
        assert_whole(db, 1);
    });
}

#[test]
fn a_failed_scan_permits_nothing() {
    let (from, keys) = filled();
    let old = row(&from, "tenants", "acme");
    retire(&keys);
    set(&from, "tenants", "last", &old);
    let destroy = async |keys: &SharedKeys<Eventful>, _: &Memory| {
        assert!(keys.destroy(&[NOW]).await.is_err());
        Ok(())
    };
    at_each_point(&from, Event::Fail, destroy, |_, db| assert_eq!(backup(db), backup(&from)));
}

fn renew_elsewhere(db: &Memory) {
    let other = start(db, options(1));
    ok(other.change(KeyChange::Rotate));
    ok(finish(&other));
}

fn rotate_the_tenant_elsewhere(db: &Memory) {
    let tenant = start(db, options(1)).tenant("acme");
    for _ in 0..2 {
        ok(tenant.put("secrets", "acme/0", b"acme/0"));
        ok(tenant.change(KeyChange::Rotate));
    }
}

#[test]
fn another_node_may_act_at_any_point() {
    let (from, _) = filled();
    let all = async |keys: &SharedKeys<Eventful>, _: &Memory| {
        for id in ["0", "acme/0"] {
            owner(keys, id).put("secrets", id, id.as_bytes()).await.unwrap();
            let found = owner(keys, id).get("secrets", id).await.unwrap();
            assert_eq!(found.unwrap().expose(), id.as_bytes());
        }
        keys.change(KeyChange::Rotate).await.unwrap();
        finish(keys).await
    };
    for other in [renew_elsewhere, rotate_the_tenant_elsewhere] {
        at_each_point(&from, Event::Run(other), all, |_, db| assert_whole(db, 1));
    }
}
