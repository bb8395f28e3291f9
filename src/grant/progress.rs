//! The progress that a node reports when it requests an assignment.

use super::position::Position;
use crate::error::Result;
use crate::id::SecretId;
use crate::wire::{self, record};

const FORMAT: u8 = 1;

/// The state of a node's assignment, which the node sends to a manager with each request.
///
/// The default describes a node that has seen nothing, which gets a complete assignment.
///
/// A node that persists its progress rejects older assignments even after a restart.
///
/// # Format
///
/// `0x01`, then the fields in the crate's own encoding (`docs/formats.md`).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct NodeProgress {
    /// The position of the newest assignment that the node accepted.
    pub seen: Option<Position>,
    /// `true` if the node still holds that assignment. After a restart it does not, and gets a complete one.
    pub holds: bool,
    /// The secret versions that its tasks were granted but that it has not received.
    pub missing: Vec<(SecretId, u64)>,
}

record!(NodeProgress { seen, holds, missing });

impl NodeProgress {
    /// Encodes the progress.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(FORMAT, self, 32).into_vec()
    }

    /// Decodes the output of [`NodeProgress::encode`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`](crate::Error::Corrupted) for malformed input, or
    /// [`Error::Unsupported`](crate::Error::Unsupported) for a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        wire::decode("a node's progress", FORMAT, bytes)
    }
}
