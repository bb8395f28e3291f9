//! Adding, removing and testing the slots of an open key file.

use core::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use super::set::KeySet;
use super::slot::{Opener, Slot};
use super::status::SlotStatus;
use super::transition::Edits;
use super::ways::{self, Provider, Way, WayError};
use super::{Keyring, valid_name};
use crate::error::{Error, Misuse, Result};
use crate::key::{
    Costs, DekId, Identity, KeyEvent, MAX_PASSPHRASES, MAX_PROVIDERS, Passphrase, RecoveryCard,
    SlotId, SlotIds,
};

const NOT_LOCKED: Misuse = Misuse::State("the key file is not locked");
const ENROLLED: Misuse =
    Misuse::State("the key file has a provider of this name: remove its slot first");
const NOT_PROVEN: Misuse = Misuse::State(
    "none of the remaining slots was opened in this process: test one with Keyring::drill first",
);
const SPARE_KEPT: Misuse = Misuse::State(
    "the key file's spare is newer or has other keys, and a renewal would replace it: keep a copy of the \
     spare, and then enroll the provider",
);

impl Slot {
    /// Makes a provider's slot, and checks that the provider opens it.
    pub(crate) fn enroll(
        identity: &Identity,
        name: &str,
        provider: &Arc<dyn Provider>,
        within: Duration,
    ) -> Result<Self, WayError> {
        let (identity, name, provider) = (identity.clone(), name.to_owned(), Arc::clone(provider));
        ways::within(within, move || {
            Self::for_provider(&identity, &name, |context, secret| {
                let blob = provider.wrap(context, secret)?;
                // A provider may have permission to wrap but not to unwrap.
                let opens = provider.unwrap(context, &blob)?.ct_eq(secret);
                if opens { Ok(blob) } else { Err(WayError::Wrong) }
            })
        })
    }
}

impl Keyring {
    /// Adds a passphrase as another way to unlock this file. This takes one key derivation.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Misuse::TooWeak`] for a passphrase of fewer than 8 characters, or costs below [`Costs::FLOOR`].
    /// - [`Misuse::State`] if the file is not locked.
    /// - [`Misuse::TooLarge`] if it already has four passphrases.
    /// - Any error of [`Keyring::rotate_dek`].
    ///
    /// # Security
    ///
    /// Only Argon2id protects the file against guessing: higher costs raise the price of each guess, and a longer
    /// passphrase raises the number of guesses. Costs above [`Costs::CEILING`] must be explicitly allowed by everyone
    /// who opens the file ([`LockedKeyring::ceiling`](super::LockedKeyring::ceiling)).
    pub fn add_passphrase(&self, passphrase: &Passphrase, costs: Costs) -> Result<()> {
        passphrase.check_new(costs)?;
        self.add_slot(Slot::for_passphrase(self.identity(), passphrase, costs)?, true, None)
    }

