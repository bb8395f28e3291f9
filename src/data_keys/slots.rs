//! The slots that open a set, and the rules for changing them. The slots themselves are the key file's.

use std::collections::BTreeSet;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::head::Stamp;
use crate::error::{Error, Misuse, Result};
use crate::key::{Card, Identity, MAX_PROVIDERS, SlotId, UnlockKey};
use crate::keyring::{Opener, Slot, SlotStatus};

/// The number of dropped slots that are remembered.
const MAX_SPENT: usize = 1024;

pub(super) const SPENT: Misuse =
    Misuse::State("this key is in use, or was dropped earlier: generate a new one");
const OPENED: Misuse = Misuse::State(
    "this slot opened the keys, and no other is known to: unlock them with another first",
);
const ENROLLED: Misuse = Misuse::State(
    "another recovery key is enrolled, and would stop working: to replace it, first remove it with \
     KeyChange::RemoveSlot",
);

#[derive(Clone)]
pub(super) struct Slots {
    pub(super) identity: Identity,
    /// Each slot, and whether a leak exposed its card. The current unlock key's comes before a pending one's.
    pub(super) held: Vec<(Arc<Slot>, bool)>,
    /// The fingerprints of unlock and recovery keys that were dropped, and must not return. For a passphrase or a
    /// provider it is the id of the slot, so they may be set again.
    pub(super) spent: Vec<[u8; 16]>,
    /// The slot that this handle was loaded through.
    pub(super) opened: SlotId,
    /// The stored keys have slots that only a later version can write.
    pub(super) later: bool,
    /// The ids and fingerprints of slots that were dropped in keys that this handle had loaded before. Not stored.
    pub(super) dropped: BTreeSet<[u8; 16]>,
}

pub(super) fn fingerprint(card: &Card) -> [u8; 16] {
    let hash = Sha256::digest(*card.recipient);
    core::array::from_fn(|at| hash[at])
}

fn spent_as(slot: &Slot) -> [u8; 16] {
    if slot.head.kind.follows_record() { fingerprint(&slot.card) } else { slot.head.id }
}

fn unlock_slot(key: &UnlockKey) -> Result<Slot> {
    key.secret().check()?;
    Slot::for_card(Opener::Unlock, Card::of_unlock_key(key.secret()))
}

impl Slots {
    pub(super) fn new(cluster: &str, stamp: &Stamp, key: &UnlockKey) -> Result<Self> {
        let (identity, slot) = (Identity::new(cluster, &stamp.node())?, unlock_slot(key)?);
        let (opened, held) = (slot.head.id, vec![(Arc::new(slot), false)]);
        Ok(Self {
            identity,
            held,
            spent: Vec::new(),
            opened,
            later: false,
            dropped: BTreeSet::new(),
        })
    }

    fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.held.iter().map(|(slot, _)| &**slot)
    }

    fn unlock_keys(&self) -> impl Iterator<Item = &Slot> {
        self.iter().filter(|slot| slot.head.kind == Opener::Unlock)
    }

    pub(super) fn status(&self) -> impl Iterator<Item = SlotStatus> {
        let current = self.unlock_keys().next().map(|slot| slot.head.id);
        self.held.iter().map(move |(slot, exposed)| slot.status(current, *exposed))
    }

    pub(super) fn count_exposed(&self) -> usize {
        self.held.iter().filter(|(_, exposed)| *exposed).count()
    }

    /// Takes over what the slots that were loaded `before` know of dropped ones. A slot that is missing was dropped
    /// only if these keys continue the others: otherwise a restore took it.
    pub(super) fn remember(&mut self, before: &Self, continues: bool) {
        let is_gone = |id: &SlotId| continues && self.iter().all(|slot| slot.head.id != *id);
        let gone: Vec<_> = before.iter().map(|slot| slot.head.id).filter(is_gone).collect();
        self.dropped.extend(before.dropped.iter().chain(&before.spent).chain(&gone));
    }

    /// Returns the slots that were dropped, and are back.
    pub(super) fn returned(&self) -> impl Iterator<Item = SlotStatus> {
        let is_back = |slot: &Slot| {
            [slot.head.id, fingerprint(&slot.card)].iter().any(|it| self.dropped.contains(it))
        };
        self.iter().zip(self.status()).filter_map(move |(slot, it)| is_back(slot).then_some(it))
    }

    /// Returns `true` if a key or slot that `other` has dropped is here.
    pub(super) fn has_spent(&self, other: &Self) -> bool {
        self.iter().any(|slot| other.spent.contains(&spent_as(slot)))
    }

    /// Returns `true` if a slot was dropped since `before`, which these keys continue.
    pub(super) fn has_dropped_since(&self, before: &Self) -> bool {
        self.spent != before.spent || before.iter().any(|slot| self.dropped.contains(&slot.head.id))
    }

    pub(super) fn accept_returned(&mut self) {
        for (slot, _) in &self.held {
            self.dropped.remove(&slot.head.id);
            self.dropped.remove(&fingerprint(&slot.card));
        }
    }

    fn push(&mut self, slot: Slot) -> Result<()> {
        if self.spent.contains(&fingerprint(&slot.card)) {
            return Err(SPENT.into());
        }
        self.held.push((Arc::new(slot), false));
        Ok(())
    }

    /// Returns `true` if a slot was dropped.
    fn drop_if(&mut self, dropped: impl Fn(&Slot) -> bool) -> bool {
        let gone: Vec<_> = self.held.extract_if(.., |(slot, _)| dropped(slot)).collect();
        self.spent.extend(gone.iter().map(|(slot, _)| spent_as(slot)));
        self.spent.drain(..self.spent.len().saturating_sub(MAX_SPENT));
        !gone.is_empty()
    }

    pub(super) fn add_unlock_key(&mut self, key: &UnlockKey) -> Result<()> {
        const PENDING: Misuse = Misuse::State(
            "two unlock keys are valid: keep one with KeyChange::KeepUnlockKey first",
        );
        let new = unlock_slot(key)?;
        let same: Vec<bool> = self.unlock_keys().map(|slot| slot.card.same(&new.card)).collect();
        match same[..] {
            [true, ..] => Err(SPENT.into()),
            [_, true] => Ok(()),
            [_, false] => Err(PENDING.into()),
            _ => self.push(new),
        }
    }

    /// Returns `true` if another unlock key was dropped.
    pub(super) fn keep_unlock_key(&mut self, key: &UnlockKey) -> Result<bool> {
        let kept = unlock_slot(key)?.card;
        if !self.unlock_keys().any(|slot| slot.card.same(&kept)) {
            return Err(Misuse::State(
                "this unlock key has no slot: use KeyChange::AddUnlockKey first",
            )
            .into());
        }
        Ok(self.drop_if(|slot| slot.head.kind == Opener::Unlock && !slot.card.same(&kept)))
    }

    /// The leaked key's holder knows every card in the old bytes, and with a card can forge bytes that its secret
    /// opens. So a pending unlock key goes too, and the other slots are flagged.
    pub(super) fn leak(&mut self, key: &UnlockKey) -> Result<()> {
        let new = unlock_slot(key)?;
        self.held.iter_mut().for_each(|(_, exposed)| *exposed = true);
        self.drop_if(|slot| slot.head.kind == Opener::Unlock);
        self.push(new)
    }

    /// Adds the slot of a recovery key, a passphrase or a provider. Returns `true` if it replaced one.
    pub(super) fn set(&mut self, new: Slot) -> Result<bool> {
        let replaced = |slot: &Slot| match (&slot.head.kind, &new.head.kind) {
            (Opener::Passphrase(_), Opener::Passphrase(_)) => true,
            (old, new) => old == new,
        };
        // A recovery card, unlike a passphrase or a provider, does not show that anybody has its secret.
        if new.head.kind.follows_record() {
            self.spare_opened(replaced)?;
            let is_voided = |(old, exposed): &(Arc<Slot>, bool)| {
                replaced(old) && !exposed && !old.card.same(&new.card)
            };
            if self.held.iter().any(is_voided) {
                return Err(ENROLLED.into());
            }
        }
        let dropped = self.drop_if(replaced);
        self.push(new)?;
        match self.iter().filter(|slot| matches!(slot.head.kind, Opener::Provider(_))).count() {
            ..=MAX_PROVIDERS => Ok(dropped),
            count => Err(Error::too_large("providers", count, MAX_PROVIDERS)),
        }
    }

    pub(super) fn remove(&mut self, which: &SlotStatus) -> Result<()> {
        const NONE: Misuse = Misuse::State(
            "there is no such recovery key, passphrase or provider; an unlock key goes with \
             KeyChange::KeepUnlockKey",
        );
        let removed = |slot: &Slot| {
            slot.head.kind != Opener::Unlock && slot.status(None, which.exposed) == *which
        };
        self.spare_opened(removed)?;
        let is_replaced =
            which.exposed && self.held.iter().any(|(slot, exposed)| removed(slot) && !exposed);
        if !is_replaced && self.drop_if(removed) { Ok(()) } else { Err(NONE.into()) }
    }

    fn spare_opened(&self, dropped: impl Fn(&Slot) -> bool) -> Result<()> {
        let opened = self.iter().find(|slot| slot.head.id == self.opened);
        if opened.is_some_and(dropped) { Err(OPENED.into()) } else { Ok(()) }
    }
}
