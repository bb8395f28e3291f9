//! Tenants: sets that are values of their parent.

use std::sync::Arc;

use super::DataKeys;
use super::change::KeyChange;
use super::head::{Kind, Stamp};
use super::set::{Fresh, Set};
use crate::crypto::random;
use crate::error::{DataKeysError, Result};
use crate::secret::{self, SecretBytes};
use crate::wire;

const VERSION: u8 = 1;

impl DataKeys {
    /// Generates a tenant's keys, and returns the bytes to store as `row` of `table`, if it has none.
    ///
    /// `stamp` is this handle's stored keys or their stamp, read as for [`DataKeys::check`]: a stale parent would lose
    /// the whole tenant.
    ///
    /// The bytes are sealed like any value of that table, so a [`Census`](super::Census) counts them and a
    /// [`Resealer`](super::Resealer) re-seals them. Deleting them erases the tenant, except in backups.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// use nodeseal::data_keys::KeyChange;
    ///
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets", "tenants"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let row = keys.create_tenant(&stored, "tenants", "acme")?;
    /// let mut acme = keys.tenant("tenants", "acme", &row)?;
    /// let sealed = acme.check(&row)?.seal("secrets", "token", b"value")?;
    ///
    /// let row = keys.change_tenant(&stored, "tenants", "acme", &row, KeyChange::Rotate)?;
    /// acme.advance(keys.tenant("tenants", "acme", &row)?)?;
    /// assert_eq!(acme.open("secrets", "token", &sealed)?.expose(), b"value");
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::check`] and [`DataKeys::seal`], or with [`Misuse::State`](crate::Misuse::State) if this
    /// is a tenant.
    pub fn create_tenant(
        &self,
        stamp: &[u8],
        table: &str,
        row: impl AsRef<[u8]>,
    ) -> Result<Vec<u8>> {
        self.check(stamp)?;
        let set = Set::first(Kind::Tenant, random::array()?, self.set.leaks, &Fresh::draw()?);
        self.seal_tenant(table, row.as_ref(), &set)
    }

    /// Loads the tenant that is stored as `row` of `table`. It has the names that this handle has now.
    ///
    /// Load it in each write transaction, from a checked parent, and **lock its row as you lock the parent's**: a change
    /// of the tenant touches only that row. If you keep the handle instead, check both. It hears of a leak only when
    /// this very parent reloads.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open`].
    pub fn tenant(&self, table: &str, row: impl AsRef<[u8]>, stored: &[u8]) -> Result<Self> {
        let body = self.open_as(Kind::Tenant, self.names.get(table)?, row.as_ref(), stored)?;
        let stamp = Stamp::parse(stored)?;
        let get = |input: &mut wire::Reader<'_>| Set::get(stamp, input);
        let set = wire::decode_with("a tenant's keys", VERSION, body.expose(), get)?;
        secret::check()?;
        Ok(Self {
            set,
            names: Arc::clone(&self.names),
            slots: None,
            stored: stored.into(),
            leaks: Arc::clone(&self.leaks),
        })
    }

    /// Like [`DataKeys::change`], for the DEKs of the tenant that is stored as `row` of `table`. `stamp` is as for
    /// [`DataKeys::create_tenant`].
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::tenant`] and [`DataKeys::change`]. After a leak, anything but [`KeyChange::Rotate`] fails
    /// with [`DataKeysError::TenantExposed`].
    pub fn change_tenant(
        &self,
        stamp: &[u8],
        table: &str,
        row: impl AsRef<[u8]>,
        stored: &[u8],
        change: KeyChange<'_>,
    ) -> Result<Vec<u8>> {
        let (tenant, fresh) = (self.check(stamp)?.tenant(table, &row, stored)?, Fresh::draw()?);
        let mut set = tenant.set.next(&fresh)?;
        match change {
            _ if !tenant.missed_leak() => change.apply(&mut set, &self.names, &fresh)?,
            KeyChange::Rotate => set.leak(self.set.leaks, &fresh)?,
            _ => return Err(DataKeysError::TenantExposed.into()),
        }
        self.seal_tenant(table, row.as_ref(), &set)
    }

    pub(super) fn seal_tenant(&self, table: &str, row: &[u8], set: &Set) -> Result<Vec<u8>> {
        let mut body = SecretBytes::from(&[VERSION][..]);
        set.put(&mut body);
        self.seal_stamped(&set.stamp.to_bytes(), self.names.get(table)?, row, body.expose())
    }
}
