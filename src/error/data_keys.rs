//! The refusals of keys that live in the caller's database.

use core::fmt;
use core::time::Duration;

use super::ErrorKind;

/// The reason why [`DataKeys`](crate::DataKeys) refuse a call. A wrong key, corruption and a malformed argument have
/// the same [`Error`](super::Error)s as elsewhere.
///
/// # Examples
///
/// ```
/// use nodeseal::data_keys::{DataKeysError, KeyChange};
/// use nodeseal::{DataKeys, Error, UnlockKey};
///
/// let unlock_key = UnlockKey::generate()?;
/// let stored = DataKeys::create("prod", &["secrets"], &unlock_key)?;
/// let keys = DataKeys::unlock(&stored, "prod", &unlock_key)?;
/// let stored = keys.change(&stored, KeyChange::Rotate)?;
/// assert!(matches!(keys.check(&stored), Err(Error::DataKeys(DataKeysError::Reload))));
/// # Ok::<(), Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataKeysError {
    /// The stored keys, or the DEK of a value, are newer than the handle. Reload it, and try again.
    Reload,
    /// The stored keys are older than the handle. A replica that lags catches up: try again. Inside a write
    /// transaction, the database was restored or the change was rolled back: use
    /// [`DataKeys::follow`](crate::DataKeys::follow), or load the tenant again.
    Older,
    /// The stored keys and the handle went separate ways, or are too many changes apart to tell. The database was
    /// restored or a change was rolled back: proceed as for [`DataKeysError::Older`] in a write transaction.
    Diverged,
    /// The stored keys, the census or the value belong to another set of keys.
    Foreign,
    /// The value is under this disabled DEK (id in hexadecimal).
    Disabled(String),
    /// A leak exposed this tenant's DEKs. It seals nothing until it is rotated.
    TenantExposed,
    /// The bytes do not have the marker of sealed data.
    Unsealed,
    /// This name is not declared in the loaded keys.
    Undeclared(String),
    /// The census has not scanned this name since the DEK was disabled.
    NotScanned(String),
    /// The census found data under a DEK that was to be destroyed.
    InUse {
        /// The name that holds the data.
        name: String,
        /// The number of values, entries or streams.
        count: u64,
    },
    /// The census found bytes that are not sealed, are damaged, or name an unknown DEK. They may hide sealed data.
    Strays {
        /// The name that holds the bytes.
        name: String,
        /// The number of values, entries or streams.
        count: u64,
    },
    /// The stored keys are damaged, or missing although rows are sealed. Do not restart the running nodes.
    NeedsRepair,
    /// The database holds another set of keys than this running node. Do not restart it.
    Replaced,
    /// The stored keys bring back a slot that was dropped, or an active DEK that it opened, or are from before a leak.
    Restored,
    /// The row needs a DEK that a restore removed, and that this running node may still have.
    Abandoned,
    /// This node has no key that unlocks the newer stored keys.
    NewUnlockKey,
    /// A provider failed, for this reason.
    Provider(String),
    /// A first start found unsealed rows, and under no label could it open one in twenty.
    NoRowOpens,
    /// The database has no table for this label.
    Unmapped(String),
    /// The tenant was never created, or was erased.
    NoTenant,
    /// The keys or the row kept changing, or the row stayed locked. Try again.
    Contended,
    /// A disabled DEK may be destroyed only after this time.
    TooEarly(Duration),
    /// The database must be compacted up to this revision before a DEK is destroyed.
    NotCompacted(u64),
    /// The census found no sealed value at all.
    NoRows,
    /// The census found values under this label that no tenant's keys open.
    Orphans(String),
    /// The database shows newer keys than those of the node that was to repair it.
    Outdated,
    /// The keys of a rescue are from before a leak.
    BeforeLeak,
}

impl DataKeysError {
    pub(super) const fn kind(&self) -> ErrorKind {
        match self {
            Self::Disabled(_) | Self::Abandoned | Self::NewUnlockKey | Self::NoRowOpens => {
                ErrorKind::Key
            }
            Self::Provider(_) => ErrorKind::Io,
            Self::NoTenant => ErrorKind::Missing,
            Self::Contended => ErrorKind::Busy,
            Self::Unsealed | Self::NeedsRepair => ErrorKind::Corrupted,
            Self::Undeclared(_) | Self::NotScanned(_) | Self::Unmapped(_) => ErrorKind::Misuse,
            Self::Reload
            | Self::Older
            | Self::Diverged
            | Self::Foreign
            | Self::TenantExposed
            | Self::InUse { .. }
            | Self::Strays { .. }
            | Self::Replaced
            | Self::Restored
            | Self::TooEarly(_)
            | Self::NotCompacted(_)
            | Self::NoRows
            | Self::Orphans(_)
            | Self::Outdated
            | Self::BeforeLeak => ErrorKind::Expectation,
        }
    }
}

