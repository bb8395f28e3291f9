//! The reasons why a backup is not written.

use core::fmt;

/// The reason why a backup was not written. The file at its path, if there is one, is unchanged.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, Keyring, Protector, Store, store::Options};
/// use nodeseal::{BackupRefusal, Error};
///
/// # let dir = tempfile::tempdir()?;
/// # let keys = dir.path().join("keys");
/// # let keyring = Keyring::create(&keys, &Identity::new("prod", "m1")?, Protector::none(), &[])?;
/// # let store = Store::create(dir.path().join("raft"), &keyring, Options::new("raft"))?;
/// let refused = store.backup(keys.join("node.keys"));
/// assert!(matches!(refused, Err(Error::BackupRefused { why: BackupRefusal::NotABackup, .. })));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum BackupRefusal {
    /// The path is a directory, a symbolic link or a device.
    NotAFile,
    /// The file is not a backup, or one of another kind or of a later version.
    NotABackup,
    /// The file is the backup of a cluster with another name.
    OtherCluster,
    /// The file is from a later incarnation, so a restored store has taken this one's place.
    OtherIncarnation,
    /// The file has later changes than the store, or the state is a salvage that may lack some of the file's. A
    /// backup that is ahead of its own store also gets a second name that ends in `.kept`, once.
    Newer,
    /// The file is the backup of another store, which may have the same name.
    OtherStore,
    /// The unlock key that would open the backup is exposed, or may be.
    ExposedKey,
    /// No raft node could be restored from the backup, because the store has an accepted loss, or has purged entries
    /// that its own snapshot does not cover.
    Incomplete,
}

impl BackupRefusal {
    pub(super) const fn advice(self) -> &'static str {
        match self {
            Self::ExposedKey => "change the unlock key first, or give the backup a key of its own",
            Self::Incomplete => "back up another node",
            Self::Newer => {
                "if the store was put back, restore that backup or its .kept copy; otherwise choose another path"
            }
            _ => "choose another path",
        }
    }
}

impl fmt::Display for BackupRefusal {
    /// Continues a sentence that begins with the path.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::NotAFile => "is not a regular file",
            Self::NotABackup => "is not a backup of this kind, or its start cannot be read",
            Self::OtherCluster => "is the backup of another cluster",
            Self::OtherIncarnation => {
                "is from another incarnation, and may hold what this store lacks"
            }
            Self::Newer => "has later changes than this store",
            Self::OtherStore => "is the backup of another store",
            Self::ExposedKey => return f.write_str("would open with a key that may have leaked"),
            Self::Incomplete => {
                return f.write_str(
                    "could not be restored, because the store has an accepted loss or keeps its snapshots elsewhere",
                );
            }
        };
        write!(f, "already exists and {what}")
    }
}
