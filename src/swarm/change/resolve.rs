//! Resolves a change into its effects on the key file and the cluster, given the current state.

use super::keys::KeyState;
use super::rewrite::{Edit, Reading};
use super::{ChangeReport, ManagerChange};
use crate::error::{Error, Misuse, Result};
use crate::key::{KeyEvent, Mode, Reason, Rekey, SlotChange, UnlockKey, Wanted};

/// Returns the key file's unlock key if a run was interrupted before storing it in the cluster object. dockerd would
/// restore the cluster's key at its next change.
///
/// This applies only to a single manager. It cannot apply to an unlocked file, which is written last, and a version
/// beyond the log is forged.
fn owed<'s>(reading: &Reading, state: &'s KeyState) -> Option<&'s UnlockKey> {
    newer(reading, state)
        .filter(|_| reading.is_alone() && state.lifecycle.kek_version <= reading.index)
}

/// Returns the key file's unlock key if it is newer than the cluster object's.
fn newer<'s>(reading: &Reading, state: &'s KeyState) -> Option<&'s UnlockKey> {
    let cluster = reading.image.parsed_cluster().ok()?;
    state.kek().filter(|kek| cluster.is_behind(kek, state.lifecycle.kek_version))
}

/// Returns the cluster's version of the unlock key if the file's version is beyond the log: dockerd would ignore newer
/// keys up to that version. If the keys differ, the file may hold the newer key of a lagging manager.
fn mended(reading: &Reading, state: &KeyState) -> Option<u64> {
    let cluster = reading.image.parsed_cluster().ok()?;
    let same = match (cluster.unlock_key(), state.kek()) {
        (Some(one), Some(other)) => one.ct_eq(other),
        (one, other) => one.is_none() && other.is_none(),
    };
    let forged = state.lifecycle.kek_version > reading.end();
    (forged && same).then_some(cluster.facts.meta.version)
}

/// Returns the lock event for the cluster. Swarm has a single key and does not record leaks.
fn lock(version: u64, wanted: Wanted, rekey: Rekey) -> KeyEvent<'static> {
    KeyEvent::Lock { version, leaked: 0, wanted, slots: SlotChange::default(), rekey }
}

/// Returns the remainder of an interrupted change that is requested again.
pub(super) fn again<'a>(
    change: ManagerChange<'a>,
    reading: &Reading,
    state: &KeyState,
) -> ManagerChange<'a> {
    let (ManagerChange::RotateUnlockKey { new, .. } | ManagerChange::Lock { new }) = change else {
        return change;
    };
    let begun = state.is_rotating() || owed(reading, state).is_some() || reading.lacks_snapshot();
    if !begun || state.accepts(new).is_ok() {
        return change;
    }
    match change {
        ManagerChange::RotateUnlockKey { rekey, .. }
            if rekey != Rekey::KeepDek && !state.is_rotating() =>
        {
            ManagerChange::RotateDek
        }
        _ => ManagerChange::FinishRotation,
    }
}

/// A change, resolved against the current state.
pub(super) struct ResolvedChange<'a> {
    event: Option<KeyEvent<'static>>,
    key: Option<&'a UnlockKey>,
    pub(super) edit: Edit<'a>,
    /// `true` if the edit completes an earlier run.
    owed: bool,
    /// The version that replaces a forged `kek-version` before the event.
    version: Option<u64>,
    /// `true` if the log and snapshots are rewritten unconditionally.
    rewrites: bool,
}

