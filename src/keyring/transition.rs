//! The contents of the key file after an event.

use std::sync::Arc;

use super::live::LiveDek;
use super::set::{KeySet, StoredDek};
use super::slot::{Opener, Slot};
use super::{PEER_SHARES, PEERS};
use crate::key::{Dek, EARLIER_DEKS, Effect, Reason, Successor};

/// A pending change to the key set.
pub(super) struct Next {
    pub(super) step: Successor,
    pub(super) change: Edits,
    pub(super) fresh: Dek,
}

impl Next {
    /// Returns the key set that results from applying the change to `before`.
    pub(super) fn of(self, before: &KeySet) -> KeySet {
        let Self { step, change, fresh } = self;
        let mut set = before.clone();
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
        let rekeys = fresh.is_none() || set.lifecycle.queued.contains(Reason::UnlockKeyChanged);
        if rekeys {
            expose_peers_to_dropped_slots(before, &mut set);
        }
        expose_own_slots_to_dropped_ones(before, &mut set);
        expose_earlier_deks_to_dropped_slots(before, &mut set, rekeys);
        forget_exposed_peers(&mut set);
        set
    }
}

fn is_of_peers(slot: &Slot) -> bool {
    matches!(&slot.head.kind, Opener::Provider(name) if name == PEERS)
}

/// Returns the slots of `before` that `after` lacks, each with `true` if it followed the lock record.
fn dropped<'a>(before: &'a KeySet, after: &KeySet) -> Vec<(&'a Slot, bool)> {
    let is_gone = |old: &&Arc<Slot>| after.slots.iter().all(|slot| slot.head.id != old.head.id);
    let of_record = |old: &Slot| before.own_slots().all(|own| own.head.id != old.head.id);
    before.slots.iter().filter(is_gone).map(|old| (&**old, of_record(old))).collect()
}

/// A dropped slot still opens old copies of the file, and the shares in them would open the other managers' current
/// files. A slot of the lock record opens the old copies of those managers too, which hold this node's shares.
fn expose_peers_to_dropped_slots(before: &KeySet, set: &mut KeySet) {
    for (_, of_record) in dropped(before, set).into_iter().filter(|(old, _)| !is_of_peers(old)) {
        let KeySet { slots, lifecycle, .. } = set;
        lifecycle.attachments.entry(PEER_SHARES.to_owned()).and_modify(|exposed| *exposed = true);
        let peers = slots.iter().filter(|slot| of_record && is_of_peers(slot));
        lifecycle.slots.extend(peers.map(|slot| (slot.head.id, true)));
    }
}

/// An exposed unlock or recovery key has opened the file until now, and revealed the `auth` of every slot in it, even
/// of those that were renewed after the leak.
fn expose_own_slots_to_dropped_ones(before: &KeySet, set: &mut KeySet) {
    let was_exposed = |old: &Slot| before.lifecycle.slots.get(&old.head.id) == Some(&true);
    let is_key = |old: &Slot| !matches!(old.head.kind, Opener::Provider(_) | Opener::Passphrase(_));
    if dropped(before, set).iter().any(|(old, _)| is_key(old) && was_exposed(old)) {
        let own: Vec<_> = set.own_slots().map(|slot| (slot.head.id, true)).collect();
        set.lifecycle.slots.extend(own);
    }
}

/// No rotation replaces the first release's DEKs, and the old key file, which is kept, opens with a withdrawn secret.
/// Without `rekeys`, a provider's slot was only renewed.
fn expose_earlier_deks_to_dropped_slots(before: &KeySet, set: &mut KeySet, rekeys: bool) {
    let is_withdrawn = |old: &Slot| match old.head.kind {
        Opener::Provider(_) => rekeys && !is_of_peers(old),
        _ => true,
    };
    if dropped(before, set).iter().any(|(old, _)| is_withdrawn(old)) {
        set.lifecycle.attachments.entry(EARLIER_DEKS.to_owned()).and_modify(|it| *it = true);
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
    slots.retain(|slot| {
        let exposed = is_of_peers(slot) && lifecycle.slots.get(&slot.head.id) == Some(&true);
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
