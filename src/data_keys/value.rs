//! Values: `head · nonce 24 · tag 16 · ciphertext`, a cell whose AAD is head, label and row.

use super::DataKeys;
use super::dek::Dek;
use super::head::{self, HEAD_LEN, Head, Kind, STAMP_LEN};
use super::names::Label;
use crate::crypto::{hkdf, xchacha};
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::seal::MAX_PLAINTEXT;
use crate::secret::{KEY_LEN, SecretBytes};

/// The length of the longest row name, in bytes.
const MAX_ROW: usize = 64 << 10;

impl DataKeys {
    /// Seals `value` under the active DEK, so that it opens only as `row` of `table`. The result is 56 bytes longer.
    /// [`DataKeys`] has an example.
    ///
    /// This is a low-level call. [Check the keys](DataKeys::check) in the write's transaction first, or another node may
    /// have destroyed the DEK. [`SharedKeys`](super::SharedKeys) does that for you.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`DataKeysError::Undeclared`] or [`Misuse::Name`] for the table.
    /// - [`Misuse::TooLarge`] for a value over 1 GiB, or a row's id over 64 KiB.
    /// - [`DataKeysError::TenantExposed`], [`Error::Random`] or [`Misuse::Forked`].
    pub fn seal(&self, table: &str, row: impl AsRef<[u8]>, value: &[u8]) -> Result<Vec<u8>> {
        self.seal_as(Kind::Value, self.names.get(table)?, row.as_ref(), value)
    }

