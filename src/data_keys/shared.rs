//! The life cycle of keys in a database that nodes share.

use core::fmt;
use std::sync::Arc;

mod access;
mod age;
mod changes;
mod database;
mod destroy;
mod disabled;
mod drill;
mod maintain;
mod migrate;
mod node;
mod options;
mod pass;
mod repair;
mod report;
mod start;
mod survey;
mod tenants;
mod trial;
mod unlocker;
mod values;
mod worker;

pub use database::{
    Database, DatabaseResult, GuardedWrite, KEYS, RECORDS, RowChange, RowGuard, Transaction,
};
#[cfg(nodeseal_fuzzing)]
pub(crate) use disabled::parse_record;
use node::Node;
pub use options::{Permit, StartOptions};
pub use report::{DatabaseDuty, PassReport};
pub use worker::block_on;

/// The number of times that a step is tried while it loses races against other nodes.
const ATTEMPTS: usize = 64;

/// Encryption of the values in your own [`Database`], under keys that are stored beside them and that all nodes share.
///
/// It writes, reads, changes keys, re-encrypts and repairs. The manual's page "In your own database" has the procedures.
///
/// Clones share the loaded keys, and one thread that unlocks them. The futures are `Send` and need no runtime: see
/// [`block_on`]. Each may be dropped at any point. Its write may then still commit.
///
/// # Examples
///
/// ```
/// use nodeseal::UnlockKey;
/// use nodeseal::data_keys::{KeyChange, SharedKeys, StartOptions, block_on};
///
/// # let db = nodeseal_testkit::database::Memory::default();
/// block_on(async {
///     let keys = SharedKeys::start(db, StartOptions::new("prod").key(UnlockKey::generate()?)).await?;
///     keys.put("secrets", "password", b"hunter2").await?;
///
///     keys.change(KeyChange::Rotate).await?;
///     assert_eq!(keys.maintain().await?.replaced, 1);
///     assert!(keys.get("secrets", "password").await?.is_some());
///
///     // The old DEK must stay disabled for a week.
///     assert!(keys.destroy(&[]).await.is_err());
///     Ok::<(), nodeseal::Error>(())
/// })?;
/// # Ok::<(), nodeseal::Error>(())
/// ```
///
/// # Errors
///
/// Any call that uses the database can fail with [`Error::Database`](crate::Error::Database), or with one of these
/// [`DataKeysError`](super::DataKeysError)s:
///
/// - `NewUnlockKey` or `Provider` if this node cannot unlock newer keys.
/// - `NeedsRepair`, `Replaced` or `Restored` if the stored keys are not to be followed. Reads continue with the loaded
///   keys.
/// - `Contended` if it lost 64 races in a row.
#[doc(alias("column encryption", "field-level encryption"))]
pub struct SharedKeys<D> {
    db: Arc<D>,
    node: Arc<Node>,
    /// The id of the tenant that this handle stands for.
    tenant: Option<Vec<u8>>,
}

impl<D> Clone for SharedKeys<D> {
    fn clone(&self) -> Self {
        Self { db: Arc::clone(&self.db), node: Arc::clone(&self.node), tenant: self.tenant.clone() }
    }
}

impl<D> fmt::Debug for SharedKeys<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedKeys")
            .field("keys", &self.node.keys())
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}
