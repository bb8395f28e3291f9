//! The adapter's bounds on openraft's type configuration.

use nodeseal_raft::{Data, NodeId};
use openraft::{ChangeMembers, Membership, RaftTypeConfig};

use crate::{EntryData, LeaderParts};

/// The bounds on an application's types. Every `RaftTypeConfig` that meets the bounds implements
/// it.
///
/// Node ids, node data and the application's data are stored as their `serde` implementation writes
/// them. For a directory that openraft 0.9 wrote, these must stay unchanged. `Membership` and `MembershipEdit` must be
/// openraft's own, as they are by default.
///
/// The default [`Encoding`](crate::Encoding) is postcard, which has [limits](Data).
pub trait Types:
    RaftTypeConfig<
        NodeId: NodeId,
        Node: Data,
        D: Data,
        Term: TryFrom<u64>,
        LeaderId: LeaderParts,
        Entry: EntryData,
        Membership = Membership<<Self as RaftTypeConfig>::NodeId, <Self as RaftTypeConfig>::Node>,
        MembershipEdit = ChangeMembers<
            <Self as RaftTypeConfig>::NodeId,
            <Self as RaftTypeConfig>::Node,
        >,
    >
{
}

impl<C> Types for C where
    C: RaftTypeConfig<
            NodeId: NodeId,
            Node: Data,
            D: Data,
            Term: TryFrom<u64>,
            LeaderId: LeaderParts,
            Entry: EntryData,
            Membership = Membership<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>,
            MembershipEdit = ChangeMembers<
                <C as RaftTypeConfig>::NodeId,
                <C as RaftTypeConfig>::Node,
            >,
        >
{
}
