//! What a new node needs from its cluster.

use core::fmt;
#[cfg(not(unix))]
use std::io::IsTerminal as Descriptor;
use std::io::{self, IsTerminal, Read, Write};
#[cfg(unix)]
use std::os::fd::AsFd as Descriptor;

use nodeseal::LockRecord;
use nodeseal::console::{encode_invitation, find_invitation};
use nodeseal::key::{MAX_SAVED, read_all};
use nodeseal::secret::SecretBytes;

const NAME: &str = "nodeseal-invitation";

/// The permission to create one node of one cluster: `Manager::invite` returns it, and [`join`](crate::join) takes it.
///
/// **It holds secrets that the cluster's nodes share.** Send it only over an encrypted, authenticated connection, and keep no copy.
/// It is wiped when it is dropped, and its `Debug` shows only the raft id. It does not open a node: the unlock key or a provider does.
///
/// # Examples
///
/// ```
/// # use std::io::{stdin, stdout};
/// # use nodeseal_openraft10::{Invitation, join};
/// # fn commands(invitation: Invitation, dir: nodeseal::NodeDir) -> Result<(), Box<dyn std::error::Error>> {
/// // In one command, whose output the operator pipes to the new machine:
/// invitation.write_to(stdout())?;
/// // In the other:
/// join(&dir, Invitation::read(stdin())?, &[])?;
/// # Ok(()) }
/// ```
pub struct Invitation {
    pub(crate) id: String,
    pub(crate) clusters: Vec<String>,
    /// It is encoded.
    pub(crate) lock_record: SecretBytes,
}

impl Invitation {
    /// Returns the raft id under which the new node must start, as text.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the invitation as one line of ASCII, for a connection of your own. [`Invitation::read`] takes it.
    ///
    /// # Errors
    ///
    /// Fails only if the encoding does, which no invitation from a manager causes.
    pub fn encode(&self) -> io::Result<SecretBytes> {
        let head = postcard::to_stdvec(&(&self.id, &self.clusters)).map_err(io::Error::other)?;
        let mut bytes = SecretBytes::from(head);
        bytes.extend_from_slice(self.lock_record.expose());
        Ok(encode_invitation(NAME, bytes.expose()))
    }

    /// Writes that line to a pipe or a file. On Unix, it first takes all rights to that file from its group and from other users.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput`, and writes nothing, if `to` is a terminal, and with `PermissionDenied` if it is a file that stays
    /// open to others. Otherwise returns the errors of `to`.
    pub fn write_to(&self, mut to: impl Write + IsTerminal + Descriptor) -> io::Result<()> {
        if to.is_terminal() {
            let why = "an invitation holds secrets, so it is not shown on a terminal: pipe it to the new node";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        #[cfg(unix)]
        nodeseal::console::close_to_others(&to)?;
        to.write_all(self.encode()?.expose())?;
        to.flush()
    }

    /// Reads an invitation of up to 64 KiB, to the end of `from`. Like a key, it may be quoted, wrapped, in JSON or amid other
    /// text, such as a login's banner.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` unless the input has exactly one whole invitation, and never quotes the input. Otherwise returns the errors of
    /// `from`.
    pub fn read(from: impl Read) -> io::Result<Self> {
        let saved = read_all(from)?;
        if saved.len() > MAX_SAVED {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the input has over 64 KiB, so it is no invitation",
            ));
        }
        find_invitation(NAME, saved.expose(), Self::decode)
    }

    /// The lock record ends in a checksum.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let ((id, clusters), record) = postcard::take_from_bytes(bytes).ok()?;
        LockRecord::decode(record).ok().map(|_| Self { id, clusters, lock_record: record.into() })
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invitation").field("id", &self.id).finish_non_exhaustive()
    }
}

/// An invitation's line in a report. The invitation itself has no serde, so that it is not logged by mistake.
pub(crate) mod exposed {
    use nodeseal::secret::{SecretBytes, exposed};
    use serde::{Deserializer, Serializer, de, ser};

    use super::Invitation;

    pub(crate) fn serialize<S: Serializer>(
        invitation: &Invitation,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        exposed::serialize(&invitation.encode().map_err(ser::Error::custom)?, to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Invitation, D::Error> {
        let line: SecretBytes = exposed::deserialize(from)?;
        Invitation::read(line.expose()).map_err(de::Error::custom)
    }
}
