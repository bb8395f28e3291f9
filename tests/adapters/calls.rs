//! A manager's backups, its guard, and its calls after it was removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::adapter::{ClusterCommand, Manager, ManagerError};
use nodeseal::cluster::{Duty, KeyIntent, KeyRefusal, Labels, Request};
use nodeseal::fs::SimFs;
use nodeseal::id::NodeId;
use nodeseal::store::Options;
use nodeseal::{Keyring, LockRecord, Protector, Store, UnlockKey};
use openraft::{BasicNode, ChangeMembers};
use serde::Deserialize;
use serde::de::value::{BytesDeserializer, Error as Undecoded};

use super::{Network, Types, at, identity};

/// Starts the only voter, and a learner.
async fn two() -> [Manager<Types, Network>; 2] {
    let network = Network::default();
    let start = async |id| {
        let disk = SimFs::new();
        let keyring = Keyring::create(at(&disk, "/keys"), &identity(id), Protector::none(), &[]);
        let store = Store::create(at(&disk, "/raft"), &keyring.unwrap(), Options::new("raft"));
        network.start(id, store.unwrap()).await
    };
    let (leader, learner) = (start(1).await, start(2).await);
    leader.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    leader.maintain().await.unwrap();
    leader.raft().add_learner(2, BasicNode::default(), true).await.unwrap();
    learner.sync().await.unwrap();
    [leader, learner]
}

fn put() -> Request {
    Request::put_node(NodeId::new("w1").unwrap(), Labels::new(), None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_of_a_removed_manager_ends_with_an_unknown_outcome() {
    let [leader, removed] = two().await;
    let remove = ChangeMembers::RemoveNodes(BTreeSet::from([2]));
    leader.raft().change_membership(remove, false).await.unwrap();
    leader.sync().await.unwrap();
    let proposed = removed.with_deadline(Duration::from_millis(300)).propose("alice", put()).await;
    assert!(matches!(proposed, Err(ManagerError::OutcomeUnknown)), "{proposed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_has_what_another_manager_acknowledged_and_replaces_no_other_file() {
    let ([leader, learner], dir) = (two().await, tempfile::tempdir().unwrap());
    let index = leader.propose("alice", put()).await.unwrap().index;
    assert_eq!(learner.backup(dir.path().join("backup")).await.unwrap().index, index);
    let other = dir.path().join("notes");
    #[expect(clippy::disallowed_methods, reason = "a test's own file")]
    std::fs::write(&other, "not a backup").unwrap();
    assert!(matches!(learner.backup(&other).await, Err(ManagerError::Failed(_))));
    assert_eq!(std::fs::read(other).unwrap(), b"not a backup");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_manager_brings_a_leaked_key_back() {
    let [leader, learner] = two().await;
    let [leaked, new] = [(); 2].map(|()| UnlockKey::generate().unwrap());
    leader.change_keys("alice", &KeyIntent::lock(&leaked)).await.unwrap();
    leader.change_keys("alice", &KeyIntent::leak(&new)).await.unwrap();

    let record = leader.view().lock_record().unwrap().with_pending(&leaked).unwrap();
    let proposed = learner.propose("eve", Request::replace_unlock_key(record)).await;
    assert!(matches!(proposed, Err(ManagerError::Refused(_))), "{proposed:?}");
    let changed = learner.change_keys("eve", &KeyIntent::rotate(&leaked)).await;
    assert!(matches!(changed, Err(ManagerError::Keys(KeyRefusal::LeakedKey))), "{changed:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_never_ran_its_maintenance_is_awaited() {
    let [leader, learner] = two().await;
    leader.change_keys("alice", &KeyIntent::lock(&UnlockKey::generate().unwrap())).await.unwrap();
    let awaited = Duty::AwaitManagers(vec![NodeId::new("unreported-raft-id.unknown").unwrap()]);
    assert!(leader.duties().await.unwrap().contains(&awaited));
    learner.maintain().await.unwrap();
    leader.maintain().await.unwrap();
    assert_eq!(leader.duties().await.unwrap(), [Duty::ChangeUnlockKey]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_from_a_clients_bytes_changes_nothing() {
    let [leader, learner] = two().await;
    let lock = Request::set_lock(LockRecord::locked(9, &UnlockKey::generate().unwrap()));
    for bytes in [ClusterCommand::new("thief", lock).unwrap().encoded(), &[200, 1, 2]] {
        let command = ClusterCommand::deserialize(BytesDeserializer::<Undecoded>::new(bytes));
        let written = leader.raft().client_write(command.unwrap()).await.unwrap();
        assert_eq!(written.data.outcome, None);
    }
    for manager in [leader, learner] {
        manager.sync().await.unwrap();
        assert!(!manager.view().lock_record().is_some_and(|record| record.is_locked()));
    }
}
