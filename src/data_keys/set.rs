//! A set of DEKs and its changes, as a pure state machine.

use core::sync::atomic::Ordering;
use std::sync::Arc;

use super::dek::{Dek, number};
use super::head::{Kind, Stamp};
use crate::crypto::random;
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::key::DekId;
use crate::secret::{SecretBytes, SecretKey};
use crate::time::Time;
use crate::wire::{Reader, Wire, record};

/// The number of DEKs at which rotations are refused.
const MAX_DEKS: usize = 8192;
/// More room, for the DEK that follows a dropped key or a leak.
const RESERVE: usize = 256;

/// The state of a DEK that was not destroyed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum DekState {
    /// It opens, and may become active once every node has loaded it.
    Staged,
    /// It seals and opens.
    Active,
    /// It opens, and never seals again.
    Retired,
    /// It refuses to open, until it is enabled.
    Disabled,
}

/// The randomness and the time that a change needs.
pub(super) struct Fresh {
    key: SecretKey,
    id: [u8; 4],
    change: [u8; 8],
    pub(super) now: u64,
}

impl Fresh {
    pub(super) fn draw() -> Result<Self> {
        let (key, now) = (random::key()?, Time::now().seconds());
        Ok(Self { key, id: random::array()?, change: random::array()?, now })
    }

    fn dek(&self, number: u32) -> Held {
        let dek = Dek::new(number, self.id, self.key.duplicate(), self.now);
        Held { dek: Arc::new(dek), disabled: 0 }
    }
}

#[derive(Clone)]
pub(super) struct Held {
    pub(super) dek: Arc<Dek>,
    /// The generation that disabled it, or 0.
    disabled: u64,
}

record!(Held { dek, disabled });

#[derive(Clone)]
pub(super) struct Set {
    pub(super) stamp: Stamp,
    /// The start of the change ids of the generations before this one, oldest first.
    lineage: Vec<[u8; 4]>,
    /// By their numbers: the retired and disabled ones, the active one, the staged ones.
    deks: Vec<Held>,
    active: usize,
    /// A leak exposed the DEKs with lower numbers.
    pub(super) exposed_below: u32,
    /// The number of leaks that were declared, or that a tenant has answered.
    pub(super) leaks: u64,
    /// The DEKs that a restore took from this handle, which may be their last copy. They only open, and are not stored.
    abandoned: Vec<Arc<Dek>>,
}

fn short([a, b, c, d, ..]: [u8; 8]) -> [u8; 4] {
    [a, b, c, d]
}

impl Set {
    pub(super) fn first(kind: Kind, set: [u8; 16], leaks: u64, fresh: &Fresh) -> Self {
        let stamp = Stamp { kind, set, generation: 1, change: fresh.change };
        let deks = vec![fresh.dek(1)];
        Self {
            stamp,
            lineage: Vec::new(),
            deks,
            active: 0,
            exposed_below: 0,
            leaks,
            abandoned: Vec::new(),
        }
    }

    /// Returns the next generation, not yet changed.
    pub(super) fn next(&self, fresh: &Fresh) -> Result<Self> {
        self.active().check()?;
        let mut next = self.clone();
        let generation = self.stamp.generation.checked_add(1).ok_or(EXHAUSTED)?;
        next.stamp = Stamp { generation, change: fresh.change, ..self.stamp };
        next.lineage.push(short(self.stamp.change));
        // A tenant with one DEK stays below 200 bytes.
        let kept = if self.stamp.kind == Kind::Tenant { 12 } else { 1024 };
        next.lineage.drain(..next.lineage.len().saturating_sub(kept));
        Ok(next)
    }

    /// Returns whether `older` is an ancestor, if the lineage reaches back to it.
    fn descends_from(&self, older: &Stamp) -> Option<bool> {
        let back = self.stamp.generation.checked_sub(older.generation)?.checked_sub(1)?;
        let change = self.lineage.iter().nth_back(usize::try_from(back).ok()?)?;
        Some(*change == short(older.change) && older.set == self.stamp.set)
    }

