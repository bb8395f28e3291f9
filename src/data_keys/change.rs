//! Changes of keys, each of which returns new bytes to store.

use std::sync::Arc;
use std::time::Duration;

use super::DataKeys;
use super::census::Census;
use super::names::Names;
use super::set::{Fresh, Set};
use super::slots::Slots;
use super::stored;
use crate::error::{DataKeysError, Misuse, Result};
use crate::key::{Costs, DekId, Passphrase, RecoveryCard, UnlockKey, valid_name};
use crate::keyring::{Opener, Provider, Slot, SlotStatus, WayError, check_enrollment};

/// A change for [`DataKeys::change`], which has an example. [`DataKeys::change_tenant`] takes the changes of DEKs.
///
/// A change that drops or replaces a slot also makes a new DEK, active at once, because older bytes still open with
/// the old secret.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum KeyChange<'a> {
    /// Declares tables, logs and streams; at most 1,024 in all.
    ///
    /// A name is `label`, for a table in the database that holds the keys, or `label@place`, for a copy that is kept
    /// elsewhere. Both parts follow the naming rules of [`Identity`](crate::Identity). Data is bound to the label alone.
    Declare(&'a [&'a str]),
    /// Removes the names of a place that is gone, so that a census no longer asks for them. A label is permanent, and
    /// keeps at least one name.
    Forget(&'a [&'a str]),
    /// Makes a new DEK, active at once, and retires the staged ones. It fails if the set holds 8,192 DEKs.
    Rotate,
    /// Makes a new DEK that only opens.
    Stage,
    /// Activates a staged DEK, and retires all older ones.
    Activate(DekId),
    /// Makes retired DEKs refuse to open.
    Disable(&'a [DekId]),
    /// Makes disabled DEKs open again.
    Enable(&'a [DekId]),
    /// Destroys one or more disabled DEKs, if the census has counted something, and nothing that needs them.
    Destroy(&'a [DekId], &'a Census),
    /// Destroys disabled DEKs without a census. Whatever is still sealed under them is lost.
    DestroyUnchecked(&'a [DekId]),
    /// Adds a second unlock key. Both are valid until [`KeyChange::KeepUnlockKey`].
    AddUnlockKey(&'a UnlockKey),
    /// Drops the other unlock key, if there is one. This completes or withdraws a change of the unlock key.
    KeepUnlockKey(&'a UnlockKey),
    /// Answers a leak: this new key replaces the unlock keys, and all other slots and DEKs are flagged as exposed.
    /// **Replace or remove the flagged slots, and then rotate every tenant.** Each flagged slot that goes counts as
    /// another leak, and a tenant refuses to seal until it has rotated after the last one.
    Leaked(&'a UnlockKey),
    /// Adds the recovery key, or replaces one that a leak has exposed. It fails if there is any other: remove that one
    /// first, with [`KeyChange::RemoveSlot`].
    SetRecovery(&'a RecoveryCard),
    /// Adds or replaces the passphrase. The costs must be between [`Costs::FLOOR`] and [`Costs::CEILING`].
    SetPassphrase(&'a Passphrase, Costs),
    /// Removes a recovery key, passphrase or provider that [`DataKeys::status`] lists, unless it opened this handle.
    RemoveSlot(&'a SlotStatus),
}

impl KeyChange<'_> {
    /// Applies a change of DEKs, which is all that a tenant can have.
    pub(super) fn apply(self, set: &mut Set, names: &Names, fresh: &Fresh) -> Result<()> {
        match self {
            Self::Rotate => set.rotate(fresh),
            Self::Stage => set.stage(fresh),
            Self::Activate(id) => set.activate(id),
            Self::Disable(ids) => ids.iter().try_for_each(|id| set.set_disabled(*id, true)),
            Self::Enable(ids) => ids.iter().try_for_each(|id| set.set_disabled(*id, false)),
            Self::Destroy([], _) | Self::DestroyUnchecked([]) => {
                Err(Misuse::State("no DEK was named: DataKeys::deks lists the disabled ones")
                    .into())
            }
            Self::Destroy(ids, census) => {
                ids.iter().try_for_each(|id| census.clears(*id, set, names))?;
                if census.is_empty() {
                    return Err(DataKeysError::NoRows.into());
                }
                set.destroy(ids)
            }
            Self::DestroyUnchecked(ids) => set.destroy(ids),
            _ => Err(Misuse::State("a tenant has its parent's names, and no slots").into()),
        }
    }
}

impl DataKeys {
    /// Returns the stored keys after a change. The handle stays as it is, until it [reloads](DataKeys::reload) them.
    ///
    /// This is a low-level call. [`SharedKeys::change`](super::SharedKeys::change) keeps the following rules for you.
    ///
    /// `stored` is what the database holds now. Replace it only if it still does: in the same transaction, or by
    /// compare-and-swap. If another node was faster, reload and decide again. Read the bytes back before you commit, and
    /// commit each change before the next step. The result is random: under raft, propose it, and do not repeat the call
    /// on each replica.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// use nodeseal::data_keys::KeyChange;
    ///
    /// # let old = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets"], &old)?;
    /// let mut keys = DataKeys::unlock(&stored, "prod", &old)?;
    /// let new = UnlockKey::generate()?;
    /// let stored = keys.change(&stored, KeyChange::AddUnlockKey(&new))?;
    /// keys.reload(&stored, &old)?;
    ///
    /// // Once every node has the new key:
    /// let stored = keys.change(&stored, KeyChange::KeepUnlockKey(&new))?;
    /// assert!(keys.reload(&stored, &old).is_err());
    /// keys.reload(&stored, &new)?;
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - Any error of [`DataKeys::check`], so that a stale handle never overwrites another node's DEK.
    /// - [`Error::Misuse`](crate::Error::Misuse) if the change does not fit the state or exceeds a limit.
    /// - [`Error::UnknownDek`](crate::Error::UnknownDek) for a DEK that was destroyed.
    /// - [`NotScanned`](super::DataKeysError::NotScanned), [`InUse`](super::DataKeysError::InUse),
    ///   [`Strays`](super::DataKeysError::Strays) or [`NoRows`](super::DataKeysError::NoRows) if the census does not
    ///   allow a destruction.
    pub fn change(&self, stored: &[u8], change: KeyChange<'_>) -> Result<Vec<u8>> {
        if let KeyChange::Leaked(key) = change {
            return self.leaked(stored, key, 0);
        }
        self.changed(stored, |set, names, slots, fresh| {
            match change {
                KeyChange::Declare(new) => names.declare(new)?,
                KeyChange::Forget(old) => names.forget(old)?,
                KeyChange::AddUnlockKey(key) => slots.add_unlock_key(key)?,
                KeyChange::KeepUnlockKey(key) => return slots.keep_unlock_key(key),
                KeyChange::SetRecovery(card) => return slots.set(recovery_slot(card)?),
                KeyChange::SetPassphrase(passphrase, costs) => {
                    return slots.set(passphrase_slot(slots, passphrase, costs)?);
                }
                KeyChange::RemoveSlot(slot) => return slots.remove(slot).map(|()| true),
                of_deks => of_deks.apply(set, names, fresh)?,
            }
            Ok(false)
        })
    }

    /// Like [`DataKeys::change`], to add or replace the provider `name`; at most four. It must wrap and unwrap a secret
    /// `within` this time, for which the call blocks. [`DataKeys::unlock_by`] then uses it.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::add_provider`](crate::Keyring::add_provider). [`WayError::File`] holds the errors of
    /// [`DataKeys::change`].
    pub fn set_provider(
        &self,
        stored: &[u8],
        name: &str,
        provider: &Arc<dyn Provider>,
        within: Duration,
    ) -> Result<Vec<u8>, WayError> {
        valid_name("provider", name)?;
        let identity = self.check(stored)?.slots()?.identity.clone();
        check_enrollment(provider, within)?;
        let slot = Slot::enroll(&identity, name, provider, within)?;
        Ok(self.changed(stored, |_, _, slots, _| slots.set(slot))?)
    }

    /// Declares a leak, whose number is also above the `known` one.
    pub(super) fn leaked(&self, stored: &[u8], key: &UnlockKey, known: u64) -> Result<Vec<u8>> {
        self.changed(stored, |set, _, slots, fresh| {
            slots.leak(key)?;
            set.leak(set.leaks.max(known).saturating_add(1), fresh).map(|()| false)
        })
    }

    /// `edit` returns `true` if it dropped a slot.
    fn changed(
        &self,
        stored: &[u8],
        edit: impl FnOnce(&mut Set, &mut Names, &mut Slots, &Fresh) -> Result<bool>,
    ) -> Result<Vec<u8>> {
        let mut slots = self.slots()?.clone();
        let fresh = Fresh::draw()?;
        let (mut set, mut names) = (self.check(stored)?.set.next(&fresh)?, (*self.names).clone());
        let exposed = slots.count_exposed();
        match edit(&mut set, &mut names, &mut slots, &fresh)? {
            // Its secret may be the one that leaked, and opens every DEK so far, and so every tenant.
            true if slots.count_exposed() < exposed => {
                set.leak(set.leaks.saturating_add(1), &fresh)?;
            }
            true => set.rekey(&fresh)?,
            false => {}
        }
        stored::encode(&set, &names, &slots)
    }
}

fn recovery_slot(card: &RecoveryCard) -> Result<Slot> {
    card.card().auth.check()?;
    Slot::for_card(Opener::Recovery { of_cluster: true }, card.card().duplicate())
}

fn passphrase_slot(slots: &Slots, passphrase: &Passphrase, costs: Costs) -> Result<Slot> {
    passphrase.check_new(costs)?;
    if !costs.are_within(&Costs::CEILING) {
        return Err(Misuse::OutOfBounds("costs above Costs::CEILING would never unlock").into());
    }
    Slot::for_passphrase(&slots.identity, passphrase, costs)
}
