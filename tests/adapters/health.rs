//! The health of a manager with our state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::adapter::{Manager, config};
use nodeseal::fs::SimFs;
use nodeseal::{NodeDir, Protector, UnlockKey};
use openraft::BasicNode;

use super::{Network, Types, at, identity};

#[tokio::test]
async fn a_manager_is_ready_from_its_election_to_its_stop() {
    let dir = NodeDir::new(at(&SimFs::new(), "/"), identity(1), drop);
    let protector = Protector::unlock_key(&UnlockKey::generate().unwrap());
    let keyring = dir.create(protector, &[]).unwrap().keyring().clone();
    // A program may start its node in a task.
    let own = dir.clone();
    let opened = tokio::spawn(async move {
        Manager::<Types, _>::open(1, config().into(), Network::default(), &own, keyring).await
    });
    let manager = opened.await.unwrap().unwrap();
    assert!(!dir.health().is_ready());
    manager.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    let ready = async {
        while !dir.health().is_ready() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), ready).await.unwrap();
    manager.stop().await.unwrap();
    assert!(!dir.health().is_ready() && !dir.health().needs_restart());
}
