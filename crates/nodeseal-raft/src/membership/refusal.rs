//! The reasons for refusing a change of the members.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::network_context::one_line;
use crate::peer_client::PeerError;

/// The rule that a change of the members would have broken. The adapter's `MemberError` has an example.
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
    /// Without the node, no majority of the voters would be running, with a disk that works.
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
    /// The new key of an eviction has leaked, or is one that the cluster has retired.
    OldKey,
    /// The manager has tasks, and is not evicted.
    HasTasks,
    /// The raft id of an invitation is that of a learner that may have held the log.
    IsLearner,
    /// The learner has lost entries that it had stored.
    LostLog,
    /// Another process still answers as the member that is to move.
    SecondCopy,
    /// The node at the new address lacks entries that the member has stored.
    OlderCopy,
    /// The cluster has removed the node that got the call.
    Removed,
}

impl MemberRefusal {
    /// Returns `true` if a node of version 0.3 can decode this refusal. It is public for the adapters.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_of_first_version(&self) -> bool {
        !matches!(
            self,
            Self::OldKey
                | Self::HasTasks
                | Self::IsLearner
                | Self::LostLog
                | Self::SecondCopy
                | Self::OlderCopy
                | Self::Removed
        )
    }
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
                "without this node, no majority of the voters would be storing entries, so the cluster would stop: \
                 start the others and check their disks, or remove those that are lost first",
            ),
            Self::OwnEviction => {
                f.write_str("a node must not see the key that evicts it: give this order to another node")
            }
            Self::Unsupported(why) => f.write_str(why),
            Self::KeyInUse => f.write_str("the cluster has this key already, so the evicted node may know it: make a new one"),
            Self::NotLocked => f.write_str(
                "the cluster is not locked, so it takes no new key: lock it first, or evict the node without one, \
                 through `change_keys`",
            ),
            Self::OldKey => f.write_str("the cluster has had this unlock key before: make a new one"),
            Self::HasTasks => f.write_str(
                "this manager has tasks: stop and remove them first, or evict it with a new key, which removes them",
            ),
            Self::IsLearner => f.write_str(
                "a learner has this raft id: if it still has its directory, repeat `add`; otherwise `remove` it, and \
                 invite the machine under a new raft id",
            ),
            Self::LostLog => f.write_str(
                "this learner has lost entries that it had stored: `remove` it, and invite the machine under a new \
                 raft id",
            ),
            Self::SecondCopy => f.write_str(
                "another process still runs as this member, so the one at the new address is a copy: stop the copy \
                 and erase it, then stop the member, and move its directory",
            ),
            Self::OlderCopy => f.write_str(
                "the node at the new address lacks entries that this member has stored, so its directory is an older \
                 copy: stop it, and move the member's latest directory; if that is lost, `remove` the member",
            ),
            Self::Removed => {
                f.write_str("the cluster has removed this node: stop it, and give your orders to a member")
            }
            Self::Migrating => f.write_str(
                "this node is migrating, and the call would send a key command to nodes that cannot read it: \
                 once all nodes have migrated, restart each without NodeDir::migrating",
            ),
        }
    }
}

impl core::error::Error for MemberRefusal {}

impl From<PeerError> for MemberRefusal {
    fn from(error: PeerError) -> Self {
        let why = one_line(&error.to_string());
        match error {
            PeerError::Removed => Self::Removed,
            _ if error.is_unsupported() => Self::Unsupported(why),
            _ => Self::Unreachable(why),
        }
    }
}
