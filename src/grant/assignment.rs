//! Grants, and the assignments that carry them to a node.

use super::position::Position;
use super::target::{Mode, Target};
use crate::error::Result;
use crate::id::{NodeId, SecretId, TaskId};
use crate::secret::SecretBytes;
use crate::wire::{self, choice, record};

const FORMAT: u8 = 1;
const WHAT: &str = "an assignment";

/// A [grant](crate::glossary#grant): a secret version that a task receives as a file, with its path, owner and mode.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct Grant {
    /// The secret.
    pub secret: SecretId,
    /// The version of the secret.
    pub version: u64,
    /// The file's path.
    pub target: Target,
    /// The file's owner.
    pub uid: u32,
    /// The file's group.
    pub gid: u32,
    /// The file's permissions.
    pub mode: Mode,
}

record!(Grant { secret, version, target, uid, gid, mode });

impl Grant {
    /// Creates a grant with Docker's defaults: the file is owned by root and world-readable.
    #[must_use]
    pub const fn new(secret: SecretId, version: u64, target: Target) -> Self {
        Self { secret, version, target, uid: 0, gid: 0, mode: Mode::DEFAULT }
    }

    /// Sets the file's owner and group.
    #[must_use]
    pub const fn owned_by(mut self, uid: u32, gid: u32) -> Self {
        (self.uid, self.gid) = (uid, gid);
        self
    }

    /// Sets the file's permissions.
    #[must_use]
    pub const fn with_mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }
}

/// A node's [assignment](crate::glossary#assignment): the grants of its tasks, and their payloads. It contains
/// plaintext payloads, so it cannot be cloned or compared.
///
/// A node keeps the payloads in memory and applies an assignment atomically. With [`Scope::Complete`], anything not
/// listed is removed. With [`Scope::Since`], only the listed items change.
///
/// # Format
///
/// `0x01`, then node, scope, position and changes in the crate's own encoding (`docs/formats.md`).
#[derive(Debug)]
#[non_exhaustive]
pub struct Assignment {
    /// The recipient.
    pub node: NodeId,
    /// The starting point of the changes.
    pub scope: Scope,
    /// The position after the changes, which the node sends with its next request.
    pub position: Position,
    /// The changes, in the order to apply them: new payloads, new or changed tasks, removed tasks, removed payloads.
    pub changes: Vec<AssignmentChange>,
}

impl zeroize::ZeroizeOnDrop for Assignment {}

record!(Assignment { node, scope, position, changes });

/// The starting point of an [`Assignment`]'s changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "a node must know every scope")]
pub enum Scope {
    /// The assignment replaces everything that the node has.
    Complete,
    /// The changes continue from this sequence, in the same incarnation. A node at another position requests a complete
    /// assignment.
    Since(u64),
}

choice!(Scope { 0 => Complete, 1 => Since(sequence) });

/// A single change to a node's assignment.
#[derive(Debug)]
#[expect(clippy::exhaustive_enums, reason = "a node must know every change")]
pub enum AssignmentChange {
    /// Adds a secret version.
    #[non_exhaustive]
    Secret {
        /// The secret.
        secret: SecretId,
        /// The version of the secret.
        version: u64,
        /// The payload.
        payload: SecretBytes,
    },
    /// Adds a task or replaces its grants.
    #[non_exhaustive]
    Task {
        /// The task.
        task: TaskId,
        /// All of the task's grants.
        grants: Vec<Grant>,
    },
    /// Removes a task and its files.
    #[non_exhaustive]
    TaskRemoved {
        /// The task.
        task: TaskId,
    },
    /// Removes a secret version that no task needs anymore.
    #[non_exhaustive]
    SecretRemoved {
        /// The secret.
        secret: SecretId,
        /// The version of the secret.
        version: u64,
    },
}

impl zeroize::ZeroizeOnDrop for AssignmentChange {}

choice!(AssignmentChange {
    0 => Secret { secret, version, payload },
    1 => Task { task, grants },
    2 => TaskRemoved { task },
    3 => SecretRemoved { secret, version },
});

impl Assignment {
    /// Creates an assignment.
    #[must_use]
    pub const fn new(
        node: NodeId,
        scope: Scope,
        position: Position,
        changes: Vec<AssignmentChange>,
    ) -> Self {
        Self { node, scope, position, changes }
    }

    /// Encodes the assignment with its payloads in plaintext, for a transport that is confidential all the way to the
    /// node. For other transports, use [`NodeCard::outbox_v2`](crate::grant::NodeCard::outbox_v2).
    #[must_use]
    pub fn encode(&self) -> SecretBytes {
        let payloads: usize = self.changes.iter().map(AssignmentChange::payload_len).sum();
        wire::encode(FORMAT, self, payloads + 256 * (1 + self.changes.len()))
    }

    /// Decodes the output of [`Assignment::encode`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`](crate::Error::Corrupted) for malformed input, or
    /// [`Error::Unsupported`](crate::Error::Unsupported) for a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        wire::decode(WHAT, FORMAT, bytes)
    }
}

impl AssignmentChange {
    /// Returns a [`Secret`](Self::Secret).
    #[must_use]
    pub const fn secret(secret: SecretId, version: u64, payload: SecretBytes) -> Self {
        Self::Secret { secret, version, payload }
    }

    /// Returns a [`Task`](Self::Task).
    #[must_use]
    pub const fn task(task: TaskId, grants: Vec<Grant>) -> Self {
        Self::Task { task, grants }
    }

    /// Returns a [`TaskRemoved`](Self::TaskRemoved).
    #[must_use]
    pub const fn task_removed(task: TaskId) -> Self {
        Self::TaskRemoved { task }
    }

    /// Returns a [`SecretRemoved`](Self::SecretRemoved).
    #[must_use]
    pub const fn secret_removed(secret: SecretId, version: u64) -> Self {
        Self::SecretRemoved { secret, version }
    }

    fn payload_len(&self) -> usize {
        match self {
            Self::Secret { payload, .. } => payload.len(),
            _ => 0,
        }
    }
}
