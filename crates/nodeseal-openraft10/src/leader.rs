//! Splitting and rebuilding openraft's leader ids.

use openraft::NodeId;
use openraft::vote::{RaftLeaderId, RaftTerm, leader_id_adv, leader_id_std};

/// A leader id whose committed form, used in entries, can be split into parts and rebuilt.
///
/// Both of openraft's leader ids implement this trait. Implement it for a custom one.
pub trait LeaderParts: RaftLeaderId {
    /// Returns the term and, if the committed form has it, the node.
    fn parts(committed: &Self::Committed) -> (Self::Term, Option<&Self::NodeId>);

    /// Returns the committed form with these parts, or `None` if it has a node and none is given,
    /// or the other way round.
    fn committed(term: Self::Term, node: Option<Self::NodeId>) -> Option<Self::Committed>;
}

/// Allows several leaders in one term, as openraft 0.9 does by default.
impl<T: RaftTerm, N: NodeId> LeaderParts for leader_id_adv::LeaderId<T, N> {
    fn parts(committed: &Self::Committed) -> (T, Option<&N>) {
        (committed.term, Some(&committed.node_id))
    }

    fn committed(term: T, node: Option<N>) -> Option<Self::Committed> {
        node.map(|node_id| Self { term, node_id })
    }
}

/// Allows one leader in each term, as openraft 0.9 does with its feature `single-term-leader`.
impl<T: RaftTerm, N: NodeId> LeaderParts for leader_id_std::LeaderId<T, N> {
    fn parts(committed: &Self::Committed) -> (T, Option<&N>) {
        (committed.term, None)
    }

    fn committed(term: T, node: Option<N>) -> Option<Self::Committed> {
        node.is_none().then(|| leader_id_std::CommittedLeaderId::new(term))
    }
}
