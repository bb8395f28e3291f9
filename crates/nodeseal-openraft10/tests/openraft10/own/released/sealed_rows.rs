//! A node of release 3a447242 with sealed rows in SQLite. `tests/data/3a447242/README.md` describes the fixture.

use std::io::Write;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use nodeseal::cluster::KeyRefusal;
use nodeseal::fs::Fs;
use nodeseal_openraft10::ManagerError;

use super::super::database::Kind;
use super::*;

fn released() -> SimFs {
    unpack("3a447242", "sealed-rows")
}

/// Returns a cluster without nodes, which has had the release's unlock keys.
fn group() -> Group {
    let mut group = Group::of(SETUP);
    group.keys = (1..=5).map(key).collect();
    group.databases = Some((Kind::Sqlite, tempfile::tempdir().unwrap()));
    group
}

#[tokio::test]
async fn the_entries_after_the_snapshot_have_version_3_and_are_read() {
    let disk = released();
    let store = store(&disk, &unlock(&disk, 1, &key(5)).unwrap());
    let (next, mut versions) = (store.state().purged.index + 1, Vec::new());
    let read = store.read(next.., |_, entry| {
        versions.push(entry[0]);
        Ok::<_, Error>(())
    });
    read.unwrap();
    assert_eq!(versions, [3; 4]);

    let entries: Vec<Entry<u64, BasicNode, Command>> =
        Log::<u64>::new(store).unwrap().read(..).await.unwrap();
    let rows = entries.into_iter().filter_map(|entry| match entry.payload {
        Payload::Normal(Command::Add(row)) => Some(row.into_inner()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(rows), ROWS[2..]);
}

#[test]
fn the_node_starts_with_its_database_or_fills_a_new_one_and_survives_a_leak() {
    for has_database in [true, false] {
        let (mut group, disk) = (group(), released());
        let stored = Path::new("/rows.sqlite");
        if has_database {
            let file = group.databases.as_ref().unwrap().1.path().join("1");
            let bytes = disk.read_file(stored).unwrap();
            std::fs::File::create(file).unwrap().write_all(&bytes).unwrap();
        }
        disk.remove(stored).unwrap();
        group.disks.insert(1, disk);
        group.start(1);
        assert_whole(&mut group);
        let loads = &group.up[&1].1.database.as_ref().unwrap().loads;
        assert_eq!(loads.load(SeqCst), usize::from(!has_database));

        let refusal = group.engine.node(1).change(&KeyIntent::rotate(&key(4)));
        assert!(matches!(refusal, Err(ManagerError::Keys(KeyRefusal::RetiredKey))), "{refusal:?}");
        group.leak();
        group.judge();
    }
}

#[test]
fn the_backup_restores_into_a_new_database() {
    let (mut group, disk) = (group(), SimFs::new());
    let (backup, new) = (open(&released(), &key(5)), group.next_key());
    let home = |protector| {
        let store = create(&disk, 1, protector);
        let rows = group.rows(1, &disk, store.keyring());
        (store, rows)
    };
    let (store, rows) = group.engine.restore(backup, Some(&new), 1, &home).unwrap();
    assert_eq!(rows.all(), ROWS);
    drop(rows);
    group.run(1, store, disk);
    assert_whole(&mut group);
    group.write();
    group.judge();
}
