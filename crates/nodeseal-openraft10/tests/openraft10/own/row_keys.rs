//! Rows in redb and in SQLite, through rotations, leaks, kills and power cuts.
//!
//! The oracle is a thief, who has an old copy of a node's key file and the unlock key of that time.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::Ordering::SeqCst;

use nodeseal::Misuse;
use nodeseal::cluster::{Duty, KeyIntent};
use nodeseal::keyring::Exposed;
use nodeseal_testkit::sample::Sample;

use super::alone::{Alone, put_node};
use super::database::{self, Database, Kind};
use super::group::Group;
use super::rows::{Rows, add};
use super::*;

/// Runs a scenario on both adapters and both databases, with a cluster that has one row.
fn on_databases(voters: u64, scenario: impl Fn(Group) + Sync) {
    in_every_setup(|setup| {
        let (mut group, kind) =
            (Group::of(setup), if setup.is_on_disk { Kind::Redb } else { Kind::Sqlite });
        group.engine = engines::new(setup, voters == 1);
        group.databases = Some((kind, tempfile::tempdir().unwrap()));
        (1..=voters).for_each(|id| group.create(id, Protector::unlock_key(&group.keys[0])));
        group.engine.node(1).initialize((1..=voters).collect()).unwrap();
        group.write();
        assert_eq!(group.settle(), []);
        scenario(group);
    });
}

fn database(group: &Group, id: u64) -> &Database {
    group.up[&id].1.database.as_ref().unwrap()
}

fn file(group: &Group, id: u64) -> PathBuf {
    group.databases.as_ref().unwrap().1.path().join(id.to_string())
}

fn steal(group: &Group, id: u64) -> Keyring {
    group.keys.iter().find_map(|key| unlock(&group.disks[&id].after_kill(), id, key)).unwrap()
}

/// Returns the number of a node's rows that the thief reads.
fn read_by(thief: &Keyring, group: &Group, id: u64) -> usize {
    group.on(id, |node| node.synced());
    database::open(&thief.row_keys(None), &database(group, id).sealed().unwrap())
        .iter()
        .flatten()
        .count()
}

#[test]
fn a_retired_key_reads_no_later_row_and_a_rotation_loads_nothing() {
    on_databases(1, |mut group| {
        let thief = steal(&group, 1);
        group.rotate();
        group.judge();
        // The second row is from before the confirmation, when the old key was still in use.
        assert_eq!((read_by(&thief, &group, 1), group.up[&1].1.all().len()), (2, 3));
        assert_eq!(database(&group, 1).loads.load(SeqCst), 0);
        group.stop(1);
        group.start(1);
        group.judge();
        assert!(!fs::read(file(&group, 1)).unwrap().windows(8).any(|it| it == b"private "));
    });
}

#[test]
fn a_leak_rebuilds_every_node_once_and_ends_forgeries() {
    on_databases(3, |mut group| {
        let thieves = [1, 2, 3].map(|id| steal(&group, id));
        group.leak();
        group.judge();
        for (id, thief) in (1..).zip(&thieves) {
            let keys = &database(&group, id).keys;
            assert_eq!(
                (read_by(thief, &group, id), database(&group, id).loads.load(SeqCst)),
                (0, 1)
            );
            thief.manage_rows();
            let forged = thief.row_keys(None).seal("rows", "1", b"forged").unwrap();
            assert!(matches!(
                keys.open("rows", "1", &forged),
                Err(Error::Misuse(Misuse::State(_)))
            ));
            assert_eq!(keys.open_leaked("rows", "1", &forged).unwrap().expose(), b"forged");
        }
    });
}

#[test]
fn a_node_that_was_away_and_a_joiner_seal_a_snapshot_under_their_new_keys() {
    on_databases(3, |mut group| {
        let thief = steal(&group, 3);
        group.stop(3);
        group.rotate();
        // It purges the log.
        group.settle();
        group.start(3);
        assert_eq!(read_by(&thief, &group, 3), 0);
        assert!(database(&group, 3).loads.load(SeqCst) > 0);
        group.judge();

        let thief = steal(&group, 3);
        group.stop(3);
        group.leak();
        group.settle();
        group.start(3);
        group.join(4, false);
        group.judge();
        assert_eq!(read_by(&thief, &group, 3), 0);
    });
}

#[test]
fn a_leak_ends_after_a_power_cut_at_any_operation_with_or_without_the_databases_last_writes() {
    on_databases(1, |mut group| {
        group.stop(1);
        let (disk, sent, earlier) =
            (group.disks[&1].clone(), group.sent.clone(), fs::read(file(&group, 1)).unwrap());
        let put_back = |group: &Group| {
            std::io::Write::write_all(&mut fs::File::create(file(group, 1)).unwrap(), &earlier)
                .unwrap();
        };
        let (thief, mut sample, mut cuts) = (steal(&group, 1), Sample::one_in(16), 0);
        for cut in (0..).filter(|_| sample.takes()) {
            (group.sent, _) = (sent.clone(), group.keys.split_off(1));
            group.disks.insert(1, disk.after_kill());
            put_back(&group);
            group.start(1);
            group.on(1, |node| node.synced());
            let leak = KeyIntent::leak(&group.next_key());
            group.disks[&1].cut_at(cut);
            let is_whole =
                group.engine.node(1).change(&leak).and_then(|()| group.try_write()).is_ok();
            group.stop(1);
            if is_whole || cut % 2 == 0 {
                put_back(&group);
            }
            group.start(1);
            group.change(&leak);
            group.judge();
            assert_eq!(read_by(&thief, &group, 1), 0, "{cut}");
            group.stop(1);
            if is_whole {
                break;
            }
            cuts += 1;
        }
        assert!(cuts > 2, "the cuts miss the work");
    });
}

