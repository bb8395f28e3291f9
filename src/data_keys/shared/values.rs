//! Writing and reading values.

use zeroize::Zeroizing;

use super::access::{Direct, Owner};
use super::database::{Database, GuardedWrite, KEYS, RowChange, Transaction};
use super::node::{OnRestore, spares_reads};
use super::{ATTEMPTS, SharedKeys};
use crate::data_keys::head::{self, Head};
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::secret::SecretBytes;

/// The number of times that a `put` tries to replace the row that it has read. All but one of the row's writers may lose
/// each round.
const RACES: usize = 1024;

impl<D: Database> SharedKeys<D> {
    /// Seals `value`, and inserts or overwrites the row `id` under `label`. [`SharedKeys`] has an example.
    ///
    /// The cluster and its [tenants](SharedKeys::tenant) never overwrite each other's values, except under
    /// [`StartOptions::adopting_tenants`](super::StartOptions::adopting_tenants). For that, it reads the row first. It
    /// skips that read in a database without tenants, if this node can scan every declared label.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::seal`](crate::DataKeys::seal), with [`DataKeysError::Unmapped`] or
    /// [`DataKeysError::NoTenant`], or with [`Misuse::State`] for the label of tenants.
    ///
    /// It fails with [`DataKeysError::Foreign`] if the row has another owner. That includes the rows of an erased
    /// tenant: delete those before you use their ids again.
    pub async fn put(&self, label: &str, id: impl AsRef<[u8]>, value: &[u8]) -> Result<()> {
        self.check_mapped(label)?;
        let (id, mut foreign) = (id.as_ref(), None);
        for attempt in 0..if self.overwrites(&self.node.keys()) { ATTEMPTS } else { RACES } {
            let is_fresh = attempt == 0 && self.node.may_write();
            let parent =
                if is_fresh { Owner::parent(self.node.keys()) } else { self.parent().await? };
            let overwrites = self.overwrites(&parent.keys);
            let mut row = RowChange { id: id.to_owned(), old: None, new: None };
            if !overwrites {
                // Before the tenant's keys, so that these are at least as new as its row.
                row.old = self.db.get(label, id).await.map_err(Error::Database)?;
            }
            let owner = self.owner(&mut Direct::AsCaller, &parent).await;
            let sealed = owner.and_then(|owner| Ok((self.seal(&owner, label, id, value)?, owner)));
            if sealed.is_err() && self.is_outdated(&parent).await? {
                continue;
            }
            let (new, owner) = sealed?;
            let head = row.old.as_deref().and_then(|old| Head::parse(old).ok());
            if head.is_some_and(|head| self.is_foreign(head, &owner.keys)) {
                // Its own row may have been re-sealed, and the DEK destroyed, since it was read.
                if foreign == row.old {
                    return Err(DataKeysError::Foreign.into());
                }
                foreign = row.old.take();
                continue;
            }
            row.new = Some(new);
            let (guards, label) = (parent.guards(&owner), label.to_owned());
            let write =
                GuardedWrite { guards, label, rows: vec![row], overwrites, as_caller: true };
            if self.db.write(&write).await.map_err(Error::Database)? != 0 {
                return Ok(());
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Guards the caller's transaction, and returns the sealed value to store in it as the row `id` under `label`.
    /// Discard the bytes if the transaction, or the savepoint around this call, is rolled back. It does not read that row,
    /// so your statement decides whether another owner's value is overwritten.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, SharedKeys, Transaction};
    /// # async fn rename<D: Database>(keys: &SharedKeys<D>, tx: &mut impl Transaction<D>, stored: &[u8]) -> nodeseal::Result<()> {
    /// let value = keys.open_in(tx, "secrets", "old-name", stored).await?;
    /// let sealed = keys.seal_in(tx, "secrets", "new-name", value.expose()).await?;
    /// // UPDATE secrets SET name = 'new-name', value = sealed WHERE name = 'old-name'; COMMIT
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::put`]. A serialization failure is an [`Error::Database`]: repeat the transaction.
    pub async fn seal_in(
        &self,
        tx: &mut impl Transaction<D>,
        label: &str,
        id: impl AsRef<[u8]>,
        value: &[u8],
    ) -> Result<Vec<u8>> {
        let mut parent = self.load(tx, self.node.may_write(), OnRestore::Refuse).await?;
        let mut owner = self.owner(tx, &parent).await;
        // Without locks, the tenant may be newer than the parent. The commit will then ask for a repetition.
        if matches!(owner, Err(Error::DataKeys(DataKeysError::Reload))) {
            parent = self.load(tx, false, OnRestore::Refuse).await?;
            owner = self.owner(tx, &parent).await;
        }
        self.seal(&owner?, label, id.as_ref(), value)
    }

    fn seal(&self, owner: &Owner, label: &str, id: &[u8], value: &[u8]) -> Result<Vec<u8>> {
        self.check_mapped(label)?;
        if self.node.options.tenants.as_deref() == Some(label) {
            return Err(Misuse::State(
                "a value would overwrite a tenant's keys: use another label",
            )
            .into());
        }
        let sealed = owner.keys.seal(label, id, value)?;
        self.db.accepts(label, id, sealed.len()).map_err(Error::Database)?;
        Ok(sealed)
    }

    /// Reads and opens the row `id` under `label`. Returns `None` if it has no value. [`SharedKeys`] has an example.
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::open`], or with [`DataKeysError::Unmapped`].
    pub async fn get(&self, label: &str, id: impl AsRef<[u8]>) -> Result<Option<SecretBytes>> {
        self.check_mapped(label)?;
        let (id, mut failed) = (id.as_ref(), None);
        for _ in 0..ATTEMPTS {
            let stored = self.db.get(label, id).await.map_err(Error::Database)?;
            let Some(stored) = stored.map(Zeroizing::new) else {
                return self.check_not_emptied().await.map(|()| None);
            };
            // The row may have been re-sealed, and its DEK disabled, since it was read.
            if let Some((_, error)) = failed.take().filter(|(bytes, _)| *bytes == stored) {
                return Err(error);
            }
            match self.open(label, id, &stored).await {
                Ok(value) => return Ok(Some(value)),
                Err(error) => failed = Some((stored, error)),
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Keeps a database that was emptied for a restore from passing for one whose rows were deleted.
    async fn check_not_emptied(&self) -> Result<()> {
        let is_doubted = !self.node.may_write() && self.parent().await.is_err();
        if is_doubted && self.row(KEYS, &[]).await?.is_none() {
            return Err(DataKeysError::NeedsRepair.into());
        }
        Ok(())
    }

    /// Opens bytes that the caller has just read, as in a query or a watch. It may read keys from the database, so
    /// inside a transaction use [`SharedKeys::open_in`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::*;
    /// # async fn example(keys: &SharedKeys<impl Database>, rows: Vec<(String, Vec<u8>)>) -> nodeseal::Result<()> {
    /// for (id, stored) in rows {
    ///     let value = keys.open("secrets", id, &stored).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open`](crate::DataKeys::open), or with [`DataKeysError::NoTenant`] or
    /// [`DataKeysError::Abandoned`]. After [`DataKeysError::Disabled`], the row may have been re-sealed: read it again.
    pub async fn open(
        &self,
        label: &str,
        id: impl AsRef<[u8]>,
        stored: &[u8],
    ) -> Result<SecretBytes> {
        self.open_in(&mut Direct::AsCaller, label, id, stored).await
    }

    /// Like [`SharedKeys::open`], but reads keys through the caller's write transaction, and so never waits for a second
    /// connection. [`SharedKeys::seal_in`] has an example.
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::open`].
    pub async fn open_in(
        &self,
        tx: &mut impl Transaction<D>,
        label: &str,
        id: impl AsRef<[u8]>,
        stored: &[u8],
    ) -> Result<SecretBytes> {
        if head::is_unsealed(stored) {
            self.check_mapped(label)?;
            return self.node.options.open_unsealed(label, id.as_ref(), stored);
        }
        if !self.node.may_read()
            && let Err(error) = self.load(tx, false, OnRestore::Refuse).await
            && !spares_reads(&error)
        {
            return Err(error);
        }
        let mut parent = Owner::parent(self.node.keys());
        for _ in 0..ATTEMPTS {
            let owner = self.owner(tx, &parent).await;
            let error = match owner.and_then(|owner| owner.keys.open(label, &id, stored)) {
                Err(error @ (Error::DataKeys(_) | Error::UnknownDek(_))) => error,
                opened => return opened,
            };
            let tried = parent.keys.stamp();
            parent = self.load(tx, self.node.may_write(), OnRestore::Refuse).await?;
            if parent.keys.stamp() == tried {
                return Err(self.explain(error, stored));
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Returns the reason why `stored` does not open with keys that are current.
    pub(super) fn explain(&self, error: Error, stored: &[u8]) -> Error {
        let (Error::DataKeys(DataKeysError::Reload) | Error::UnknownDek(_), Ok(head)) =
            (&error, Head::parse(stored))
        else {
            return error;
        };
        if self.node.has_abandoned(stored) {
            return DataKeysError::Abandoned.into();
        }
        head.dek.unknown()
    }
}
