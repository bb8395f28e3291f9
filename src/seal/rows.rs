//! Sealing the rows of a raft application's own database. A row has the layout of a cell.

use core::cell::Cell;

use super::{CELL, MAX_PLAINTEXT, NAME_LEN, aad, named, put_name};
use crate::crypto::xchacha;
use crate::error::{Error, Result};
use crate::keyring::RowKeys;
use crate::length::wide;
use crate::secret::{GuardedBytes, KEY_LEN, SecretBytes};

thread_local! {
    /// The bytes of the sealed rows and their names that this thread has opened. A `save` thus measures its database.
    static OPENED: Cell<u64> = const { Cell::new(0) };
}

impl RowKeys {
    /// Seals `value` as the row `row` of `table`. Call it only from an application's `apply` and `load`.
    ///
    /// The first call under a new DEK writes the key file. If that fails, it seals under the newest key that is not
    /// exposed, and a manager from `open_with` raises [`Alert::OldRowKey`](crate::Alert::OldRowKey). If there is
    /// none, as for a node's first row, the call waits for disk space or a descriptor while that manager runs. The key file has
    /// room for 3,840 keys, and for 256 more after leaks.
    ///
    /// # Errors
    ///
    /// - [`Misuse::State`](crate::Misuse::State) unless a `WithKeys` or `restore_with` has begun on the keyring, or if
    ///   the keyring is closed.
    /// - [`Misuse::TooLarge`](crate::Misuse::TooLarge) for a value over 1 GiB.
    /// - Any error of [`Keyring::attach`](crate::Keyring::attach), if there is no other key that is not exposed.
    ///
    /// # Examples
    ///
    /// See [`RowKeys`].
    pub fn seal(&self, table: &str, row: impl AsRef<[u8]>, value: &[u8]) -> Result<Vec<u8>> {
        if value.len() > MAX_PLAINTEXT {
            return Err(Error::too_large("a row", value.len(), MAX_PLAINTEXT));
        }
        let (id, key) = self.to_seal()?;
        let mut head = [0; NAME_LEN];
        put_name(CELL, id, &mut head);
        xchacha::seal_to(sized(&key)?, &aad(&[table.as_bytes(), row.as_ref()]), &head, value)
    }

    /// Like [`RowKeys::seal`] for each name and value. The caller has limited their lengths.
    pub(super) fn seal_all(&self, table: &str, rows: &[[&[u8]; 2]]) -> Result<Vec<Vec<u8>>> {
        let (id, key) = self.to_seal()?;
        let mut head = [0; NAME_LEN];
        put_name(CELL, id, &mut head);
        let aads = Vec::from_iter(rows.iter().map(|[name, _]| aad(&[table.as_bytes(), name])));
        let messages = aads.iter().zip(rows).map(|(aad, [_, value])| [&aad[..], &head, value]);
        xchacha::seal_all(sized(&key)?, &Vec::from_iter(messages))
    }

    /// Opens the row `row` of `table`.
    ///
    /// # Errors
    ///
    /// - [`Error::Unauthentic`] or [`Error::Corrupted`] if the row was altered or moved.
    /// - [`Error::UnknownDek`] for another node's row.
    /// - [`Misuse::State`](crate::Misuse::State) if its key has leaked and the node has rebuilt its rows since, or if
    ///   the keyring is closed. A read transaction from before that rebuild can get this error, so repeat the read in a
    ///   new one.
    ///
    /// # Examples
    ///
    /// See [`RowKeys`].
    pub fn open(&self, table: &str, row: impl AsRef<[u8]>, sealed: &[u8]) -> Result<SecretBytes> {
        self.open_as(false, [table.as_bytes(), row.as_ref()], sealed)
    }

    /// Like [`RowKeys::open`], but also under a key that has leaked, to rescue rows that `save` or `load` has left out.
    /// Anyone who has that key may have forged the row.
    ///
    /// # Errors
    ///
    /// Fails like [`RowKeys::open`], but not for a key that has leaked.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn rescue(keys: &nodeseal::keyring::RowKeys, sealed: &[u8]) -> nodeseal::Result<()> {
    /// let value = keys.open_leaked("forgotten", "web", sealed)?; // check it, and write it through the log
    /// # Ok(()) }
    /// ```
    pub fn open_leaked(
        &self,
        table: &str,
        row: impl AsRef<[u8]>,
        sealed: &[u8],
    ) -> Result<SecretBytes> {
        self.open_as(true, [table.as_bytes(), row.as_ref()], sealed)
    }

    fn open_as(&self, takes_leaked: bool, names: [&[u8]; 2], sealed: &[u8]) -> Result<SecretBytes> {
        let key = self.to_open(named(CELL, sealed)?, takes_leaked)?;
        Self::count_opened(sealed.len() + names[1].len());
        xchacha::open_from(sized(&key)?, &aad(&names), &sealed[NAME_LEN..])
    }

    pub(super) fn count_opened(bytes: usize) {
        OPENED.set(OPENED.get().wrapping_add(wide(bytes)));
    }

    /// Returns the bytes of the rows and names that `read` opens on this thread. It is public for `nodeseal-raft`.
    #[doc(hidden)]
    pub fn measure<T>(read: impl FnOnce() -> T) -> (u64, T) {
        let (before, done) = (OPENED.get(), read());
        (OPENED.get().wrapping_sub(before), done)
    }
}

fn sized(key: &GuardedBytes) -> Result<&[u8; KEY_LEN]> {
    key.check()?;
    key.expose().try_into().map_err(|_| Error::corrupted("a row key has the wrong length"))
}
