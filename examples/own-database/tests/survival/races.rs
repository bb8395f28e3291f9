//! Nodes that act at the same time.

use std::collections::BTreeSet;
use std::sync::{Barrier, mpsc};
use std::thread;

use crate::released::{Database, PAGE, Sqlite};
use nodeseal::data_keys::{DekState, KeyChange};

use crate::child::{Child, Role, say, wait};
use crate::oracle::Oracle;
use crate::site::{Engine, Next, Site, id, interleaved, node, on_both, renew, rotate, stored};

on_both!(
    two_nodes_that_rotate_at_once_lose_no_row,
    writes_that_are_sealed_but_not_committed_survive_destructions,
    resealing_reverts_no_update,
    migration_reverts_no_update,
);

#[test]
fn sixteen_processes_on_an_empty_database_agree_on_the_keys() {
    if let Some(role) = Role::get() {
        say("running");
        wait();
        let db = Sqlite::open(&role.path).unwrap();
        // Each has made keys of its own, and has seen none stored, before any may store them.
        let starting = interleaved(&db, |_| {
            say(if db.read(|tx| tx.keys()).is_err() { "empty" } else { "late" });
            wait();
        });
        let mut keys = node(&starting, &role.unlock_key);
        db.write(|tx| keys.put(tx, &role.orders, role.orders.as_bytes())).unwrap();
        return say(&format!("{:?}", keys.reload(&stored(&db)).unwrap().stamp()));
    }
    let (site, mut oracle) = (Site::empty(), Oracle::default());
    let mut children: Vec<_> = (0..16).map(|n| Child::spawn(&site, &id(n))).collect();
    for step in ["running", "empty"] {
        children.iter_mut().for_each(|child| assert_eq!(child.hear().unwrap(), step));
        children.iter_mut().for_each(|child| child.tell("continue"));
    }
    let stamps: BTreeSet<_> = children.iter_mut().map(|child| child.hear().unwrap()).collect();
    (0..16).for_each(|n| oracle.acknowledged(&id(n), Some(&id(n))));

    let db = Sqlite::open(&site.path()).unwrap();
    oracle.verify(&db, site.node(&db));
    assert_eq!(stamps, [format!("{:?}", site.handle(&db).stamp())].into());
}

fn two_nodes_that_rotate_at_once_lose_no_row<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(10);
    for round in 0..5 {
        let (loaded, barrier) = (stored(&db), &Barrier::new(2));
        let racer = |name| {
            let (db, mut keys) = (db.connect(&site.path()), site.node(&db));
            move || {
                barrier.wait();
                let id = format!("{name}{round}");
                let found = db.write(|tx| {
                    let found = tx.keys()?;
                    keys.change(tx, KeyChange::Rotate)?;
                    // This row needs the new DEK, which the other node's change must therefore keep.
                    keys.put(tx, &id, id.as_bytes()).map(|()| found)
                });
                (id, found.unwrap())
            }
        };
        let outcomes = thread::scope(|scope| {
            ["a", "b"].map(racer).map(|node| scope.spawn(node)).map(|node| node.join().unwrap())
        });
        let losers = outcomes.iter().filter(|(_, found)| *found != loaded).count();
        assert_eq!(losers, 1);
        outcomes.iter().for_each(|(id, _)| oracle.acknowledged(id, Some(id)));
        oracle.verify(&db, site.node(&db));
        assert_eq!(site.handle(&db).deks(DekState::Retired).len(), 2 * (round + 1));
    }
    renew(&db, &mut site.node(&db));
    oracle.verify(&db, site.node(&db));
}

/// Before each transaction of 40 rotations and destructions, one of four writers seals a row, and then races to commit.
fn writes_that_are_sealed_but_not_committed_survive_destructions<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(0);
    let mut keys = site.node(&db);
    thread::scope(|scope| {
        let writers = [(); 4].map(|()| {
            let (db, mut keys) = (db.connect(&site.path()), site.node(&db));
            let (order, orders) = mpsc::channel::<(String, String)>();
            let (report, reports) = mpsc::sync_channel(0);
            scope.spawn(move || {
                for (id, value) in orders {
                    db.write(|tx| {
                        keys.put(tx, &id, value.as_bytes())?;
                        Ok(report.send(())?)
                    })
                    .unwrap();
                }
            });
            (order, reports)
        });
        let mut rng = fastrand::Rng::with_seed(1);
        let racing = interleaved(&db, |_| {
            let (order, sealed) = &writers[rng.usize(..writers.len())];
            let (id, value) = (id(rng.usize(..50)), rng.u64(..).to_string());
            oracle.attempted(&id, Some(&value));
            order.send((id, value)).unwrap();
            sealed.recv().unwrap();
        });
        for _ in 0..40 {
            let old = site.deks(&db);
            renew(&racing, &mut keys);
            assert!(!site.deks(&db).contains(&old[0]));
        }
    });
    oracle.synced(); // every writer has ended, and so has committed
    oracle.verify(&db, site.node(&db));
}

fn resealing_reverts_no_update<D: Engine>() {
    let (site, db, oracle) = Site::with_rows::<D>(PAGE + 10);
    rotate(&db, &mut site.node(&db));
    update_while_resealing(&site, &db, oracle, false);
}

fn migration_reverts_no_update<D: Engine>() {
    let (site, db, mut oracle) = Site::with_rows::<D>(0);
    db.write(|tx| {
        (0..PAGE + 10).map(id).try_for_each(|id| {
            oracle.acknowledged(&id, Some(&id));
            tx.put(&id, id.as_bytes())
        })
    })
    .unwrap();
    update_while_resealing(&site, &db, oracle, true);
}

/// After each of the two pages is read, and before it is written, another node updates a row of it and deletes one.
fn update_while_resealing(site: &Site, db: &impl Database, mut oracle: Oracle, migrating: bool) {
    let (mut keys, mut writer, mut first) = (site.node(db), site.node(db), 0);
    keys.migrating = migrating;
    let racing = interleaved(db, |next| {
        if next == Next::Write {
            oracle.put(db, &mut writer, &id(first), "second");
            db.write(|tx| tx.delete(&id(first + 1))).unwrap();
            oracle.acknowledged(&id(first + 1), None);
            first += PAGE;
        }
    });
    let done = keys.reseal(&racing).unwrap();
    oracle.verify(db, site.node(db));
    assert_eq!((done.raced, done.replaced), (4, PAGE as u64 + 6));
}
