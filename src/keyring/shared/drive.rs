//! Applies lifecycle events to the key file.

use super::{Shared, now};
use crate::error::{Error, Misuse, Result};
use crate::fs;
use crate::key::{Dek, KeyEvent, Offer, Reconciled, RotateDek};
use crate::keyring::set::KeySet;
use crate::keyring::transition::{Edits, Next};

impl Shared {
    /// Applies an event: persists the next state and its effects in one write of the key file, then notifies the
    /// followers. The change remains in effect if one of them fails.
    ///
    /// `plan` derives the event and any other edits from the current key set.
    pub(in crate::keyring) fn drive<'a>(
        &self,
        plan: impl FnOnce(&KeySet) -> Result<(KeyEvent<'a>, Edits)>,
    ) -> Result<()> {
        self.in_turn(|| self.change(plan)).map(drop)
    }

    /// Runs `change` after all earlier changes, then notifies the followers.
    fn in_turn<T>(&self, change: impl FnOnce() -> Result<T>) -> Result<T> {
        // Before the lock, which another thread may have held when this process was forked.
        self.process.check()?;
        let _changing = self.followers.changing();
        let done = change();
        // Without the writer's lock: to record it, a store may have to reserve uses of a DEK.
        let told = self.followers.tell(self.epoch());
        done.and_then(|done| told.map(|()| done))
    }

    /// Writes the key file as it is, and returns its epoch once everything that follows has recorded it.
    pub(in crate::keyring) fn checkpoint(&self) -> Result<u64> {
        self.process.check()?;
        let _changing = self.followers.changing();
        let epoch = {
            let mut writer = self.writer();
            let set = writer.set.clone();
            self.write(&mut writer, set)?;
            self.epoch()
        };
        self.followers.changed();
        self.followers.tell(epoch)?;
        Ok(epoch)
    }

    /// Like [`Shared::drive`], for an event that may withdraw a key or expose a DEK. It waits for stores that are being
    /// opened, and on a full disk takes the space that the open ones have preallocated.
    pub(in crate::keyring) fn drive_once_open<'a>(
        &self,
        plan: impl Fn(&KeySet) -> Result<(KeyEvent<'a>, Edits)>,
    ) -> Result<(Reconciled, RotateDek)> {
        loop {
            let before = self.followers.openings();
            match self.in_turn(|| self.change_with_room(&plan)) {
                Err(Error::Misuse(Misuse::Unfenced(left)))
                    if self.followers.wait_for(&left, before) => {}
                done => return done,
            }
        }
    }

    /// Runs `write`, and on a full disk repeats it with more and more of the space that the open stores have
    /// preallocated. Otherwise an audit event that does not fit would block every revocation after it.
    pub(crate) fn with_room<T>(&self, write: impl Fn() -> Result<T>) -> Result<T> {
        let mut written = write();
        // Whatever has filled the disk will also take what is freed and not used.
        for bytes in (12..=20).map(|power| 1 << power) {
            let is_full = matches!(&written, Err(Error::Io { source, .. }) if fs::is_full(source));
            if !is_full || !self.free_space(bytes) {
                break;
            }
            match write() {
                Err(Error::Poisoned) => break,
                again => written = again,
            }
        }
        written
    }

    /// Frees about `bytes` of the disk space that each open store has preallocated. Returns `false` if there was none.
    pub(crate) fn free_space(&self, bytes: u64) -> bool {
        self.process.check().is_ok() && {
            let _changing = self.followers.changing();
            self.followers.free_space(bytes)
        }
    }

    fn change_with_room<'a>(
        &self,
        plan: impl Fn(&KeySet) -> Result<(KeyEvent<'a>, Edits)>,
    ) -> Result<(Reconciled, RotateDek)> {
        let before = self.changes();
        match self.change(&plan) {
            Err(Error::Io { source, .. })
                if fs::is_full(&source)
                    && self.changes() == before
                    && !self.is_poisoned()
                    && self.followers.free_space(u64::MAX) =>
            {
                self.change(&plan)
            }
            done => done,
        }
    }

    fn change<'a>(
        &self,
        plan: impl FnOnce(&KeySet) -> Result<(KeyEvent<'a>, Edits)>,
    ) -> Result<(Reconciled, RotateDek)> {
        let mut writer = self.writer();
        // Even if nothing would change, because the state on disk is no longer known.
        self.intact()?;
        let (event, change) = plan(&writer.set)?;
        let fresh = Dek::generate(|id| writer.set.stored(id).is_some())?;
        let offer = Offer { id: fresh.id(), now: now() };
        let step = writer.set.lifecycle.apply(event, offer)?;
        let done = (step.reconciled, step.rotate_dek());
        if step.next == writer.set.lifecycle && change.edit.is_none() {
            return Ok(done);
        }
        let exposes = step.next.exposes_since(&writer.set.lifecycle);
        let next = Next { step, change, fresh };
        if exposes {
            // Stores may hold their locks while they reserve uses, so that theirs come first. Meanwhile
            // nothing but such a reservation can change the set.
            drop(writer);
            self.expose(next)?;
        } else {
            let recorded = !next.change.unrecorded || next.step.next != writer.set.lifecycle;
            let set = next.of(&writer.set);
            self.write(&mut writer, set)?;
            drop(writer);
            if recorded {
                self.followers.changed();
            } else {
                self.followers
                    .raise_anchor(self.epoch())
                    .inspect_err(|_| self.followers.changed())?;
            }
        }
        Ok(done)
    }
}
