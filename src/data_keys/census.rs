//! The census, which shows that nothing needs a DEK.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use sha2::{Digest, Sha256};

use super::DataKeys;
use super::head::{self, Head, Kind, Stamp};
use super::names::{Names, has_place};
use super::set::Set;
use crate::error::{DataKeysError, Error, Misuse, Result};
use crate::key::DekId;
use crate::wire::{self, record};

const VERSION: u8 = 1;
/// The length of the longest encoded census, in bytes.
const MAX_LEN: usize = 16 << 20;

/// A count of the stored data under each DEK, name by name. [`KeyChange::Destroy`](super::KeyChange::Destroy) demands
/// one.
///
/// # Examples
///
/// ```
/// # use nodeseal::{DataKeys, Error, UnlockKey};
/// # let unlock_key = UnlockKey::generate()?;
/// # let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
/// # let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
/// let rows = [keys.check(&stored)?.seal("secrets", "a", b"sealed")?, b"plain".to_vec()];
/// let mut census = keys.census(&stored)?;
/// census.scan("secrets", |tally| {
///     rows.iter().for_each(|row| tally.see(row));
///     Ok::<_, Error>(())
/// })?;
/// assert_eq!(census.tally("secrets").map(|tally| tally.plaintext()), Some(1));
/// # Ok::<(), Error>(())
/// ```
#[doc(alias = "reference count")]
pub struct Census {
    names: Arc<Names>,
    /// A tally of nothing, which lists every DEK.
    empty: Tally,
    tallies: BTreeMap<String, Tally>,
    ignores_strays: bool,
}

/// The counts of one name in a [`Census`].
#[derive(Debug, Clone)]
pub struct Tally {
    /// The keys that were loaded and stored when it was taken.
    stamp: Stamp,
    under: BTreeMap<[u8; 8], u64>,
    plaintext: u64,
    unknown: u64,
}

record!(Tally { stamp, under, plaintext, unknown });

impl Tally {
    /// Counts one stored value, entry, stream or tenant, exactly as it was returned when sealed. Its first 48 bytes
    /// suffice. A parent passes over what its tenants sealed, and a tenant over what its parent sealed.
    pub fn see(&mut self, stored: &[u8]) {
        let count = match (head::kind(stored), Head::parse(stored)) {
            (Ok((Kind::Keys, _)), _) => return,
            (_, Ok(head)) if head.of_tenant != (self.stamp.kind == Kind::Tenant) => return,
            (_, Ok(head)) => self.under.get_mut(&head.dek.to_bytes()).unwrap_or(&mut self.unknown),
            (_, Err(Error::DataKeys(DataKeysError::Unsealed))) => &mut self.plaintext,
            (_, Err(_)) => &mut self.unknown,
        };
        *count = count.saturating_add(1);
    }

    /// Returns the number of items under `dek`.
    #[must_use]
    pub fn under(&self, dek: DekId) -> u64 {
        self.under.get(&dek.to_bytes()).copied().unwrap_or(0)
    }

    /// Returns the number of items without the marker of sealed data.
    #[must_use]
    pub const fn plaintext(&self) -> u64 {
        self.plaintext
    }

    /// Returns the number of marked items that are damaged, or name a DEK that the keys do not hold.
    #[must_use]
    pub const fn unknown(&self) -> u64 {
        self.unknown
    }
}

impl DataKeys {
    /// Begins a census. **Commit the disabling first**: the transaction that made it may not see every row. Then read
    /// `stored` in the transaction that reads the rows, or before it.
    ///
    /// # Errors
    ///
    /// Fails like [`DataKeys::check`].
    pub fn census(&self, stored: &[u8]) -> Result<Census> {
        let set = &self.check(stored)?.set;
        let under = set.iter().map(|(dek, _)| (dek.id().to_bytes(), 0)).collect();
        let empty = Tally { stamp: set.stamp, under, plaintext: 0, unknown: 0 };
        let names = Arc::clone(&self.names);
        Ok(Census { names, empty, tallies: BTreeMap::new(), ignores_strays: false })
    }
}

impl Census {
    /// Counts a table of the database that holds the keys. `rows` shows every row to the tally. Unless it succeeds, the
    /// census is unchanged. Further calls add to the counts, so after re-sealing more rows, take a new census.
    ///
    /// The first call marks the table as scanned. If you pass a page at a time, discard the census after any failure.
    ///
    /// # Errors
    ///
    /// Fails with the error of `rows`, [`DataKeysError::Undeclared`], or [`Misuse::State`] for a name with a place.
    pub fn scan<E: From<Error>>(
        &mut self,
        table: &str,
        rows: impl FnOnce(&mut Tally) -> Result<(), E>,
    ) -> Result<(), E> {
        const COPY: Misuse = Misuse::State("a name with a place is scanned with Census::scan_copy");
        if has_place(table) {
            return Err(Error::from(COPY).into());
        }
        self.scan_copy(table, rows, || Ok(()))
    }

