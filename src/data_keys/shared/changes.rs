//! Key changes.

use std::sync::Arc;
use std::time::Duration;

use super::access::{Direct, Owner, swap};
use super::database::{Database, KEYS, RowChange};
use super::node::OnRestore;
use super::unlocker::provider_failed;
use super::worker::Worker;
use super::{ATTEMPTS, SharedKeys};
use crate::data_keys::dek::number;
use crate::data_keys::head::Head;
use crate::data_keys::set::Fresh;
use crate::data_keys::slots::SPENT;
use crate::data_keys::{DataKeys, DataKeysStatus, KeyChange};
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::key::{Credential, DekId, UnlockKey};
use crate::keyring::Provider;

/// The number of tenants that are changed in one write, during which other writes may have to wait.
const GROUP: usize = 100;

const NO_LEAK: Misuse = Misuse::State(
    "this call declared no leak, because the key has or had a slot: unless the count of leaks in the \
     status shows that an earlier call did, repeat it with a new key",
);

impl Owner {
    /// Returns `true` for a tenant whose active DEK was stored under an earlier DEK of this parent, so that a dropped
    /// key may open it.
    pub(super) fn must_rotate(&self, owner: &Self) -> bool {
        let is_earlier = |head: Head| head.dek != self.keys.set.active().id();
        owner.keys.is_tenant()
            && (owner.keys.set.leaks != self.keys.set.leaks
                // A `Resealer` moves the row without rotating it.
                || owner.keys.set.active().made_at < self.keys.set.active().made_at
                || Head::parse(&owner.keys.stored).is_ok_and(is_earlier))
    }

    /// Returns the stored bytes of this parent or of one of its tenants, after a change.
    pub(super) fn changed(&self, owner: &Self, change: KeyChange<'_>) -> Result<Vec<u8>> {
        if !owner.keys.is_tenant() {
            return owner.keys.change(&owner.keys.stored, change);
        }
        // Any change moves the row under the parent's active DEK, which would hide that it must rotate.
        let (mut fresh, rotates) = (Fresh::draw()?, self.must_rotate(owner));
        fresh.now = fresh.now.max(self.keys.set.active().made_at);
        let mut set = owner.keys.set.next(&fresh)?;
        if set.leaks != self.keys.set.leaks {
            set.leak(self.keys.set.leaks, &fresh)?;
        } else if rotates {
            set.rotate(&fresh)?;
        }
        if !(rotates && matches!(change, KeyChange::Rotate)) {
            change.apply(&mut set, &self.keys.names, &Fresh::draw()?)?;
        }
        self.keys.seal_tenant(&owner.label, &owner.id, &set)
    }
}

