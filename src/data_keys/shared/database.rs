//! The traits through which [`SharedKeys`](super::SharedKeys) uses a database.

use core::fmt;

use zeroize::Zeroize;

use crate::data_keys::head::{STAMP_LEN, Stamp};

/// The label of the stored keys. They are its only row, and have an empty id. It is never paged.
pub const KEYS: &str = "nodeseal/keys";
/// The label of the library's records, such as the time at which a DEK was disabled. Their ids are ASCII text of at
/// most 64 bytes.
pub const RECORDS: &str = "nodeseal/records";

/// A value, or any error of a [`Database`]. Callers get the error as [`Error::Database`](crate::Error::Database).
pub type DatabaseResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A database for [`SharedKeys`](super::SharedKeys): for each label, a table of ids and values.
///
/// The packages `nodeseal-postgres` and `nodeseal-etcd` implement it. Check your own implementation with
/// `nodeseal_testkit::database::check`.
///
/// Besides its own labels, it serves [`KEYS`] and [`RECORDS`]. A read must see every write that was acknowledged before
/// it began, so it cannot go to a replica that lags. A row without a value, such as SQL's NULL, counts as absent. A
/// wrapper around another implementation must also forward the methods that have a default.
///
/// # Examples
///
/// ```
/// use std::collections::BTreeMap;
/// use std::sync::Mutex;
///
/// use nodeseal::data_keys::{Database, DatabaseResult, GuardedWrite};
///
/// struct Map(Mutex<BTreeMap<(String, Vec<u8>), Vec<u8>>>);
///
/// impl Database for Map {
///     fn labels(&self) -> Vec<String> {
///         vec!["secrets".into()]
///     }
///
///     async fn get(&self, label: &str, id: &[u8]) -> DatabaseResult<Option<Vec<u8>>> {
///         Ok(self.0.lock().unwrap().get(&(label.into(), id.into())).cloned())
///     }
///
///     async fn page(&self, label: &str, after: Option<&[u8]>) -> DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>> {
///         let map = self.0.lock().unwrap();
///         let rows = map.iter().filter(|((of, id), _)| of == label && Some(&id[..]) > after);
///         Ok(rows.take(100).map(|((_, id), value)| (id.clone(), value.clone())).collect())
///     }
///
///     async fn write(&self, write: &GuardedWrite) -> DatabaseResult<usize> {
///         write.apply(
///             &mut *self.0.lock().unwrap(),
///             |map, label, id| Ok(map.get(&(label.into(), id.into())).cloned()),
///             |map, label, id, value| {
///                 match value {
///                     Some(value) => map.insert((label.into(), id.into()), value.into()),
///                     None => map.remove(&(label.into(), id.into())),
///                 };
///                 Ok(())
///             },
///         )
///     }
/// }
/// ```
pub trait Database: Send + Sync {
    /// Returns the labels of the tables that hold values or tenants.
    fn labels(&self) -> Vec<String>;

    /// Returns the stored bytes of a row.
    fn get(
        &self,
        label: &str,
        id: &[u8],
    ) -> impl Future<Output = DatabaseResult<Option<Vec<u8>>>> + Send;

    /// Returns the ids and stored bytes of the first rows, or of those that follow the id `after`, whose row may be
    /// gone. Any fixed order of ids and any size of a page will do. Only an empty page ends the table.
    ///
    /// **It must fail rather than hide a row**, whose DEK could then be destroyed.
    fn page(
        &self,
        label: &str,
        after: Option<&[u8]>,
    ) -> impl Future<Output = DatabaseResult<Vec<(Vec<u8>, Vec<u8>)>>> + Send;

    /// Commits a write, and returns the number of rows that it changed. [`GuardedWrite`] has the rules. Under raft, it
    /// returns once the write was applied. After an error, the write may or may not commit.
    fn write(&self, write: &GuardedWrite) -> impl Future<Output = DatabaseResult<usize>> + Send;

