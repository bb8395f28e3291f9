//! What a new node needs from its cluster.

use core::fmt;
use std::io::{self, IsTerminal, Read, Write};

use base64ct::{Base64UrlUnpadded, Encoding};
use nodeseal::LockRecord;
use nodeseal::key::{MAX_SAVED, decode_saved, read_all};
use nodeseal::secret::SecretBytes;

const PREFIX: &str = "nodeseal-invitation-1:";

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
        let (mut bytes, mut text) = (SecretBytes::from(head), SecretBytes::from(PREFIX.as_bytes()));
        bytes.extend_from_slice(self.lock_record.expose());
        text.resize(PREFIX.len() + Base64UrlUnpadded::encoded_len(bytes.expose()));
        Base64UrlUnpadded::encode(bytes.expose(), &mut text.expose_mut()[PREFIX.len()..])
            .map_err(|error| io::Error::other(error.to_string()))?;
        text.extend_from_slice(b"\n");
        Ok(text)
    }

    /// Writes that line to a pipe or a file.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidInput`, and writes nothing, if `to` is a terminal. Otherwise returns the errors of `to`.
    pub fn write_to(&self, mut to: impl Write + IsTerminal) -> io::Result<()> {
        if to.is_terminal() {
            let why = "an invitation holds secrets, so it is not shown on a terminal: pipe it to the new node";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        to.write_all(self.encode()?.expose())?;
        to.flush()
    }

    /// Reads an invitation of up to 64 KiB, to the end of `from`. White space and a byte order mark are ignored.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` for anything but a whole invitation, and never quotes the input. Otherwise returns the errors of
    /// `from`.
    pub fn read(from: impl Read) -> io::Result<Self> {
        let saved = read_all(from)?;
        if saved.len() > MAX_SAVED {
            return Err(invalid("the input has over 64 KiB, so it is no invitation"));
        }
        Self::decode(saved.expose())
    }

    fn decode(saved: &[u8]) -> io::Result<Self> {
        let (text, mut joined) = (decode_saved(saved).0, SecretBytes::new());
        text.expose().split(u8::is_ascii_whitespace).for_each(|it| joined.extend_from_slice(it));
        if joined.is_empty() {
            return Err(invalid(
                "the invitation is empty: check that the command that invites has succeeded",
            ));
        }
        let Some(digits) = joined.expose().strip_prefix(PREFIX.as_bytes()) else {
            return Err(invalid(
                "the input is no invitation, or needs a later version of nodeseal",
            ));
        };
        let damaged = || invalid("the invitation is damaged or cut short: invite the node again");
        let mut bytes = SecretBytes::from(vec![0; digits.len()]);
        let bytes = Base64UrlUnpadded::decode(digits, bytes.expose_mut()).map_err(|_| damaged())?;
        let ((id, clusters), record) = postcard::take_from_bytes(bytes).map_err(|_| damaged())?;
        LockRecord::decode(record).map_err(|_| damaged())?;
        Ok(Self { id, clusters, lock_record: record.into() })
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

fn invalid(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
