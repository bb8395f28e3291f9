//! The keys for the rows of a raft application's own database.

use core::fmt;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};

mod upkeep;

pub use upkeep::HeldRowKeys;

use super::row_set::{Keeper, lock};
use super::{Keyring, Shared};
use crate::error::{Misuse, Result};
use crate::key::DekId;
use crate::secret::GuardedBytes;

const CLOSED: Misuse =
    Misuse::State("the node has stopped: get new row keys from its next keyring");
const UNMANAGED: Misuse = Misuse::State(
    "no `WithKeys` has started on this keyring, so nothing would rebuild the rows after a leak: seal only in an \
     application's `apply` and `load`",
);
const LEAKED: Misuse = Misuse::State(
    "the row is under a key that has leaked: it is forged, its read transaction is older than the leak, or \
     `load` has not rewritten it (RowKeys::open_leaked)",
);

/// The keys for the rows in a raft application's own database. They follow the cluster's keys.
///
/// Each new DEK brings a new key for the rows, and the earlier ones only open. After a leak, the node passes its state
/// through the application's `snapshot`, `save` and `load`, and then refuses the leaked keys. No key is ever destroyed.
///
/// A sealed row is 49 bytes longer than its value, and opens only on this node, under its table and name. Those stay in
/// plaintext. Anyone who can write the database can still delete a row, or put an older value back.
///
/// In the application's `save` and `load`, call [`RowKeys::save_rows`] and [`RowKeys::load_rows`].
///
/// Clones share the keys. They do not keep the key file open, and stop working when it is closed.
///
/// # Examples
///
/// ```
/// # use std::collections::BTreeMap;
/// use nodeseal::keyring::RowKeys;
///
/// struct Rows {
///     table: BTreeMap<String, Vec<u8>>,
///     keys: RowKeys, // from `keyring.row_keys(Some(dir))`
/// }
///
/// impl Rows {
///     /// For `Application::apply`.
///     fn put(&mut self, name: &str, value: &[u8]) -> nodeseal::Result<()> {
///         self.table.insert(name.to_owned(), self.keys.seal("rows", name, value)?);
///         Ok(())
///     }
///
///     /// For reads.
///     fn get(&self, name: &str) -> nodeseal::Result<Option<nodeseal::secret::SecretBytes>> {
///         self.table.get(name).map(|sealed| self.keys.open("rows", name, sealed)).transpose()
///     }
/// }
/// ```
#[derive(Clone)]
pub struct RowKeys {
    keeper: Weak<Keeper>,
    /// Only a new key needs it, so that readers never hold the key file's lock.
    shared: Weak<Shared>,
}

impl RowKeys {
    /// Declares that the application's `save` writes no sealed row, although it opens none on its own thread. It may save from a
    /// copy in plaintext, open the rows on other threads, or write other state while it has no rows. Call it at each start, before the manager opens.
    ///
    /// Without this call, a node takes a `save` of 1 KiB or more that opens no row for one that copies the sealed rows. It then raises
    /// [`Alert::RowsUnopened`](crate::Alert::RowsUnopened), refuses backups, and puts a rebuild off.
    ///
    /// # Examples
    ///
    /// ```
    /// # fn start(keyring: &nodeseal::Keyring) {
    /// let keys = keyring.row_keys(Some("/var/lib/rows".as_ref()));
    /// keys.trust_save();
    /// # }
    /// ```
    pub fn trust_save(&self) {
        if let Some(keeper) = self.keeper.upgrade() {
            keeper.trusts_save.store(true, SeqCst);
        }
    }

    /// Returns the key for new rows, with its id.
    pub(crate) fn to_seal(&self) -> Result<(DekId, Arc<GuardedBytes>)> {
        let keeper = self.keeper.upgrade().ok_or(CLOSED)?;
        if !keeper.is_managed() {
            return Err(UNMANAGED.into());
        }
        let current = keeper.ring().current();
        let key = match current {
            Some(key) => key,
            None => self.shared.upgrade().ok_or(CLOSED)?.await_row_key()?,
        };
        Ok((key.id, key.bytes))
    }

    /// Returns the key `id`.
    pub(crate) fn to_open(&self, id: DekId, takes_leaked: bool) -> Result<Arc<GuardedBytes>> {
        let keeper = self.keeper.upgrade().ok_or(CLOSED)?;
        let key = keeper.ring().find(id).ok_or_else(|| id.unknown())?;
        if key.is_refused && !takes_leaked && !keeper.is_held(id) {
            return Err(LEAKED.into());
        }
        Ok(key.bytes)
    }
}

impl Keyring {
    /// Returns the keys for the rows of a raft application's own database. `dir` is the directory of that database, or `None` if
    /// it is in memory.
    ///
    /// A rebuild after a leak waits until the disk of `dir` has room for a second copy of the rows. If the free space there is
    /// unknown, as outside Linux or for a directory that does not exist, it counts as enough. With several databases, call this
    /// for each.
    ///
    /// # Examples
    ///
    /// See [`RowKeys`].
    #[must_use]
    pub fn row_keys(&self, dir: Option<&Path>) -> RowKeys {
        lock(&self.shared.rows.dirs).extend(dir.map(Path::to_owned));
        RowKeys { keeper: Arc::downgrade(&self.shared.rows), shared: Arc::downgrade(&self.shared) }
    }
}

impl fmt::Debug for RowKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RowKeys").finish_non_exhaustive()
    }
}