    /// Like [`Database::write`], for the values that [`maintain`](super::SharedKeys::maintain) re-seals. It may also skip
    /// a row that another transaction has locked, but never a guard. By default, it calls `write`, so a type that wraps
    /// another database should forward it.
    ///
    /// # Examples
    ///
    /// ```
    /// # use nodeseal::data_keys::{Database, DatabaseResult, GuardedWrite};
    /// # async fn example(db: &impl Database, write: &GuardedWrite) -> DatabaseResult<()> {
    /// let changed = db.write_skipping_locked(write).await?;
    /// println!("{} rows are left for the next pass", write.rows.len() - changed);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails like [`Database::write`].
    fn write_skipping_locked(
        &self,
        write: &GuardedWrite,
    ) -> impl Future<Output = DatabaseResult<usize>> + Send {
        self.write(write)
    }

    /// Like [`Database::get`], for the library's own reads. Where row-level security applies, it sees what
    /// [`Database::page`] sees. By default, it calls `get`.
    fn get_unfiltered(
        &self,
        label: &str,
        id: &[u8],
    ) -> impl Future<Output = DatabaseResult<Option<Vec<u8>>>> + Send {
        self.get(label, id)
    }

    /// Checks that a row with this id can hold `len` bytes. By default, every row can.
    ///
    /// # Errors
    ///
    /// Fails if the value is too long, or if [`Database::page`] would return other bytes for this id.
    fn accepts(&self, label: &str, id: &[u8], len: usize) -> DatabaseResult<()> {
        let _ = (label, id, len);
        Ok(())
    }

    /// Returns the current revision of a database that serves past revisions, as etcd does. By default, it is 0.
    fn revision(&self) -> impl Future<Output = DatabaseResult<u64>> + Send {
        async { Ok(0) }
    }

    /// Returns `true` if no revision before this one can be read any more. By default, that holds only for 0.
    fn is_compacted(&self, revision: u64) -> impl Future<Output = DatabaseResult<bool>> + Send {
        async move { Ok(revision == 0) }
    }
}

/// A write transaction of the caller on the database `D`, for [`SharedKeys::seal_in`](super::SharedKeys::seal_in).
///
/// # Examples
///
/// A raft proposal takes no locks. It carries guards, and the state machine refuses it unless each
/// [holds](RowGuard::holds):
///
/// ```
/// use nodeseal::data_keys::{Database, DatabaseResult, RowGuard, Transaction};
///
/// struct Proposal {
///     guards: Vec<RowGuard>,
/// }
///
/// impl<D: Database> Transaction<D> for Proposal {
///     async fn guard(&mut self, db: &D, label: &str, id: &[u8], _: Option<&[u8]>) -> DatabaseResult<Option<Vec<u8>>> {
///         let stored = db.get(label, id).await?;
///         self.guards.extend(stored.as_ref().map(|stored| RowGuard::new(label, id, stored)));
///         Ok(stored)
///     }
/// }
/// ```
pub trait Transaction<D> {
    /// Reads a row of keys, and ensures that this transaction commits only while the row begins with the same
    /// [`STAMP_LEN`] bytes: by a lock, or by a comparison at the commit.
    ///
    /// If the row begins with `stamp`, it may return just that.
    fn guard(
        &mut self,
        db: &D,
        label: &str,
        id: &[u8],
        stamp: Option<&[u8]>,
    ) -> impl Future<Output = DatabaseResult<Option<Vec<u8>>>> + Send;
}

/// The condition that a row of keys is still the one that sealed a write. [`Transaction`] has an example.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RowGuard {
    /// [`KEYS`], or the label of a tenant's keys.
    pub label: String,
    /// The id of the row.
    pub id: Vec<u8>,
    /// The [`STAMP_LEN`] bytes with which the row must begin.
    pub stamp: Vec<u8>,
}

impl RowGuard {
    /// Creates the guard of a row that holds `stored` now.
    #[must_use]
    pub fn new(label: &str, id: &[u8], stored: &[u8]) -> Self {
        let stamp = stored.get(..STAMP_LEN).unwrap_or(stored).into();
        Self { label: label.into(), id: id.into(), stamp }
    }

    /// Returns `true` if a write may commit while the row holds `stored`.
    #[must_use]
    pub fn holds(&self, stored: Option<&[u8]>) -> bool {
        stored.and_then(|stored| stored.get(..STAMP_LEN)) == Some(&self.stamp)
    }
}

