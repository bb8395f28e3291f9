//! The keys that a node has loaded, and the rules for replacing them. Nothing here uses the database.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::drill::Drills;
use super::options::StartOptions;
use super::unlocker::Unlockers;
use super::worker::{Worker, lock};
use crate::data_keys::DataKeys;
use crate::data_keys::head::Head;
use crate::data_keys::slots::Slots;
use crate::data_keys::stored::Stored;
use crate::error::{DataKeysError, Error, ErrorKind, Result};
use crate::key::DekId;

/// Bytes that were refused are not tried again for this long, because a passphrase or a provider is slow.
const BACKOFF: Duration = Duration::from_secs(1);

pub(super) struct Node {
    pub(super) options: StartOptions,
    pub(super) labels: Vec<String>,
    /// The options name tenants, or this node has found some, or could not look.
    pub(super) expects_tenants: AtomicBool,
    pub(super) drills: Drills,
    worker: Worker,
    state: Mutex<State>,
}

/// Keys that a restore replaced, and their DEKs that the restored keys lack. This may be the last copy.
pub(super) type Abandoned = (Arc<DataKeys>, Vec<DekId>);

struct State {
    keys: Arc<DataKeys>,
    unlockers: Arc<Unlockers>,
    /// The start of the last read of all stored bytes after which reads could continue.
    checked: Instant,
    refused: Option<(Vec<u8>, Instant, DataKeysError)>,
    abandoned: Vec<Abandoned>,
    /// The DEKs that were loaded since a slot was last dropped.
    recent: BTreeSet<DekId>,
    /// The earlier ones. A dropped key may open them, even if a backup from before its slot makes them active again.
    opened_by_dropped: BTreeSet<DekId>,
}

/// The treatment of stored keys that bring back a dropped slot, or are from before a leak.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OnRestore {
    Refuse,
    /// Return them for a change that drops the slot again, but do not load them.
    Lend,
    Accept,
}

/// Returns `true` for the refusals after which the loaded keys are still the best that there are.
pub(super) const fn spares_reads(error: &Error) -> bool {
    use DataKeysError::{NeedsRepair, Replaced, Restored};
    matches!(error, Error::DataKeys(NeedsRepair | Replaced | Restored))
}

impl Node {
    pub(super) async fn start(
        mut options: StartOptions,
        labels: Vec<String>,
        stored: Vec<u8>,
    ) -> Result<Self> {
        let (worker, checked) = (Worker::start()?, Instant::now());
        let unlockers = Arc::new(core::mem::take(&mut options.unlockers));
        let (cluster, with) = (options.cluster.clone(), Arc::clone(&unlockers));
        let keys = Arc::new(worker.run(move || with.unlock(&stored, &cluster)).await?.0);
        let (refused, abandoned, recent, opened_by_dropped) = Default::default();
        let state =
            State { keys, unlockers, checked, refused, abandoned, recent, opened_by_dropped };
        let expects_tenants = options.tenants.is_some().into();
        let drills = Drills::default();
        Ok(Self { options, labels, expects_tenants, drills, worker, state: Mutex::new(state) })
    }

    pub(super) fn keys(&self) -> Arc<DataKeys> {
        Arc::clone(&lock(&self.state).keys)
    }

    pub(super) fn may_read(&self) -> bool {
        lock(&self.state).checked.elapsed() < self.options.max_age
    }

    /// Returns `true` if a write needs to compare only the stamp.
    pub(super) fn may_write(&self) -> bool {
        self.may_read() && lock(&self.state).refused.is_none()
    }

    pub(super) fn unlockers(&self) -> Arc<Unlockers> {
        Arc::clone(&lock(&self.state).unlockers)
    }

    pub(super) fn edit_unlockers(&self, edit: impl FnOnce(&mut Unlockers)) {
        let mut state = lock(&self.state);
        edit(Arc::make_mut(&mut state.unlockers));
        state.refused.take_if(|(.., why)| *why != DataKeysError::NeedsRepair);
    }

    pub(super) fn abandoned(&self) -> Vec<Abandoned> {
        lock(&self.state).abandoned.clone()
    }

    /// Returns `true` if a restore has removed the DEK of this row, and this node still has it.
    pub(super) fn has_abandoned(&self, stored: &[u8]) -> bool {
        let head = Head::parse(stored).ok().filter(|head| !head.of_tenant);
        head.is_some_and(|head| {
            lock(&self.state).abandoned.iter().any(|it| it.1.contains(&head.dek))
        })
    }

