//! The errors of the calls that change a cluster's members.

use core::fmt;
use std::io;

use nodeseal_raft::manager::ManagerError;
use serde::{Deserialize, Serialize};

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
    /// The call has not changed the members.
    Refused(MemberRefusal),
    /// Some of the call's steps may be done. Remove the cause, and repeat the call, which finishes them.
    Unfinished(ManagerError),
}

/// The rule that a change of the members would have broken. [`MemberError`] has an example.
// It travels between nodes, so add variants only at the end, and change none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MemberRefusal {
    /// The text of the raft id has over 128 bytes, or a control character.
    InvalidId,
    /// A node has or had this raft id.
    UsedId,
    /// No member has this raft id. For `remove`, none has ever had it.
    UnknownId,
    /// The node is a member already, at another address.
    OtherAddress,
    /// The member with this raft id has the same name.
    NameTaken(String),
    /// The node's name was never recorded. Unless the node has never run, it is one of these.
    NameUnknown(Vec<String>),
    /// The cluster's keys have changed since the invitation.
    KeysChanged,
    /// The node is no member, but has a log.
    NotEmpty,
    /// No node of this cluster answers under this id at that address, for this reason.
    Unreachable(String),
    /// The new node does not reach the leader at its recorded address.
    LeaderUnreachable {
        /// The leader's raft id.
        leader: String,
        /// The new node's error.
        why: String,
    },
    /// Without the node, no majority of the voters would be running.
    NoMajority,
    /// A node was asked to evict itself.
    OwnEviction,
    /// A node that the call needs runs an earlier release, or this node has a hand-written network. The text says which.
    Unsupported(String),
    /// The node is [migrating](nodeseal::NodeDir::migrating).
    Migrating,
    /// The new key of an eviction is the cluster's current or pending one.
    KeyInUse,
    /// An eviction has a new key, but the cluster is not locked.
    NotLocked,
}

impl fmt::Display for MemberRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidId => f.write_str("a raft id's text must have at most 128 bytes, and no control character"),
            Self::UsedId => f.write_str("a node has or had this raft id: invite the new node under a new one"),
            Self::UnknownId => f.write_str("the cluster has no member with this raft id"),
            Self::OtherAddress => f.write_str("this node is a member at another address: move it instead"),
            Self::NameTaken(id) => write!(
                f,
                "node {id} has the same name: remove that node first, or let this one join again under another name"
            ),
            Self::NameUnknown(names) => write!(
                f,
                "the cluster has never recorded this node's name: repeat the removal with that name, which is one of {}",
                names.join(", ")
            ),
            Self::KeysChanged => f.write_str(
                "the cluster's keys have changed since the invitation: stop the new node, remove its directory, \
                 and invite it again",
            ),
            Self::NotEmpty => f.write_str(
                "the node at this address has a log, but is no member: check the address, or let the node join \
                 with an empty directory",
            ),
            Self::Unreachable(why) => write!(f, "the node at this address does not answer, or refuses the call: {why}"),
            Self::LeaderUnreachable { leader, why } => write!(
                f,
                "the new node does not reach the leader at its recorded address, so move node {leader} to an \
                 address that all nodes reach, or check the network: {why}"
            ),
            Self::NoMajority => f.write_str(
                "without this node, no majority of the voters would be running, so the cluster would stop: start \
                 the others, or remove those that are lost first",
            ),
            Self::OwnEviction => {
                f.write_str("a node must not see the key that evicts it: give this order to another node")
            }
            Self::Unsupported(why) => f.write_str(why),
            Self::KeyInUse => f.write_str("the evicted node knows this key: make a new one"),
            Self::NotLocked => f.write_str(
                "the cluster is not locked, so it takes no new key: lock it first, or evict the node without one, \
                 through `change_keys`",
            ),
            Self::Migrating => ManagerError::Migrating.fmt(f),
        }
    }
}

impl core::error::Error for MemberRefusal {}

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
