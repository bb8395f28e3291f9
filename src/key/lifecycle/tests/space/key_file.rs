//! A key file: the real state machine, compared with the oracle after every event.

use core::hash::{Hash, Hasher};

use super::*;
use crate::error::Misuse;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct KeyFile {
    pub(super) state: Lifecycle,
    pub(super) oracle: Oracle,
}

impl Hash for KeyFile {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.state.queued, &self.oracle).hash(hasher);
    }
}

impl KeyFile {
    pub(super) fn first(mode: Mode) -> Self {
        let mut state = Lifecycle::first(mode, APPLIED, offer(0));
        let oracle = Oracle::first(mode == Mode::Locked);
        state.leak = LEAK;
        state.slots = slots(&oracle);
        Self { state, oracle }.named()
    }

    /// Returns the state after `action`, if it can happen here and does something.
    pub(super) fn after(&self, action: Action) -> Option<Self> {
        let (version, leaked) = match action {
            Action::Record { newer, declares, .. } => {
                (APPLIED.checked_add_signed(newer.into())?, LEAK + u64::from(declares))
            }
            _ => (APPLIED, LEAK),
        };
        self.apply(action, (version, leaked)).map(|(next, _)| next.reduced())
    }

    /// Like [`KeyFile::after`], with the effects, and with what is new under names of its own. The versions are
    /// those in the lock record, if the action is one.
    pub(super) fn apply(
        &self,
        action: Action,
        (version, leaked): (u64, u64),
    ) -> Option<(Self, Vec<Effect>)> {
        let mut unnamed = Vec::new();
        let mut changes = false;
        let passphrase = self.oracle.slots[PASSPHRASE];
        let event = match action {
            Action::Record { keys, rekey, .. } => {
                let (wanted, slots) = self.compared(keys)?;
                changes = match self.oracle.file {
                    File::Locked => wanted != Wanted::SameKey || !slots.is_empty(),
                    File::Clear | File::Unlocking => wanted != Wanted::Off,
                };
                KeyEvent::Lock { version, leaked, wanted, slots, rekey }
            }
            Action::Rotate(reason) => KeyEvent::Rotate(reason),
            Action::Unreferenced(bits) => {
                if bits >> self.state.retiring.len() != 0 {
                    return None;
                }
                let named = self.state.retiring.iter().enumerate();
                unnamed.extend(named.filter(|(at, _)| bits >> at & 1 == 1).map(|(_, dek)| dek.id));
                KeyEvent::Unreferenced(&unnamed)
            }
            Action::Attach => KeyEvent::Attached(NAME),
            Action::Detach => KeyEvent::Detached(NAME),
            Action::AddPassphrase if self.oracle.file == File::Clear || passphrase.is_some() => {
                return None;
            }
            Action::AddPassphrase => KeyEvent::SlotAdded(slot(FRESH[PASSPHRASE])),
            Action::RemovePassphrases => {
                let ids = [slot(passphrase?.id)].into_iter().collect();
                KeyEvent::SlotsRemoved(ids)
            }
            Action::EnrollAgain => {
                let mut next = self.clone();
                let old = passphrase.filter(|slot| slot.exposed)?;
                next.state.replace_slot(&slot(old.id), slot(FRESH[PASSPHRASE]));
                next.oracle.enroll_again();
                next.check(action);
                return Some((next, Vec::new()));
            }
            Action::Normalize => KeyEvent::Normalize,
        };
        let done = self.state.apply_within::<MAX>(event, FRESH_DEK);
        let answer = match &done {
            Ok(step) => Answer::Done(step.reconciled),
            Err(crate::Error::Misuse(Misuse::FullOfDeks { limit: MAX })) => Answer::Full,
            Err(crate::Error::Misuse(Misuse::ConflictingLockRecord { version: APPLIED })) => {
                Answer::Conflict
            }
            Err(crate::Error::Misuse(Misuse::State(_))) => Answer::LateLeak,
            Err(other) => panic!("{action:?}: {other}"),
        };
        let expected = self.oracle.answer(action, changes);
        assert_eq!(answer, expected, "{action:?} in {:?}", self.state);
        if answer == Answer::Full {
            self.makes_room(action, changes);
        }
        let step = done.ok()?;
        if answer != Answer::Done(Reconciled::Applied) {
            assert!(
                step.next == self.state && step.effects.is_empty(),
                "{action:?} changes nothing"
            );
            return None;
        }
        let mut oracle = self.oracle.after(action, &self.state, &step);
        if let Action::Record { .. } = action {
            (oracle.applied, oracle.leak) = (version, leaked);
        }
        assert_eq!((step.next.applied_version(), step.next.leak), (oracle.applied, oracle.leak));
        let next = Self { state: step.next, oracle };
        if next.oracle.file == File::Unlocking {
            assert_eq!(next.state.kek_version, self.state.kek_version, "the slots are the same");
        }
        if let KeyEvent::Unreferenced(_) = event {
            assert!(
                next.oracle.left() < self.oracle.left(),
                "{action:?} brings nothing nearer to its end"
            );
        }
        next.check(action);
        Some((next, step.effects))
    }

