//! What a wrapped state machine waits for, and what it spares the disk.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::lock::Mutex;
use nodeseal::cluster::{KeyIntent, Labels, Request};
use nodeseal::fs::{Fault, Fs, Loss, SimFs};
use nodeseal::id::NodeId;
use nodeseal::{Error, Identity, Keyring, LockRecord, Misuse, Reason, Store, UnlockKey};
use nodeseal_raft::format::{Entry, Payload};
use nodeseal_raft::machine::{Application, ClusterCommand, Reply, WithKeys};
use nodeseal_raft::manager::{Consensus, Manager, Written};
use nodeseal_raft::{Encoding, Log};
use nodeseal_testkit::Hooked;
use tokio::time::{sleep, timeout};

use crate::moving::{Command, Rows, at, id};
use crate::storage::order::Gated;

const AUDIT: &str = "/audit.log";

/// A single node, with the calls that openraft makes.
struct Node {
    store: Store,
    log: Log<u64>,
    machine: Mutex<WithKeys<u64, (), Rows>>,
    rows: Rows,
    /// The requests for a compaction that pass before the next snapshot is built.
    delay: AtomicUsize,
}

fn own() -> Command {
    Command::Add { row: "a".into() }
}

fn ours() -> Command {
    let request = Request::put_node(NodeId::new("w1").unwrap(), Labels::new(), None);
    ClusterCommand::new("", request).unwrap().into()
}

fn leak(new: &UnlockKey) -> Command {
    let request = Request::set_lock(LockRecord::locked(1, new).with_leak());
    ClusterCommand::new("", request).unwrap().into()
}

impl Node {
    async fn start(disk: impl Fs + 'static) -> Self {
        let (_, store) = nodeseal_testkit::open_in(Arc::new(disk), Path::new("/"), 1 << 20);
        Encoding::Json.record(&store).unwrap();
        let (log, rows) = (Log::new(store.clone()).unwrap(), Rows::default());
        let machine = WithKeys::start(&log, AUDIT, rows.clone()).await.unwrap().into();
        Self { store, log, machine, rows, delay: 0.into() }
    }

    async fn with_snapshot(disk: impl Fs + 'static) -> Self {
        let node = Self::start(disk).await;
        node.manager().await.maintain().await.unwrap();
        (&node).compact(0).await.unwrap();
        node
    }

    /// Does not wait for the fsync, like a leader whose followers have answered first.
    async fn append(&self, command: Command) -> Entry<u64, (), Command> {
        let entry = Entry {
            id: id(1, self.store.state().last.index + 1),
            payload: Payload::Normal(command),
        };
        self.log.append([entry.clone()], drop).await.unwrap();
        entry
    }

    async fn commit(&self, entry: Entry<u64, (), Command>) -> io::Result<Reply<()>> {
        self.log.save_committed(Some(entry.id.clone())).await?;
        Ok(self.machine.lock().await.apply(vec![entry]).await?.remove(0))
    }

    async fn durable(&self, command: Command) -> Entry<u64, (), Command> {
        let entry = self.append(command).await;
        while self.store.anchor().sequence < self.store.state().sequence {
            sleep(Duration::from_millis(1)).await;
        }
        entry
    }

    async fn put(&self, command: Command) -> Reply<()> {
        self.commit(self.durable(command).await).await.unwrap()
    }

    async fn manager(&self) -> Manager<&Self> {
        Manager::new(self, self.machine.lock().await.replica().clone())
    }

    fn rows(&self) -> usize {
        self.rows.clone().snapshot().unwrap().len()
    }
}

impl Consensus for &Node {
    async fn write(&self, command: ClusterCommand) -> io::Result<Written> {
        Ok(Written::Applied(Option::from(self.put(command.into()).await).unwrap()))
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(true)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        if self.delay.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)).is_ok()
        {
            return Ok(());
        }
        let builder = self.machine.lock().await.snapshot_builder().await;
        self.log.purge(builder.build().await?.meta.last.unwrap()).await
    }

    fn members(&self) -> Option<(String, Vec<String>)> {
        Some(("1".into(), vec!["1".into()]))
    }

    async fn sleep(&self, time: Duration) {
        // Pauses pass at once, but deadlines do not.
        if time > Duration::from_secs(1) {
            sleep(time).await;
        }
    }
}

