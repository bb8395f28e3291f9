//! The manager's error type.

use core::fmt;
use std::io;

use nodeseal::cluster::Refusal;

/// An error from a [`Manager`](crate::Manager).
#[derive(Debug)]
#[non_exhaustive]
pub enum ManagerError {
    /// The cluster refused the request. Nothing was changed.
    Refused(Refusal),
    /// The node, the network or openraft failed. The operation may still have taken effect.
    Failed(io::Error),
}

impl fmt::Display for ManagerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Failed(error) => error.fmt(f),
        }
    }
}

impl core::error::Error for ManagerError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Refused(_) => None,
            Self::Failed(error) => error.source(),
        }
    }
}

impl From<Refusal> for ManagerError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<io::Error> for ManagerError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}