    /// Like [`DataKeys::seal`], and faster, for many rows of one table with their values. Returns the sealed values in
    /// the same order, and each opens alone. All are in memory at once, so pass a large table in pages: a few dozen
    /// rows already give most of the gain. The ids need not differ.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let sealed = keys.check(&stored)?.seal_values("secrets", [("user", "admin"), ("password", "hunter2")])?;
    /// assert_eq!(keys.open("secrets", "password", &sealed[1])?.expose(), b"hunter2");
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::seal`] if any row does, and then returns none.
    ///
    /// # Security
    ///
    /// The nonces show, without a key, which rows were sealed in one call, and in which order.
    pub fn seal_values<R: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        table: &str,
        rows: impl IntoIterator<Item = (R, V)>,
    ) -> Result<Vec<Vec<u8>>> {
        // The nonce is drawn after all of the caller's code has run, so that no fork can repeat it.
        let rows: Vec<_> = rows.into_iter().collect();
        let rows: Vec<_> = rows.iter().map(|(row, value)| [row.as_ref(), value.as_ref()]).collect();
        self.seal_batch(self.names.get(table)?, &rows)
    }

    /// Opens the value of `row` in `table`.
    ///
    /// # Errors
    ///
    /// Fails with:
    ///
    /// - [`DataKeysError::Reload`] if its DEK is newer than this handle. Damage can look like that, so limit retries.
    /// - [`DataKeysError::Disabled`], or [`Error::UnknownDek`] if its DEK was destroyed or is of other keys.
    /// - [`DataKeysError::Foreign`] if a tenant sealed it and this is the parent, or the reverse.
    /// - [`Error::Unauthentic`] if it was altered, or belongs to another table or row.
    /// - [`DataKeysError::Unsealed`], [`Error::Corrupted`] or [`Error::Unsupported`] if it is no sealed value.
    /// - The errors of [`DataKeys::seal`] for table and row.
    pub fn open(&self, table: &str, row: impl AsRef<[u8]>, sealed: &[u8]) -> Result<SecretBytes> {
        self.open_as(Kind::Value, self.names.get(table)?, row.as_ref(), sealed)
    }

    /// Like [`DataKeys::open`], during a migration: bytes that are not [sealed](DataKeys::is_sealed) go to `unsealed`,
    /// which copies them or opens them with your old cipher. Sealed bytes that fail to open never do, and neither do
    /// those that were turned into hexadecimal or base64, or went through a character set.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, Error, UnlockKey};
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let value = keys.open_or("secrets", "row", b"hunter2", |plain| Ok::<_, Error>(plain.into()))?;
    /// assert_eq!(value.expose(), b"hunter2");
    /// # Ok::<(), Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open`], or with the error of `unsealed`.
    ///
    /// # Security
    ///
    /// Anyone who can write a row can plant a value. Return to [`DataKeys::open`] when the migration is done.
    pub fn open_or<E: From<Error>>(
        &self,
        table: &str,
        row: impl AsRef<[u8]>,
        stored: &[u8],
        unsealed: impl FnOnce(&[u8]) -> Result<SecretBytes, E>,
    ) -> Result<SecretBytes, E> {
        match self.open(table, row, stored) {
            Err(Error::DataKeys(DataKeysError::Unsealed)) => unsealed(stored),
            opened => Ok(opened?),
        }
    }

    /// Returns `true` if `bytes` have the marker of sealed data, which no UTF-8 text has. A marker with one wrong byte
    /// counts, and so does one behind a prefix of up to three bytes.
    #[must_use]
    pub fn is_sealed(bytes: &[u8]) -> bool {
        head::is_marked(bytes)
    }

    /// Moves a value, or a tenant's keys, `from` one table and row `to` another. The result is under the active DEK.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::{DataKeys, UnlockKey};
    /// # let unlock_key = UnlockKey::generate()?;
    /// # let stored = DataKeys::create("prod", &["secrets", "archive"], &unlock_key)?;
    /// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
    /// let sealed = keys.check(&stored)?.seal("secrets", "token", b"value")?;
    /// let moved = keys.check(&stored)?.rebind(("secrets", "token"), ("archive", "token-1"), &sealed)?;
    /// assert_eq!(keys.open("archive", "token-1", &moved)?.expose(), b"value");
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::open`] and [`DataKeys::seal`].
    pub fn rebind(
        &self,
        from: (&str, impl AsRef<[u8]>),
        to: (&str, impl AsRef<[u8]>),
        sealed: &[u8],
    ) -> Result<Vec<u8>> {
        let (from, to) = ((self.names.get(from.0)?, from.1), (self.names.get(to.0)?, to.1));
        let value = self.open_any(from.0, from.1.as_ref(), sealed)?;
        self.seal_after(sealed, to.0, to.1.as_ref(), value.expose())
    }

    /// Opens a value or a tenant's set, to seal it again.
    pub(super) fn open_any(
        &self,
        label: Label<'_>,
        row: &[u8],
        sealed: &[u8],
    ) -> Result<SecretBytes> {
        self.open_as(kind_of_row(sealed), label, row, sealed)
    }

    /// Seals what replaces `old`.
    fn seal_after(
        &self,
        old: &[u8],
        label: Label<'_>,
        row: &[u8],
        value: &[u8],
    ) -> Result<Vec<u8>> {
        self.seal_behind(kind_of_row(old), &self.head_after(old)?, label, row, value)
    }

    /// Returns the head of what replaces `old`. A tenant keeps its stamp.
    fn head_after(&self, old: &[u8]) -> Result<Vec<u8>> {
        match old.first_chunk().filter(|_| is_tenant_row(old)) {
            Some(stamp) => self.tenant_head(stamp),
            None => Ok(self.sealer(Kind::Value)?.1.to_vec()),
        }
    }

    fn tenant_head(&self, stamp: &[u8; STAMP_LEN]) -> Result<Vec<u8>> {
        if self.is_tenant() {
            return Err(Misuse::State("a tenant has no tenants").into());
        }
        Ok([&stamp[..], &self.set.active().id().to_bytes()].concat())
    }

    /// Seals the replacement of each row, given its name, its old bytes and its value.
    pub(super) fn seal_rows(&self, label: Label<'_>, rows: &[[&[u8]; 3]]) -> Result<Vec<Vec<u8>>> {
        if rows.is_empty() || rows.iter().any(|[_, old, _]| is_tenant_row(old)) {
            return rows
                .iter()
                .map(|[row, old, value]| self.seal_after(old, label, row, value))
                .collect();
        }
        self.seal_batch(label, &Vec::from_iter(rows.iter().map(|[row, _, value]| [*row, *value])))
    }

    fn seal_batch(&self, label: Label<'_>, rows: &[[&[u8]; 2]]) -> Result<Vec<Vec<u8>>> {
        let (_, head) = self.sealer(Kind::Value)?;
        let mut aads = Vec::with_capacity(rows.len());
        for [row, value] in rows {
            fits(value)?;
            aads.push(aad(&head, label, row)?);
        }
        let messages = aads.iter().zip(rows).map(|(aad, [_, value])| [&aad[..], &head, value]);
        xchacha::seal_all(self.sealing_key()?, &messages.collect::<Vec<_>>())
    }

    fn sealing_key(&self) -> Result<&[u8; KEY_LEN]> {
        self.set.active().value_key(&self.set.stamp.set)
    }

    /// Returns the active DEK, and the head of what it seals.
    pub(super) fn sealer(&self, kind: Kind) -> Result<(&Dek, [u8; HEAD_LEN])> {
        if self.missed_leak() {
            return Err(DataKeysError::TenantExposed.into());
        }
        let dek = self.set.active();
        Ok((dek, Head { kind, of_tenant: self.is_tenant(), dek: dek.id() }.to_bytes()))
    }

    /// Returns the DEK that `sealed` names, for so many items.
    pub(super) fn opener(&self, kind: Kind, sealed: &[u8], items: u64) -> Result<&Dek> {
        let head = Head::parse(sealed)?;
        if head.kind != kind {
            return Err(Error::corrupted(
                "the sealed bytes are of another kind than the call expects",
            ));
        }
        if head.of_tenant != self.is_tenant() {
            return Err(DataKeysError::Foreign.into());
        }
        self.set.opener(head.dek, items)
    }

    pub(super) fn seal_as(
        &self,
        kind: Kind,
        label: Label<'_>,
        row: &[u8],
        value: &[u8],
    ) -> Result<Vec<u8>> {
        self.seal_behind(kind, &self.sealer(kind)?.1, label, row, value)
    }

    /// Seals a tenant's set behind its stamp.
    pub(super) fn seal_stamped(
        &self,
        stamp: &[u8; STAMP_LEN],
        label: Label<'_>,
        row: &[u8],
        set: &[u8],
    ) -> Result<Vec<u8>> {
        self.seal_behind(Kind::Tenant, &self.tenant_head(stamp)?, label, row, set)
    }

    fn seal_behind(
        &self,
        kind: Kind,
        head: &[u8],
        label: Label<'_>,
        row: &[u8],
        value: &[u8],
    ) -> Result<Vec<u8>> {
        fits(value)?;
        let seal = if kind == Kind::Value { xchacha::seal_to } else { xchacha::cold::seal_to };
        seal(self.sealing_key()?, &aad(head, label, row)?, head, value)
    }

    pub(super) fn open_as(
        &self,
        kind: Kind,
        label: Label<'_>,
        row: &[u8],
        sealed: &[u8],
    ) -> Result<SecretBytes> {
        let dek = self.opener(kind, sealed, 1)?;
        let (head, message) = sealed
            .split_at_checked(Head::len(kind))
            .filter(|(_, message)| message.len() <= xchacha::OVERHEAD + MAX_PLAINTEXT)
            .ok_or_else(|| Error::corrupted("longer than a value can be"))?;
        let open = if kind == Kind::Value { xchacha::open_from } else { xchacha::cold::open_from };
        open(dek.value_key(&self.set.stamp.set)?, &aad(head, label, row)?, message)
    }
}

fn kind_of_row(bytes: &[u8]) -> Kind {
    if is_tenant_row(bytes) { Kind::Tenant } else { Kind::Value }
}

fn is_tenant_row(bytes: &[u8]) -> bool {
    matches!(head::kind(bytes), Ok((Kind::Tenant, _)))
}

fn fits(value: &[u8]) -> Result<()> {
    if value.len() > MAX_PLAINTEXT {
        return Err(Error::too_large("a value", value.len(), MAX_PLAINTEXT));
    }
    Ok(())
}

fn aad(head: &[u8], label: Label<'_>, row: &[u8]) -> Result<Vec<u8>> {
    if row.len() > MAX_ROW {
        return Err(Error::too_large("a row's name", row.len(), MAX_ROW));
    }
    Ok(hkdf::encode(&[head, label.text.as_bytes(), row]))
}
