//! Creating and erasing tenants, and keeping their rows apart.

use std::sync::atomic::Ordering::Relaxed;

use super::access::{Pages, swap};
use super::database::{Database, RECORDS, RowChange};
use super::{ATTEMPTS, SharedKeys};
use crate::data_keys::DataKeys;
use crate::data_keys::head::{Head, Kind, Stamp};
use crate::error::{DataKeysError, Error, Result};

/// Returns the id of the empty record which says that the tenant with these keys was erased.
pub(super) fn erasure(stored: &[u8]) -> Option<Vec<u8>> {
    Stamp::parse(stored).ok().map(|stamp| format!("erased-{}", stamp.node()).into())
}

impl<D: Database> SharedKeys<D> {
    /// Returns a handle that writes, reads and changes DEKs as the tenant `id`. It reads the tenant's row in each call.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, SharedKeys};
    /// # async fn example(keys: &SharedKeys<impl Database>) -> nodeseal::Result<()> {
    /// keys.create_tenant("acme").await?;
    /// keys.tenant("acme").put("secrets", "acme/token", b"value").await?;
    /// keys.erase_tenant("acme").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn tenant(&self, id: impl AsRef<[u8]>) -> Self {
        Self { tenant: Some(id.as_ref().to_owned()), ..self.clone() }
    }

    /// Creates the keys of a [tenant](SharedKeys::tenant). Returns `false` if its row already has a value.
    ///
    /// # Errors
    ///
    /// Fails with [`Misuse::State`](crate::Misuse::State) unless
    /// [`StartOptions::tenants`](super::StartOptions::tenants) is set.
    pub async fn create_tenant(&self, id: impl AsRef<[u8]>) -> Result<bool> {
        self.set_tenant(id.as_ref(), true).await
    }

    /// Deletes the keys of a [tenant](SharedKeys::tenant), so that **none of its values opens again**, except from a
    /// backup. Returns `false` if it has none.
    ///
    /// Values that were sealed without its handle are the cluster's, and still open. If you adopted tenants later, call
    /// [`SharedKeys::move_to_tenants`] first.
    ///
    /// # Errors
    ///
    /// Fails like [`SharedKeys::create_tenant`].
    #[doc(alias = "crypto-shredding")]
    pub async fn erase_tenant(&self, id: impl AsRef<[u8]>) -> Result<bool> {
        self.set_tenant(id.as_ref(), false).await
    }

    async fn set_tenant(&self, id: &[u8], exists: bool) -> Result<bool> {
        let label = self.check_parent().and_then(|()| self.tenants_label())?;
        for _ in 0..ATTEMPTS {
            let (parent, old) = (self.parent().await?, self.row(label, id).await?);
            if old.is_some() == exists {
                return Ok(false);
            }
            let create = || parent.keys.create_tenant(&parent.keys.stored, label, id);
            let new = exists.then(create).transpose()?;
            self.db
                .accepts(label, id, new.as_ref().map_or(0, Vec::len))
                .map_err(Error::Database)?;
            let record = old.as_deref().and_then(erasure);
            let rows = vec![RowChange { id: id.to_owned(), old, new }];
            if swap(&*self.db, parent.guards(&parent), label, rows).await? != 0 {
                // In this order, no tenant that lives on is barred from a rescue.
                if let Some(id) = record {
                    let record = RowChange { id, old: None, new: Some(Vec::new()) };
                    swap(&*self.db, Vec::new(), RECORDS, vec![record]).await?;
                }
                return Ok(true);
            }
        }
        Err(DataKeysError::Contended.into())
    }

    /// Looks at the first rows of each label, for a node that was not told of tenants. Their keys have a label of their
    /// own, so one page shows them.
    pub(super) async fn look_for_tenants(&self) {
        for label in &self.node.labels {
            if self.node.expects_tenants.load(Relaxed) {
                return;
            }
            let mut pages = Pages::of(label);
            // Row-level security may forbid the scan, which is no reason to refuse a start.
            let is_unknown = pages.next(&*self.db).await.is_err();
            let mut heads = pages.rows.iter().filter_map(|(_, stored)| Head::parse(stored).ok());
            let is_found = heads.any(|head| head.of_tenant || head.kind == Kind::Tenant);
            self.node.expects_tenants.fetch_or(is_unknown || is_found, Relaxed);
        }
    }

    /// Returns `true` if a `put` under these keys of the cluster need not ask whose row it replaces.
    pub(super) fn overwrites(&self, parent: &DataKeys) -> bool {
        // A label that this node lacks may be that of the tenants' keys.
        let has_none =
            || !self.node.expects_tenants.load(Relaxed) && self.check_all_mapped(parent).is_ok();
        self.tenant.is_none() && (self.node.options.adopts_tenants || has_none())
    }

    /// Returns `true` if `writer` must not replace the row with this head.
    pub(super) fn is_foreign(&self, head: Head, writer: &DataKeys) -> bool {
        match (head.of_tenant, writer.is_tenant()) {
            (true, true) => !writer.set.holds(head.dek),
            (false, false) => head.kind == Kind::Tenant,
            _ => !self.node.options.adopts_tenants,
        }
    }
}
