//! Re-sealing and migration, row by row.

use core::fmt;

use super::head::{self, Head, Kind};
use super::{DataKeys, stored};
use crate::error::{DataKeysError, Error, ErrorKind, Result};
use crate::secret::SecretBytes;

/// The number of unreadable rows that are listed.
const LISTED: usize = 1000;
/// The number of rows that are open at a time.
const GROUP: usize = 64;

/// Gets a row's name and its unsealed bytes, and returns its value.
type Migration<'a> = Box<dyn FnMut(&[u8], &[u8]) -> Option<SecretBytes> + Send + 'a>;

/// One pass over a table or a log that brings each row under the active DEK, and its counts.
///
/// It holds no rows and no keys. Read the table in pages, and pass each page with a [checked](DataKeys::check) handle.
/// After an interruption, begin again: rows that are done cost no write.
///
/// # Examples
///
/// ```
/// # use nodeseal::{DataKeys, Error, UnlockKey};
/// use nodeseal::data_keys::Resealer;
///
/// # let unlock_key = UnlockKey::generate()?;
/// # let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
/// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
/// let mut row = b"hunter2".to_vec();
/// let mut resealer = Resealer::new("secrets").migrate(|_row, plain| Some(plain.into()));
/// resealer.value(keys.check(&stored)?, "password", &row.clone(), |old, new| {
///     // UPDATE secrets SET value = new WHERE id = 'password' AND value = old
///     let unchanged = row == old;
///     if unchanged {
///         row = new.to_vec();
///     }
///     Ok::<_, Error>(unchanged)
/// })?;
/// assert_eq!(resealer.replaced, 1);
/// assert_eq!(keys.open("secrets", "password", &row)?.expose(), b"hunter2");
/// # Ok::<(), Error>(())
/// ```
pub struct Resealer<'a> {
    name: &'a str,
    migration: Option<Migration<'a>>,
    /// The number of rows that were re-sealed or migrated.
    pub replaced: u64,
    /// The number of rows that need nothing: they are under the active DEK, or a tenant or its parent sealed them and
    /// the handle is the other's. Only a migration opens them, and only its handle's own.
    pub current: u64,
    /// The number of rows that changed after they were read, and were left.
    pub raced: u64,
    /// The number of rows that are not sealed, and were left because this is no migration.
    pub unsealed: u64,
    /// The number of rows that do not open, and were left.
    pub unreadable: u64,
    /// The first 1,000 unreadable rows, and why. An entry's name is its index, in decimal.
    pub listed: Vec<(Vec<u8>, Error)>,
}

impl<'a> Resealer<'a> {
    /// Begins a pass over the table or log `name`.
    #[must_use]
    pub fn new(name: &'a str) -> Self {
        let (migration, listed) = (None, Vec::new());
        Self {
            name,
            migration,
            replaced: 0,
            current: 0,
            raced: 0,
            unsealed: 0,
            unreadable: 0,
            listed,
        }
    }

    /// Also seals the rows that are not [sealed](DataKeys::is_sealed). `unsealed` gets a row's name and bytes, and
    /// returns its value: a copy of plaintext, or what your old cipher opens. If it returns `None`, the row is listed
    /// and left. So is a row whose sealed bytes were turned into text.
    ///
    /// A migration also opens the rows that are already sealed, so a second pass lists those that a column cut or
    /// padded. Their plaintext is gone by then: widen the column first, and let `swap` read each row back.
    #[must_use]
    pub fn migrate(
        self,
        unsealed: impl FnMut(&[u8], &[u8]) -> Option<SecretBytes> + Send + 'a,
    ) -> Self {
        Self { migration: Some(Box::new(unsealed)), ..self }
    }

    /// Handles one value, or one tenant's keys. If it needs new bytes, `swap` gets the old and the new ones. It must
    /// write the new ones only if the row still holds the old ones, and return whether it did.
    ///
    /// # Errors
    ///
    /// Fails with the error of `swap`, or like [`DataKeys::seal`]. A row that does not open is no error.
    pub fn value<E: From<Error>>(
        &mut self,
        keys: &DataKeys,
        row: impl AsRef<[u8]>,
        stored: &[u8],
        swap: impl FnOnce(&[u8], &[u8]) -> Result<bool, E>,
    ) -> Result<(), E> {
        let mut swap = Some(swap);
        self.values(keys, &[(row, stored)], |_, old, new| {
            swap.take().map_or(Ok(false), |swap| swap(old, new))
        })
    }

