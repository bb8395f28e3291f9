//! The commands that only an operator gives. They block.

use std::path::Path;

use nodeseal::keyring::{FileAnchor, Way};
use nodeseal::store::VerifiedBackup;
use nodeseal::{Keyring, NodeDir, Protector, UnlockKey};
use nodeseal_openraft10::restore_with;
use openraft::BasicNode;

use crate::Result;
use crate::rows::{Rows, Types};

/// Makes a founder or a joiner, once in its life.
pub fn create(dir: &NodeDir, anchor_path: &Path, protector: Protector, tls_key: &[u8]) -> Result {
    let store = dir.create(protector, &[("tls-key", tls_key)])?;
    FileAnchor::create(anchor_path)?;
    dir.enroll(store.keyring(), "key-service")?;
    Ok(())
}

/// Makes the first node of a restored cluster. The nodes that join will call it at `address`.
pub fn restore(
    (id, address): (u64, &str),
    dir: &NodeDir,
    new_anchor_path: &Path,
    backup: VerifiedBackup,
    new_key: &UnlockKey,
    tls_key: &[u8],
) -> Result {
    let create = |protector| Ok((dir.create(protector, &[("tls-key", tls_key)])?, Rows::default()));
    let address = BasicNode::new(address);
    let (store, _) = restore_with::<Types, _>(backup, Some(new_key), id, address, create)?;
    FileAnchor::create(new_anchor_path)?;
    dir.enroll(store.keyring(), "key-service")?;
    Ok(())
}

/// Shuts a leaked provider out of one node. Do this on every node, and then declare the leak.
pub fn remove_provider(keyring: &Keyring, typed: UnlockKey) -> Result {
    keyring.drill(Way::key(typed))?; // proves that a way in is left
    Ok(keyring.remove_slots(|slot| slot.provider.as_deref() == Some("key-service"))?)
}
