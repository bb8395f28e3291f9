//! The rules that lead from one lifecycle state to the next.

use core::mem;

use super::reason::{Reason, Reasons};
use super::slots::{SlotChange, SlotIds};
use super::{
    DekFacts, EARLIER_DEKS, Effect, Lifecycle, Mode, Offer, RESERVED_DEKS, Reconciled, Rekey,
    Wanted,
};
use crate::error::{Misuse, Result};
use crate::key::dek::DekId;

const LATE_LEAK: Misuse = Misuse::State(
    "a leak was declared with a lock record older than the one applied: rotate the DEK as leaked",
);

/// A transition in progress. The next state has at most `MAX` DEKs.
pub(super) struct Transition<const MAX: usize> {
    pub(super) next: Lifecycle,
    pub(super) effects: Vec<Effect>,
    /// The DEK that may be taken; `None` once it was.
    pub(super) offer: Option<Offer>,
}

impl<const MAX: usize> Transition<MAX> {
    pub(super) fn reconcile(
        &mut self,
        version: u64,
        leaked: u64,
        wanted: Wanted,
        slots: SlotChange,
        rekey: Rekey,
    ) -> Result<Reconciled> {
        let applied = self.next.applied_version();
        if version < applied {
            // A declared leak must not be silently ignored along with a stale record.
            let stale = rekey == Rekey::Leaked;
            return if stale { Err(LATE_LEAK.into()) } else { Ok(Reconciled::Stale { applied }) };
        }
        let agrees = match self.next.mode {
            Mode::Clear | Mode::Unlocking { .. } => wanted == Wanted::Off,
            Mode::Locked => wanted == Wanted::SameKey && slots.is_empty(),
        };
        if version == applied && !agrees {
            return Err(Misuse::ConflictingLockRecord { version }.into());
        }
        // Each leak is acted on once, also by a node that was away when it was declared.
        let rekey = if leaked > self.next.leak { Rekey::Leaked } else { rekey };
        self.next.leak = self.next.leak.max(leaked);
        if version == applied {
            if rekey != Rekey::Leaked {
                return Ok(Reconciled::Unchanged);
            }
            self.rotate(Reason::Leaked)?;
            return Ok(Reconciled::Applied);
        }
        match (self.next.mode, wanted) {
            (from, Wanted::Off) => {
                if from == Mode::Clear {
                    self.next.kek_version = version;
                } else {
                    self.next.mode = Mode::Unlocking { target: version };
                }
                if rekey == Rekey::Leaked {
                    self.rotate(Reason::Leaked)?;
                }
                if from == Mode::Locked {
                    self.rotate(Reason::AutolockOff)?;
                }
            }
            (from, Wanted::SameKey | Wanted::OtherKey) => {
                self.next.mode = Mode::Locked;
                self.next.kek_version = version;
                self.effects.push(Effect::WrapForRecord);
                self.drop_slots(slots.dropped);
                if from == Mode::Clear {
                    self.rotate(Reason::Locked)?;
                } else if rekey == Rekey::Leaked {
                    self.rotate(Reason::Leaked)?;
                } else if rekey == Rekey::NewDek
                    && (wanted == Wanted::OtherKey || !slots.dropped.is_empty())
                {
                    self.rotate(Reason::UnlockKeyChanged)?;
                }
                // Added last, because a leak does not expose the keys that come with it.
                let exposed = |id| slots.exposed.iter().any(|one| one == id);
                self.next.slots.extend(slots.added.iter().map(|id| (id, exposed(id))));
            }
        }
        Ok(Reconciled::Applied)
    }

    /// Drops slots whose secrets no longer open the file. An exposed slot's secret may be known, and with it everything
    /// that the file has held so far.
    pub(super) fn drop_slots(&mut self, ids: SlotIds) {
        let exposed = ids.iter().filter(|id| self.next.slots.remove(id) == Some(true)).count();
        if exposed != 0 {
            self.expose_contents();
        }
    }

    /// Makes a new DEK, now or once there is room for it.
    pub(super) fn rotate(&mut self, reason: Reason) -> Result<()> {
        if reason == Reason::Leaked {
            self.expose_all();
        }
        let reasons = Reasons::of(reason);
        let now = match reason {
            Reason::Leaked | Reason::Locked | Reason::Exposed => true,
            Reason::UnlockKeyChanged | Reason::AutolockOff => self.has_unreserved_room(),
            Reason::Requested | Reason::Age | Reason::Uses => self.next.retiring.is_empty(),
        };
        if now || self.offer.is_none() {
            return self.new_dek(reasons);
        }
        self.next.queued = self.next.queued.and(reasons);
        Ok(())
    }

    fn has_unreserved_room(&self) -> bool {
        self.next.deks().count() + RESERVED_DEKS < MAX
    }

    pub(super) fn drop_retiring(&mut self, ids: &[DekId]) {
        let (dropped, kept) =
            mem::take(&mut self.next.retiring).into_iter().partition(|dek| ids.contains(&dek.id));
        self.next.retiring = kept;
        let dropped: Vec<DekFacts> = dropped;
        self.effects.extend(dropped.iter().map(|dek| Effect::DropDek(dek.id)));
    }

    /// Activates the offered DEK. It also satisfies queued requests, and other requests of the same event.
    fn new_dek(&mut self, reasons: Reasons) -> Result<()> {
        if self.offer.is_some() && self.next.deks().count() >= MAX {
            return Err(Misuse::FullOfDeks { limit: MAX }.into());
        }
        let queued = mem::replace(&mut self.next.queued, Reasons::NONE);
        self.next.running = self.next.running.and(reasons).and(queued);
        let Some(offer) = self.offer.take() else { return Ok(()) };
        let exposed = self.next.mode == Mode::Clear;
        let active = DekFacts { id: offer.id, made_at: offer.now, exposed };
        let old = mem::replace(&mut self.next.active, active);
        self.next.retiring.push(old);
        self.effects.push(Effect::NewDek(offer.id));
        Ok(())
    }

    fn expose_all(&mut self) {
        self.expose_contents();
        self.next.slots.values_mut().for_each(|exposed| *exposed = true);
    }

    /// Marks everything in the file as exposed, except the slots.
    fn expose_contents(&mut self) {
        self.next.active.exposed = true;
        self.next.retiring.iter_mut().for_each(|dek| dek.exposed = true);
        self.next.attachments.values_mut().for_each(|exposed| *exposed = true);
    }

    /// Enforces the invariants of every state.
    pub(super) fn enforce_invariants(&mut self) -> Result<()> {
        // A locked file never seals under a DEK that others may have.
        if self.next.mode != Mode::Clear && self.next.active.exposed {
            self.new_dek(Reasons::of(Reason::Exposed))?;
        }
        if self.next.retiring.is_empty() {
            self.next.running = Reasons::NONE;
        }
        let queued = self.next.queued;
        let urgent =
            queued.contains(Reason::UnlockKeyChanged) || queued.contains(Reason::AutolockOff);
        let begins = self.next.retiring.is_empty() || urgent && self.has_unreserved_room();
        if !queued.is_empty() && begins {
            self.new_dek(Reasons::NONE)?;
        }
        // The file may be stored in plaintext only once it holds no DEK from the time when it was locked.
        if let Mode::Unlocking { target } = self.next.mode
            && self.next.retiring.is_empty()
            && !self.next.attachments.contains_key(EARLIER_DEKS)
        {
            self.next.mode = Mode::Clear;
            self.next.kek_version = target;
            self.next.slots.clear();
            self.expose_all();
            self.effects.push(Effect::StandInClear);
        }
        Ok(())
    }
}
