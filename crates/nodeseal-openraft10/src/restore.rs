//! Restoring a backup into an empty store.

use std::collections::{BTreeMap, BTreeSet};

use nodeseal::cluster::Cluster;
use nodeseal::{Error, Store};
use nodeseal_raft::format::Membership;
use openraft::vote::RaftLeaderId;

use crate::{Types, convert};

/// Fills an empty store with the state of a [backup](nodeseal::cluster::Backup), for a new cluster of the node `id`
/// alone.
///
/// Start a [`Manager`](crate::Manager) on it, and add the other managers with empty stores and new ids. See
/// [`nodeseal_raft::machine::restore`] for the keyring.
///
/// # Errors
///
/// Fails like [`nodeseal_raft::machine::restore`].
pub fn restore<C: Types>(
    store: &Store,
    id: C::NodeId,
    node: C::Node,
    state: &Cluster,
) -> Result<(), Error> {
    let leader = C::LeaderId::new(convert::to_term::<C>(1).map_err(Error::Stream)?, id.clone());
    let leader = convert::leader::<C>(&leader.to_committed()).map_err(Error::Stream)?;
    let configs = vec![BTreeSet::from([id.clone()])];
    let membership = Membership { configs, nodes: BTreeMap::from([(id, node)]) };
    nodeseal_raft::machine::restore(store, leader, membership, state)
}
