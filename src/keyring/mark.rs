//! Marks slots whose exposure the key file has not witnessed.

use super::transition::Edits;
use super::{Keyring, SlotKind};
use crate::error::Result;
use crate::key::KeyEvent;

impl Keyring {
    /// Marks the slots of these kinds as exposed. Dropping one then exposes what it has opened.
    pub(crate) fn expose_slots(&self, kinds: &[SlotKind]) -> Result<()> {
        self.shared.drive(|set| {
            let slots = set.slots.iter().filter(|slot| kinds.contains(&set.slot_status(slot).kind));
            Ok((KeyEvent::SlotsExposed(slots.map(|slot| slot.head.id).collect()), Edits::default()))
        })
    }
}