    /// Like [`Resealer::value`], and faster, for a page of rows with their stored bytes. `swap` also gets the row.
    ///
    /// # Errors
    ///
    /// Fails like [`Resealer::value`]. Earlier swaps stand. The page may be repeated, but then some rows count twice.
    ///
    /// # Security
    ///
    /// As with [`DataKeys::seal_values`], the nonces show which rows were in one page.
    pub fn values<R: AsRef<[u8]>, E: From<Error>>(
        &mut self,
        keys: &DataKeys,
        page: &[(R, impl AsRef<[u8]>)],
        mut swap: impl FnMut(&R, &[u8], &[u8]) -> Result<bool, E>,
    ) -> Result<(), E> {
        let label = keys.names.get(self.name)?;
        for group in page.chunks(GROUP) {
            let mut due = Vec::with_capacity(group.len());
            for (row, stored) in group {
                let (name, stored) = (row.as_ref(), stored.as_ref());
                let value = self.read(keys, name, stored, || keys.open_any(label, name, stored))?;
                due.extend(value.map(|value| (row, stored, value)));
            }
            let rows: Vec<_> =
                due.iter().map(|(row, old, value)| [row.as_ref(), old, value.expose()]).collect();
            for ((row, old, _), new) in due.iter().zip(keys.seal_rows(label, &rows)?) {
                self.count(swap(row, old, &new)?);
            }
        }
        Ok(())
    }

    /// Like [`Resealer::value`], for the entry at `index`.
    ///
    /// # Errors
    ///
    /// Fails like [`Resealer::value`].
    pub fn entry<E: From<Error>>(
        &mut self,
        keys: &DataKeys,
        index: u64,
        stored: &[u8],
        swap: impl FnOnce(&[u8], &[u8]) -> Result<bool, E>,
    ) -> Result<(), E> {
        let log = self.name;
        keys.names.placed(log)?;
        let open = || keys.open_entry(log, index, stored);
        if let Some(entry) = self.read(keys, index.to_string().as_bytes(), stored, open)? {
            self.count(swap(stored, &keys.seal_entry(log, index, entry.expose())?)?);
        }
        Ok(())
    }

    const fn count(&mut self, swapped: bool) {
        *(if swapped { &mut self.replaced } else { &mut self.raced }) += 1;
    }

    /// Returns the plaintext of a row that needs new bytes, and counts any other.
    fn read(
        &mut self,
        keys: &DataKeys,
        row: &[u8],
        stored: &[u8],
        open: impl FnOnce() -> Result<SecretBytes>,
    ) -> Result<Option<SecretBytes>> {
        let is_foreign = |head: &Head| head.of_tenant != keys.is_tenant();
        let is_current = |head: &Head| {
            head.kind == Kind::Keys || is_foreign(head) || head.dek == keys.set.active().id()
        };
        let opened = if let Some(head) = Head::parse(stored).ok().filter(is_current) {
            // A column may have cut or padded what an earlier pass wrote.
            let whole = match head.kind {
                _ if self.migration.is_none() => Ok(()),
                Kind::Keys => stored::key_file(stored).map(drop),
                Kind::Stream => Ok(()),
                _ if is_foreign(&head) => Ok(()),
                _ => open().map(drop),
            };
            let Err(error) = whole else {
                self.current += 1;
                return Ok(None);
            };
            Err(error)
        } else if !head::is_unsealed(stored) {
            open().map_err(|error| match error {
                Error::DataKeys(DataKeysError::Unsealed) => head::damaged(),
                error => error,
            })
        } else if let Some(migration) = &mut self.migration {
            migration(row, stored).ok_or(Error::Unauthentic)
        } else {
            self.unsealed += 1;
            return Ok(None);
        };
        match opened {
            Err(error) if is_of_the_row(&error) => {
                self.unreadable += 1;
                if self.listed.len() < LISTED {
                    self.listed.push((row.to_vec(), error));
                }
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }
}

/// Returns `true` if the next row may fare better. With a checked handle, a row that asks for a reload has a damaged or
/// foreign DEK id, and must not stop every pass.
fn is_of_the_row(error: &Error) -> bool {
    matches!(error, Error::DataKeys(DataKeysError::Reload))
        || matches!(error.kind(), ErrorKind::Key | ErrorKind::Corrupted | ErrorKind::Unsupported)
}

impl fmt::Debug for Resealer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, replaced, current, raced, unsealed, unreadable, .. } = self;
        f.debug_struct("Resealer")
            .field("name", name)
            .field("replaced", replaced)
            .field("current", current)
            .field("raced", raced)
            .field("unsealed", unsealed)
            .field("unreadable", unreadable)
            .finish_non_exhaustive()
    }
}
