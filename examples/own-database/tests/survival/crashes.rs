//! Kills of a process that defers redb's syncs.

use crate::released::{Database, Keys, Redb};
use fastrand::Rng;
use nodeseal::data_keys::DekState;

use crate::child::{Child, Role, say, wait};
use crate::oracle::Oracle;
use crate::site::{Next, Site, id, interleaved, node, rotate};

const ROWS: usize = 100;

/// A child's writes, each announced before it begins. A sync is announced once it is complete.
struct Announcer {
    db: Redb,
    keys: Keys,
}

impl Announcer {
    fn new(role: &Role) -> Self {
        let db = Redb::open(&role.path).unwrap();
        Self { keys: node(&db, &role.unlock_key), db }
    }

    fn put(&mut self, id: &str, value: &str) {
        say(&format!("put {id} {value}"));
        self.db.deferred().write(|tx| self.keys.put(tx, id, value.as_bytes())).unwrap();
    }

    fn delete(&self, id: &str) {
        say(&format!("delete {id}"));
        self.db.deferred().write(|tx| tx.delete(id)).unwrap();
    }

    fn sync(&self) {
        self.db.write(|_| Ok(())).unwrap();
        say("synced");
    }
}

/// Kills the child once `enough` says so, and returns all of its lines, which the oracle has then learned.
fn kill_when(
    mut child: Child,
    oracle: &mut Oracle,
    mut enough: impl FnMut(&str) -> bool,
) -> Vec<String> {
    let mut lines = vec![child.hear().unwrap()];
    while !enough(lines.last().unwrap()) {
        lines.push(child.hear().unwrap());
    }
    child.kill();
    lines.extend(std::iter::from_fn(|| child.hear()));
    for line in &lines {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["put", id, value] => oracle.attempted(id, Some(value)),
            ["delete", id] => oracle.attempted(id, None),
            ["synced"] => oracle.synced(),
            _ => {}
        }
    }
    lines
}

/// The last references to a DEK vanish in unsynced commits, the DEK is destroyed, and the process is killed.
fn destroy_after_unsynced(remove: fn(&mut Announcer), changed_rows: usize) {
    if let Some(role) = Role::get() {
        let mut node = Announcer::new(&role);
        let old = rotate(&node.db, &mut node.keys);
        remove(&mut node);
        let db = if role.orders == "durable" { node.db.clone() } else { node.db.deferred() };
        node.keys.destroy(&db, &old).unwrap();
        if role.orders == "durable" {
            say("synced");
        }
        say("destroyed");
        wait();
    }
    for (orders, deks, behind) in [("deferred", 2, changed_rows), ("durable", 1, 0)] {
        let (site, db, mut oracle) = Site::with_rows::<Redb>(ROWS);
        drop(db);
        kill_when(Child::spawn(&site, orders), &mut oracle, |line| line == "destroyed");
        let db = Redb::open(&site.path()).unwrap();
        assert_eq!(oracle.verify(&db, site.node(&db)), behind);
        assert_eq!(site.deks(&db).len(), deks);
    }
}

fn overwrite_all(node: &mut Announcer) {
    (0..ROWS).for_each(|n| node.put(&id(n), "second"));
}

#[test]
fn a_destruction_after_unsynced_overwrites_loses_no_row() {
    destroy_after_unsynced(overwrite_all, ROWS);
}

#[test]
fn a_destruction_after_unsynced_deletes_loses_no_row() {
    let delete = |node: &mut Announcer| {
        (1..ROWS).for_each(|n| node.delete(&id(n)));
        // An empty census destroys nothing.
        node.put(&id(0), "second");
    };
    destroy_after_unsynced(delete, ROWS);
}

#[test]
fn a_destruction_after_unsynced_resealing_loses_no_row() {
    let reseal = |node: &mut Announcer| {
        assert_eq!(node.keys.reseal(&node.db.deferred()).unwrap().replaced, ROWS as u64);
    };
    destroy_after_unsynced(reseal, 0);
}

