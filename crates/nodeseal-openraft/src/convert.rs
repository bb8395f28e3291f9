//! Conversions between openraft's types and nodeseal-raft's stored types. openraft's own encoding
//! is never stored.

use std::io;

use nodeseal_raft::format;
use openraft::{
    CommittedLeaderId, LeaderId, LogId, Membership, Node, NodeId, SnapshotMeta, StoredMembership,
    Vote,
};

/// Returns the node of a leader's id.
///
/// With openraft's feature `single-term-leader`, which any package of a build may turn on, the leaders' ids
/// in entries have none, and this method is called. Otherwise their own takes precedence.
#[allow(dead_code, reason = "unused without that feature")]
trait VotedFor {
    fn voted_for<N>(&self) -> Option<N> {
        None
    }
}

impl<T> VotedFor for T {}

pub(crate) fn leader<N: NodeId>(leader: &CommittedLeaderId<N>) -> format::LeaderId<N> {
    format::LeaderId { term: leader.term, node: leader.voted_for() }
}

pub(crate) fn log_id<N: NodeId>(id: &LogId<N>) -> format::LogId<N> {
    format::LogId { leader: leader(&id.leader_id), index: id.index }
}

pub(crate) fn to_log_id<N: NodeId>(id: format::LogId<N>) -> io::Result<LogId<N>> {
    let node = id.leader.node.clone().unwrap_or_default();
    let made = LogId::new(CommittedLeaderId::new(id.leader.term, node), id.index);
    if log_id(&made) == id { Ok(made) } else { Err(other_leaders()) }
}

pub(crate) fn vote<N: NodeId>(vote: &Vote<N>) -> format::Vote<N> {
    let leader = format::LeaderId { term: vote.leader_id.term, node: vote.leader_id.voted_for() };
    format::Vote { leader, committed: vote.committed }
}

pub(crate) fn to_vote<N: NodeId>(stored: format::Vote<N>) -> io::Result<Vote<N>> {
    let term = stored.leader.term;
    let leader_id = match stored.leader.node.clone() {
        Some(node) => LeaderId::new(term, node),
        None => LeaderId { term, ..LeaderId::default() },
    };
    let made = Vote { leader_id, committed: stored.committed };
    if vote(&made) == stored { Ok(made) } else { Err(other_leaders()) }
}

pub(crate) fn membership<N: NodeId, M: Node>(
    members: &Membership<N, M>,
) -> format::Membership<N, M> {
    let nodes = members.nodes().map(|(id, node)| (id.clone(), node.clone())).collect();
    format::Membership { configs: members.get_joint_config().clone(), nodes }
}

pub(crate) fn to_membership<N: NodeId, M: Node>(
    members: format::Membership<N, M>,
) -> Membership<N, M> {
    Membership::new(members.configs, members.nodes)
}

pub(crate) fn meta<N: NodeId, M: Node>(meta: &SnapshotMeta<N, M>) -> format::SnapshotMeta<N, M> {
    format::SnapshotMeta {
        last: meta.last_log_id.as_ref().map(log_id),
        membership_at: meta.last_membership.log_id().as_ref().map(log_id),
        membership: membership(meta.last_membership.membership()),
        id: meta.snapshot_id.clone(),
    }
}

pub(crate) fn to_meta<N: NodeId, M: Node>(
    meta: format::SnapshotMeta<N, M>,
) -> io::Result<SnapshotMeta<N, M>> {
    let last_log_id = meta.last.map(to_log_id).transpose()?;
    let membership_at = meta.membership_at.map(to_log_id).transpose()?;
    let last_membership = StoredMembership::new(membership_at, to_membership(meta.membership));
    // openraft tells two transfers apart by it. An engine without such ids leaves it empty.
    let snapshot_id = match &last_log_id {
        Some(last) if meta.id.is_empty() => last.to_string(),
        _ => meta.id,
    };
    Ok(SnapshotMeta { last_log_id, last_membership, snapshot_id })
}

fn other_leaders() -> io::Error {
    let text = "the store was written with a different setting of openraft's feature \
                `single-term-leader`: restore that setting";
    io::Error::new(io::ErrorKind::InvalidData, text)
}
