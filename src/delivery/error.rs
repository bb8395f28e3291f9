//! The errors of assignments and deliveries.

use core::fmt;
use std::path::PathBuf;

#[cfg(feature = "cluster")]
use crate::cluster::NotDispatched;
use crate::error::{Error, ErrorKind, Misuse};

/// An error from applying an assignment or delivering its secrets.
#[derive(Debug)]
#[non_exhaustive]
pub enum DeliveryError {
    /// The task was not granted the secret.
    NotGranted {
        /// The task's id.
        task: String,
        /// The secret's id.
        secret: String,
    },
    /// The task was granted the secret, but its node was not given it.
    NotAssigned {
        /// The task's id.
        task: String,
        /// The secret's id.
        secret: String,
    },
    /// The assignment does not continue from the current sequence: changes are missing or were already applied.
    Gap {
        /// The current sequence, if there is one.
        at: Option<u64>,
        /// The sequence that the changes continue from.
        from: u64,
    },
    /// The assignment is older than the one that the node has: nothing was changed. It comes from a
    /// manager that is behind, or came late.
    Stale {
        /// The sequence of the rejected assignment.
        found: u64,
        /// The node's current sequence.
        at: u64,
    },
    /// The directory for secrets is not on a memory-backed file system.
    NotInMemory(PathBuf),
    /// An error that is not specific to delivery, such as failed I/O. Every [`Error`] that a function with this error
    /// type documents is wrapped in this variant.
    Other(Error),
    /// Another copy of the store delivered to the directory last, or the store's log was put back.
    OtherCopy,
    /// The store has nothing to send to the node.
    #[cfg(feature = "cluster")]
    NotDispatched(NotDispatched),
}

impl DeliveryError {
    /// Returns the error's category.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotGranted { .. }
            | Self::Gap { .. }
            | Self::Stale { .. }
            | Self::OtherCopy
            | Self::NotInMemory(_) => ErrorKind::Expectation,
            #[cfg(feature = "cluster")]
            Self::NotDispatched(_) => ErrorKind::Expectation,
            Self::NotAssigned { .. } => ErrorKind::Missing,
            Self::Other(error) => error.kind(),
        }
    }
}

impl From<Error> for DeliveryError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl From<Misuse> for DeliveryError {
    fn from(misuse: Misuse) -> Self {
        Self::Other(misuse.into())
    }
}

impl fmt::Display for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotGranted { task, secret } => {
                write!(f, "task {task} not authorized to access secret {secret}")
            }
            Self::NotAssigned { task, secret } => {
                write!(f, "secret {secret} of task {task} is not on this node")
            }
            Self::Gap { at: Some(at), from } => {
                write!(f, "the changes continue from sequence {from}, but the node is at {at}")
            }
            Self::Gap { at: None, from } => write!(
                f,
                "the changes continue from sequence {from}, but the node has no assignment"
            ),
            Self::Stale { found, at } => {
                write!(
                    f,
                    "the assignment is stale: its sequence is {found}, but the node is at {at}"
                )
            }
            Self::NotInMemory(path) => {
                write!(f, "{} is not memory-backed: use a directory on a tmpfs", path.display())
            }
            Self::Other(error) => error.fmt(f),
            Self::OtherCopy => f.write_str(
                "another copy of this store delivered here last, or its log was put back",
            ),
            #[cfg(feature = "cluster")]
            Self::NotDispatched(reason) => reason.fmt(f),
        }
    }
}

impl std::error::Error for DeliveryError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Other(error) => error.source(),
            _ => None,
        }
    }
}
