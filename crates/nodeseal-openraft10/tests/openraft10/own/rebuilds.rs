//! Rebuilds that are put off, without an engine: for lack of room, or because `save` copies the sealed rows.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use nodeseal::LockRecord;
use nodeseal::cluster::{Duty, Request};
use nodeseal_raft::Log;
use nodeseal_raft::machine::{ClusterCommand, WithKeys};
use nodeseal_raft::manager::{Consensus, Manager, Written};

use super::alone::{Alone, put_node};
use super::database::{Database, Kind};
use super::disk::{DATABASE, Disk, MIB};
use super::rows::{Opens, Rows, add};
use super::*;

/// The engine of a manager that is only asked for its duties.
struct Idle;

impl Consensus for Idle {
    async fn write(&self, _: ClusterCommand) -> io::Result<Written> {
        Ok(Written::Not)
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(false)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn members(&self) -> Option<(String, Vec<String>)> {
        Some(("1".into(), vec!["1".into()]))
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

struct Node {
    alone: Alone<Rows>,
    rows: Rows,
    store: Store,
    disk: Disk,
    _files: tempfile::TempDir,
}

impl Node {
    /// Returns a node with this many rows of 256 KiB.
    async fn with(count: usize, dir: Option<&str>, opens: Opens) -> Self {
        let (disk, files) = (Disk::of(&SimFs::new(), u64::MAX / 4), tempfile::tempdir().unwrap());
        let store = disk.dir(1, drop).create(Protector::unlock_key(&new_key()), &[]).unwrap();
        let keys = store.keyring().row_keys(dir.map(Path::new));
        let mut rows =
            Rows::in_database(Database::open(Kind::Sqlite, &files.path().join("db"), keys));
        rows.opens = opens;
        let log = Log::new(store.clone()).unwrap();
        let machine = WithKeys::start(&log, AUDIT, rows.clone()).await.unwrap();
        let mut alone = Alone { log, machine };
        for _ in 0..count {
            alone.write(add(&"x".repeat(256 << 10))).await.unwrap();
        }
        Self { alone, rows, store, disk, _files: files }
    }

    fn database(&self) -> &Database {
        self.rows.database.as_ref().unwrap()
    }

    fn leave_free(&self, bytes: u64) {
        self.disk.0.size.store(self.disk.used() + bytes, SeqCst);
    }

    async fn leak(&mut self) {
        let leak = Request::set_lock(LockRecord::locked(9, &new_key()).with_leak());
        self.alone.write(ClusterCommand::new("", leak).unwrap()).await.unwrap();
    }

    /// Gives the rebuild another chance. Returns the numbers of saves and loads so far.
    async fn retry(&mut self) -> [usize; 2] {
        self.alone.write(put_node("w1")).await.unwrap();
        [&*self.rows.saves, &self.database().loads].map(|count| count.load(SeqCst))
    }

    async fn asks_for(&self) -> Vec<(u64, PathBuf)> {
        let duties =
            Manager::new(Idle, self.alone.machine.replica().clone()).duties().await.unwrap();
        let room =
            |duty| if let Duty::MakeRoom(bytes, dir) = duty { Some((bytes, dir)) } else { None };
        duties.into_iter().filter_map(room).collect()
    }
}

#[tokio::test]
async fn a_database_on_a_disk_of_its_own_waits_for_room_there() {
    let mut node = Node::with(8, Some(DATABASE), Opens::InSave).await;
    *node.disk.0.database_free.lock().unwrap() = Some(MIB);
    node.leak().await;
    assert_eq!([node.retry().await, node.retry().await], [[1, 0]; 2]);
    let [(bytes, dir)] = &node.asks_for().await[..] else { panic!() };
    assert!((5 * MIB..6 * MIB).contains(bytes) && dir == Path::new(DATABASE), "{bytes} {dir:?}");

    *node.disk.0.database_free.lock().unwrap() = Some(*bytes);
    assert_eq!(node.retry().await, [2, 1]);
    assert!(node.asks_for().await.is_empty() && !node.store.keyring().status().rows_exposed);
}

#[tokio::test]
async fn the_duty_follows_the_disk_that_lacks_room() {
    let mut node = Node::with(8, Some(DATABASE), Opens::InSave).await;
    *node.disk.0.database_free.lock().unwrap() = Some(99 * MIB);
    node.leave_free(3 * MIB);
    node.leak().await;
    for (log, database, named) in
        [(3, 99, &["/raft"][..]), (4, 1, &["/raft", DATABASE]), (99, 1, &[DATABASE])]
    {
        node.leave_free(log * MIB);
        *node.disk.0.database_free.lock().unwrap() = Some(database * MIB);
        assert_eq!(node.retry().await, [1, 0]);
        let asked = node.asks_for().await;
        assert_eq!(Vec::from_iter(asked.iter().map(|it| it.1.to_str().unwrap())), named);
    }
}

#[tokio::test]
async fn the_logs_disk_needs_room_for_the_rows_only_if_it_holds_them() {
    // In memory, on a disk with unknown space, on a large disk, and beside the log.
    let places = [(None, None), (Some("unknown"), None), (Some(DATABASE), Some(99 * MIB))];
    for (at, (dir, free)) in places.into_iter().chain([(Some(DATABASE), None)]).enumerate() {
        let mut node = Node::with(8, dir, Opens::InSave).await;
        *node.disk.0.database_free.lock().unwrap() = free;
        node.leave_free(7 * MIB);
        node.leak().await;
        assert_eq!(node.retry().await, [1, usize::from(at < 3)], "{dir:?} {free:?}");
    }
}

#[tokio::test]
async fn the_room_that_is_asked_for_suffices_after_a_snapshot_that_goes_first() {
    let mut node = Node::with(8, Some(DATABASE), Opens::InSave).await;
    node.leave_free(3 * MIB / 2);
    node.leak().await;
    let [(bytes, dir)] = &node.asks_for().await[..] else { panic!() };
    assert_eq!(dir, Path::new("/raft"));
    node.leave_free(bytes.next_multiple_of(MIB));
    assert!(node.alone.machine.snapshot_builder().await.build().await.unwrap().meta.last.is_some());
    assert_eq!(node.retry().await[1], 1);
}

#[tokio::test]
async fn a_save_that_opens_no_row_puts_the_rebuild_off_before_its_load() {
    for opens in [Opens::Never, Opens::OnAnotherThread] {
        let mut node = Node::with(1, None, opens).await;
        node.leak().await;
        assert_eq!([node.retry().await, node.retry().await], [[1, 0]; 2], "{opens:?}");
        assert!(node.store.keyring().status().rows_exposed && node.rows.all().len() == 1);
        if opens == Opens::OnAnotherThread {
            node.database().keys.trust_save();
            assert_eq!(node.retry().await, [2, 1]);
        }
    }
}

#[tokio::test]
async fn an_emptied_database_and_rows_that_are_opened_in_snapshot_are_rebuilt() {
    for (opens, empties) in [(Opens::InSave, true), (Opens::InSnapshot, false)] {
        let mut node = Node::with(1, None, opens).await;
        // The cluster's part of the snapshot is sizeable.
        for n in 0..200 {
            node.alone.write(put_node(&format!("worker-{n}"))).await.unwrap();
        }
        if empties {
            node.database().put(true, vec![(0, 201_u64.to_le_bytes().into())]).unwrap();
        }
        node.leak().await;
        assert_eq!(node.retry().await, [1, 1], "{opens:?}");
        assert!(!node.store.keyring().status().rows_exposed);
    }
}