    /// Returns `true` if `stamp` is this generation's, or is known to be an ancestor's.
    pub(super) fn continues(&self, stamp: &Stamp) -> bool {
        *stamp == self.stamp || self.descends_from(stamp) == Some(true)
    }

    pub(super) fn compare(&self, stored: &Stamp) -> Result<(), DataKeysError> {
        if *stored == self.stamp {
            Ok(())
        } else if (stored.kind, stored.set) != (self.stamp.kind, self.stamp.set) {
            Err(DataKeysError::Foreign)
        } else if stored.generation > self.stamp.generation {
            Err(DataKeysError::Reload)
        } else if self.continues(stored) {
            Err(DataKeysError::Older)
        } else {
            Err(DataKeysError::Diverged)
        }
    }

    pub(super) fn active(&self) -> &Dek {
        &self.deks[self.active].dek
    }

    fn state(&self, at: usize) -> DekState {
        match at.cmp(&self.active) {
            core::cmp::Ordering::Greater => DekState::Staged,
            core::cmp::Ordering::Equal => DekState::Active,
            core::cmp::Ordering::Less if self.deks[at].disabled == 0 => DekState::Retired,
            core::cmp::Ordering::Less => DekState::Disabled,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Dek, DekState)> {
        self.deks.iter().enumerate().map(|(at, held)| (&*held.dek, self.state(at)))
    }

    /// The newest DEK is active or staged, so it was never destroyed.
    fn newest(&self) -> u32 {
        self.deks.last().map_or(0, |held| number(held.dek.id()))
    }

    fn position(&self, id: DekId) -> Result<usize> {
        self.deks.binary_search_by_key(&id, |held| held.dek.id()).map_err(|_| {
            if number(id) > self.newest() { DataKeysError::Reload.into() } else { id.unknown() }
        })
    }

    pub(super) fn holds(&self, id: DekId) -> bool {
        self.position(id).is_ok()
    }

    /// Returns the DEK that opens data under `id`, and counts the attempts at old ones.
    pub(super) fn opener(&self, id: DekId, attempts: u64) -> Result<&Dek> {
        if let Some(dek) = self.abandoned.iter().find(|dek| dek.id() == id) {
            return Ok(dek);
        }
        let at = self.position(id)?;
        let Held { dek, disabled } = &self.deks[at];
        if at < self.active {
            dek.attempts.fetch_add(attempts, Ordering::Relaxed);
        }
        if *disabled == 0 { Ok(dek) } else { Err(DataKeysError::Disabled(id.to_string()).into()) }
    }

    /// Takes over the attempts at those DEKs whose state has not changed.
    pub(super) fn keep_attempts(&self, older: &Self) {
        for (old, state) in older.iter() {
            if let Some(at) = self.position(old.id()).ok().filter(|at| self.state(*at) == state) {
                let attempts = old.attempts.load(Ordering::Relaxed);
                self.deks[at].dek.attempts.fetch_add(attempts, Ordering::Relaxed);
            }
        }
    }

    /// Takes over the DEKs of `before` that a restore has removed. They go with the next destruction, whose census has
    /// found no row under an unknown DEK. Otherwise no leak could end their use.
    pub(super) fn keep_abandoned(&mut self, before: &Self) {
        let missing = before.deks.iter().filter(|held| !self.holds(held.dek.id()));
        if self.continues(&before.stamp) && missing.clone().next().is_some() {
            return;
        }
        let lost = missing.filter(|held| held.disabled == 0).map(|held| &held.dek);
        let kept = before.abandoned.iter().filter(|dek| !self.holds(dek.id()));
        self.abandoned = kept.chain(lost).cloned().collect();
    }

    fn push(&mut self, fresh: &Fresh, limit: usize) -> Result<()> {
        if self.deks.len() >= limit {
            return Err(Error::too_large(
                "DEKs that are not destroyed",
                self.deks.len() + 1,
                limit,
            ));
        }
        self.deks.push(fresh.dek(self.newest().checked_add(1).ok_or(EXHAUSTED)?));
        Ok(())
    }

    pub(super) fn stage(&mut self, fresh: &Fresh) -> Result<()> {
        self.push(fresh, MAX_DEKS)
    }

    pub(super) fn rotate(&mut self, fresh: &Fresh) -> Result<()> {
        self.stage(fresh)?;
        self.active = self.deks.len() - 1;
        Ok(())
    }

    /// Rotates because older bytes may be opened by a key that was dropped.
    pub(super) fn rekey(&mut self, fresh: &Fresh) -> Result<()> {
        self.push(fresh, MAX_DEKS + RESERVE)?;
        self.active = self.deks.len() - 1;
        Ok(())
    }

    /// Rotates after the leak with this number.
    pub(super) fn leak(&mut self, leaks: u64, fresh: &Fresh) -> Result<()> {
        self.rekey(fresh)?;
        (self.leaks, self.exposed_below) = (leaks, self.newest());
        Ok(())
    }

    pub(super) fn activate(&mut self, id: DekId) -> Result<()> {
        let at = self.position(id)?;
        if at < self.active {
            return Err(Misuse::State("a retired DEK never becomes active: stage another").into());
        }
        self.active = at;
        Ok(())
    }

    pub(super) fn set_disabled(&mut self, id: DekId, disabled: bool) -> Result<()> {
        let at = self.position(id)?;
        match (self.state(at), disabled) {
            (DekState::Retired, true) => self.deks[at].disabled = self.stamp.generation,
            (DekState::Disabled, false) => self.deks[at].disabled = 0,
            (DekState::Staged | DekState::Active, true) => {
                return Err(
                    Misuse::State("only a retired DEK can be disabled: rotate first").into()
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the generation that disabled a DEK.
    pub(super) fn disabled_at(&self, id: DekId) -> Result<u64> {
        match self.deks[self.position(id)?].disabled {
            0 => {
                Err(Misuse::State("only a disabled DEK can be destroyed: disable it first").into())
            }
            generation => Ok(generation),
        }
    }

    pub(super) fn destroy(&mut self, ids: &[DekId]) -> Result<()> {
        ids.iter().try_for_each(|id| self.disabled_at(*id).map(drop))?;
        let before = self.deks.len();
        self.deks.retain(|held| !ids.contains(&held.dek.id()));
        self.active -= before - self.deks.len();
        Ok(())
    }

    /// Writes all but the stamp.
    pub(super) fn put(&self, out: &mut SecretBytes) {
        self.lineage.put(out);
        self.deks.put(out);
        number(self.active().id()).put(out);
        self.exposed_below.put(out);
        self.leaks.put(out);
    }

    pub(super) fn get(stamp: Stamp, input: &mut Reader<'_>) -> Result<Self> {
        let (lineage, deks): (_, Vec<Held>) = Wire::get(input)?;
        let ((active, exposed_below), leaks): ((u32, _), _) = Wire::get(input)?;
        let numbered = |held: &Held| number(held.dek.id());
        let active = deks.iter().position(|held| numbered(held) == active);
        let active = active.ok_or_else(|| input.damaged())?;
        if deks.len() > MAX_DEKS + RESERVE
            || !deks.is_sorted_by(|one, next| numbered(one) < numbered(next))
            || deks.iter().skip(active).any(|held| held.disabled != 0)
        {
            return Err(input.damaged());
        }
        Ok(Self { stamp, lineage, deks, active, exposed_below, leaks, abandoned: Vec::new() })
    }
}

const EXHAUSTED: Misuse =
    Misuse::OutOfBounds("the keys have had as many changes as they can count");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_has_room_for_leaks_and_is_still_read() {
        let fresh = Fresh::draw().unwrap();
        let mut set = Set::first(Kind::Keys, [0; 16], 0, &fresh);
        assert_eq!((0..9000).take_while(|_| set.rotate(&fresh).is_ok()).count(), 8191);
        assert_eq!((1..300).take_while(|leaks| set.leak(*leaks, &fresh).is_ok()).count(), 256);
        let mut bytes = SecretBytes::from(&[1][..]);
        set.put(&mut bytes);
        let read = crate::wire::decode_with("a set", 1, bytes.expose(), |input| {
            Set::get(set.stamp, input)
        });
        assert_eq!(read.unwrap().active().id(), set.active().id());
    }
}
