//! A cluster's commands and outcomes as an engine stores and sends them.

use core::fmt;
use std::io;
use std::sync::Arc;

use nodeseal::cluster::{Command, Outcome, Refusal, Request};
use nodeseal::secret::SecretBytes;
use nodeseal::time::Time;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use subtle::ConstantTimeEq;

use crate::io_error;

/// A command of the cluster, for the engine's type of application data. Clones share their memory.
///
/// `serde` writes the bytes of [`Command::encode`] verbatim, so a node can store and send commands
/// that only a later version understands. `Debug` and `Display` show only the length.
///
/// The default has no bytes and changes nothing. An engine that has applied it has applied everything that was
/// acknowledged before it was proposed.
///
/// A command that was deserialized may come from a client. Under an adapter's `Manager`, only `write_as_leader` proposes
/// one. After any other call, the leader logs a blank entry in its place, and the maintenance raises an
/// [alert](nodeseal::Alert::KeyCommandDropped). On another engine, pass each client's command
/// through [`Manager::check_own`](crate::manager::Manager::check_own).
#[derive(Clone, Default)]
pub struct ClusterCommand(Arc<SecretBytes>, Origin);

/// Where a command in memory comes from. It is neither stored nor sent, so no bytes can claim it.
#[derive(Clone, Copy, Default, PartialEq)]
enum Origin {
    /// This process has made it, or has taken it from a manager.
    #[default]
    Manager,
    Unknown,
}

impl ClusterCommand {
    /// Creates a command for `request` at the current time. `by` names the requester, for the audit
    /// files.
    ///
    /// # Errors
    ///
    /// Fails like [`Command::check`], before an invalid command reaches every node's log.
    pub fn new(by: &str, request: Request) -> Result<Self, Refusal> {
        let command = Command::new(Time::now(), by, request);
        command.check()?;
        Ok(Self(Arc::new(command.encode()), Origin::Manager))
    }

    /// Checks that this version of nodeseal can apply the command.
    ///
    /// An adapter's `write_as_leader` calls it. On another engine, call it before you propose a command that a manager has
    /// forwarded. Once such a command is committed, a node that cannot decode it stops, and stops again at each start. This
    /// does not check who sent the command.
    ///
    /// # Errors
    ///
    /// Returns an error if [`Command::decode`] or [`Command::check`] does.
    pub fn check(&self) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let command = Command::decode(self.encoded()).map_err(io_error)?;
        command.check().map_err(io::Error::other)
    }

    /// Checks a command that a manager has forwarded, and lets it into the log. It is public for the adapters.
    #[doc(hidden)]
    pub fn forwarded(self) -> io::Result<Self> {
        self.check().map(|()| Self(self.0, Origin::Manager))
    }

    pub(crate) fn is_from_manager(&self) -> bool {
        self.1 == Origin::Manager
    }

    /// Returns the bytes of [`Command::encode`]; none for the default.
    #[must_use]
    pub fn encoded(&self) -> &[u8] {
        self.0.expose()
    }
}

/// Compares the encoded bytes. The time depends on their lengths, but not on their contents.
impl PartialEq for ClusterCommand {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for ClusterCommand {}

impl fmt::Debug for ClusterCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterCommand({} bytes)", self.0.len())
    }
}

impl fmt::Display for ClusterCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Serialize for ClusterCommand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.encoded())
    }
}

impl<'de> Deserialize<'de> for ClusterCommand {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Bytes).map(|bytes| Self(Arc::new(bytes), Origin::Unknown))
    }
}

struct Bytes;

impl<'de> Visitor<'de> for Bytes {
    type Value = SecretBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of a command")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<SecretBytes, E> {
        Ok(bytes.into())
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<SecretBytes, E> {
        Ok(SecretBytes::from_vec(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SecretBytes, A::Error> {
        let mut bytes = SecretBytes::new();
        while let Some(byte) = seq.next_element::<u8>()? {
            bytes.extend_from_slice(&[byte]);
        }
        Ok(bytes)
    }
}

/// The result of an entry, for the engine's type of replies. It holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterOutcome {
    /// The index of the entry.
    pub index: u64,
    /// The outcome of its command; `None` if it has none.
    pub outcome: Option<Outcome>,
}
