//! The rotation life cycle: events in, the next state and its effects out.
//!
//! The state machine is pure: it has no key material, clock, randomness or files. Its driver (the native key file, or
//! Docker Swarm's) persists the next state and the effects in one atomic write of the key file, and discards them if
//! that write fails.
//!
//! A rotation activates a new DEK immediately. The previous one starts retiring, and is dropped once nothing references
//! it. [`Transition::enforce_invariants`] enforces the invariants of every state.

use std::collections::BTreeMap;

use super::card::SlotId;
use super::dek::DekId;
use crate::error::Result;

mod reason;
mod slots;
#[cfg(test)]
mod tests;
mod transition;

pub use reason::{Reason, Reasons};
pub(crate) use slots::{SlotChange, SlotIds};
use transition::Transition;

/// The maximum number of DEKs in a key file, including the active one.
pub(crate) const MAX_DEKS: usize = 64;
/// The number of them that are reserved for a leak, a first lock and an exposed slot that is dropped, which
/// cannot wait for a sweep.
pub(crate) const RESERVED_DEKS: usize = 2;

/// The maximum number of passphrase slots in a key file.
pub(crate) const MAX_PASSPHRASES: usize = 4;
/// The maximum number of provider slots.
pub(crate) const MAX_PROVIDERS: usize = 4;

/// The attachment in which a converted key file holds the first release's DEKs.
pub(crate) const EARLIER_DEKS: &str = "nodeseal.earlier-deks";
/// The start of the names of the attachments that seal an application's rows.
pub(crate) const ROW_KEY: &str = "nodeseal.row-key.";

/// The protection level of a node's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub enum Protection {
    /// Not locked: the key file opens without any key.
    Clear,
    /// Locked, but a DEK, an attachment or a slot that was exposed is still in use.
    Locking,
    /// Locked, and nothing that is in use was ever exposed.
    Locked,
    /// Still locked. The file will be stored in plaintext once the DEKs that were used while it was locked are dropped.
    Unlocking,
}

/// The effect that a change of the unlock key has on the DEKs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Rekey {
    /// Activates a new DEK in the same write, so that the old unlock key and an old key file open nothing that is
    /// sealed from now on.
    #[default]
    NewDek,
    /// Keeps the DEK. The old unlock key and an old key file can still open what this node seals.
    KeepDek,
    /// Declares the old unlock key leaked: activates a new DEK and marks everything under the old key as exposed. This
    /// takes effect even if the record was already applied.
    Leaked,
}

/// The outcome of applying a lock record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a stale record is ignored, and its unlock key then opens nothing"]
pub enum Reconciled {
    /// The key file already matches the record.
    Unchanged,
    /// The record is older than the one that the key file has applied, and was ignored.
    Stale {
        /// The version that the key file has applied.
        applied: u64,
    },
    /// The record was applied.
    Applied,
}

/// The outcome of a request to rotate the DEK.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a request may only be queued, and the old DEK then still seals"]
pub enum RotateDek {
    /// A new DEK is active.
    Rotated,
    /// The active DEK is unchanged. A new one follows later, as [`Keyring::rotate_dek`] describes.
    ///
    /// [`Keyring::rotate_dek`]: crate::Keyring::rotate_dek
    Queued,
}

/// The lock state of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Clear,
    Locked,
    /// Locked until no DEK is retiring; `target` is the version of the record that asked for it.
    Unlocking {
        target: u64,
    },
}

/// The metadata of a DEK.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DekFacts {
    pub(crate) id: DekId,
    /// Seconds since the Unix epoch.
    pub(crate) made_at: u64,
    /// Was stored unencrypted, or under a key that was declared leaked.
    pub(crate) exposed: bool,
}

/// The result of comparing a lock record with the key that the file is locked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    Off,
    SameKey,
    OtherKey,
}

