//! The keyring's other open stores, which the last rotation counts, and a run re-seals if they are shown and idle.

use core::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use super::paused::Copies;
use super::{Count, Rotation, RotationStep, Work};
use crate::error::{Error, Result};
use crate::fs;
use crate::key::DekId;
use crate::keyring::{Following, Sweep};
use crate::store::{Inner, Store};

/// What the rotations of other stores know of a store.
#[derive(Default)]
pub(in crate::store) struct Rotated {
    /// The number of steps that have re-sealed a part of it.
    pub(super) steps: AtomicU64,
    /// Its rotations hold a clone during each step, and during the pause that their rate demands.
    pub(super) working: Arc<()>,
    pub(super) copies: Copies,
    /// The count that they share, while it is under way, and the retiring DEKs that it has not found. Those cannot come
    /// back, so one count serves all rotations that end at the same time.
    count: Mutex<(Option<Count>, BTreeSet<DekId>)>,
}

/// Runs `call` on a store, unless it was closed.
fn visit<T>(store: &Following, call: impl FnOnce(&Inner) -> T) -> Option<T> {
    store.visit(|store| (store as &dyn Any).downcast_ref().map(call))?
}

/// The state of a keyring's keyspaces, apart from one store.
#[derive(Default)]
pub(super) struct Others {
    resealed: Vec<Following>,
    /// The names of all the rest: open stores that lag, closed ones, and the caller's keyspaces.
    pub(super) left: Vec<String>,
    /// The open stores that are not re-sealed yet.
    pub(super) lagging: Vec<Following>,
    /// The sum of their steps.
    pub(super) steps: u64,
    /// One of them is being re-sealed, however slowly.
    pub(super) is_working: bool,
    /// A rotation of any open store is amid a file.
    pub(super) is_copying: bool,
    pub(super) has_poisoned: bool,
    /// A store is closed, or open only for reading.
    pub(super) has_closed: bool,
}

impl Others {
    pub(super) fn of(own: &Inner) -> Self {
        let (retiring, mut others) = (own.retiring(), Self::default());
        let keyspaces = own.keyring.status().keyspaces.into_iter();
        let mut left = BTreeMap::from_iter(keyspaces.map(|it| (it.name, it.store)));
        left.remove(&own.name);
        for store in own.keyring.shared().stores().into_iter().filter(|it| it.name != own.name) {
            match visit(&store, |it| {
                let is_resealed = it.is_resealed(&retiring);
                others.is_working |= !is_resealed && Arc::strong_count(&it.rotated.working) > 1;
                others.is_copying |= !it.rotated.copies.is_empty();
                others.has_poisoned |= it.intact().is_err();
                (is_resealed, it.rotated.steps.load(Ordering::Relaxed))
            }) {
                Some((true, _)) => {
                    left.remove(&store.name);
                    others.resealed.push(store);
                }
                Some((false, steps)) => {
                    others.steps += steps;
                    others.lagging.push(store);
                }
                None => {}
            }
        }
        let has_closed = left.values().filter(|is_store| **is_store).count() > others.lagging.len();
        Self { left: left.into_keys().collect(), has_closed, ..others }
    }
}

impl Rotation {
    /// Re-seals one file of another store, at this rotation's rate. Returns `false` if there is none to do now.
    ///
    /// The handle ends with the visit, so that the store can be closed and opened again.
    pub(super) fn reseal_other(&self, other: &Following) -> Result<bool> {
        let reseal = |inner| {
            let mut rotation = Store::of(inner).rotation().budget(self.budget).rate(self.rate);
            (rotation.sweeps, rotation.restocked) = (false, true);
            loop {
                let begun = Instant::now();
                match rotation.step() {
                    Ok(RotationStep::Done) => return Ok(false),
                    // It tells its own callers that it is poisoned.
                    Err(_) if rotation.store.inner.intact().is_err() => return Ok(false),
                    // Its owner may make room.
                    Err(Error::Io { source, .. } | Error::Stream(source))
                        if fs::is_full(&source) =>
                    {
                        return Ok(false);
                    }
                    step => step.map(|_| rotation.pace(begun))?,
                }
                if matches!(rotation.work, Work::Nothing) && rotation.paused.is_none() {
                    return Ok(true);
                }
            }
        };
        let handle = || (other.store.upgrade()? as Arc<dyn Any + Send + Sync>).downcast().ok();
        other.visit(|_| handle().map(reseal)).flatten().unwrap_or(Ok(false))
    }
}

