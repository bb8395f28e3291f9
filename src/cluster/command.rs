//! The replicated command and its encoding.

use super::earlier;
use super::request::Request;
use crate::error::Result;
use crate::key::LockRecord;
use crate::secret::SecretBytes;
use crate::time::Time;
use crate::wire::{self, Reader, Wire, record};

const FORMAT: u8 = 1;

/// A request with its requester and time. The raft engine replicates commands, which contain payloads only as
/// ciphertext.
///
/// # Format
///
/// `0x01`, then the fields in the crate's own encoding (`docs/formats.md`).
///
/// # Security
///
/// A command that carries a payload key, a lock record or a node's card contains the managers' secrets. Write its
/// encoding only to sealed logs and protected transports.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Command {
    /// The time of the request, by the proposing node's clock.
    pub at: Time,
    /// The requester, as named by the caller. It is used only in audit events and may be empty.
    pub by: String,
    /// The requested change.
    pub request: Request,
}

record!(Command { at, by, request });

impl Command {
    /// Creates a command.
    #[must_use]
    pub fn new(at: Time, by: &str, request: Request) -> Self {
        Self { at, by: by.to_owned(), request }
    }

    /// Encodes the command.
    #[must_use]
    pub fn encode(&self) -> SecretBytes {
        wire::encode(FORMAT, self, 256 + self.request.payload_len())
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`](crate::Error::Corrupted) for malformed input,
    /// [`Error::Unsupported`](crate::Error::Unsupported) for a newer format, or
    /// [`Error::EarlierRelease`](crate::Error::EarlierRelease).
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        wire::decode("a command", FORMAT, bytes)
            .map_err(|error| earlier::command(bytes).unwrap_or(error))
    }
}

impl Wire for LockRecord {
    fn put(&self, out: &mut SecretBytes) {
        self.encode().put(out);
    }

    fn get(input: &mut Reader<'_>) -> Result<Self> {
        Self::decode(input.bytes()?)
    }
}