#[derive(Debug, Clone, Copy)]
#[expect(clippy::large_enum_variant, reason = "events are few, and never stored")]
pub(crate) enum KeyEvent<'a> {
    /// The cluster's lock record, at start and after every change.
    Lock {
        version: u64,
        /// The version of the record that last declared a leak.
        leaked: u64,
        wanted: Wanted,
        slots: SlotChange,
        rekey: Rekey,
    },
    /// A slot was added that does not follow the lock record.
    SlotAdded(SlotId),
    /// `new` replaced `old`: the same party opens it, with another auth. `rekey` asks for a new DEK, for when someone
    /// who may know the old secret must not open data sealed from now on.
    SlotReplaced { old: SlotId, new: SlotId, rekey: bool },
    /// Slots were removed that do not follow the lock record.
    SlotsRemoved(SlotIds),
    /// These slots were exposed before the file was created.
    #[cfg(feature = "cluster")]
    SlotsExposed(SlotIds),
    /// Another DEK is wanted.
    Rotate(Reason),
    /// No stored or in-flight data references these DEKs.
    Unreferenced(&'a [DekId]),
    /// An attachment was added or replaced.
    Attached(&'a str),
    /// An attachment was removed.
    Detached(&'a str),
    /// These attachments stay, but are no longer secret.
    Published(&'a [String]),
    /// Only enforces the invariants.
    Normalize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The DEK that was offered becomes the active one.
    NewDek(DekId),
    /// This DEK is dropped.
    DropDek(DekId),
    /// The file is wrapped for the lock record's keys from now on.
    WrapForRecord,
    /// The file is stored in plaintext from now on, without any other slot.
    StandInClear,
}

#[derive(Debug)]
pub(crate) struct Successor {
    pub(crate) next: Lifecycle,
    pub(crate) effects: Vec<Effect>,
    pub(crate) reconciled: Reconciled,
}

impl Successor {
    /// Returns `true` if it made a new DEK.
    pub(crate) fn rotate_dek(&self) -> RotateDek {
        let made = self.effects.iter().any(|effect| matches!(effect, Effect::NewDek(_)));
        if made { RotateDek::Rotated } else { RotateDek::Queued }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lifecycle {
    pub(crate) mode: Mode,
    /// The version of the lock record that the file's slots follow.
    pub(crate) kek_version: u64,
    pub(crate) active: DekFacts,
    pub(crate) retiring: Vec<DekFacts>,
    /// The reasons for the rotation in progress.
    pub(crate) running: Reasons,
    /// The reasons for the rotation that is queued behind the current one.
    pub(crate) queued: Reasons,
    /// The attachments, and whether each was exposed.
    pub(crate) attachments: BTreeMap<String, bool>,
    /// The slots, and whether each was exposed. Anyone who has a slot's auth can forge a key file.
    pub(crate) slots: BTreeMap<SlotId, bool>,
    /// The version of the lock record whose leak was acted on last.
    pub(crate) leak: u64,
}

/// A DEK that the machine may take: its id and the current time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    pub(crate) id: DekId,
    pub(crate) now: u64,
}

impl Lifecycle {
    /// Returns the state of a new key file.
    pub(crate) fn first(mode: Mode, kek_version: u64, offer: Offer) -> Self {
        let exposed = mode == Mode::Clear;
        Self {
            mode,
            kek_version,
            active: DekFacts { id: offer.id, made_at: offer.now, exposed },
            retiring: Vec::new(),
            running: Reasons::NONE,
            queued: Reasons::NONE,
            attachments: BTreeMap::new(),
            slots: BTreeMap::new(),
            leak: 0,
        }
    }

    /// Returns the version of the newest lock record that was applied or is being applied.
    pub(crate) const fn applied_version(&self) -> u64 {
        match self.mode {
            Mode::Unlocking { target } => target,
            _ => self.kek_version,
        }
    }

    pub(crate) fn protection(&self) -> Protection {
        match self.mode {
            Mode::Clear => Protection::Clear,
            Mode::Unlocking { .. } => Protection::Unlocking,
            Mode::Locked if self.any_exposed() => Protection::Locking,
            Mode::Locked => Protection::Locked,
        }
    }

    /// Returns `true` if a DEK that was trusted in `before` no longer is: either it was exposed since, or it was always
    /// exposed and there was no better one.
    pub(crate) fn exposes_since(&self, before: &Self) -> bool {
        let trusted = |dek: &DekFacts| {
            before.active.exposed || before.deks().any(|known| known.id == dek.id && !known.exposed)
        };
        !self.active.exposed && self.retiring.iter().any(|dek| dek.exposed && trusted(dek))
    }

    pub(crate) fn deks(&self) -> impl Iterator<Item = &DekFacts> {
        core::iter::once(&self.active).chain(&self.retiring)
    }

    /// Row keys are left out, because they count only where something rebuilds the rows.
    fn any_exposed(&self) -> bool {
        let attachments = self.attachments.iter().filter(|(name, _)| !name.starts_with(ROW_KEY));
        let mut others = attachments.map(|(_, exposed)| exposed).chain(self.slots.values());
        self.deks().any(|dek| dek.exposed) || others.any(|exposed| *exposed)
    }

    /// Records that a secret was enrolled again: its new slot has another auth, which nobody else knows.
    pub(crate) fn replace_slot(&mut self, old: &SlotId, new: SlotId) {
        if self.slots.remove(old).is_some() {
            self.slots.insert(new, false);
        }
    }

    /// Returns the next state and the effects of `event`.
    pub(crate) fn apply(&self, event: KeyEvent<'_>, offer: Offer) -> Result<Successor> {
        self.apply_within::<MAX_DEKS>(event, offer)
    }

    /// Like [`Lifecycle::apply`], for at most `MAX` DEKs.
    fn apply_within<const MAX: usize>(
        &self,
        event: KeyEvent<'_>,
        offer: Offer,
    ) -> Result<Successor> {
        let mut turn =
            Transition::<MAX> { next: self.clone(), effects: Vec::new(), offer: Some(offer) };
        let reconciled = match event {
            KeyEvent::Lock { version, leaked, wanted, slots, rekey } => {
                turn.reconcile(version, leaked, wanted, slots, rekey)?
            }
            KeyEvent::SlotAdded(id) => {
                turn.next.slots.insert(id, false);
                Reconciled::Applied
            }
            KeyEvent::SlotReplaced { old, new, rekey } => {
                turn.next.replace_slot(&old, new);
                if rekey {
                    turn.rotate(Reason::UnlockKeyChanged)?;
                }
                Reconciled::Applied
            }
            KeyEvent::SlotsRemoved(ids) => {
                turn.drop_slots(ids);
                turn.rotate(Reason::UnlockKeyChanged)?;
                Reconciled::Applied
            }
            #[cfg(feature = "cluster")]
            KeyEvent::SlotsExposed(ids) => {
                turn.next.slots.extend(ids.iter().map(|id| (id, true)));
                Reconciled::Applied
            }
            KeyEvent::Rotate(reason) => {
                turn.rotate(reason)?;
                Reconciled::Applied
            }
            KeyEvent::Unreferenced(ids) => {
                turn.drop_retiring(ids);
                Reconciled::Applied
            }
            KeyEvent::Attached(name) => {
                let exposed = self.mode == Mode::Clear;
                turn.next.attachments.insert(name.to_owned(), exposed);
                Reconciled::Applied
            }
            KeyEvent::Detached(name) => {
                turn.next.attachments.remove(name);
                Reconciled::Applied
            }
            KeyEvent::Published(names) => {
                turn.next.attachments.retain(|name, _| !names.contains(name));
                Reconciled::Applied
            }
            KeyEvent::Normalize => Reconciled::Unchanged,
        };
        turn.enforce_invariants()?;
        Ok(Successor { next: turn.next, effects: turn.effects, reconciled })
    }
}
