//! The keys of a store's backup, and the attachments that a restored store takes from them.

use std::sync::Arc;

use super::create::{Protector, first_set};
use super::room::Room;
use super::set::KeySet;
use super::slot::{Opener, Slot};
use super::{Keyring, PEER_SHARES, PEERS};
use crate::error::Result;
use crate::key::{EARLIER_DEKS, Lifecycle, Mode, Offer};
use crate::secret::SecretBytes;

impl Keyring {
    /// Generates detached keys with none of this file's DEKs. Without a `protector`, they get its slots that are not
    /// exposed, and the result is `None` if the current unlock key's is.
    pub(crate) fn for_backup(
        &self,
        protector: Option<Protector>,
        keyspace: &str,
        omits_attachments: bool,
    ) -> Result<Option<(Self, SecretBytes)>> {
        let held = self.shared.writer().set.clone();
        let inherits = protector.is_none() && !held.slots.is_empty();
        let mut set = first_set(protector.unwrap_or_else(Protector::none), &[])?;
        if inherits {
            let is_clean = |slot: &&Arc<Slot>| !held.slot_status(slot).exposed;
            if held.unlock_slots().next().filter(is_clean).is_none() {
                return Ok(None);
            }
            // The other managers replace their shares at every start.
            let peers = Opener::Provider(PEERS.to_owned());
            let slots = held.slots.iter().filter(is_clean).filter(|slot| slot.head.kind != peers);
            set.slots = slots.map(Arc::clone).collect();
            let dek = Offer { id: set.lifecycle.active.id, now: set.lifecycle.active.made_at };
            set.lifecycle = Lifecycle::first(Mode::Locked, held.lifecycle.kek_version, dek);
            set.lifecycle.leak = held.lifecycle.leak;
            set.lifecycle.slots = set.slots.iter().map(|slot| (slot.head.id, false)).collect();
        }
        if !omits_attachments {
            set.take_attachments(&held)?;
        }
        Self::detached(self.identity(), set, keyspace).map(Some)
    }

    /// Adds the attachments of `backup` whose names are free, in one write.
    pub(crate) fn restore_attachments(&self, backup: &Self) -> Result<()> {
        self.shared.check_process()?;
        let saved = backup.shared.writer().set.clone();
        let _changing = self.shared.followers().changing();
        let mut writer = self.shared.writer();
        let mut set = writer.set.clone();
        set.take_attachments(&saved)?;
        self.shared.write(&mut writer, set)
    }
}

impl KeySet {
    /// An exposed attachment stays exposed. The shares of other managers' keys are not this node's to keep, and the
    /// first release's DEKs must not outlive their release.
    fn take_attachments(&mut self, from: &Self) -> Result<()> {
        let mut room = Room::default();
        self.attachments.iter().try_for_each(|(name, bytes)| room.take(name, bytes.expose()))?;
        for (name, bytes) in &from.attachments {
            if name == PEER_SHARES || name == EARLIER_DEKS || self.attachments.contains_key(name) {
                continue;
            }
            room.take(name, bytes.expose())?;
            self.attachments.insert(name.clone(), Arc::clone(bytes));
            // The life cycle tracks only secrets.
            if let Some(exposed) = from.lifecycle.attachments.get(name) {
                let exposed = *exposed || self.lifecycle.mode == Mode::Clear;
                self.lifecycle.attachments.insert(name.clone(), exposed);
            }
        }
        Ok(())
    }
}