impl<D: Database> SharedKeys<D> {
    /// Changes the stored keys, or the DEKs of the [tenant](SharedKeys::tenant) that this handle stands for. Then call
    /// [`SharedKeys::maintain`]. This node [accepts](SharedKeys::accept) the unlock key that the change names: **save
    /// that key first**. [`SharedKeys`] has an example.
    ///
    /// Rotations and changes of slots also work after [`DataKeysError::Restored`], which ends once no dropped key opens
    /// the active DEK.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::change`], or with [`Misuse::State`] for a destruction, which is left to
    /// [`SharedKeys::destroy`], and for disabling a DEK that rows need, unless a leak exposed it. After
    /// an [`Error::Database`], the change may have been committed.
    pub async fn change(&self, change: KeyChange<'_>) -> Result<()> {
        let mut on_restore = OnRestore::Lend;
        match change {
            KeyChange::Destroy(..) | KeyChange::DestroyUnchecked(_) => {
                return Err(Misuse::State("DEKs are destroyed by SharedKeys::destroy").into());
            }
            KeyChange::SetPassphrase(passphrase, costs) => {
                let passphrase = Arc::new(passphrase.duplicate()?);
                self.node.edit_unlockers(|unlockers| {
                    if unlockers.has_passphrase() {
                        unlockers.add(passphrase.clone());
                    }
                });
                let set = move |keys: &DataKeys| {
                    keys.change(&keys.stored, KeyChange::SetPassphrase(&passphrase, costs))
                };
                return self.change_on_thread(set).await;
            }
            KeyChange::AddUnlockKey(key)
            | KeyChange::KeepUnlockKey(key)
            | KeyChange::Leaked(key) => {
                self.accept(UnlockKey::from_key(key.secret().duplicate()));
            }
            KeyChange::SetRecovery(_) | KeyChange::RemoveSlot(_) => {}
            KeyChange::Rotate if self.tenant.is_none() => {}
            KeyChange::Disable(deks) => {
                self.check_resealed(deks).await?;
                on_restore = OnRestore::Refuse;
            }
            _ => on_restore = OnRestore::Refuse,
        }
        for _ in 0..ATTEMPTS {
            let parent = self.load(&mut Direct::Unfiltered, false, on_restore).await?;
            let owner = self.owner(&mut Direct::Unfiltered, &parent).await;
            if owner.is_err() && self.is_outdated(&parent).await? {
                continue;
            }
            let owner = owner?;
            let new = match change {
                // After a restore, the other nodes wait for more leaks than they know of.
                KeyChange::Leaked(key) => {
                    match owner.keys.leaked(&owner.keys.stored, key, self.node.keys().set.leaks) {
                        Err(Error::Misuse(SPENT)) => return Err(NO_LEAK.into()),
                        new => new?,
                    }
                }
                _ => parent.changed(&owner, change)?,
            };
            if self.replace(&parent, vec![(&owner, new)]).await? {
                return match change {
                    KeyChange::Disable(_) => self.start_waiting().await,
                    _ => Ok(()),
                };
            }
        }
        Err(DataKeysError::Contended.into())
    }

    async fn check_resealed(&self, deks: &[DekId]) -> Result<()> {
        let parent = self.parent().await?;
        let keys = self.owner(&mut Direct::Unfiltered, &parent).await?.keys;
        let tables = self.count(&parent.keys).await?;
        let is_needed = |dek: &DekId| {
            number(*dek) >= keys.set.exposed_below
                && tables
                    .values()
                    .any(|counts| counts.under.contains_key(&(keys.is_tenant(), *dek)))
        };
        if deks.iter().any(is_needed) {
            return Err(
                Misuse::State("rows still need this DEK: call SharedKeys::maintain first").into()
            );
        }
        Ok(())
    }

    /// Adds or replaces the provider `name`, as [`DataKeys::set_provider`] does, but without blocking.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::*;
    /// # async fn example(keys: &SharedKeys<impl Database>, kms: std::sync::Arc<dyn nodeseal::keyring::Provider>) -> nodeseal::Result<()> {
    /// keys.set_provider("kms", kms, std::time::Duration::from_secs(30)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::change`], or with [`DataKeysError::Provider`].
    pub async fn set_provider(
        &self,
        name: &str,
        provider: Arc<dyn Provider>,
        within: Duration,
    ) -> Result<()> {
        let (name, node) = (name.to_owned(), Arc::clone(&self.node));
        // Another node may have set it already, so it may be needed to unlock.
        node.edit_unlockers(|unlockers| {
            if unlockers.providers.iter().any(|(known, ..)| *known == name) {
                unlockers.providers.push((name.clone(), Arc::clone(&provider), within));
            }
        });
        self.change_on_thread(move |keys| {
            let changed = keys.set_provider(&keys.stored, &name, &provider, within);
            let changed = changed.map_err(|error| provider_failed(&name, error))?;
            // It comes first only once it has answered, because the status asks no other of its name.
            node.edit_unlockers(|it| {
                it.providers.sort_by_key(|it| !(Arc::ptr_eq(&it.1, &provider) && it.2 == within))
            });
            Ok(changed)
        })
        .await
    }