#[tokio::test]
async fn a_write_takes_one_fsync_and_a_replay_none() {
    let disk = SimFs::new();
    let node = Node::start(disk.clone()).await;
    node.put(ours()).await;
    let before = node.log.stats().fsyncs;
    for _ in 0..100 {
        node.put(own()).await;
        node.commit(node.append(own()).await).await.unwrap();
    }
    assert_eq!(node.log.stats().fsyncs - before, 200);

    let node = Node::start(disk.after_power_cut(Loss::Dropped, 0)).await;
    let before = node.log.stats().fsyncs;
    for entries in node.log.read(..).await.unwrap().chunks(8) {
        node.machine.lock().await.apply(entries.to_vec()).await.unwrap();
    }
    assert_eq!((node.rows(), node.log.stats().fsyncs), (200, before));
}

#[tokio::test]
async fn no_entry_is_applied_before_its_fsync_or_after_a_failed_one() {
    for (command, fails) in [(own(), false), (own(), true), (ours(), false), (ours(), true)] {
        let gated = Gated::new();
        let node = Node::start(gated.fs.clone()).await;
        node.put(own()).await;
        let seen = || (node.rows(), gated.fs.disk.read_file(Path::new(AUDIT)));
        let before = seen();
        gated.set(true);
        let mut applied = Box::pin(node.commit(node.append(command).await));
        let waits =
            timeout(Duration::from_millis(100), &mut applied).await.is_err() && seen() == before;
        if fails {
            gated.fs.disk.inject(0, Fault::Broken);
        }
        gated.set(false);
        assert!(waits);
        assert_eq!((applied.await.is_err(), seen() == before), (fails, fails));
    }
}

#[tokio::test]
async fn a_part_of_an_append_waits_too_even_after_a_refusal_or_through_another_log() {
    for (is_refused, is_another) in [(false, false), (true, false), (false, true)] {
        let gated = Gated::new();
        let node = Node::start(gated.fs.clone()).await;
        let log = if is_another { Log::new(node.store.clone()).unwrap() } else { node.log.clone() };
        let entry = |index| Entry { id: id(1, index), payload: Payload::Normal(own()) };
        gated.set(true);
        log.append([entry(1), entry(2)], drop).await.unwrap();
        let appended = log.append([entry(if is_refused { 9 } else { 3 })], drop).await;
        let mut applied = Box::pin(node.commit(entry(1)));
        let waits = timeout(Duration::from_millis(100), &mut applied).await.is_err();
        gated.set(false);
        assert!(waits && appended.is_err() == is_refused);
        applied.await.unwrap();
        assert_eq!(node.rows(), 1);
    }
}

#[tokio::test]
async fn the_applications_commands_wait_for_no_later_append() {
    let gated = Gated::new();
    let node = Node::start(gated.fs.clone()).await;
    let first = node.append(own()).await;
    node.machine.lock().await.replica().sync_log().await.unwrap();
    gated.set(true);
    node.append(own()).await;
    let applied = timeout(Duration::from_secs(20), node.commit(first)).await;
    gated.set(false);
    assert!(applied.is_ok() && node.rows() == 1);
}

#[tokio::test]
async fn the_commit_mark_is_durable_after_a_command_of_ours_and_after_closing() {
    let disk = SimFs::new();
    let node = Node::start(disk.clone()).await;
    let mark = async || Node::start(disk.after_power_cut(Loss::Dropped, 0)).await.log.committed();
    node.put(ours()).await;
    assert_eq!(mark().await.unwrap(), Some(id(1, 1)));
    let mixed = vec![node.durable(ours()).await, node.durable(own()).await];
    node.log.save_committed(Some(id(1, 3))).await.unwrap();
    node.machine.lock().await.apply(mixed).await.unwrap();
    assert_eq!(mark().await.unwrap(), Some(id(1, 3)));
    node.put(own()).await;
    node.manager().await.close().await.unwrap();
    assert_eq!(mark().await.unwrap(), Some(id(1, 4)));
}

