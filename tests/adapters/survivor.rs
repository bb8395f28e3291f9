//! The only node that is left of a cluster with our state machine.

use crate::adapter::{Manager, ManagerError, config, restore, state_in};
use nodeseal::fs::SimFs;
use nodeseal::store::{Options, StoreBackup};
use nodeseal::{NodeDir, Protector, Store, UnlockKey};
use openraft::BasicNode;

use super::diverged::{request, worker};
use super::{Network, Types, at, identity, log_id};

async fn open(id: u64, dir: &NodeDir, store: Store) -> Manager<Types, Network> {
    let keyring = store.keyring().clone();
    drop(store);
    Manager::open(id, config().into(), Network::default(), dir, keyring).await.unwrap()
}

#[tokio::test]
async fn a_write_that_the_survivor_does_not_know_to_be_committed_is_restored() {
    let (disk, [key, new_key]) = (SimFs::new(), [(); 2].map(|()| UnlockKey::generate().unwrap()));
    let dir = NodeDir::new(at(&disk, "/"), identity(3), drop);
    let node =
        open(3, &dir, dir.create(Protector::unlock_key(&key), &[("tls-key", b"PEM")]).unwrap())
            .await;
    // A term that takes two bytes.
    let mut entries = request(300, 4, 0..=6);
    entries.leader_commit = Some(log_id(1, 1, 3));
    node.raft().append_entries(entries).await.map(drop).unwrap();
    node.raft().wait(None).applied_index_at_least(Some(3), "it is applied").await.unwrap();
    node.raft().trigger().snapshot().await.unwrap();
    node.raft().wait(None).snapshot(log_id(1, 1, 3), "it is built").await.unwrap();

    let hasty = node.clone().with_deadline(std::time::Duration::from_millis(100));
    let Err(ManagerError::Failed(error)) = hasty.backup("/running").await else { panic!() };
    // Only the message can tell the operator what to do.
    assert!(error.to_string().contains("backup_alone"), "{error}");
    let running = node.backup_alone("/running").await.unwrap();
    let (keyring, _) = (node.keyring().clone(), node.stop().await.unwrap());
    drop(hasty);
    let store =
        Store::open(at(&disk, "/raft"), &keyring, Options::new("raft").read_only()).unwrap();
    let stopped = nodeseal_raft::backup_alone(&store, "/stopped").unwrap();
    assert_eq!([running, stopped].map(|it| (it.term, it.index)), [(Some(300), 6); 2]);

    for path in ["/running", "/stopped"] {
        let backup = || StoreBackup::open_in(&disk, path.as_ref()).unwrap().unlock(&key).unwrap();
        assert!(backup().keyring().status().attachments.is_empty());
        assert!(state_in::<Types>(backup(), Some(&key)).is_err());
        let state = state_in::<Types>(backup(), Some(&new_key)).unwrap();
        let dir = NodeDir::new(at(&SimFs::new(), "/"), identity(7), drop);
        let store = dir.create(Protector::lock_record(state.lock_record().unwrap()), &[]).unwrap();
        restore::<Types>(&store, 7, BasicNode::default(), &state).unwrap();
        let restored = open(7, &dir, store).await;
        restored.maintain().await.unwrap();
        assert!([1, 3, 5, 6].iter().all(|it| restored.view().node(&worker(*it)).is_some()));
        assert_eq!(restored.duties().await.unwrap(), []);
        restored
            .keyring()
            .drill(nodeseal::keyring::Way::read_saved(new_key.to_text().as_bytes()).unwrap())
            .unwrap();
        restored.stop().await.unwrap();
    }
}