/// Changes to rows of one label. [`Database`] has an example.
///
/// A row is changed only if every guard holds at the moment of the commit, and if it still has its old bytes. Otherwise
/// it is skipped. The rows may be committed together or in several parts. If the database would not store the new bytes
/// exactly, the write fails and leaves that row unchanged.
#[derive(Debug, Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct GuardedWrite {
    /// The guards of the stored keys and of a tenant's; at most two.
    pub guards: Vec<RowGuard>,
    /// The label of the rows.
    pub label: String,
    /// The changes, with distinct ids.
    pub rows: Vec<RowChange>,
    /// `true` if each row gets new bytes, whatever its old ones are, as in a [`put`](super::SharedKeys::put) where there
    /// are no tenants.
    pub overwrites: bool,
    /// `true` for the one row of a [`put`](super::SharedKeys::put). Where row-level security applies, the write has the
    /// rights of [`Database::get`]. Any other database can ignore this flag. It is never serialized, and reads back as
    /// `false`.
    ///
    /// The database may then also write if the row is absent, or begins with the same
    /// [`HEAD_LEN`](crate::data_keys::HEAD_LEN) bytes as its old ones. Those name the DEK, and so the owner. A row that
    /// is not sealed has no owner, so it may count as absent. Keep such old bytes, and their hash, out of a query's
    /// text.
    // Raft logs hold the other fields in formats that have no room for one more.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub as_caller: bool,
}

/// The change of one row in a [`GuardedWrite`].
#[derive(Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RowChange {
    /// The id of the row.
    pub id: Vec<u8>,
    /// The bytes that it must hold, or `None` if it must be absent. Until a migration is done, they may be plaintext.
    pub old: Option<Vec<u8>>,
    /// The bytes to store, or `None` to remove the value.
    pub new: Option<Vec<u8>>,
}

impl GuardedWrite {
    /// Performs this write where nothing else writes at the same time: in a write transaction of SQLite or redb, or in
    /// a raft state machine. `get` and `set` take a label and an id. Returns the number of changed rows.
    ///
    /// # Errors
    ///
    /// Fails with the error of `get` or `set`, or if a row does not read back as it was set. Do not commit then.
    pub fn apply<T: ?Sized>(
        &self,
        tx: &mut T,
        get: impl Fn(&mut T, &str, &[u8]) -> DatabaseResult<Option<Vec<u8>>>,
        set: impl Fn(&mut T, &str, &[u8], Option<&[u8]>) -> DatabaseResult<()>,
    ) -> DatabaseResult<usize> {
        for guard in &self.guards {
            if !guard.holds(get(tx, &guard.label, &guard.id)?.as_deref()) {
                return Ok(0);
            }
        }
        let mut changed = 0;
        for RowChange { id, old, new } in &self.rows {
            let mut found = RowChange { id: Vec::new(), old: get(tx, &self.label, id)?, new: None };
            if self.overwrites || found.old == *old {
                set(tx, &self.label, id, new.as_deref())?;
                found.new = get(tx, &self.label, id)?;
                if found.new != *new {
                    set(tx, &self.label, id, found.old.as_deref())?;
                    return Err(self.altered().into());
                }
                changed += 1;
            }
        }
        Ok(changed)
    }

    /// Returns `true` if this changes rows that other writes guard. It must then not wait for ever behind their locks.
    #[must_use]
    pub fn changes_keys(&self) -> bool {
        let is_keys =
            |row: &RowChange| row.old.as_ref().is_some_and(|old| Stamp::parse(old).is_ok());
        self.label == KEYS || self.rows.iter().any(is_keys)
    }

    pub(super) fn altered(&self) -> String {
        format!(
            "{} does not store bytes exactly: use a binary column that is wide enough",
            self.label
        )
    }
}

impl Drop for RowChange {
    fn drop(&mut self) {
        let bytes = self.old.iter_mut().chain(&mut self.new);
        bytes.filter(|bytes| !crate::data_keys::head::is_marked(bytes)).for_each(Zeroize::zeroize);
    }
}

impl fmt::Debug for RowChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowChange").field("id", &self.id).finish_non_exhaustive()
    }
}