#[tokio::test]
async fn a_commit_mark_without_an_fsync_holds_up_no_sweep() {
    let node = Node::start(SimFs::new()).await;
    let keyring = node.store.keyring();
    keyring.keyspace("rows").unwrap();
    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    assert!(matches!(
        node.store.rotation().run(|_| ControlFlow::Continue(())),
        Err(Error::Misuse(Misuse::NotShown(_)))
    ));
    let mut sweep = keyring.sweep().unwrap();
    node.store.show(&mut sweep).unwrap();
    node.log.save_committed(Some(node.durable(own()).await.id)).await.unwrap();
    sweep.shown("rows");
    sweep.finish_after(|| Ok(())).unwrap();
    assert_eq!(keyring.status().deks.len(), 1);
}

#[tokio::test]
async fn a_second_store_finishes_a_rotation_beside_a_manager() {
    let (disk, options) = (SimFs::new(), nodeseal::store::Options::new("other"));
    let node = Node::with_snapshot(disk.clone()).await;
    let (keyring, manager) = (node.store.keyring(), node.manager().await);
    let other = Store::create(at(&disk, "/other"), keyring, options).unwrap();
    let mut change = other.change();
    change.push(nodeseal::seal::LogId::new(1, nodeseal::seal::Era::NONE), |_| {}).unwrap();
    other.apply(change).unwrap();
    let rotate = || other.rotation().run(|_| ControlFlow::Continue(()));

    let _ = keyring.rotate_dek(Reason::Requested).unwrap();
    rotate().unwrap_err();
    manager.maintain().await.unwrap();
    assert_eq!(keyring.status().deks.len(), 1);

    let intent = KeyIntent::leak(&UnlockKey::generate().unwrap());
    manager.change_keys("", &intent).await.unwrap_err();
    node.put(own()).await;
    assert!(rotate().unwrap() && keyring.status().deks.len() == 1);
    manager.change_keys("", &intent).await.unwrap();
}

#[tokio::test]
async fn the_key_file_has_followed_once_a_leak_is_applied() {
    let (disk, key) = (SimFs::new(), UnlockKey::generate().unwrap());
    let node = Node::start(disk.clone()).await;
    node.manager().await.maintain().await.unwrap();
    node.put(leak(&key)).await;
    let keys = at(&disk.after_power_cut(Loss::Dropped, 0), "/keys");
    Keyring::unlock(keys, &Identity::new("prod", "m1").unwrap(), &key).unwrap();
}

#[tokio::test]
async fn a_leak_copies_its_snapshot_only_if_the_engine_builds_no_other() {
    for (delay, copies) in [(0, 0), (300, 0), (usize::MAX, 1)] {
        let node = Node::with_snapshot(SimFs::new()).await;
        node.delay.store(delay, Ordering::SeqCst);
        let key = UnlockKey::generate().unwrap();
        node.manager().await.change_keys("", &KeyIntent::leak(&key)).await.unwrap();
        assert!(node.store.keyring().status().deks.iter().all(|dek| !dek.exposed));
        assert_eq!(node.store.stats().snapshots_rewritten, copies);
    }
}

#[tokio::test]
async fn a_maintenance_that_begins_while_a_leak_is_applied_copies_no_snapshot() {
    static IS_SLOW: AtomicBool = AtomicBool::new(false);
    let disk = Hooked::new(|_| {
        if IS_SLOW.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    let node = Node::with_snapshot(disk).await;
    let (manager, entry) =
        (node.manager().await, node.durable(leak(&UnlockKey::generate().unwrap())).await);
    let index = entry.id.index;
    let applied = async {
        IS_SLOW.store(true, Ordering::SeqCst);
        node.commit(entry).await.unwrap();
        IS_SLOW.store(false, Ordering::SeqCst);
    };
    let maintained = async {
        while manager.replica().view().applied() < index {
            sleep(Duration::from_millis(1)).await;
        }
        manager.maintain().await.unwrap();
    };
    tokio::join!(applied, maintained);
    assert!(node.store.keyring().status().deks.iter().all(|dek| !dek.exposed));
    assert_eq!(node.store.stats().snapshots_rewritten, 0);
}
