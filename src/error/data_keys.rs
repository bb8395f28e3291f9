//! The refusals of keys that live in the caller's database.

use core::fmt;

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
}

impl DataKeysError {
    pub(super) const fn kind(&self) -> ErrorKind {
        match self {
            Self::Disabled(_) => ErrorKind::Key,
            Self::Unsealed => ErrorKind::Corrupted,
            Self::Undeclared(_) | Self::NotScanned(_) => ErrorKind::Misuse,
            Self::Reload
            | Self::Older
            | Self::Diverged
            | Self::Foreign
            | Self::TenantExposed
            | Self::InUse { .. }
            | Self::Strays { .. } => ErrorKind::Expectation,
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
                "the bytes belong to another set of keys: check the database and the tenant",
            ),
            Self::Disabled(id) => {
                write!(f, "sealed under DEK {id}, which is disabled: enable it, then re-seal")
            }
            Self::TenantExposed => f.write_str(
                "a leak exposed this tenant's DEKs: rotate it with DataKeys::change_tenant",
            ),
            Self::Unsealed => f.write_str(
                "the bytes are not sealed: during a migration, read them with DataKeys::open_or",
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
                 tenant's rows, finish the migration, or call Census::ignore_strays"
            ),
        }
    }
}