    async fn change_on_thread(
        &self,
        change: impl FnOnce(&DataKeys) -> Result<Vec<u8>> + Clone + Send + 'static,
    ) -> Result<()> {
        self.check_parent()?;
        for _ in 0..ATTEMPTS {
            let parent = self.load(&mut Direct::Unfiltered, false, OnRestore::Lend).await?;
            let (change, keys) = (change.clone(), Arc::clone(&parent.keys));
            let new = Worker::start()?.run(move || change(&keys)).await?;
            if self.replace(&parent, vec![(&parent, new)]).await? {
                return Ok(());
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Stores new keys for each owner whose row is unchanged, and returns `true` if all were.
    pub(super) async fn replace(
        &self,
        parent: &Owner,
        mut changes: Vec<(&Owner, Vec<u8>)>,
    ) -> Result<bool> {
        // The parent comes last, because it guards the others.
        changes.sort_by_key(|(owner, _)| (owner.label == KEYS, &owner.label));
        let by_label = changes.chunk_by(|one, next| one.0.label == next.0.label);
        let groups: Vec<_> = by_label.flat_map(|group| group.chunks(GROUP)).collect();
        let mut replaced = 0;
        for group in groups {
            let row = |(owner, new): &(&Owner, Vec<u8>)| RowChange {
                id: owner.id.clone(),
                old: Some(owner.keys.stored.clone()),
                new: Some(new.clone()),
            };
            let (label, rows) = (&group[0].0.label, group.iter().map(row).collect());
            let guards = if label == KEYS { Vec::new() } else { parent.guards(parent) };
            replaced += swap(&*self.db, guards, label, rows).await?;
        }
        // This node should know of a dropped slot before any restore. If it cannot load the keys, its next write says why.
        let _ = self.parent().await;
        Ok(replaced == changes.len())
    }

    /// Adds a key or passphrase to those of [`StartOptions::key`](super::StartOptions::key), until this node restarts.
    /// It may get its slot later. [`SharedKeys::accept_restore`] has an example.
    pub fn accept(&self, credential: impl Credential + 'static) {
        self.node.edit_unlockers(|unlockers| unlockers.add(Arc::new(credential)));
    }

    /// Ends [`DataKeysError::Restored`] on this node by loading the restored keys as they are. The keys that were
    /// dropped or leaked since the backup then open all that it seals.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::*;
    /// # async fn example(keys: &SharedKeys<impl Database>, key_of_backup: nodeseal::UnlockKey) -> nodeseal::Result<()> {
    /// keys.accept(key_of_backup);
    /// println!("these slots are back: {:?}", keys.status().await?.returned);
    /// keys.accept_restore().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`DataKeysError::Restored`] if this node has no key that unlocks them.
    pub async fn accept_restore(&self) -> Result<()> {
        self.load(&mut Direct::Unfiltered, false, OnRestore::Accept).await.map(drop)
    }

    /// Reads the state of the stored keys, or of the tenant that this handle stands for. After
    /// [`DataKeysError::Restored`], it lists the slots that came back. [`SharedKeys::accept_restore`] has an example.
    ///
    /// It also asks each of [this node's providers](super::StartOptions::provider) whether its slot is
    /// [stale](DataKeysStatus::stale), and waits up to five seconds. The slot of a provider that does not answer
    /// is listed too.
    ///
    /// # Errors
    ///
    /// Fails like any call of [`SharedKeys`], or with [`DataKeysError::NoTenant`].
    pub async fn status(&self) -> Result<DataKeysStatus> {
        let parent = self.load(&mut Direct::Unfiltered, false, OnRestore::Lend).await?;
        let keys = self.owner(&mut Direct::Unfiltered, &parent).await?.keys;
        let (mut status, unlockers) = (keys.status(), self.node.unlockers());
        if !keys.is_tenant() && !unlockers.providers.is_empty() {
            status.stale = Worker::start()?.run(move || Ok(unlockers.stale(keys.slots()?))).await?;
        }
        Ok(status)
    }
}
