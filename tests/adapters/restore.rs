//! The manual's restore of our state machine, into a default `NodeDir` that has an anchor.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use crate::adapter::{Manager, config, restore, unlock};
use nodeseal::cluster::{Backup, NewSecret};
use nodeseal::id::SecretId;
use nodeseal::keyring::{FileAnchor, Way, WayError};
use nodeseal::{Error, NodeDir, Protector, UnlockKey};
use openraft::BasicNode;

use super::{Network, Types, identity};

fn describe(path: &Path, id: u64, anchor: &Path) -> NodeDir {
    let anchor = Arc::new(FileAnchor::open(anchor));
    NodeDir::new(path, identity(id), drop).anchor(move |_| Ok(anchor.clone()))
}

async fn start(
    id: u64,
    dir: &NodeDir,
    key: &UnlockKey,
) -> Result<Manager<Types, Network>, WayError> {
    let keyring = unlock(dir, Some(Way::read_saved(key.to_text().as_bytes())?)).await?;
    Ok(Manager::open(id, config().into(), Network::default(), dir, keyring).await.unwrap())
}

async fn add_secret(manager: &Manager<Types, Network>, name: &str) {
    manager.maintain().await.unwrap();
    let new = NewSecret::new(SecretId::new(name).unwrap(), name);
    let request = manager.view().payload_key().unwrap().create_secret(new, b"hunter2").unwrap();
    manager.propose("alice", request).await.unwrap();
}

#[tokio::test]
async fn a_restored_manager_opens_with_a_new_anchor_and_not_with_the_old_one() {
    let (root, key) = (tempfile::tempdir().unwrap(), UnlockKey::generate().unwrap());
    let [old_path, old_anchor, new_path, new_anchor, backup] =
        ["old", "old.anchor", "new", "new.anchor", "backup"].map(|name| root.path().join(name));
    let old = describe(&old_path, 1, &old_anchor);
    old.create(Protector::unlock_key(&key), &[]).unwrap();
    FileAnchor::create(&old_anchor).unwrap();
    let manager = start(1, &old, &key).await.unwrap();
    manager.raft().initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    add_secret(&manager, "saved").await;
    manager.backup(&backup).await.unwrap();
    add_secret(&manager, "lost").await;
    // An hour of the timer's work.
    for _ in 0..4 {
        manager.keyring().checkpoint().unwrap();
    }
    manager.stop().await.unwrap();

    let new = describe(&new_path, 2, &new_anchor);
    let state = Backup::open(&backup).unwrap().unlock(&key).unwrap();
    let store = new.create(Protector::lock_record(state.lock_record().unwrap()), &[]).unwrap();
    restore::<Types>(&store, 2, BasicNode::new("m2:7000"), &state).unwrap();
    drop(store);

    let anchored = fs::read(&old_anchor).unwrap();
    assert!(matches!(FileAnchor::create(&old_anchor), Err(Error::Exists(_))));
    let refusal = start(2, &describe(&new_path, 2, &old_anchor), &key).await.unwrap_err();
    assert!(matches!(refusal, WayError::File(Error::RolledBack { .. })), "{refusal}");
    // Only the message can tell the operator what to do.
    assert!(refusal.to_string().contains("new anchor"), "{refusal}");
    assert_eq!(fs::read(&old_anchor).unwrap(), anchored);

    FileAnchor::create(&new_anchor).unwrap();
    let manager = start(2, &new, &key).await.unwrap();
    add_secret(&manager, "later").await;
    // A server's handle does not keep the files of a stopped node.
    let _raft = manager.raft().clone();
    manager.stop().await.unwrap();
    let manager = start(2, &new, &key).await.unwrap();
    manager.sync().await.unwrap();
    let has = |name| manager.view().secret(&SecretId::new(name).unwrap()).is_some();
    assert_eq!(["saved", "lost", "later"].map(has), [true, false, true]);
    manager.stop().await.unwrap();
}
