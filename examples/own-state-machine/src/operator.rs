//! The commands that only an operator gives. They block.

use std::path::Path;

use nodeseal::keyring::{FileAnchor, Way};
use nodeseal::store::VerifiedBackup;
use nodeseal::{Keyring, NodeDir, UnlockKey};
use nodeseal_openraft10::{Invitation, found, join, restore_with};
use openraft::BasicNode;

use crate::Result;
use crate::rows::{Rows, Types};

/// Makes the first node of a cluster. The nodes that join will call it at `address`.
pub fn found_node(
    (id, address): (u64, &str),
    dir: &NodeDir,
    anchor_path: &Path,
    key: &UnlockKey,
    tls_key: &[u8],
) -> Result {
    FileAnchor::create(anchor_path)?;
    found::<Types>(dir, id, BasicNode::new(address), key, &[("tls-key", tls_key)])?;
    Ok(())
}

/// Makes any later node.
pub fn join_node(
    dir: &NodeDir,
    anchor_path: &Path,
    invitation: Invitation,
    tls_key: &[u8],
) -> Result {
    FileAnchor::create(anchor_path)?;
    join(dir, invitation, &[("tls-key", tls_key)])?;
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
