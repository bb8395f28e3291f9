//! The steps on the database that all procedures share: loading keys, paging and storing.

use std::sync::Arc;
use std::time::Instant;

use zeroize::Zeroize;

use super::database::{
    Database, DatabaseResult, GuardedWrite, KEYS, RowChange, RowGuard, Transaction,
};
use super::node::OnRestore;
use super::{ATTEMPTS, SharedKeys};
use crate::data_keys::{DataKeys, encoded, head};
use crate::error::{DataKeysError, Error, Misuse, Result};

/// Reads outside any transaction.
pub(super) enum Direct {
    AsCaller,
    Unfiltered,
}

impl<D: Database> Transaction<D> for Direct {
    async fn guard(
        &mut self,
        db: &D,
        label: &str,
        id: &[u8],
        _: Option<&[u8]>,
    ) -> DatabaseResult<Option<Vec<u8>>> {
        match self {
            Self::AsCaller if label != KEYS => db.get(label, id).await,
            _ => db.get_unfiltered(label, id).await,
        }
    }
}

/// The parent's keys or a tenant's, and the row that they were loaded from.
#[derive(Clone)]
pub(super) struct Owner {
    pub(super) label: String,
    pub(super) id: Vec<u8>,
    pub(super) keys: Arc<DataKeys>,
}

impl Owner {
    pub(super) fn parent(keys: Arc<DataKeys>) -> Self {
        Self { label: KEYS.to_owned(), id: Vec::new(), keys }
    }

    pub(super) fn tenant(&self, label: &str, id: &[u8], stored: &[u8]) -> Result<Self> {
        let keys = Arc::new(self.keys.tenant(label, id, stored)?);
        Ok(Self { label: label.to_owned(), id: id.to_owned(), keys })
    }

    /// Returns the guards of what `owner` seals, which is this parent or one of its tenants.
    pub(super) fn guards(&self, owner: &Self) -> Vec<RowGuard> {
        let both = [self].into_iter().chain(owner.keys.is_tenant().then_some(owner));
        both.map(|it| RowGuard::new(&it.label, &it.id, &it.keys.stored)).collect()
    }
}

/// Walks through a table.
pub(super) struct Pages<'a> {
    label: &'a str,
    after: Option<Vec<u8>>,
    pub(super) rows: Vec<(Vec<u8>, Vec<u8>)>,
}

impl<'a> Pages<'a> {
    pub(super) const fn of(label: &'a str) -> Self {
        Self { label, after: None, rows: Vec::new() }
    }

    /// Reads the next page, and returns `false` at the end.
    pub(super) async fn next(&mut self, db: &impl Database) -> Result<bool> {
        if let Some((last, _)) = self.rows.last() {
            self.after = Some(last.clone());
        }
        self.rewind();
        self.rows = db.page(self.label, self.after.as_deref()).await.map_err(Error::Database)?;
        if self.rows.iter().any(|(id, _)| Some(id) == self.after.as_ref()) {
            return Err(
                Misuse::State("Database::page returned the row that it was to follow").into()
            );
        }
        Ok(!self.rows.is_empty())
    }

    /// Discards this page, so that it is read again.
    pub(super) fn rewind(&mut self) {
        let plain = self.rows.drain(..).filter(|(_, stored)| !head::is_marked(stored));
        plain.for_each(|(_, mut stored)| stored.zeroize());
    }
}

impl Drop for Pages<'_> {
    fn drop(&mut self) {
        self.rewind();
    }
}

/// The treatment of a row that another transaction has locked.
#[derive(Clone, Copy)]
pub(super) enum OnLock {
    Wait,
    Skip,
}

/// Replaces the rows that still have their old bytes, and returns their number.
pub(super) async fn swap(
    db: &impl Database,
    guards: Vec<RowGuard>,
    label: &str,
    rows: Vec<RowChange>,
) -> Result<usize> {
    swap_with(db, guards, label, rows, OnLock::Wait).await
}

