//! Three managers of a cluster with secrets, on simulated disks and openraft.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test says that it failed by panicking"
)]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::network::{Network, Types};
use nodeseal::cluster::{Labels, NewSecret, Request, TaskState, UnlockKeyTask};
use nodeseal::fs::{Loss, SimFs};
use nodeseal::grant::{AssignmentChange, NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::keyring::Location;
use nodeseal::secret::SecretKey;
use nodeseal::store::Options;
use nodeseal::{
    Error, Identity, Keyring, LockPolicy, LockRecord, NodeDir, Opened, Protection, Protector,
    Store, UnlockKey,
};
use nodeseal_openraft::{
    ClusterCommand, LogStore, ManagerError, StateMachine, restore, write_as_leader,
};
use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use serde::Deserialize as _;
use serde::de::value::{BytesDeserializer, Error as Undecoded};

type Manager = nodeseal_openraft::Manager<Types, Network>;

const AUDIT: &str = "/audit.log";

fn key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|bytes| bytes.fill(byte)))
}

/// Timing that suits a slow machine, and snapshots often.
fn config() -> Arc<Config> {
    let config = Config {
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1200,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(20),
        max_in_snapshot_log_to_keep: 0,
        purge_batch_size: 1,
        replication_lag_threshold: 10,
        ..Config::default()
    };
    config.validate().unwrap().into()
}

/// Opens the node's keys with one of `keys`, or makes them without any.
fn keyring(disk: &SimFs, id: u64, keys: &[UnlockKey]) -> Keyring {
    let at = || Location::on(Arc::new(disk.clone()), "/keys");
    let me = Identity::new("prod", &format!("m{id}")).unwrap();
    let mut locked = match Keyring::open(at(), &me, LockPolicy::Any) {
        Ok(Opened::Unlocked(keyring)) => return keyring,
        Ok(Opened::Locked(locked)) => locked,
        Err(Error::Missing(_)) => {
            return Keyring::create(at(), &me, Protector::none(), &[]).unwrap();
        }
        Err(error) => panic!("{error}"),
    };
    for key in keys {
        match locked.unlock(key) {
            Ok(keyring) => return keyring,
            Err(failed) => locked = failed.locked,
        }
    }
    panic!("no key opens node {id}")
}

async fn start(disk: &SimFs, id: u64, keys: &[UnlockKey], network: &Network) -> Manager {
    let keyring = keyring(disk, id, keys);
    let at = || Location::on(Arc::new(disk.clone()), "/log");
    let options = || Options::new("raft").segment_size(16 << 10);
    let store = match Store::open(at(), &keyring, options()) {
        Err(Error::Missing(_)) => Store::create(at(), &keyring, options()).unwrap(),
        store => store.unwrap(),
    };
    // Not `Manager::open`, because these tests decide when the maintenance runs.
    let log = LogStore::new(store).unwrap();
    let machine = StateMachine::start(&log, AUDIT).await.unwrap();
    let replica = machine.replica().clone();
    let raft = Raft::new(id, config(), network.clone(), log, machine).await.unwrap();
    let manager = Manager::new(raft, replica, network.clone());
    network.join(id, manager.raft().clone());
    manager
}

async fn propose(manager: &Manager, request: Request) {
    manager.propose("alice", request).await.unwrap();
}

/// Maintains all of them at once, and again: what the last one reports can let another one continue.
async fn maintain(managers: &[Manager]) {
    for _ in 0..2 {
        let maintain = |manager: Manager| async move { manager.maintain().await };
        let running: Vec<_> =
            managers.iter().cloned().map(|manager| tokio::spawn(maintain(manager))).collect();
        for done in running {
            assert!(done.await.unwrap().unwrap().is_empty());
        }
    }
}

fn protection(manager: &Manager) -> impl Future<Output = Protection> {
    let manager = manager.clone();
    async move { manager.run(|replica| replica.keyring().status().protection).await.unwrap() }
}

/// Returns the payload that a manager sends to a new worker.
async fn sent(manager: &Manager, worker: &NodeId) -> Vec<u8> {
    manager.sync().await.unwrap();
    let worker = worker.clone();
    let dispatch = manager.dispatch(worker, NodeProgress::default());
    let (assignment, _) = dispatch.await.unwrap().unwrap();
    let payload = |change: &AssignmentChange| match change {
        AssignmentChange::Secret { payload, .. } => Some(payload.expose().to_vec()),
        _ => None,
    };
    assignment.changes.iter().find_map(payload).unwrap()
}