    /// Makes room by what the error names: a sweep that drops one DEK.
    fn makes_room(&self, action: Action, changes: bool) {
        let swept = self.after(Action::Unreferenced(1)).unwrap();
        assert_ne!(swept.oracle.answer(action, changes), Answer::Full);
    }

    /// Compares a record with the file, like the machine's driver; nothing if it names a key that the file has no slot
    /// of.
    fn compared(&self, keys: Option<Keys>) -> Option<(Wanted, SlotChange)> {
        let Some(keys) = keys else { return Some((Wanted::Off, SlotChange::default())) };
        let held = [CURRENT, PENDING].map(|role| self.oracle.slots[role].map(|slot| slot.id));
        let id = |key, role: usize| match key {
            Key::Held(role) => held[role],
            Key::New => Some(FRESH[role]),
        };
        let current = id(keys.current, CURRENT)?;
        let pending = match keys.pending {
            Some(key) => Some(id(key, PENDING)?),
            None => None,
        };
        let wanted = [Some(current), pending];
        let without = |these: [Option<u8>; 2], those: [Option<u8>; 2]| {
            these.into_iter().filter(|id| !those.contains(id)).flatten().map(slot).collect()
        };
        let change = SlotChange {
            added: without(wanted, held),
            dropped: without(held, wanted),
            ..SlotChange::default()
        };
        let same = held[0] == wanted[0];
        Some((if same { Wanted::SameKey } else { Wanted::OtherKey }, change))
    }

    /// Checks what must hold in every state. That opening it again changes nothing is [`Action::Normalize`].
    fn check(&self, action: Action) {
        let Self { state, oracle } = self;
        oracle.check();
        let flags = state.deks().map(|dek| dek.exposed);
        assert!(
            flags.eq(oracle.deks.iter().map(|dek| dek.exposed)),
            "exposure of DEKs after {action:?}: {state:?}"
        );
        let attached = state.attachments.get(NAME).copied();
        assert_eq!(attached, oracle.attached, "exposure of the attachment after {action:?}");
        let known = oracle.slots.iter().flatten();
        let same = known.clone().all(|one| state.slots.get(&slot(one.id)) == Some(&one.exposed));
        assert!(
            same && known.count() == state.slots.len(),
            "exposure of slots after {action:?}: {state:?}"
        );
        let protection = match oracle.file {
            File::Clear => Protection::Clear,
            File::Unlocking => Protection::Unlocking,
            File::Locked if oracle.any_exposed() => Protection::Locking,
            File::Locked => Protection::Locked,
        };
        assert_eq!(state.protection(), protection, "after {action:?}: {state:?}");
        assert_eq!(state.retiring.is_empty(), state.running.is_empty());
        assert_eq!(state.queued.is_empty(), !oracle.waiting, "after {action:?}: {state:?}");
    }

    /// With sweeps, and with the calls that replace what was exposed, every state comes to rest.
    pub(super) fn rests(&self) {
        let swept = |mut file: Self| {
            while !file.state.retiring.is_empty() {
                let all = (1_u8 << file.state.retiring.len()) - 1;
                file = file.after(Action::Unreferenced(all)).unwrap();
            }
            file
        };
        let mut file = swept(self.clone());
        assert!(file.state.queued.is_empty() && file.oracle.file != File::Unlocking);
        if file.oracle.file == File::Clear {
            return;
        }
        if file.oracle.attached.is_some() {
            file = file.after(Action::Attach).unwrap();
        }
        file = file.after(Action::EnrollAgain).unwrap_or(file);
        file = swept(file.after(Action::record(OTHER_KEY)).unwrap());
        // The slot that went may have been exposed, and with it the attachment.
        if file.oracle.attached == Some(true) {
            file = file.after(Action::Attach).unwrap();
        }
        assert_eq!(file.state.protection(), Protection::Locked);
    }

    /// Returns the same state with the names that the oracle's has, and without the reasons for the running round.
    pub(super) fn named(self) -> Self {
        let (mut state, oracle) = (self.state, self.oracle.named());
        let deks = core::iter::once(&mut state.active).chain(&mut state.retiring);
        for ((dek, n), known) in deks.zip(1..).zip(&oracle.deks) {
            *dek = DekFacts { id: offer(n).id, made_at: 0, exposed: known.exposed };
        }
        state.slots = slots(&oracle);
        if !state.retiring.is_empty() {
            state.running = Reasons::of(Reason::Requested);
        }
        Self { state, oracle }
    }

    /// Like [`KeyFile::named`], and also forgets the versions and the order of what is retiring.
    fn reduced(mut self) -> Self {
        let Self { state, oracle } = &mut self;
        oracle.deks[1..].sort_unstable();
        (oracle.applied, oracle.leak) = (APPLIED, LEAK);
        (state.kek_version, state.leak) = (APPLIED, LEAK);
        if let Mode::Unlocking { target } = &mut state.mode {
            (*target, state.kek_version) = (APPLIED, APPLIED - 1);
        }
        self.named()
    }
}

fn slots(oracle: &Oracle) -> BTreeMap<SlotId, bool> {
    oracle.slots.iter().flatten().map(|known| (slot(known.id), known.exposed)).collect()
}
