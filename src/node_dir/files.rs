//! Noticing a file that was healed, and a key file that the next start would refuse.

use std::sync::atomic::Ordering::Relaxed;

use super::NodeDir;
use super::alert::{Alert, Reported};
use crate::key::Protection;
use crate::keyring::{Keyring, LockPolicy};
use crate::store::Store;

/// The findings in one store that have been reported.
#[derive(Default)]
pub(super) struct Seen {
    unlocked: Reported,
    healed: usize,
}

impl NodeDir {
    /// Tells the keyring's other users whether the node's next start demands a lock.
    pub(super) fn note_policy(&self, keyring: &Keyring) {
        keyring.shared().usage.must_stay_locked.store(self.policy == LockPolicy::Locked, Relaxed);
    }

    pub(super) fn would_refuse(&self, keyring: &Keyring) -> bool {
        self.policy == LockPolicy::Locked
            && keyring.shared().usage.must_stay_locked.load(Relaxed)
            && matches!(keyring.status().protection, Protection::Clear | Protection::Unlocking)
    }

    /// Call it before anything can fail the start. The file is repaired by now, so the next start would find nothing.
    pub(super) fn report_healed(&self, keyring: &Keyring) {
        if let Some(file) = keyring.healed()
            && !keyring.shared().usage.is_healing_reported.swap(true, Relaxed)
        {
            self.alert(Alert::Healed { file });
        }
    }

    /// Returns the new alerts, so that no timer holds the store while the callback runs.
    pub(super) fn findings(&self, store: &Store, seen: &mut Seen) -> Vec<Alert> {
        let is_unlocked = self.would_refuse(store.keyring()) && seen.unlocked.is_due(self.tick);
        let new = Vec::from_iter(store.healed().into_iter().skip(seen.healed));
        seen.healed += new.len();
        let healed =
            new.into_iter().filter_map(|it| Some(Alert::Healed { file: it.location.file? }));
        is_unlocked.then_some(Alert::Unlocked).into_iter().chain(healed).collect()
    }
}