    /// Adds a recovery key for this node only. A cluster's recovery key is in its lock record
    /// ([`LockRecord::with_recovery`](crate::LockRecord::with_recovery)).
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`Misuse::State`] if the file is not locked.
    /// - [`Misuse::TooLarge`] if it already has such a key.
    /// - Any error of [`Keyring::rotate_dek`].
    pub fn add_recovery(&self, card: &RecoveryCard) -> Result<()> {
        card.card().auth.check()?;
        let kind = Opener::Recovery { of_cluster: false };
        self.add_slot(Slot::for_card(kind, card.card().duplicate())?, false, None)
    }

    /// Enrolls a provider under a name that the caller chooses (see [`Way::provider`]), and immediately checks that it
    /// can unwrap its slot.
    ///
    /// `within` is the timeout for the provider.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - The provider's own error.
    /// - [`WayError::Wrong`] if the provider does not return the secret that it was given.
    /// - [`WayError::TimedOut`].
    /// - [`WayError::File`], which holds [`Misuse::Name`], [`Misuse::State`] if the file is not locked or has a
    ///   provider of this name, [`Misuse::TooLarge`] if it already has four providers or the blob exceeds 4 KiB, or an
    ///   error of [`Keyring::rotate_dek`].
    pub fn add_provider(
        &self,
        name: &str,
        provider: &Arc<dyn Provider>,
        within: Duration,
    ) -> Result<(), WayError> {
        self.add_provider_under(None, name, provider, within)
    }

    /// Like [`Keyring::add_provider`], but fails if `dek` is given and is no longer the active one.
    pub(crate) fn add_provider_under(
        &self,
        dek: Option<DekId>,
        name: &str,
        provider: &Arc<dyn Provider>,
        within: Duration,
    ) -> Result<(), WayError> {
        valid_name("provider", name)?;
        self.shared().check_process()?;
        let known = self.status().slots;
        if known.is_empty() {
            return Err(Error::from(NOT_LOCKED).into());
        }
        if known.iter().any(|slot| slot.provider.as_deref() == Some(name)) {
            return Err(Error::from(ENROLLED).into());
        }
        ways::check_enrollment(provider, within)?;
        Ok(self.add_slot(Slot::enroll(self.identity(), name, provider, within)?, true, dek)?)
    }

    /// Replaces a provider's slot with one that has a new secret, and starts a rotation of the DEK, so that the old slot
    /// in a copy of the file opens nothing that is sealed later. The old slot opens the file until the new one is written.
    /// If the name has no slot, nothing changes and the provider is not called.
    ///
    /// Without an operator, call this only after [`Keyring::drill`] has passed. That reports a missing slot, and a
    /// provider that cannot open the old one, which may be an impostor.
    ///
    /// # Errors
    ///
    /// Fails like [`Keyring::add_provider`].
    pub fn renew_provider(
        &self,
        name: &str,
        provider: &Arc<dyn Provider>,
        within: Duration,
    ) -> Result<(), WayError> {
        self.shared().check_process()?;
        self.shared().intact()?;
        if self.provider_blob(name).is_none() {
            return Ok(());
        }
        self.replace_provider(name, provider, within, |_| true)
    }

    /// Like [`Keyring::renew_provider`], with a new DEK only if `rekey` returns `true` for the new blob.
    pub(crate) fn replace_provider(
        &self,
        name: &str,
        provider: &Arc<dyn Provider>,
        within: Duration,
        rekey: impl FnOnce(&[u8]) -> bool,
    ) -> Result<(), WayError> {
        let slot = Slot::enroll(self.identity(), name, provider, within)?;
        let rekey = rekey(&slot.head.blob);
        Ok(self.replace_slot(slot, rekey, |_, _| true)?)
    }

    /// Puts `slot` in the place of `drilled`, unless that was removed, replaced or exposed since its drill.
    pub(crate) fn renew_drilled(&self, drilled: SlotId, slot: Slot) -> Result<()> {
        if self.shared().writer().copies.is_spare_kept() {
            return Err(SPARE_KEPT.into());
        }
        self.replace_slot(slot, false, |set, old| {
            old.head.id == drilled && !set.slot_status(old).exposed
        })
    }

    /// Replaces the slot of the same provider, if there is one and `may` allows it.
    fn replace_slot(
        &self,
        slot: Slot,
        rekey: bool,
        may: impl FnOnce(&KeySet, &Slot) -> bool,
    ) -> Result<()> {
        let slot = Arc::new(slot);
        let replace = |set: &KeySet| {
            let old = set.own_slots().find(|old| old.head.kind == slot.head.kind);
            let Some(old) = old.filter(|old| may(set, old)).map(|old| old.head.id) else {
                return Ok((KeyEvent::Normalize, Edits::default()));
            };
            let new = slot.head.id;
            let edit = Edits::edit(move |set| {
                set.slots.retain(|slot| slot.head.id != old);
                set.slots.push(slot);
                set.proven.insert(new);
            });
            Ok((KeyEvent::SlotReplaced { old, new, rekey }, edit))
        };
        self.shared().drive(replace)
    }

    /// Adds a slot that does not follow the lock record.
    fn add_slot(&self, slot: Slot, proven: bool, dek: Option<DekId>) -> Result<()> {
        let slot = Arc::new(slot);
        let add = |set: &KeySet| {
            if set.slots.is_empty() {
                return Err(NOT_LOCKED.into());
            }
            if dek.is_some_and(|dek| dek != set.lifecycle.active.id) {
                return Err(Misuse::State("the DEK was replaced meanwhile: try again").into());
            }
            let is_provider = matches!(slot.head.kind, Opener::Provider(_));
            if is_provider && set.own_slots().any(|held| held.head.kind == slot.head.kind) {
                return Err(ENROLLED.into());
            }
            let (what, limit) = match slot.head.kind {
                Opener::Provider(_) => ("providers", MAX_PROVIDERS),
                Opener::Passphrase(_) => ("passphrases", MAX_PASSPHRASES),
                _ => ("recovery keys", 1),
            };
            let kind = discriminant(&slot.head.kind);
            let count =
                set.own_slots().filter(|held| discriminant(&held.head.kind) == kind).count() + 1;
            if count > limit {
                return Err(Error::too_large(what, count, limit));
            }
            let new = slot.head.id;
            let edit = Edits::edit(move |set| {
                set.slots.push(slot);
                set.proven.extend(proven.then_some(new));
            });
            Ok((KeyEvent::SlotAdded(new), edit))
        };
        self.shared().drive(add).map(drop)
    }

    /// Removes the slots that `which` selects and activates a new DEK, so that an old copy of the file opens nothing
    /// that is sealed from now on. Nothing happens if none is selected. The slots of the lock record are not passed to
    /// `which`: only a change of that record removes them. The [shares](crate::peers) that this node holds for other
    /// managers are dropped too, because an old copy has them.
    ///
    /// If the file holds 62 DEKs or more, the new one follows when a sweep leaves fewer, and
    /// [`Status::queued`](super::Status::queued) lists it until then. Removing an exposed slot does not wait.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{Costs, Identity, Keyring, Passphrase, Protector, UnlockKey};
    /// # use nodeseal::secret::SecretBytes;
    /// use nodeseal::keyring::SlotKind;
    ///
    /// # let dir = tempfile::tempdir()?;
    /// # let me = Identity::new("prod", "m1")?;
    /// # let protector = Protector::unlock_key(&UnlockKey::generate()?);
    /// # let keyring = Keyring::create(dir.path(), &me, protector, &[])?;
    /// # let passphrase = Passphrase::new(SecretBytes::from(&b"correct horse"[..]))?;
    /// # keyring.add_passphrase(&passphrase, Costs::FLOOR)?;
    /// keyring.remove_slots(|slot| slot.kind == SlotKind::Passphrase)?;
    /// # assert_eq!(keyring.status().passphrases, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`] if this process has opened none of the remaining slots, either to unlock the file
    /// or with [`Keyring::drill`], or with any error of [`Keyring::rotate_dek`].
    pub fn remove_slots(&self, which: impl Fn(&SlotStatus) -> bool) -> Result<()> {
        self.shared().check_process()?;
        // Without the lock, because `which` may use the keyring.
        let set = self.shared().writer().set.clone();
        let named = set.own_slots().filter(|slot| which(&set.slot_status(slot)));
        let named: Vec<_> = named.collect();
        // A provider's slot may be renewed meanwhile.
        let is_same = |one: &Slot, other: &Slot| match one.head.kind {
            Opener::Provider(_) => one.head.kind == other.head.kind,
            _ => one.head.id == other.head.id,
        };
        self.remove(|slot| named.iter().any(|one| is_same(one, slot)), true)
    }

    /// Returns the audit file's names for the slots that `which` selects. Those of the lock record are left out, and
    /// that of the peers, which every leak drops.
    #[cfg(feature = "cluster")]
    pub(crate) fn unlock_methods(&self, which: impl Fn(&SlotStatus) -> bool) -> Vec<String> {
        let set = self.shared().writer().set.clone();
        let named = set.own_slots().filter(|slot| which(&set.slot_status(slot)));
        let names = named.map(|slot| match &slot.head.kind {
            Opener::Provider(name) => name.as_str(),
            Opener::Passphrase(_) => "passphrase",
            _ => "recovery key",
        });
        names.filter(|name| *name != super::PEERS).map(str::to_owned).collect()
    }

    /// Removes the slot of a provider, if there is one, without the proof that another slot opens the file.
    pub(crate) fn remove_provider(&self, name: &str) -> Result<()> {
        self.remove(|slot| matches!(&slot.head.kind, Opener::Provider(n) if n == name), false)
    }

    /// Returns the blob of a provider.
    pub(crate) fn provider_blob(&self, name: &str) -> Option<Vec<u8>> {
        provider_slot(&self.shared().writer().set, name).map(|slot| slot.head.blob.clone())
    }

    fn remove(&self, which: impl Fn(&Slot) -> bool, proven: bool) -> Result<()> {
        let remove = |set: &KeySet| {
            let named = set.own_slots().filter(|slot| which(slot));
            let removed: SlotIds = named.map(|slot| slot.head.id).collect();
            if removed.is_empty() {
                return Ok((KeyEvent::Normalize, Edits::default()));
            }
            let stays = move |slot: &Arc<Slot>| removed.iter().all(|id| id != slot.head.id);
            let opened = |slot: &&Arc<Slot>| set.proven.contains(&slot.head.id);
            if proven && !set.slots.iter().filter(opened).any(stays) {
                return Err(NOT_PROVEN.into());
            }
            let edit = Edits::edit(move |set| set.slots.retain(stays));
            Ok((KeyEvent::SlotsRemoved(removed), edit))
        };
        self.shared().drive_once_open(remove).map(drop)
    }

    /// Checks that a way opens the key file as it is on the disk, without changing the file. Do this before the way is
    /// needed.
    ///
    /// # Errors
    ///
    /// Returns the reason why the way does not open the file. A passphrase whose costs exceed [`Costs::CEILING`] cannot
    /// be checked.
    #[doc(alias = "test unlock")]
    pub fn drill(&self, way: Way) -> Result<(), WayError> {
        self.note_proven(way.drill(&self.shared().read_file()?)?);
        Ok(())
    }

    /// Notes that a slot has opened the file in this process.
    pub(crate) fn note_proven(&self, slot: SlotId) {
        self.shared().writer().set.proven.insert(slot);
    }

    /// Returns `true` if the provider's slot has opened the file in this process.
    pub(crate) fn is_proven(&self, name: &str) -> bool {
        let set = &self.shared().writer().set;
        provider_slot(set, name).is_some_and(|slot| set.proven.contains(&slot.head.id))
    }
}

fn provider_slot<'a>(set: &'a KeySet, name: &str) -> Option<&'a Arc<Slot>> {
    set.own_slots().find(|slot| matches!(&slot.head.kind, Opener::Provider(n) if n == name))
}
