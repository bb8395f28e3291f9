//! The manager's error type.

use core::fmt;
use std::io;

use nodeseal::cluster::{KeyRefusal, Refusal};

use crate::membership::MemberRefusal;

/// An error from a [`Manager`](super::Manager).
#[derive(Debug)]
#[non_exhaustive]
pub enum ManagerError {
    /// The cluster refused the request. Nothing was changed.
    Refused(Refusal),
    /// The node, the network or the engine failed. The operation may still have taken effect.
    Failed(io::Error),
    /// The [deadline](super::Manager::with_deadline) passed. The command may have been applied, or be applied later:
    /// read the state before you retry.
    OutcomeUnknown,
    /// The next step of a key change was refused. Its earlier steps remain.
    Keys(KeyRefusal),
    /// The node is [migrating](nodeseal::NodeDir::migrating), so it writes no key command. Nothing was changed.
    Migrating,
}

impl fmt::Display for ManagerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Failed(error) => error.fmt(f),
            Self::OutcomeUnknown => f.write_str(
                "the outcome is unknown: there is no leader or no majority, the nodes are rebuilding their \
                 rows after a leak, or this node is behind or was removed. Read the state on another manager \
                 before you retry",
            ),
            Self::Keys(refusal) => refusal.fmt(f),
            Self::Migrating => MemberRefusal::Migrating.fmt(f),
        }
    }
}

impl core::error::Error for ManagerError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Refused(_) | Self::OutcomeUnknown | Self::Keys(_) | Self::Migrating => None,
            Self::Failed(error) => error.source(),
        }
    }
}

impl From<Refusal> for ManagerError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<KeyRefusal> for ManagerError {
    fn from(refusal: KeyRefusal) -> Self {
        Self::Keys(refusal)
    }
}

impl From<io::Error> for ManagerError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}
