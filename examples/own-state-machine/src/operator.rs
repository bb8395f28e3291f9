//! The commands that only an operator gives. No start and no timer calls them. They block.

use std::path::Path;

use nodeseal::keyring::{FileAnchor, SlotStatus, Way};
use nodeseal::store::{Options, StoreBackup};
use nodeseal::{Keyring, Protector, Store, UnlockKey};
use nodeseal_openraft10::restore_with;
use openraft::BasicNode;

use crate::Result;
use crate::node::{Home, SLOT, TIMEOUT};
use crate::rows::{Rows, Types};

impl Home {
    /// Makes a founder or a joiner, once in its life.
    pub fn create(&self, protector: Protector, tls_key: &[u8]) -> Result {
        self.enroll(self.create_files(protector, tls_key)?.keyring())
    }

    fn create_files(&self, protector: Protector, tls_key: &[u8]) -> nodeseal::Result<Store> {
        FileAnchor::create(&self.anchor)?;
        let attachments = [("tls-key", tls_key)];
        let keyring = Keyring::create(self.dir.join("keys"), &self.me, protector, &attachments)?;
        Store::create(self.dir.join("raft"), &keyring, Options::new("raft"))
    }

    /// Lets the provider unlock this node, in place of a dead slot if there is one.
    pub fn enroll(&self, keyring: &Keyring) -> Result {
        let enrolled = if keyring.status().slots.iter().any(is_provider) {
            keyring.renew_provider(SLOT, &self.provider, TIMEOUT)
        } else {
            keyring.add_provider(SLOT, &self.provider, TIMEOUT)
        };
        Ok(enrolled.map_err(|error| format!("the node exists, but is not enrolled: {error}"))?)
    }

    /// Makes the first node of a restored cluster.
    pub fn restore(
        &self,
        path: &Path,
        backup_key: &UnlockKey,
        new_key: &UnlockKey,
        tls_key: &[u8],
    ) -> Result {
        let backup = StoreBackup::open(path)?.unlock(backup_key)?;
        let create = |protector| Ok((self.create_files(protector, tls_key)?, Rows::default()));
        let (store, _) =
            restore_with::<Types, _>(backup, Some(new_key), self.id, BasicNode::default(), create)?;
        self.enroll(store.keyring())
    }
}

/// Shuts a leaked provider out of one node. Do this on every node, and then declare the leak.
pub fn remove_provider(keyring: &Keyring, typed: UnlockKey) -> Result {
    keyring.drill(Way::key(typed))?; // proves that a way in is left
    Ok(keyring.remove_slots(is_provider)?)
}

fn is_provider(slot: &SlotStatus) -> bool {
    slot.provider.as_deref() == Some(SLOT)
}
