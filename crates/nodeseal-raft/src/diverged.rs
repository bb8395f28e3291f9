//! Noticing that the leader lacks entries which this node has committed.
//!
//! Raft rules that out, so engines do not look. [`accept_loss`](crate::accept_loss) makes it possible.

use std::io;

use crate::format::LogId;

impl<N: PartialEq> LogId<N> {
    /// Checks that this entry, which a node has committed, can be in one log with the current leader's entry `other`.
    ///
    /// # Errors
    ///
    /// Fails with `InvalidData` if `other` replaces this entry, or comes before it in a later term. The node must stop.
    ///
    /// ```
    /// use nodeseal_raft::format::{LeaderId, LogId};
    ///
    /// let id = |term, index| LogId { leader: LeaderId { term, node: Some(1_u64) }, index };
    /// assert!(id(1, 10).check_kept(&id(2, 11)).is_ok());
    /// assert!(id(1, 10).check_kept(&id(2, 7)).is_err());
    /// ```
    pub fn check_kept(&self, other: &Self) -> io::Result<()> {
        let replaced = other.index == self.index && other.leader != self.leader;
        if replaced || (other.index < self.index && other.leader.term > self.leader.term) {
            return Err(diverged(self.index));
        }
        Ok(())
    }
}

pub(crate) fn diverged(index: u64) -> io::Error {
    let text = format!(
        "the node has diverged: the leader lacks its committed entry {index}. Remove the node, and let it \
         join again with an empty store and a new id"
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}
