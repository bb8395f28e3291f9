//! Conversions between openraft's types and nodeseal-raft's stored types. openraft's own encoding
//! is never stored.

use std::io;

use nodeseal_raft::{Transfer, format};
use openraft::entry::RaftEntry;
use openraft::storage::Snapshot;
use openraft::type_config::alias::{CommittedLeaderIdOf, LogIdOf, SnapshotMetaOf, SnapshotOf};
use openraft::vote::{RaftLeaderId, RaftTerm, RaftVote};
use openraft::{LogId, Membership, Node, NodeId, RaftTypeConfig, StoredMembership};

use crate::{EntryData, LeaderParts, Types};

/// An entry as nodeseal-raft stores it.
pub(crate) type Stored<C> = format::Entry<
    <C as RaftTypeConfig>::NodeId,
    <C as RaftTypeConfig>::Node,
    <C as RaftTypeConfig>::D,
>;

fn number(term: impl RaftTerm) -> io::Result<u64> {
    term.as_u64().ok_or_else(|| invalid("a term that does not fit a u64 cannot be stored"))
}

pub(crate) fn to_term<C: Types>(term: u64) -> io::Result<C::Term> {
    C::Term::try_from(term)
        .map_err(|_| invalid("the store holds a term that is too large for the application's type"))
}

pub(crate) fn leader<C: Types>(
    leader: &CommittedLeaderIdOf<C>,
) -> io::Result<format::LeaderId<C::NodeId>> {
    let (term, node) = C::LeaderId::parts(leader);
    Ok(format::LeaderId { term: number(term)?, node: node.cloned() })
}

pub(crate) fn log_id<C: Types>(id: &LogIdOf<C>) -> io::Result<format::LogId<C::NodeId>> {
    Ok(format::LogId { leader: leader::<C>(&id.leader_id)?, index: id.index })
}

pub(crate) fn to_log_id<C: Types>(id: format::LogId<C::NodeId>) -> io::Result<LogIdOf<C>> {
    let leader = C::LeaderId::committed(to_term::<C>(id.leader.term)?, id.leader.node);
    Ok(LogId::new(leader.ok_or_else(other_leaders)?, id.index))
}

pub(crate) fn vote<C: Types>(vote: &C::Vote) -> io::Result<format::Vote<C::NodeId>> {
    let leader = vote.leader_id();
    let leader =
        format::LeaderId { term: number(leader.term())?, node: Some(leader.node_id().clone()) };
    Ok(format::Vote { leader, committed: vote.is_committed() })
}

pub(crate) fn to_vote<C: Types>(stored: format::Vote<C::NodeId>) -> io::Result<C::Vote> {
    let term = to_term::<C>(stored.leader.term)?;
    let node = stored.leader.node.ok_or_else(|| {
        invalid("the stored vote names no node: it was written with another kind of leader ids")
    })?;
    Ok(C::Vote::from_leader_id(C::LeaderId::new(term, node), stored.committed))
}

fn membership<N: NodeId, M: Node>(members: &Membership<N, M>) -> format::Membership<N, M> {
    let nodes = members.nodes().map(|(id, node)| (id.clone(), node.clone())).collect();
    format::Membership { configs: members.get_joint_config().clone(), nodes }
}

fn to_membership<N: NodeId, M: Node>(
    members: format::Membership<N, M>,
) -> io::Result<Membership<N, M>> {
    // The error shows ids alone.
    Membership::new(members.configs, members.nodes)
        .map_err(|e| invalid(format!("the store holds a membership that openraft refuses: {e}")))
}

pub(crate) fn meta<C: Types>(
    meta: &SnapshotMetaOf<C>,
) -> io::Result<format::SnapshotMeta<C::NodeId, C::Node>> {
    let members = &meta.last_membership;
    Ok(format::SnapshotMeta {
        last: meta.last_log_id.as_ref().map(log_id::<C>).transpose()?,
        membership_at: members.log_id().as_ref().map(log_id::<C>).transpose()?,
        membership: membership(members.membership()),
        // openraft 0.10 has no names for snapshots.
        id: String::new(),
    })
}

pub(crate) fn to_meta<C: Types>(
    meta: format::SnapshotMeta<C::NodeId, C::Node>,
) -> io::Result<SnapshotMetaOf<C>> {
    let last_log_id = meta.last.map(to_log_id::<C>).transpose()?;
    let membership_at = meta.membership_at.map(to_log_id::<C>).transpose()?;
    let members = to_membership(meta.membership)?;
    let last_membership = StoredMembership::new(membership_at, members);
    Ok(SnapshotMetaOf::<C> { last_log_id, last_membership })
}

pub(crate) fn to_snapshot<C: Types>(
    found: nodeseal_raft::Snapshot<C::NodeId, C::Node>,
) -> io::Result<SnapshotOf<C, Transfer>> {
    Ok(Snapshot { meta: to_meta::<C>(found.meta)?, snapshot: found.data })
}

pub(crate) fn stored<C: Types>(entry: C::Entry) -> io::Result<Stored<C>> {
    let id = log_id::<C>(&entry.log_id())?;
    let payload = match entry.get_membership() {
        Some(members) => format::Payload::Membership(membership(&members)),
        None => entry.into_data().map_or(format::Payload::Blank, format::Payload::Normal),
    };
    Ok(format::Entry { id, payload })
}

pub(crate) fn loaded<C: Types>(stored: Stored<C>) -> io::Result<C::Entry> {
    let id = to_log_id::<C>(stored.id)?;
    Ok(match stored.payload {
        format::Payload::Blank => C::Entry::new_blank(id),
        format::Payload::Normal(data) => C::Entry::new_normal(id, data),
        format::Payload::Membership(members) => {
            C::Entry::new_membership(id, to_membership(members)?)
        }
    })
}

fn other_leaders() -> io::Error {
    invalid(
        "the store was written with leader ids of the other kind: use `leader_id_std` for what openraft \
         0.9 wrote with its feature `single-term-leader`, and `leader_id_adv` for what it wrote without",
    )
}

fn invalid(text: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}
