//! Restoring a backup into an empty store.

use std::collections::{BTreeMap, BTreeSet};

use nodeseal::cluster::Cluster;
use nodeseal::{Error, Store};
use nodeseal_raft::format::Membership;
use openraft::{CommittedLeaderId, RaftTypeConfig};

use crate::convert;

/// Fills an empty store with the state of a [backup](nodeseal::cluster::Backup), for a new cluster of the node `id` alone.
///
/// Start a [`Manager`](crate::Manager) on it, and add the other managers with empty stores and new ids. See
/// [`nodeseal_raft::machine::restore`] for the keyring.
///
/// # Errors
///
/// Fails like [`nodeseal_raft::machine::restore`].
pub fn restore<C: RaftTypeConfig>(
    store: &Store,
    id: C::NodeId,
    node: C::Node,
    state: &Cluster,
) -> Result<(), Error> {
    let leader = convert::leader(&CommittedLeaderId::new(1, id.clone()));
    let configs = vec![BTreeSet::from([id.clone()])];
    let membership = Membership { configs, nodes: BTreeMap::from([(id, node)]) };
    nodeseal_raft::machine::restore(store, leader, membership, state)
}
