//! The errors of the calls that change a cluster's members.

use core::fmt;
use std::io;

use nodeseal_raft::manager::ManagerError;
use nodeseal_raft::membership::MemberRefusal;

/// An error from a manager's `invite`, `add`, `move_to` or `remove`.
///
/// # Examples
///
/// ```
/// use nodeseal_openraft10::{MemberError, MemberRefusal};
///
/// let error = MemberError::from(MemberRefusal::UsedId);
/// let is_worth_repeating = matches!(error, MemberError::Unfinished(_));
/// assert!(!is_worth_repeating);
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub enum MemberError {
    /// The call has changed no member, record or key.
    Refused(MemberRefusal),
    /// Some of the call's steps may be done. Remove the cause, and repeat the call, which finishes them.
    Unfinished(ManagerError),
}

impl fmt::Display for MemberError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Unfinished(error) => {
                write!(f, "the change is not finished, so repeat it: {error}")
            }
        }
    }
}

impl core::error::Error for MemberError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Refused(_) => None,
            Self::Unfinished(error) => error.source(),
        }
    }
}

impl From<MemberRefusal> for MemberError {
    fn from(refusal: MemberRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<ManagerError> for MemberError {
    fn from(error: ManagerError) -> Self {
        Self::Unfinished(error)
    }
}

impl From<io::Error> for MemberError {
    fn from(error: io::Error) -> Self {
        Self::Unfinished(error.into())
    }
}
