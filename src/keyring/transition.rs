//! The contents of the key file after an event.

use std::sync::Arc;

use super::live::LiveDek;
use super::set::{KeySet, StoredDek};
use super::slot::{Opener, Slot};
use super::{PEER_SHARES, PEERS};
use crate::key::{Dek, Effect, Successor};

/// A pending change to the key set.
pub(super) struct Next {
    pub(super) step: Successor,
    pub(super) change: Edits,
    pub(super) fresh: Dek,
}

impl Next {
    /// Returns the key set that results from applying the change to `set`.
    pub(super) fn of(self, set: &KeySet) -> KeySet {
        let Self { step, change, fresh } = self;
        let mut set = set.clone();
        if let Some(edit) = change.edit {
            edit(&mut set);
        }
        let mut fresh = Some(fresh);
        set.lifecycle = step.next;
        for effect in step.effects {
            match effect {
                Effect::NewDek(_) => set.deks.extend(fresh.take().map(first_reserve)),
                Effect::DropDek(id) => set.deks.retain(|stored| stored.live.id() != id),
                Effect::WrapForRecord => {
                    let own = set.own_slots().map(Arc::clone);
                    set.slots = change.record.iter().map(Arc::clone).chain(own).collect();
                }
                Effect::StandInClear => {
                    set.slots.clear();
                    // Every DEK is exposed then, the active one too.
                    set.keyspaces.values_mut().for_each(|found| found.fence = None);
                }
            }
        }
        forget_exposed_peers(&mut set);
        set
    }
}

/// Drops what other managers hold of this node's keys, and what it holds of theirs, once it was exposed. The managers
/// recreate both themselves, so that nobody has to wait for it.
fn forget_exposed_peers(set: &mut KeySet) {
    let KeySet { slots, attachments, lifecycle, .. } = set;
    if lifecycle.attachments.get(PEER_SHARES) == Some(&true) {
        lifecycle.attachments.remove(PEER_SHARES);
        attachments.remove(PEER_SHARES);
    }
    let peers = Opener::Provider(PEERS.to_owned());
    slots.retain(|slot| {
        let exposed = slot.head.kind == peers && lifecycle.slots.get(&slot.head.id) == Some(&true);
        if exposed {
            lifecycle.slots.remove(&slot.head.id);
        }
        !exposed
    });
}

/// The number of DEK uses that one write of the key file reserves.
pub(super) const RESERVE: u64 = 1 << 20;

/// The edits that a change adds to the effects of its event.
#[derive(Default)]
pub(super) struct Edits {
    /// The slots of the lock record that the file is wrapped for, if the event asks for it.
    pub(super) record: Vec<Arc<Slot>>,
    pub(super) edit: Option<Edit>,
    /// The stores need not record it.
    pub(super) unrecorded: bool,
}

type Edit = Box<dyn FnOnce(&mut KeySet)>;

impl Edits {
    pub(super) fn edit(edit: impl FnOnce(&mut KeySet) + 'static) -> Self {
        Self { edit: Some(Box::new(edit)), ..Self::default() }
    }
}

/// Returns a DEK that was just made, with its first uses reserved in the write that it comes with.
pub(super) fn first_reserve(dek: Dek) -> StoredDek {
    StoredDek { live: Arc::new(LiveDek::new(dek, 0)), reserved: RESERVE }
}