/// Like [`swap`], with a choice for locked rows.
///
/// A database must refuse bytes that it would cut or pad. In case it does not, the shortest and the longest row are read
/// back while the old bytes are still at hand.
pub(super) async fn swap_with(
    db: &impl Database,
    guards: Vec<RowGuard>,
    label: &str,
    rows: Vec<RowChange>,
    on_lock: OnLock,
) -> Result<usize> {
    let mut write =
        GuardedWrite { guards, label: label.to_owned(), rows, overwrites: false, as_caller: false };
    let changed = match on_lock {
        OnLock::Wait => db.write(&write).await,
        OnLock::Skip => db.write_skipping_locked(&write).await,
    };
    let changed = changed.map_err(Error::Database)?;
    let len = |row: &&RowChange| row.new.as_ref().map(Vec::len);
    let mut ends = Vec::from_iter(write.rows.iter().min_by_key(len));
    ends.extend(write.rows.iter().max_by_key(len));
    ends.dedup_by_key(|row| len(row));
    let mut is_whole = true;
    for row in ends {
        is_whole &= changed == 0 || altered(db, label, row).await?.is_none();
    }
    if is_whole {
        return Ok(changed);
    }
    for mut row in core::mem::take(&mut write.rows) {
        if let Some(found) = altered(db, label, &row).await? {
            row.new = row.old.replace(found);
            write.rows.push(row);
        }
    }
    db.write(&write).await.map_err(Error::Database)?;
    Err(Error::Database(write.altered().into()))
}

/// Returns the row's bytes if they are its new ones, but cut, padded or encoded.
async fn altered(db: &impl Database, label: &str, row: &RowChange) -> Result<Option<Vec<u8>>> {
    let Some(new) = &row.new else { return Ok(None) };
    let found = db.get_unfiltered(label, &row.id).await.map_err(Error::Database)?;
    Ok(found.filter(|found| {
        let is_resized = new.starts_with(found) || found.starts_with(new);
        let is_encoded = !head::is_marked(found) && encoded::cause(found).is_some();
        found != new && !found.is_empty() && (is_resized || is_encoded)
    }))
}

impl<D: Database> SharedKeys<D> {
    pub(super) async fn row(&self, label: &str, id: &[u8]) -> Result<Option<Vec<u8>>> {
        self.db.get_unfiltered(label, id).await.map_err(Error::Database)
    }

    /// Returns the parent's keys as they are stored now.
    pub(super) async fn parent(&self) -> Result<Owner> {
        self.load(&mut Direct::Unfiltered, false, OnRestore::Refuse).await
    }

    /// Like [`SharedKeys::parent`], as `tx` sees them.
    pub(super) async fn load(
        &self,
        tx: &mut impl Transaction<D>,
        stamp_suffices: bool,
        on_restore: OnRestore,
    ) -> Result<Owner> {
        for _ in 0..ATTEMPTS {
            let (before, began) = (self.node.keys(), Instant::now());
            let stamp = before.stamp();
            let stamp = stamp_suffices.then_some(&stamp[..]);
            let stored = tx.guard(&self.db, KEYS, &[], stamp).await.map_err(Error::Database)?;
            let stored = stored.unwrap_or_default();
            if stamp == Some(&stored) {
                return Ok(Owner::parent(before));
            }
            if let Some(keys) = self.node.follow(before, began, stored, on_restore).await? {
                return Ok(Owner::parent(keys));
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Returns the keys that this handle stands for. A tenant is never kept, so an erasure takes effect at once.
    pub(super) async fn owner(
        &self,
        tx: &mut impl Transaction<D>,
        parent: &Owner,
    ) -> Result<Owner> {
        let Some(id) = &self.tenant else { return Ok(parent.clone()) };
        let label = self.tenants_label()?;
        let stored = tx.guard(&self.db, label, id, None).await.map_err(Error::Database)?;
        let stored = stored.ok_or(DataKeysError::NoTenant)?;
        if self.node.has_abandoned(&stored) {
            return Err(DataKeysError::Abandoned.into());
        }
        parent.tenant(label, id, &stored)
    }

    /// Returns `true` if a step may have failed only because the stored keys are no longer `parent`.
    pub(super) async fn is_outdated(&self, parent: &Owner) -> Result<bool> {
        Ok(self.parent().await?.keys.stamp() != parent.keys.stamp())
    }

    pub(super) fn tenants_label(&self) -> Result<&str> {
        const UNSET: Misuse = Misuse::State("name the tenants' label with StartOptions::tenants");
        self.node.options.tenants.as_deref().ok_or_else(|| UNSET.into())
    }

    pub(super) fn check_mapped(&self, label: &str) -> Result<()> {
        let is_mapped = self.node.labels.iter().any(|known| known == label);
        if is_mapped { Ok(()) } else { Err(DataKeysError::Unmapped(label.to_owned()).into()) }
    }

    pub(super) fn check_parent(&self) -> Result<()> {
        const TENANT: Misuse =
            Misuse::State("this call concerns the whole database: do not make it on a tenant");
        if self.tenant.is_none() { Ok(()) } else { Err(TENANT.into()) }
    }
}