    /// Like [`Census::scan`], for data that the keys' database does not order, such as a node's own log. Run it where
    /// the copy is kept, after the writes that began before this node's reload have ended.
    ///
    /// `sync` runs after the scan, and makes that storage durable. Otherwise a crash could bring back what the scan saw
    /// replaced or deleted.
    ///
    /// # Errors
    ///
    /// Fails with the error of `items` or `sync`, or with [`DataKeysError::Undeclared`].
    pub fn scan_copy<E: From<Error>>(
        &mut self,
        name: &str,
        items: impl FnOnce(&mut Tally) -> Result<(), E>,
        sync: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        self.names.get(name)?;
        let mut tally = self.empty.clone();
        items(&mut tally)?;
        sync()?;
        tally.under.retain(|_, count| *count != 0);
        self.add(name.to_owned(), tally);
        Ok(())
    }

    /// Counts only grow: an empty page, or another node's empty table, must not hide rows.
    fn add(&mut self, name: String, mut tally: Tally) {
        if let Some(earlier) = self.tallies.remove(&name) {
            tally.stamp =
                core::cmp::min_by_key(earlier.stamp, tally.stamp, |stamp| stamp.generation);
            tally.plaintext = tally.plaintext.saturating_add(earlier.plaintext);
            tally.unknown = tally.unknown.saturating_add(earlier.unknown);
            for (dek, count) in earlier.under {
                let sum = tally.under.entry(dek).or_default();
                *sum = sum.saturating_add(count);
            }
        }
        self.tallies.insert(name, tally);
    }

    /// Returns the counts of a name that was scanned.
    #[must_use]
    pub fn tally(&self, name: &str) -> Option<&Tally> {
        self.tallies.get(name)
    }

    /// Lets a destruction proceed although plaintext or unknown items were counted. If they are sealed data in an
    /// encoding of yours, they are lost.
    pub const fn ignore_strays(&mut self) {
        self.ignores_strays = true;
    }

    /// Encodes the counts, for [`Census::merge`] on another node. They have a checksum and are not authenticated.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let bytes = wire::encode(VERSION, &self.tallies, 0);
        [bytes.expose(), &Sha256::digest(bytes.expose())].concat()
    }

    /// Adds the counts of another node to these.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`] if the bytes are damaged or longer than 16 MiB, [`Error::Unsupported`], or
    /// [`DataKeysError::Foreign`]. Nothing is added then.
    pub fn merge(&mut self, bytes: &[u8]) -> Result<()> {
        const WHAT: &str = "a census";
        let (body, _) = bytes
            .split_last_chunk::<32>()
            .filter(|(body, sum)| bytes.len() <= MAX_LEN && Sha256::digest(body)[..] == sum[..])
            .ok_or(Error::corrupted(WHAT))?;
        let tallies: BTreeMap<String, Tally> = wire::decode(WHAT, VERSION, body)?;
        if tallies.values().any(|tally| tally.stamp.set != self.empty.stamp.set) {
            return Err(DataKeysError::Foreign.into());
        }
        tallies.into_iter().for_each(|(name, tally)| self.add(name, tally));
        Ok(())
    }

    /// Returns `true` if it counted nothing, as a scan of the wrong table or with the wrong role does.
    pub(super) fn is_empty(&self) -> bool {
        let is_empty = |it: &Tally| it.under.is_empty() && it.plaintext == 0 && it.unknown == 0;
        self.tallies.values().all(is_empty)
    }

    /// Fails unless the census allows the destruction of `dek`.
    pub(super) fn clears(&self, dek: DekId, set: &Set, names: &Names) -> Result<()> {
        let disabled = set.disabled_at(dek)?;
        if self.empty.stamp.set != set.stamp.set {
            return Err(DataKeysError::Foreign.into());
        }
        let counts =
            |tally: &&Tally| tally.stamp.generation >= disabled && set.continues(&tally.stamp);
        for name in names.iter() {
            let Some(tally) = self.tallies.get(name).filter(counts) else {
                return Err(DataKeysError::NotScanned(name.clone()).into());
            };
            let strays = tally.plaintext.saturating_add(tally.unknown);
            match (tally.under(dek), if self.ignores_strays { 0 } else { strays }) {
                (0, 0) => {}
                (0, count) => {
                    return Err(DataKeysError::Strays { name: name.clone(), count }.into());
                }
                (count, _) => return Err(DataKeysError::InUse { name: name.clone(), count }.into()),
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Census {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Census").field("tallies", &self.tallies).finish_non_exhaustive()
    }
}
