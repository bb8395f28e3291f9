//! The things that a call can wait for.

use core::fmt;

/// What a call waits for. `Display` gives the operator's text for a wait that has lasted until the deadline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// A leader that has a majority.
    Leader,
    /// The entries that the leader has committed.
    Entries,
    /// The first leader's id and lock record for the cluster.
    Founding,
    /// An answer from the node with this raft id.
    Answer(String),
    /// The learner with this raft id, until it has caught up.
    Learner(String),
    /// The disks of the voters that are to remain.
    Voters,
    /// This node's own disk.
    Disk,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str(
                "no leader with a majority has answered in time: start the nodes that are down; if one has a new \
                 address, record that with `move`; if the majority is lost for good, use `backup-alone`",
            ),
            Self::Entries => f.write_str(
                "the leader answers, but this node has not applied its entries in time: if this node has a new \
                 address, record that with `move`; otherwise it is far behind, its disk is slow, or it is \
                 rebuilding its rows after a leak",
            ),
            Self::Founding => f.write_str(
                "the leader has not recorded the cluster's id and keys in time: see its problems in `status`",
            ),
            Self::Answer(id) => write!(f, "node {id} has not answered in time: start it, and check its address"),
            Self::Learner(id) => write!(
                f,
                "node {id} has not caught up in time: a large snapshot may be on its way; otherwise check its disk \
                 and that the leader reaches it, or `remove` it"
            ),
            Self::Voters => f.write_str("the other voters have not stored an entry in time: check their disks"),
            Self::Disk => f.write_str("this node's disk has not answered in time"),
        }
    }
}
