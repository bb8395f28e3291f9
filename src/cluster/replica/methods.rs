//! Changes of a node's own unlock methods, with their lines in the audit file.

use super::Replica;
use crate::audit::Action;
use crate::error::{Error, Misuse, Result};
use crate::fs;
use crate::keyring::SlotStatus;
use crate::store::Store;

impl<L> Replica<L> {
    /// Records that `by` is about to enroll a provider, unless it has a slot. It is public for the adapters.
    ///
    /// Call it first, so that no interruption leaves a way in that the audit file lacks.
    #[doc(hidden)]
    pub fn note_enrollment(&self, by: &str, provider: &str) -> Result<()> {
        if self.keyring.provider_blob(provider).is_some() {
            return Ok(());
        }
        self.note_method(by, format!("add {provider}"))
    }

    /// Removes a provider's slot, if there is one. It is public for the adapters.
    ///
    /// The caller must have checked an operator's unlock key against the cluster's lock record of this `version`. Fails unless
    /// the key file follows that record, because the provider may then be the last way in.
    #[doc(hidden)]
    pub fn unenroll(&self, by: &str, store: &Store, provider: &str, version: u64) -> Result<()> {
        let (held, view) = (self.keyring.lock_record(), self.view());
        let record = view.lock_record().filter(|it| it.version() == version);
        if held.version() != version || !record.is_some_and(|it| it.same_current(&held)) {
            return Err(Misuse::State(
                "the node's key file does not follow the cluster's unlock key yet",
            )
            .into());
        }
        let is_its = |slot: &SlotStatus| slot.provider.as_deref() == Some(provider);
        self.revoke(by, store, &is_its, || self.keyring.remove_provider(provider))
    }

    /// Records the removal of the slots that `which` selects, and lets `remove` do it.
    pub(super) fn revoke(
        &self,
        by: &str,
        store: &Store,
        which: &dyn Fn(&SlotStatus) -> bool,
        remove: impl Fn() -> Result<()>,
    ) -> Result<()> {
        // First, so that no interruption hides from an assessment that the slot existed.
        for name in self.keyring.unlock_methods(which) {
            // A revocation does not wait for the audit file.
            let _ = self
                .note_method(by, format!("remove {name}"))
                .or_else(|error| self.audit.forgive_full(error));
        }
        match remove() {
            // This is a part of a leak, so it may take the leak's space.
            Err(Error::Io { source, .. }) if fs::is_full(&source) => {
                store.free_reserve();
                remove()
            }
            removed => removed,
        }
    }

    fn note_method(&self, by: &str, detail: String) -> Result<()> {
        self.record_local(Action::UnlockMethodChanged, by, detail)
    }
}