    /// Returns the keys that match `stored`, whose read `began` after `before` was loaded. Returns `None` if other keys
    /// were loaded meanwhile: a slow read would then look like a restore, and must be repeated.
    pub(super) async fn follow(
        self: &Arc<Self>,
        before: Arc<DataKeys>,
        began: Instant,
        stored: Vec<u8>,
        on_restore: OnRestore,
    ) -> Result<Option<Arc<DataKeys>>> {
        if let Some(keys) = self.confirm(&stored, began) {
            return Ok(Some(keys));
        }
        // A forked process has no worker.
        before.set.active().check()?;
        let node = Arc::clone(self);
        // Only the worker replaces the keys, so many tasks unlock the same bytes once.
        let load = move || match node.confirm(&stored, began) {
            None if Arc::ptr_eq(&before, &node.keys()) => {
                node.load(&before, began, stored, on_restore).map(Some)
            }
            loaded => Ok(loaded),
        };
        self.worker.run(load).await
    }

    fn confirm(&self, stored: &[u8], began: Instant) -> Option<Arc<DataKeys>> {
        let mut state = lock(&self.state);
        (state.keys.stored == stored).then(|| {
            state.checked = state.checked.max(began);
            state.refused.take_if(|(_, at, _)| *at <= began);
            Arc::clone(&state.keys)
        })
    }

    fn load(
        &self,
        before: &Arc<DataKeys>,
        began: Instant,
        stored: Vec<u8>,
        on_restore: OnRestore,
    ) -> Result<Arc<DataKeys>> {
        if let Some((bytes, at, why)) = &lock(&self.state).refused
            && (*bytes == stored && at.elapsed() < BACKOFF && on_restore == OnRestore::Refuse)
        {
            return Err(why.clone().into());
        }
        let unlockers = self.unlockers();
        let unlocked = unlock(before, &unlockers, &stored);
        let mut state = lock(&self.state);
        let unlocked = unlocked.and_then(|(keys, undoes)| {
            match undoes || state.opened_by_dropped.contains(&keys.set.active().id()) {
                true if on_restore == OnRestore::Refuse => Err(DataKeysError::Restored.into()),
                undoes => Ok((keys, undoes)),
            }
        });
        let keys = match unlocked {
            Ok((keys, true)) if on_restore == OnRestore::Lend => return Ok(Arc::new(keys)),
            Ok((mut keys, true)) => {
                keys.slots.iter_mut().for_each(Slots::accept_returned);
                state.opened_by_dropped.remove(&keys.set.active().id());
                Arc::new(keys)
            }
            Ok((keys, false)) => Arc::new(keys),
            Err(error) => {
                if spares_reads(&error) {
                    state.checked = began;
                }
                // A key that was accepted meanwhile gets its try at once.
                if let Error::DataKeys(why) = &error
                    && (Arc::ptr_eq(&unlockers, &state.unlockers)
                        || *why == DataKeysError::NeedsRepair)
                {
                    state.refused = Some((stored, Instant::now(), why.clone()));
                }
                return Err(error);
            }
        };
        let deks: Vec<_> = before.set.iter().map(|(dek, _)| dek.id()).collect();
        state.recent.extend(&deks);
        if !keys.set.continues(&before.set.stamp) {
            state.abandoned.push((Arc::clone(before), deks));
        } else if keys.slots()?.has_dropped_since(before.slots()?) {
            let earlier = core::mem::take(&mut state.recent);
            state.opened_by_dropped.extend(earlier);
        }
        state.abandoned.retain_mut(|(_, deks)| {
            deks.retain(|dek| !keys.set.holds(*dek));
            !deks.is_empty()
        });
        (state.keys, state.checked, state.refused) = (Arc::clone(&keys), began, None);
        Ok(keys)
    }
}

/// Unlocks other keys than `before`, and returns whether they undo a leak or the dropping of a slot.
fn unlock(before: &DataKeys, unlockers: &Unlockers, stored: &[u8]) -> Result<(DataKeys, bool)> {
    let cluster = before.slots()?.identity.cluster();
    let explain = |error: Error| match (error, before.check(stored)) {
        (error, _) if error.kind() == ErrorKind::Corrupted || before.is_source_of(stored) => {
            DataKeysError::NeedsRepair.into()
        }
        (_, Err(Error::DataKeys(DataKeysError::Foreign))) => DataKeysError::Replaced.into(),
        (Error::WrongKey, Err(Error::DataKeys(DataKeysError::Reload))) => {
            DataKeysError::NewUnlockKey.into()
        }
        (Error::WrongKey, _) => DataKeysError::Restored.into(),
        (error, _) => error,
    };
    Stored::parse(stored, cluster).map_err(explain)?;
    let (mut keys, opened_by) = unlockers.unlock(stored, cluster).map_err(explain)?;
    if keys.set.stamp.set != before.set.stamp.set {
        return Err(DataKeysError::Replaced.into());
    }
    keys.remember(before);
    let slots = keys.slots()?;
    // Keys that were forged for a leaked key need not list its true card.
    let is_by_dropped = opened_by.is_some_and(|key| slots.dropped.contains(&key));
    let undoes = keys.set.leaks < before.set.leaks || is_by_dropped || slots.returned().count() > 0;
    Ok((keys, undoes))
}