#[test]
fn a_load_that_fails_stops_the_node_and_a_start_repeats_it() {
    on_databases(1, |mut group| {
        let (thief, leak) = (steal(&group, 1), KeyIntent::leak(&group.next_key()));
        database(&group, 1).fails_loads.store(true, SeqCst);
        assert!(group.engine.node(1).change(&leak).is_err());
        group.stop(1);
        group.start(1);
        assert_eq!(read_by(&thief, &group, 1), 0);
        group.change(&leak);
        group.judge();
    });
}

#[test]
fn a_save_that_fails_stops_the_node_until_its_database_is_moved_aside() {
    on_databases(1, |mut group| {
        let leak = KeyIntent::leak(&group.next_key());
        database(&group, 1).put(false, vec![(1, b"damaged".to_vec())]).unwrap();
        assert!(group.engine.node(1).change(&leak).is_err());
        group.stop(1);
        fs::remove_file(file(&group, 1)).unwrap();
        group.start(1);
        group.change(&leak);
        group.judge();
    });
}

#[test]
fn a_restore_and_a_start_seal_and_the_backup_has_no_row_key() {
    on_databases(1, |mut group| {
        group.rotate();
        group.settle();
        group.write();
        group.on(1, |node| node.back_up());
        let backup = restore::open(&group.disks[&1].after_kill(), group.keys.last().unwrap());
        assert_eq!(read_by(backup.keyring(), &group, 1), 0);
        group.stop(1);
        group.disks.clear();
        let (key, disk) = (group.next_key(), SimFs::new());
        let home = |protector| {
            let store = create(&disk, 2, protector);
            let rows = group.rows(2, &disk, store.keyring());
            (store, rows)
        };
        let (store, rows) = group.engine.restore(backup, Some(&key), 2, &home).unwrap();
        group.sent.assert_in(&rows);
        drop((store, rows));
        fs::remove_file(file(&group, 2)).unwrap();
        group.disks.insert(2, disk);
        group.start(2);
        group.judge();
    });
}

#[test]
fn a_first_lock_rebuilds_the_rows_that_were_open_to_all() {
    let mut group = Group::of(Setup { is_nine: false, is_on_disk: true });
    group.databases = Some((Kind::Sqlite, tempfile::tempdir().unwrap()));
    group.create(1, Protector::none());
    group.engine.node(1).initialize([1].into()).unwrap();
    group.write();
    assert_eq!((group.settle(), database(&group, 1).loads.load(SeqCst)), (vec![], 0));
    let first = database(&group, 1).sealed().unwrap();
    group.change(&KeyIntent::lock(&group.keys[0]));
    assert_eq!(group.settle(), [(1, Duty::Replace(Exposed::Attachment("tls-key".into())))]);
    assert!(database::open(&database(&group, 1).keys, &first)[0].is_err());
    group.judge();
}

#[tokio::test]
async fn a_snapshot_and_a_read_that_span_a_rebuild_keep_their_keys() {
    let (disk, dir) = (SimFs::new(), tempfile::tempdir().unwrap());
    let store = create(&disk, 1, Protector::unlock_key(&new_key()));
    let (keyring, log) = (store.keyring().clone(), nodeseal_raft::Log::new(store).unwrap());
    let rows = Rows::in_database(Database::open(
        Kind::Redb,
        &dir.path().join("db"),
        keyring.row_keys(None),
    ));
    let machine = nodeseal_raft::machine::WithKeys::start(&log, AUDIT, rows.clone()).await.unwrap();
    let (mut node, database) = (Alone { log, machine }, rows.database.clone().unwrap());
    node.write(add("row")).await.unwrap();
    let (builder, read) = (node.machine.snapshot_builder().await, database.sealed().unwrap());
    let opens = || database::open(&database.keys, &read)[0].is_ok();
    let leak = nodeseal::LockRecord::locked(9, &new_key()).with_leak();
    _ = keyring.reconcile(&leak).unwrap();
    assert!(keyring.status().rows_exposed);
    node.write(put_node("a")).await.unwrap();
    assert!(!keyring.status().rows_exposed && opens());
    node.write(put_node("b")).await.unwrap();
    builder.build().await.unwrap();
    assert!(!opens() && rows.all() == ["row"]);
}

#[tokio::test]
async fn a_key_file_that_fails_after_the_load_costs_no_second_load() {
    let (disk, dir) = (disk::Disk::of(&SimFs::new(), u64::MAX / 4), tempfile::tempdir().unwrap());
    let store = disk.dir(1, drop).create(Protector::unlock_key(&new_key()), &[]).unwrap();
    let (keyring, log) = (store.keyring().clone(), nodeseal_raft::Log::new(store).unwrap());
    let rows = Rows::in_database(Database::open(
        Kind::Sqlite,
        &dir.path().join("db"),
        keyring.row_keys(None),
    ));
    let machine = nodeseal_raft::machine::WithKeys::start(&log, AUDIT, rows.clone()).await.unwrap();
    let (mut node, database) = (Alone { log, machine }, rows.database.unwrap());
    node.write(add("old")).await.unwrap();
    _ = keyring.reconcile(&nodeseal::LockRecord::locked(9, &new_key()).with_leak()).unwrap();
    node.write(add("new")).await.unwrap();
    for (name, refuses) in [("a", true), ("b", true), ("c", false)] {
        disk.0.refuses_key_file.store(refuses, SeqCst);
        node.write(put_node(name)).await.unwrap();
        assert_eq!((keyring.status().rows_exposed, database.loads.load(SeqCst)), (refuses, 1));
    }
}