impl fmt::Display for DataKeysError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ANEW: &str = "the database was restored or a key change was rolled back";
        match self {
            Self::Reload => {
                f.write_str("the loaded keys are out of date: reload them; if they are current, the data needs other \
                 keys, such as those from before a restore")
            }
            Self::Older => write!(
                f,
                "the stored keys are older than the loaded ones: on a replica try again; if {ANEW}, \
                 use DataKeys::follow"
            ),
            Self::Diverged => write!(
                f,
                "the stored keys do not continue the loaded ones: if {ANEW}, use DataKeys::follow"
            ),
            Self::Foreign => f.write_str(
                "the bytes belong to another set of keys: check the database and the tenant; to write \
                 a row of the cluster or of a tenant as another owner, delete it first",
            ),
            Self::Disabled(id) => {
                write!(f, "sealed under DEK {id}, which is disabled: enable it, then re-seal")
            }
            Self::TenantExposed => f.write_str(
                "a leak exposed this tenant's DEKs: rotate it with SharedKeys::maintain or \
                 DataKeys::change_tenant",
            ),
            Self::Unsealed => f.write_str(
                "the bytes are not sealed: during a migration, use StartOptions::unsealed or \
                 DataKeys::open_or",
            ),
            Self::Undeclared(name) => write!(
                f,
                "{name} is not declared in the loaded keys: reload them, or use KeyChange::Declare"
            ),
            Self::NotScanned(name) => write!(
                f,
                "no DEK was destroyed: the census has not scanned {name} since the DEK was disabled"
            ),
            Self::InUse { name, count } => write!(
                f,
                "no DEK was destroyed: {name} still needs one for {count} of its items; enable it, \
                 then re-seal them"
            ),
            Self::Strays { name, count } => write!(
                f,
                "no DEK was destroyed: {count} of the items in {name} are not sealed, are damaged or \
                 name an unknown DEK; show the census exactly what seal returned and no other \
                 tenant's rows, finish the migration, or use Permit::Strays or Census::ignore_strays"
            ),
            Self::NeedsRepair => f.write_str(
                "the stored keys are damaged or missing: do not restart the running nodes, and \
                 call SharedKeys::repair on one; if none is running, take the keys from the \
                 newest backup",
            ),
            Self::Replaced => f.write_str(
                "the database holds another set of keys: do not restart this node before you have \
                 saved SharedKeys::stored_keys, with which a new node can rescue the rows",
            ),
            Self::Restored => f.write_str(
                "a dropped or leaked key opens the restored keys: do not restart this node; give it \
                 the backup's unlock key with SharedKeys::accept, repeat the key change (after a leak, \
                 only KeyChange::Leaked will do) or call accept_restore, and then do the duties; without \
                 SharedKeys, keep this handle, store the key change of a second one, and follow that",
            ),
            Self::Abandoned => f.write_str(
                "the row is newer than the restored keys: do not restart this node, and call \
                 SharedKeys::repair on it",
            ),
            Self::NewUnlockKey => f.write_str(
                "no key of this node unlocks the changed keys: give it the new unlock key with \
                 SharedKeys::accept",
            ),
            Self::Provider(why) => write!(
                f,
                "cannot use the provider {why}"
            ),
            Self::NoRowOpens => f.write_str(
                "nothing was written, because few or none of the unsealed rows open: set \
                 StartOptions::unsealed, and check the old key that it uses; if you are sure of it, \
                 seal the rows that open with get and put",
            ),
            Self::Unmapped(label) => write!(
                f,
                "this node has no table for the label {label:?}: add it to the database's labels"
            ),
            Self::NoTenant => f.write_str(
                "the tenant has no keys: it was erased, or must be created first",
            ),
            Self::Contended => f.write_str(
                "the keys or the row kept changing, or the row stayed locked: try again",
            ),
            Self::TooEarly(left) => {
                let hours = left.as_secs().div_ceil(3600);
                write!(f, "no DEK was destroyed: the wait after the disabling ends in {hours} h")?;
                if hours > 7 * 24 + 1 {
                    f.write_str(
                        "; if you asked for less, a node's clock was ahead, or this one's is behind: \
                         correct it, wait as long as you meant to, and pass Permit::After(Duration::ZERO)",
                    )?;
                }
                Ok(())
            }
            Self::NotCompacted(revision) => write!(
                f,
                "no DEK was destroyed: past revisions still need one; compact the database up to \
                 revision {revision}"
            ),
            Self::NoRows => f.write_str(
                "no DEK was destroyed: the tables show no sealed value; check their names and the \
                 role; if they are empty, pass Permit::NoRows, or without SharedKeys use \
                 KeyChange::DestroyUnchecked",
            ),
            Self::Orphans(label) => write!(
                f,
                "no DEK was destroyed: {label} has values that no tenant's keys open; delete \
                 those of erased tenants, or pass Permit::Orphans"
            ),
            Self::Outdated => f.write_str(
                "nothing was repaired: the database shows newer keys than this node has; try the \
                 other running nodes, and only then Permit::Outdated",
            ),
            Self::BeforeLeak => f.write_str(
                "the other keys are from before a leak, so the rows that they open may be forged: \
                 if you trust those rows, pass Permit::BeforeLeak",
            ),
        }
    }
}