impl Inner {
    /// Releases the guards of paused rotations, in all open stores of the keyring. The calling thread cannot resume one
    /// while it waits, and a store that is re-sealed needs no copy.
    pub(super) fn discard_paused(&self) {
        let retiring = self.retiring();
        let discard = |it: &Self| it.rotated.copies.discard(it.is_resealed(&retiring));
        discard(self);
        for store in self.keyring.shared().stores().iter().filter(|it| it.name != self.name) {
            visit(store, discard);
        }
    }

    /// Takes a step of the shared count. Returns `false` once that has ruled out every DEK that `sweep` would drop.
    fn count_for_other(
        &self,
        retiring: &BTreeSet<DekId>,
        budget: u64,
        sweep: &mut Sweep,
    ) -> Result<bool> {
        self.intact()?;
        let mut shared = self.rotated.count.lock().unwrap_or_else(PoisonError::into_inner);
        // Another sweep may have dropped some already.
        let wanted = &sweep.unseen() & retiring;
        if wanted.is_empty() || shared.0.is_none() && shared.1.is_superset(&wanted) {
            sweep.shown_keyspace(self.keyspace.id());
            return Ok(false);
        }
        // It is taken out, so that an error discards it.
        let (mut count, absent) = match core::mem::take(&mut *shared) {
            (Some(count), absent) => (count, absent),
            (None, _) => self.sync_high_water().map(|()| (Count::new(self), wanted))?,
        };
        let continues = count.advance(self, budget, sweep)?;
        if !continues {
            count.finish(self, sweep)?;
        }
        *shared = (continues.then_some(count), &absent & &sweep.unseen());
        Ok(true)
    }

    fn is_resealed(&self, retiring: &BTreeSet<DekId>) -> bool {
        self.intact().is_ok()
            && self.to_reseal(retiring).0.is_none()
            && self
                .index()
                .segments
                .values()
                .all(|it| it.going || it.deks.iter().all(|dek| !retiring.contains(dek)))
    }
}

/// The count of a rotation's own store, and then of the others.
pub(super) struct Counts {
    own: Option<Count>,
    /// The stores that are still to be counted. It is empty from the start if no DEK could be dropped anyway.
    others: Vec<Following>,
}

impl Counts {
    /// `has_also` is `true` if the caller may show the keyspaces that are not open stores.
    pub(super) fn new(own: &Inner, has_also: bool) -> Self {
        let others = Others::of(own);
        let is_last = others.left.is_empty() || has_also && others.lagging.is_empty();
        let others = if is_last { others.resealed } else { Vec::new() };
        Self { own: Some(Count::new(own)), others }
    }

    /// Shows the next `budget` bytes. Returns `false` after the last.
    pub(super) fn advance(&mut self, own: &Inner, budget: u64, sweep: &mut Sweep) -> Result<bool> {
        if let Some(count) = &mut self.own {
            if count.advance(own, budget, sweep)? {
                return Ok(true);
            }
            count.finish(own, sweep)?;
            sweep.shown_keyspace(own.keyspace.id());
            self.own = None;
        }
        let retiring = own.retiring();
        while let Some(store) = self.others.last() {
            // One that was closed or has failed is not shown. It tells its own callers that it is poisoned.
            let step = |it: &Inner| match it.count_for_other(&retiring, budget, sweep) {
                Err(_) if it.intact().is_err() => Ok(false),
                counted => counted,
            };
            if visit(store, step).transpose()? == Some(true) {
                return Ok(true);
            }
            self.others.pop();
        }
        Ok(false)
    }
}
