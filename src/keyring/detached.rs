//! Key files that are part of another file, and exist only as bytes.

use std::sync::Arc;

#[cfg(feature = "cluster")]
use super::create::{Protector, first_set};
use super::format::KeyFile;
use super::inspect::KeyFileInspection;
use super::open::{LockedFile, Opened};
use super::registry::{KeyspaceId, Owner, Registered};
use super::set::KeySet;
use super::shared::{Access, KeyFileWriter, Shared, encode, live};
use super::{Keyring, Location};
use crate::crypto::random;
use crate::error::Result;
use crate::fs::RealFs;
use crate::key::Identity;
use crate::secret::SecretBytes;

impl Keyring {
    /// Generates keys with one keyspace, and returns them with the bytes of their key file. They cannot change, and
    /// seal only as often as those bytes reserve.
    #[cfg(feature = "cluster")]
    pub(crate) fn create_detached(
        identity: &Identity,
        protector: Protector,
        keyspace: &str,
        attachments: &[(&str, &[u8])],
    ) -> Result<(Self, SecretBytes)> {
        Self::detached(identity, first_set(protector, attachments)?, keyspace)
    }

    /// Adds the keyspace to a new `set`, and returns the keys with the bytes of their key file.
    pub(super) fn detached(
        identity: &Identity,
        mut set: KeySet,
        keyspace: &str,
    ) -> Result<(Self, SecretBytes)> {
        let registered = Registered::new(KeyspaceId(random::array()?), Owner::Caller);
        set.keyspaces.insert(keyspace.to_owned(), registered);
        // As in a file that was created and then got its keyspace.
        let epoch = 2;
        let (bytes, live) = (encode(identity, epoch, &set)?, live(&set, epoch)?);
        set.deks.iter().for_each(|stored| stored.live.allow(stored.reserved));
        let (location, access) = nowhere();
        let writer = KeyFileWriter::new(set, false, access);
        Ok((Self::new(Shared::new(identity.clone(), location, live, writer)), bytes))
    }

    /// Opens the bytes of a key file read-only, whether or not it is locked.
    pub(crate) fn open_detached(bytes: &SecretBytes) -> Result<(Opened, KeyFileInspection)> {
        let file = KeyFile::parse(bytes)?;
        let inspection = KeyFileInspection::of(&file, bytes.len());
        let (location, access) = nowhere();
        Ok((LockedFile::opened(location, access, file, bytes.len())?, inspection))
    }
}

/// Returns a location that can have no files, and the access that refuses every write.
fn nowhere() -> (Location, Access) {
    (Location::on(Arc::new(RealFs), "\0"), Access::Read { _lock: None })
}
