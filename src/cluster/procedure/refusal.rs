//! The reasons for refusing a change of the keys.

use core::fmt;

use crate::cluster::Refusal;
use crate::id::NodeId;

/// The reason why a [`KeyIntent`](crate::cluster::KeyIntent) or a request was refused.
///
/// # Examples
///
/// See [`Replica::change_keys`](crate::cluster::Replica::change_keys).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyRefusal {
    /// The cluster is not locked.
    NotLocked,
    /// The cluster is locked with another key.
    AlreadyLocked,
    /// Another unlock key awaits confirmation.
    Pending,
    /// No unlock key awaits confirmation.
    NonePending,
    /// The key is not the pending one, or the key that was presented is not one of the cluster's.
    WrongKey,
    /// The new unlock key is one that the cluster has already.
    KeyInUse,
    /// The new unlock key was in use when a leak was declared.
    LeakedKey,
    /// The new unlock key is one of the last 64 that the cluster has retired.
    RetiredKey,
    /// Without the pending unlock key, only one that leaked would be left.
    KeepsLeakedKey,
    /// The recovery key is exposed, or is one of the last 64 that were removed.
    RecoveryKeyUsed,
    /// Another recovery key is enrolled, and a cluster has only one.
    HasRecoveryKey,
    /// The request replaces an exposed recovery key, which could then read its successor's card.
    RecoveryExposed,
    /// The key that was presented does not show that the caller could open the key files afterward.
    Strands,
    /// The replica was [opened to replace the lock](crate::cluster::Replica::open_to_replace_lock), and the change
    /// would keep the unlock key that may be lost.
    Unfinished,
    /// The manager is in the raft group, or is this one, so it would receive the new keys.
    StillMember(NodeId),
    /// A manager of a locked cluster is evicted only with a new unlock key.
    NewKeyNeeded,
    /// These managers may still use exposed keys. Repeat the change once they do not. An exposed recovery key may have been
    /// removed by now, and the cluster then has none.
    Lagging(Vec<NodeId>),
    /// The cluster refused a step.
    Cluster(Refusal),
    /// A later change has replaced this one, which was committed unless a snapshot hides that it was not. Keep its unlock
    /// key until no duties are left, because a manager that is down may need it.
    Superseded,
    /// This node's [policy](crate::NodeDir::lock_policy) demands a lock, so it would not start without one.
    MustStayLocked,
}

impl fmt::Display for KeyRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::NotLocked => "the cluster is not locked",
            Self::AlreadyLocked => "the cluster is already locked",
            Self::MustStayLocked => {
                "this node demands a lock, and would not start without one: to remove the lock, first \
                 restart every node with `LockPolicy::Any`"
            }
            Self::Pending => "a new unlock key is already pending",
            Self::NonePending => "no unlock key is pending",
            Self::WrongKey => "wrong key",
            Self::KeyInUse => {
                "the new unlock key is already in use: keep it, and make another one for a further change"
            }
            Self::Superseded => {
                "a later change has already replaced this one: get its unlock key, and \
                 keep both until no duties are left"
            }
            Self::LeakedKey => "this unlock key has leaked: make a new one",
            Self::RetiredKey => "the cluster has had this unlock key before: make a new one",
            Self::KeepsLeakedKey => {
                "the current unlock key has leaked: confirm the pending one, or replace it"
            }
            Self::RecoveryKeyUsed => {
                "this recovery key is exposed, or was removed before: make a new one"
            }
            Self::HasRecoveryKey => {
                "another recovery key is enrolled: to void that key and its shares for good, drop it first"
            }
            Self::RecoveryExposed => {
                "the old recovery key is exposed, and could read the new one: remove it first"
            }
            Self::Strands => {
                "this change could leave only a key that is lost: present the current unlock key"
            }
            Self::Unfinished => "an interrupted key change must be confirmed or replaced first",
            Self::StillMember(node) => {
                return write!(
                    f,
                    "{node} is in the raft group, and would get the new keys: evict only a node that \
                     has left. If a healthy node has taken its name or raft id, keep that one, and \
                     declare a leak (`KeyIntent::leak`)"
                );
            }
            Self::NewKeyNeeded => "evicting a manager of a locked cluster takes a new unlock key",
            Self::Lagging(nodes) => {
                let (first, more) = (nodes.first(), nodes.len().saturating_sub(1));
                write!(f, "{}", first.map_or("a manager", NodeId::as_str))?;
                if more != 0 {
                    write!(f, " and {more} more")?;
                }
                " may still have exposed keys, so the new recovery key is not enrolled: if an exposed \
                 one has been removed, the cluster has no recovery key until you repeat this"
            }
            Self::Cluster(refusal) => return refusal.fmt(f),
        };
        f.write_str(text)
    }
}

impl std::error::Error for KeyRefusal {}

impl From<KeyRefusal> for Refusal {
    fn from(refusal: KeyRefusal) -> Self {
        match refusal {
            KeyRefusal::Cluster(refusal) => refusal,
            other => Self::State(other.to_string()),
        }
    }
}
