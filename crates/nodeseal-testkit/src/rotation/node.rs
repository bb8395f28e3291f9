//! A node that takes the model's steps, and the record of what it acknowledged.

use std::sync::Arc;

use nodeseal::fs::{Loss, SimFs};
use nodeseal::key::Reconciled;
use nodeseal::{DekId, Error, Keyring, LockRecord, Reason};

use super::thief::Thief;
use super::{Result, Storage, keys};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Append,
    RotateDek,
    /// Changes to the unlock key of this number.
    ChangeKey(u8),
    /// Does the same, and declares the previous key leaked.
    Leak(u8),
    /// Sweeps without re-sealing, which must be harmless at any time.
    Sweep,
    /// Re-seals and sweeps.
    Finish,
    Restart,
}

/// The oracle: everything that the node's caller knows.
#[derive(Clone, Default)]
pub(super) struct Known {
    /// The values that were acknowledged, or read after a crash.
    values: Vec<Vec<u8>>,
    /// The number of appends that were begun. No two have the same value.
    appends: usize,
    /// The number of the last unlock key that was acknowledged.
    key: u8,
    /// The step that failed, and may or may not have taken effect.
    pub(super) unanswered: Option<Step>,
    thief: Thief,
}

impl Known {
    /// Returns the value of the latest append. It is longer than a sector, so that a power cut can tear it.
    fn latest(&self) -> Vec<u8> {
        format!("secret value {}. ", self.appends).repeat(40).into_bytes()
    }

    fn compare(&self, found: &[Vec<u8>]) -> Result<()> {
        if found == self.values.as_slice() {
            return Ok(());
        }
        let same = found.iter().zip(&self.values).take_while(|(one, other)| one == other).count();
        let (expected, found) = (self.values.len(), found.len());
        Err(format!("values differ: {expected} expected, {found} read, {same} match").into())
    }
}

pub(super) struct Node<S> {
    storage: S,
    keyring: Keyring,
    disk: SimFs,
}

impl<S: Storage> Node<S> {
    pub(super) fn create(disk: &SimFs) -> Result<Self> {
        let keyring = keys::create(disk)?;
        let storage = S::create(Arc::new(disk.clone()), &keyring)?;
        Ok(Self { storage, keyring, disk: disk.clone() })
    }

    fn open(disk: &SimFs, known: &Known) -> Result<Self> {
        let keyring = match (keys::unlock(disk, known.key), known.unanswered) {
            (Err(Error::WrongKey), Some(Step::ChangeKey(next) | Step::Leak(next))) => {
                keys::unlock(disk, next)?
            }
            (unlocked, _) => unlocked?,
        };
        let storage = S::open(Arc::new(disk.clone()), &keyring)?;
        Ok(Self { storage, keyring, disk: disk.clone() })
    }

    /// Opens the node after a crash, checks its values, and repeats an unanswered change of keys.
    pub(super) fn recover(disk: &SimFs, known: &mut Known) -> Result<Self> {
        let node = Self::open(disk, known)?;
        let found = node.storage.read()?;
        let rotated = node.keyring.status().deks.iter().any(|dek| !known.thief.has(dek.id));
        match known.unanswered.take() {
            Some(Step::Append) if found.len() > known.values.len() => {
                let value = known.latest();
                known.values.push(value);
            }
            // Unlike a lock record, a repeated request would begin another rotation.
            Some(Step::RotateDek) if rotated => {}
            Some(step) => node.change_keys(step, known)?,
            None => {}
        }
        known.compare(&found)?;
        Ok(node)
    }

    /// Takes a step. An error ends the node's process.
    pub(super) fn take(mut self, step: Step, known: &mut Known) -> Result<Self> {
        known.unanswered = Some(step);
        match step {
            Step::Append => {
                known.appends += 1;
                let value = known.latest();
                self.storage.append(&value)?;
                known.values.push(value);
            }
            Step::RotateDek | Step::ChangeKey(_) | Step::Leak(_) => {
                known.thief.steal(&self.disk, &self.keyring, known.key);
                self.change_keys(step, known)?;
            }
            Step::Sweep => drop(self.sweep()?),
            Step::Finish => {
                self.storage.reseal()?;
                if let Some((dek, _)) = self.sweep()?.first() {
                    return Err(format!("DEK {dek} is still in use after re-sealing").into());
                }
            }
            Step::Restart => {
                let disk = self.disk.clone();
                drop(self);
                self = Self::open(&disk, known)?;
            }
        }
        known.unanswered = None;
        Ok(self)
    }

    /// Takes steps, and checks what a power cut after each would leave.
    pub(super) fn take_verified(mut self, steps: &[Step], known: &mut Known) -> Result<()> {
        for &step in steps {
            self = self.take(step, known).map_err(|error| format!("{step:?} fails: {error}"))?;
            self.verify(known)
                .map_err(|error| format!("after {step:?} and a power cut: {error}"))?;
            if step == Step::Finish {
                known.thief.opens_nothing::<S>(&self.disk, &known.values)?;
            }
        }
        Ok(())
    }

    fn verify(&self, known: &Known) -> Result<()> {
        let rebooted = Self::open(&self.disk.after_power_cut(Loss::Dropped, 0), known)?;
        known.compare(&rebooted.storage.read()?)
    }

    /// Makes the change of keys that `step` asks for, if any.
    fn change_keys(&self, step: Step, known: &mut Known) -> Result<()> {
        match step {
            Step::RotateDek => {
                let _ = self.keyring.rotate_dek(Reason::Requested)?;
            }
            Step::ChangeKey(next) => {
                self.follow(&keys::lock_record(next))?;
                known.key = next;
            }
            Step::Leak(next) => {
                self.follow(&keys::lock_record(next).with_leak())?;
                known.key = next;
            }
            Step::Append | Step::Sweep | Step::Finish | Step::Restart => {}
        }
        Ok(())
    }

    fn follow(&self, record: &LockRecord) -> Result<()> {
        match self.keyring.reconcile(record)? {
            Reconciled::Stale { applied } => Err(format!("the key file is at {applied}").into()),
            _ => Ok(()),
        }
    }

    /// Sweeps, and returns the old DEKs that are still in use.
    fn sweep(&self) -> Result<Vec<(DekId, u64)>> {
        let mut sweep = self.keyring.sweep()?;
        self.storage.show(&mut sweep)?;
        // A `Storage` makes every change durable before it returns.
        Ok(sweep.finish_after(|| Ok(()))?)
    }
}