/// Only the disabling lasts, so the rows are back under a DEK that the next re-sealing enables.
#[test]
fn unsynced_overwrites_between_a_sync_and_the_census_lose_no_row() {
    if let Some(role) = Role::get() {
        let mut writer = Announcer::new(&role);
        let db = writer.db.deferred();
        let mut keys = node(&db, &role.unlock_key);
        let old = rotate(&db, &mut keys);
        let db = interleaved(&db, |next| {
            if next == Next::Read {
                writer.sync();
                overwrite_all(&mut writer);
            }
        });
        keys.destroy(&db, &old).unwrap();
        say("destroyed");
        wait();
    }
    let (site, db, mut oracle) = Site::with_rows::<Redb>(ROWS);
    let first = site.deks(&db);
    drop(db);
    kill_when(Child::spawn(&site, ""), &mut oracle, |line| line == "destroyed");
    let db = Redb::open(&site.path()).unwrap();
    assert_eq!(site.handle(&db).deks(DekState::Disabled), first);
    let mut keys = site.node(&db);
    assert_eq!(keys.reseal(&db).unwrap().replaced, ROWS as u64);
    assert_eq!(oracle.verify(&db, keys), ROWS);
}

/// Rotates, re-seals and destroys without end. Before each of those transactions, another node writes and may sync.
fn churn(role: &Role) -> ! {
    let (seed, halt) = role.orders.split_once(' ').unwrap();
    let (mut rng, mut writer) = (Rng::with_seed(seed.parse().unwrap()), Announcer::new(role));
    let db = writer.db.deferred();
    let mut keys = node(&db, &role.unlock_key);
    let db = interleaved(&db, |_| {
        for _ in 0..rng.u8(..3) {
            match (id(rng.usize(..ROWS)), rng.u8(..5)) {
                (id, 0) => writer.delete(&id),
                (id, _) => writer.put(&id, &format!("{seed}-{}", rng.u64(..))),
            }
        }
        if rng.u8(..4) == 0 {
            writer.sync();
        }
    });
    let reached = |step: &str| {
        say(step);
        if step == halt {
            wait();
        }
    };
    loop {
        let old = rotate(&db, &mut keys);
        reached("rotated");
        assert_eq!(keys.reseal(&db).unwrap().unreadable, 0);
        reached("resealed");
        keys.destroy(&db, &old).unwrap();
        reached("destroyed");
    }
}

#[test]
fn two_hundred_kills_lose_no_acknowledged_write() {
    const KILLS: u64 = 200;
    if let Some(role) = Role::get() {
        churn(&role);
    }
    let (site, db, mut oracle) = Site::with_rows::<Redb>(ROWS);
    let mut before = site.deks(&db);
    drop(db);
    let mut rng = Rng::with_seed(1);
    let (mut lost_writes, mut undone, mut lasting, mut disabled) = (0, 0, 0, 0);
    for seed in 0..KILLS {
        // A quarter of the children halt after a step, so that those moments are hit on any machine. The others are
        // killed wherever they have got to.
        let halt = ["rotated", "resealed", "destroyed", "destroyed"].get(rng.usize(..16));
        let child = Child::spawn(&site, &format!("{seed} {}", halt.unwrap_or(&"never")));
        let mut left = rng.u32(1..40);
        let lines = kill_when(child, &mut oracle, |line| match halt {
            Some(step) => line == *step,
            None => {
                left -= 1;
                left == 0
            }
        });

        let db = Redb::open(&site.path()).unwrap();
        lost_writes += u64::from(oracle.verify(&db, site.node(&db)) > 0);
        let after = site.deks(&db);
        if lines.iter().any(|line| line == "destroyed") {
            let is_undone = before.iter().all(|dek| after.contains(dek));
            undone += u64::from(is_undone);
            lasting += u64::from(!is_undone);
        }
        disabled += u64::from(!site.handle(&db).deks(DekState::Disabled).is_empty());
        before = after;
    }
    println!("kills that lost unsynced writes: {lost_writes}, undid a destruction: {undone}");
    println!(
        "kills that followed a lasting destruction: {lasting}, left a DEK disabled: {disabled}"
    );
    assert!([lost_writes, undone, lasting, disabled].iter().all(|&kills| kills >= KILLS / 20));
}