impl<'a> ResolvedChange<'a> {
    pub(super) fn of(
        change: ManagerChange<'a>,
        reading: &Reading,
        state: &'a KeyState,
    ) -> Result<Self> {
        let alone = || {
            let what = "one of several managers cannot change the cluster's unlock key on its \
                        own: use rotate-dek, or force-new-cluster first";
            if reading.is_alone() { Ok(()) } else { Err(Error::from(Misuse::State(what))) }
        };
        let locked = state.lifecycle.mode != Mode::Clear;
        // The version that dockerd would assign: the index of the entry before this change.
        let event = |wanted, rekey| lock(reading.index, wanted, rekey);
        let turn = |event, key, edit| {
            Ok(Self { event, key, edit, owed: false, version: None, rewrites: false })
        };
        match change {
            ManagerChange::FinishRotation | ManagerChange::RotateDek | ManagerChange::Repair => {
                let new_dek = matches!(change, ManagerChange::RotateDek);
                let Some(kek) = owed(reading, state) else {
                    let rotate = KeyEvent::Rotate(Reason::Requested);
                    let event = if new_dek { rotate } else { KeyEvent::Normalize };
                    let version = mended(reading, state);
                    let repairs = matches!(change, ManagerChange::Repair)
                        && (reading.is_torn() || reading.is_corrupted());
                    let rewrites = repairs || reading.lacks_snapshot();
                    let turn = turn(Some(event), None, Edit::Nothing)?;
                    return Ok(Self { version, rewrites, ..turn });
                };
                let event = if new_dek {
                    event(Wanted::OtherKey, Rekey::NewDek)
                } else {
                    event(Wanted::SameKey, Rekey::KeepDek)
                };
                let edit = Edit::UnlockKey(Some(kek));
                Ok(Self { owed: true, ..turn(Some(event), Some(kek), edit)? })
            }
            ManagerChange::RotateUnlockKey { new, rekey } => {
                state.accepts(new)?;
                if !locked {
                    return Err(Misuse::State("the manager is not locked: lock it").into());
                }
                if !reading.is_alone() {
                    let cluster = reading.image.parsed_cluster()?;
                    let version = cluster.facts.meta.version;
                    let known = cluster.unlock_key().is_some_and(|key| key.ct_eq(new));
                    let applied = state.lifecycle.kek_version;
                    if !known || version <= applied && applied <= reading.end() {
                        alone()?;
                    }
                    let event = lock(version, Wanted::OtherKey, rekey);
                    return turn(Some(event), Some(new), Edit::Nothing);
                }
                turn(Some(event(Wanted::OtherKey, rekey)), Some(new), Edit::UnlockKey(Some(new)))
            }
            ManagerChange::Lock { new } => {
                alone()?;
                // An interrupted run can leave the file locked while the cluster object has no key.
                if locked && reading.image.parsed_cluster()?.unlock_key().is_some() {
                    let what = "the manager is already locked: rotate its unlock key";
                    return Err(Misuse::State(what).into());
                }
                state.accepts(new)?;
                let event = event(Wanted::OtherKey, Rekey::NewDek);
                turn(Some(event), Some(new), Edit::UnlockKey(Some(new)))
            }
            ManagerChange::AutolockOff => {
                alone()?;
                if !locked {
                    return Err(Misuse::ManagerNotLocked.into());
                }
                turn(Some(event(Wanted::Off, Rekey::NewDek)), None, Edit::UnlockKey(None))
            }
            ManagerChange::ForceNewCluster { address } => {
                // A lagging manager's store still has the key that was revoked.
                let kek =
                    if reading.is_alone() { owed(reading, state) } else { newer(reading, state) };
                let unfinished = kek.is_some() || reading.lacks_snapshot();
                if reading.is_alone() && address.is_none() && !unfinished {
                    return Err(Misuse::OnlyManager.into());
                }
                if address.is_some_and(|at| {
                    at.port() == 0 || at.ip().is_unspecified() || at.ip().is_multicast()
                }) {
                    return Err(Misuse::UnreachableAddress.into());
                }
                if reading.image.removed.contains(&reading.member.raft_id) {
                    return Err(Misuse::RemovedManager.into());
                }
                let version = mended(reading, state);
                let event = kek.map(|_| event(Wanted::SameKey, Rekey::KeepDek));
                let event = event.or(version.map(|_| KeyEvent::Normalize));
                let turn = turn(event, kek, Edit::Alone(address, kek))?;
                Ok(Self { owed: kek.is_some(), version, ..turn })
            }
        }
    }

    /// Returns the key file's state after the change. `kek-version` is not authenticated, and a value beyond the end of
    /// the log was not written by a manager.
    pub(super) fn apply(&self, state: &KeyState) -> Result<KeyState> {
        let Some(event) = self.event else { return Ok(state.duplicate()) };
        let mut state = state.duplicate();
        state.lifecycle.kek_version = self.version.unwrap_or(state.lifecycle.kek_version);
        if let KeyEvent::Lock { version, .. } = event {
            let before = version.saturating_sub(1);
            state.lifecycle.kek_version = state.lifecycle.kek_version.min(before);
        }
        state.after(event, self.key)
    }

    pub(super) fn report(&self, reading: &Reading) -> ChangeReport {
        ChangeReport { finishes_unlock_key: self.owed, ..reading.report(self.edit) }
    }

    pub(super) fn is_needed(&self, before: &KeyState, after: &KeyState) -> bool {
        self.rewrites || !matches!(self.edit, Edit::Nothing) || before.lifecycle != after.lifecycle
    }
}
