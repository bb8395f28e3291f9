//! Making a handle match the stored keys, even if they are older.

use super::DataKeys;
use super::head::{STAMP_LEN, Stamp};
use super::stored::Stored;
use crate::error::{DataKeysError, Error, ErrorCause, ErrorKind, Result};
use crate::key::Credential;
use crate::keyring::{Way, WayError};

const DAMAGED: &str = "the stored keys are damaged: do not restart, because running nodes may hold the last copy; \
                       on the newest one, store the result of change(&keys.stamp(), KeyChange::Declare(&[]))";

impl DataKeys {
    /// Makes this handle match the stored keys, and returns it: what a write does when its [check](DataKeys::check)
    /// fails. Unlike [`DataKeys::reload`], it also follows a restore or a change that was rolled back.
    ///
    /// Call it only inside a write transaction, where the stored keys are the truth. A replica may lag: there, reload.
    ///
    /// If the stored keys lack DEKs that this handle has, it keeps those to open with, until a DEK is next destroyed. So
    /// after a restore of the keys without the rows, run a [`Resealer`](super::Resealer) with this handle before you
    /// drop it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// # use nodeseal::data_keys::KeyChange;
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let backup = DataKeys::create("prod", &["secrets"], &unlock_key)?;
    /// let mut keys = DataKeys::unlock(&backup, "prod", &unlock_key)?;
    /// keys.reload(&keys.change(&backup, KeyChange::Rotate)?, &unlock_key)?;
    ///
    /// // The backup was restored under the handle.
    /// let sealed = keys.follow(&backup, &unlock_key)?.seal("secrets", "row", b"value")?;
    /// DataKeys::unlock(&backup, "prod", &unlock_key)?.open("secrets", "row", &sealed)?;
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::unlock`], with [`DataKeysError::Foreign`], with [`Error::RolledBack`] for keys from before
    /// a leak that this handle knows of, or with [`Misuse::State`](crate::Misuse::State) for a tenant. The handle is then
    /// unchanged.
    ///
    /// It fails with [`DataKeysError::Restored`] if a key or slot that this handle knows as dropped opens the active
    /// DEK of the restored keys. Keep this handle, which may have the last copy of a DEK. With a second one, drop the
    /// slot again, or rotate if the restored keys lack it. Store that change, and follow it with this handle.
    ///
    /// Given more than a stamp, it fails with [`Error::Corrupted`] if the bytes are damaged. **Do not restart then**: no
    /// node could unlock them. On the node with the highest generation, store the result of
    /// `keys.change(&keys.stamp(), KeyChange::Declare(&[]))`.
    pub fn follow(
        &mut self,
        stored: &[u8],
        credential: &(impl Credential + ?Sized),
    ) -> Result<&Self> {
        self.follow_with(stored, |cluster| Self::unlock(stored, cluster, credential))
    }

    /// Like [`DataKeys::follow`], by a provider or another way. It is asked only if the keys differ, and the call then
    /// blocks.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::keyring::{Provider, Way, WayError};
    /// # fn write(keys: &mut nodeseal::DataKeys, stored: &[u8], kms: std::sync::Arc<dyn Provider>) -> Result<(), WayError> {
    /// let sealed = keys.follow_by(stored, Way::provider("kms", kms))?.seal("secrets", "row", b"value")?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::unlock_by`]. [`WayError::File`] holds the errors of [`DataKeys::follow`].
    pub fn follow_by(&mut self, stored: &[u8], way: Way) -> Result<&Self, WayError> {
        self.follow_with(stored, |cluster| Self::unlock_by(stored, cluster, way))
    }

    fn follow_with<E: From<Error>>(
        &mut self,
        stored: &[u8],
        unlock: impl FnOnce(&str) -> Result<Self, E>,
    ) -> Result<&Self, E> {
        let cluster = self.slots()?.identity.cluster();
        if stored == self.stored || stored == self.stamp() {
            return Ok(self);
        }
        if let Err(error) = Stored::parse(stored, cluster) {
            let is_bare_stamp = stored.len() == STAMP_LEN && Stamp::parse(stored).is_ok();
            let is_damage = error.kind() == ErrorKind::Corrupted || self.is_source_of(stored);
            return Err(if is_damage && !is_bare_stamp {
                Error::corrupted(DAMAGED).because(ErrorCause::StoredKeys)
            } else {
                error
            }
            .into());
        }
        if let Err(foreign @ Error::DataKeys(DataKeysError::Foreign)) = self.check(stored) {
            return Err(foreign.into());
        }
        let mut other = unlock(cluster)?;
        let (found, expected) = (other.set.leaks, self.set.leaks);
        if found < expected {
            return Err(Error::rolled_back("count of leaks", found, expected)
                .because(ErrorCause::ForgottenLeak)
                .into());
        }
        other.remember(self);
        if self.has_dropped_a_key_of(&other)? {
            return Err(Error::from(DataKeysError::Restored).into());
        }
        self.replace(other);
        Ok(self)
    }

    /// Returns `true` if a slot that this handle knows as dropped is back in `restored`, or was added after those keys
    /// and so opens their active DEK through a later copy.
    fn has_dropped_a_key_of(&self, restored: &Self) -> Result<bool> {
        let (ours, theirs) = (self.slots()?, restored.slots()?);
        let forgets_a_drop = !restored.set.continues(&self.set.stamp)
            && ours.spent.last().is_some_and(|last| !theirs.spent.contains(last));
        let is_old =
            self.set.holds(restored.set.active().id()) || self.set.continues(&restored.set.stamp);
        Ok(theirs.returned().count() > 0 || (forgets_a_drop && is_old))
    }

    /// Returns `true` if `damaged` has this handle's stamp, or all that follows its stamp.
    pub(super) fn is_source_of(&self, damaged: &[u8]) -> bool {
        damaged.starts_with(&self.stamp())
            || damaged.get(STAMP_LEN..) == self.stored.get(STAMP_LEN..)
    }
}