/// Returns the indices of the entries by which secrets were created, as an audit file has them.
fn created(disk: &SimFs) -> Vec<String> {
    let text = String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
    let lines = text.lines().filter(|line| line.contains(r#""action":"secret.create""#));
    let index = |line: &str| line.split_once(r#""index":"#).map(|(_, rest)| rest.to_owned());
    lines.map(|line| index(line).unwrap().split(',').next().unwrap().to_owned()).collect()
}

async fn create(manager: &Manager, names: impl Iterator<Item = String>) {
    for name in names {
        let key = manager.view().payload_key().unwrap();
        let new = NewSecret::new(SecretId::new(&name).unwrap(), &name);
        propose(manager, key.create_secret(new, b"correct horse").unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managers_keep_the_same_secrets_while_keys_change_and_one_is_down() {
    let (network, disks) = (Network::default(), [1, 2, 3].map(|_| SimFs::new()));
    let mut managers = Vec::new();
    for (id, disk) in (1..).zip(&disks) {
        managers.push(start(disk, id, &[], &network).await);
    }
    managers[0].raft().initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
    maintain(&managers).await;

    // No manager writes a command that would stop them all.
    let later = ClusterCommand::deserialize(BytesDeserializer::<Undecoded>::new(b"later")).unwrap();
    for manager in &managers {
        let last = manager.raft().metrics().borrow().last_log_index;
        assert!(write_as_leader(manager.raft(), later.clone()).await.is_err());
        assert_eq!(manager.raft().metrics().borrow().last_log_index, last);
    }

    // A follower too creates secrets, and grants one.
    create(&managers[1], (0..5).map(|n| format!("s{n}"))).await;
    let (secret, worker) = (SecretId::new("s0").unwrap(), NodeId::new("w1").unwrap());
    let (service, task) = (ServiceId::new("v1").unwrap(), TaskId::new("t1").unwrap());
    let uses = vec![Reference::new(secret.clone(), "s0").unwrap()];
    let web = Request::create_service(service.clone(), "web", Labels::new(), uses);
    let run =
        Request::create_task(task.clone(), service, Some(worker.clone()), TaskState::Assigned);
    for request in [web, Request::put_node(worker.clone(), Labels::new(), None), run] {
        propose(&managers[2], request).await;
    }
    let refused = managers[2].propose("eve", Request::remove_secret(secret.clone())).await;
    assert!(matches!(refused, Err(ManagerError::Refused(_))), "{refused:?}");

    // The first lock: everything that was stored unlocked is replaced.
    propose(&managers[0], Request::set_lock(LockRecord::locked(1, &key(1)))).await;
    maintain(&managers).await;
    for manager in &managers {
        assert_eq!(protection(manager).await, Protection::Locked);
        assert_eq!(sent(manager, &worker).await, b"correct horse");
    }
    let view = managers[0].view();
    assert!(view.payload_keys().iter().all(|key| key.version > 1 && !key.exposed));
    assert_eq!(view.unlock_key_task(), Some(UnlockKeyTask::Change));

    // The third one loses power, and misses another unlock key and the entries that a snapshot
    // replaced.
    network.leave(3);
    let disk = disks[2].after_power_cut(Loss::Dropped, 1);
    managers.remove(2).stop().await.ok();
    let record = view.lock_record().unwrap().with_pending(&key(2)).unwrap();
    propose(&managers[0], Request::replace_unlock_key(record)).await;
    let confirm = managers[0].view().confirm_unlock_key(&key(2)).unwrap();
    propose(&managers[0], confirm).await;
    let payload_key = managers[0].view().payload_key().unwrap();
    let rotate = payload_key.add_version(&secret, 2, b"battery staple", true).unwrap();
    propose(&managers[1], rotate).await;
    propose(&managers[1], Request::refresh_task(task)).await;
    create(&managers[1], (5..60).map(|n| format!("s{n}"))).await;
    maintain(&managers).await;
    let purged = |manager: &Manager| manager.raft().metrics().borrow().purged.map(|id| id.index);
    let last = managers[0].view().applied() - 40;
    while managers.iter().any(|manager| purged(manager) < Some(last)) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // It opens with the old key a last time.
    managers.push(start(&disk, 3, &[key(1)], &network).await);
    maintain(&managers).await;
    assert!(managers[2].raft().metrics().borrow().snapshot.is_some_and(|id| id.index >= last));
    for manager in &managers {
        assert_eq!(sent(manager, &worker).await, b"battery staple");
        assert_eq!(protection(manager).await, Protection::Locked);
    }
    let states: Vec<_> = managers.iter().map(|manager| manager.view().encode()).collect();
    assert!(states.iter().all(|state| state.expose() == states[0].expose()));
    assert!(managers[0].view().lagging_nodes().is_empty());
    assert_eq!(managers[0].view().unlock_key_task(), None);

    // Each event is there once, and the keys that were given up open nothing.
    for (disk, all) in [(&disks[0], true), (&disks[1], true), (&disk, false)] {
        let created = created(disk);
        assert!(!all || created.len() == 60, "{created:?}");
        assert_eq!(created.iter().collect::<BTreeSet<_>>().len(), created.len(), "{created:?}");
    }
    for manager in managers {
        manager.stop().await.unwrap();
    }
    for (id, disk) in (1..).zip([&disks[0], &disks[1], &disk]) {
        drop(keyring(&disk.after_kill(), id, &[key(2)]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_begins_with_a_backup() -> crate::Result<()> {
    let (network, disk) = (Network::default(), SimFs::new());
    let first = start(&disk, 1, &[], &network).await;
    first.raft().initialize(BTreeSet::from([1])).await.unwrap();
    propose(&first, Request::set_lock(LockRecord::locked(1, &key(1)))).await;
    first.maintain().await.unwrap();
    create(&first, (0..3).map(|n| format!("s{n}"))).await;
    let state = first.view();
    network.leave(1);
    drop(first);

    // On another node, which opens with the same unlock key.
    let at = Location::on(Arc::new(SimFs::new()), "/");
    let dir = NodeDir::new(at, Identity::new("prod", "m4")?, drop);
    let protector = Protector::lock_record(state.lock_record().unwrap());
    let store = dir.create(protector, &[])?;
    restore::<Types>(&store, 4, BasicNode::new("m4:7000"), &state)?;
    drop(store);
    let mut managers = vec![crate::start(4, &dir, &key(1), &network).await?];
    maintain(&managers).await;
    assert_eq!(managers[0].view().stats().secrets, 3);

    // And others join.
    managers.push(start(&SimFs::new(), 5, &[], &network).await);
    let raft = managers[0].raft();
    raft.add_learner(5, BasicNode::default(), true).await.unwrap();
    raft.change_membership(BTreeSet::from([4, 5]), false).await.unwrap();
    maintain(&managers).await;
    create(&managers[1], ["s3".to_owned()].into_iter()).await;
    assert_eq!(managers[0].view().stats().secrets, 4);
    for manager in managers {
        manager.stop().await.unwrap();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_is_restored_only_under_the_backups_key() {
    let (network, old, new) = (Network::default(), SimFs::new(), SimFs::new());
    let create = |disk: &SimFs, name, byte| {
        let at = |dir| Location::on(Arc::new(disk.clone()), dir);
        let (me, protector) =
            (Identity::new("prod", name).unwrap(), Protector::unlock_key(&key(byte)));
        let keys = Keyring::create(at("/keys"), &me, protector, &[]).unwrap();
        Store::create(at("/log"), &keys, Options::new("raft")).unwrap()
    };
    drop(create(&old, "m1", 1));
    let first = start(&old, 1, &[key(1)], &network).await;
    first.raft().initialize(BTreeSet::from([1])).await.unwrap();
    first.maintain().await.unwrap();
    let state = first.view();
    // A new key file has the same version.
    assert_eq!(state.lock_record().unwrap().version(), 0);
    first.stop().await.unwrap();

    let other = create(&SimFs::new(), "m4", 2);
    assert!(restore::<Types>(&other, 4, BasicNode::default(), &state).is_err());
    assert!(other.snapshot().unwrap().is_none());

    restore::<Types>(&create(&new, "m4", 1), 4, BasicNode::default(), &state).unwrap();
    let restored = start(&new, 4, &[key(1)], &network).await;
    restored.maintain().await.unwrap();
    restored.stop().await.unwrap();
    assert!(keyring(&new.after_kill(), 4, &[key(1)]).lock_record().is_for(&key(1)));
}
