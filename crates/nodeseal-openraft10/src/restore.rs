//! Restoring a backup into an empty store.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use nodeseal::cluster::Cluster;
use nodeseal::store::VerifiedBackup;
use nodeseal::{Error, Protector, Store, UnlockKey};
use nodeseal_raft::format::{LeaderId, Membership};
use nodeseal_raft::machine::Application;
use nodeseal_raft::node_record::NodeRecord;
use openraft::vote::RaftLeaderId;

use crate::{Types, convert};

/// Fills an empty store with the state of a [backup](nodeseal::cluster::Backup), for a new cluster of the node `id`
/// alone.
///
/// Drop the store, and start the node with [`Manager::open`](crate::Manager::open). Then add the other managers, with empty
/// directories and new ids. A restored node needs a new [anchor](nodeseal::NodeDir::anchor).
/// [`nodeseal_raft::machine::restore`] has the details.
///
/// # Errors
///
/// Fails like [`nodeseal_raft::machine::restore`].
///
/// # Examples
///
/// ```
/// # use nodeseal::cluster::Backup;
/// # use nodeseal::{NodeDir, Protector, UnlockKey};
/// # use nodeseal_openraft10::restore;
/// # fn example<C: nodeseal_openraft10::Types<NodeId = u64>>(
/// #     dir: NodeDir, backup_key: UnlockKey, address: C::Node,
/// # ) -> nodeseal::Result<()> {
/// let state = Backup::open("m1.backup")?.unlock(&backup_key)?;
/// let protector = match state.lock_record() {
///     Some(record) => Protector::lock_record(record),
///     None => Protector::unlock_key(&backup_key),
/// };
/// restore::<C>(&dir.create(protector, &[])?, 7, address, &state)?; // `dir` is a `NodeDir`
/// # Ok(())
/// # }
/// ```
pub fn restore<C: Types>(
    store: &Store,
    id: C::NodeId,
    node: C::Node,
    state: &Cluster,
) -> Result<(), Error> {
    let (record, (leader, membership)) = (record_of(&id), alone::<C>(id, node)?);
    nodeseal_raft::machine::restore(store, leader, membership, state)?;
    record.save(store)
}

/// Creates the node `id`, as the only member of a new cluster, from the backup of a [`WithKeys`](crate::WithKeys).
///
/// Drop the result, and start the node with [`Manager::open_with`](crate::Manager::open_with). Then let the other nodes join
/// with empty directories. A restored node needs a new [anchor](nodeseal::NodeDir::anchor).
///
/// With a `new_key`, only that key opens the new cluster. With `None`, the backup's keys do.
/// [`nodeseal_raft::machine::restore_with`] has the details.
///
/// # Errors
///
/// Fails like [`nodeseal_raft::machine::restore_with`].
///
/// # Examples
///
/// ```
/// # use nodeseal::store::StoreBackup;
/// # use nodeseal::{Identity, NodeDir, UnlockKey};
/// # use nodeseal_openraft10::{Application, restore_with};
/// # fn restore<C: nodeseal_openraft10::Types<NodeId = u64>>(
/// #     old_key: UnlockKey, new_key: UnlockKey, address: C::Node, empty: impl Application<Command = C::D>,
/// # ) -> nodeseal::Result<()> {
/// let backup = StoreBackup::open("m1.backup")?.unlock(&old_key)?;
/// let dir = NodeDir::new("/var/lib/m7", Identity::new("prod", "m7")?, |alert| eprintln!("{alert}"));
/// let create = |protector| Ok((dir.create(protector, &[])?, empty));
/// restore_with::<C, _>(backup, Some(&new_key), 7, address, create)?;
/// # Ok(())
/// # }
/// ```
pub fn restore_with<C: Types, A: Application<Command = C::D>>(
    backup: VerifiedBackup,
    new_key: Option<&UnlockKey>,
    id: C::NodeId,
    node: C::Node,
    create: impl FnOnce(Protector) -> io::Result<(Store, A)>,
) -> Result<(Store, A), Error> {
    let (record, (leader, membership)) = (record_of(&id), alone::<C>(id, node)?);
    let (store, application) =
        nodeseal_raft::machine::restore_with(backup, new_key, leader, membership, create)?;
    record.save(&store)?;
    Ok((store, application))
}

/// Returns the state for [`restore`] from the backup of [`Manager::backup_alone`](crate::Manager::backup_alone) or
/// `nodeseal store backup`, for a cluster without a state machine of its own. Pass a `new_key`, because the survivor
/// may have missed a leak.
///
/// # Errors
///
/// Fails like [`nodeseal_raft::machine::state_in`].
///
/// # Examples
///
/// ```
/// # use nodeseal::{NodeDir, Protector, UnlockKey, store::StoreBackup};
/// # use nodeseal_openraft10::{restore, state_in};
/// # fn example<C: nodeseal_openraft10::Types<NodeId = u64>>(
/// #     dir: NodeDir, old_key: UnlockKey, new_key: UnlockKey, address: C::Node,
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// let state = state_in::<C>(StoreBackup::open("m1.rescue")?.unlock(&old_key)?, Some(&new_key))?;
/// let protector = Protector::lock_record(state.lock_record().ok_or("it has no lock record")?);
/// restore::<C>(&dir.create(protector, &[])?, 7, address, &state)?;
/// # Ok(())
/// # }
/// ```
pub fn state_in<C: Types>(
    backup: VerifiedBackup,
    new_key: Option<&UnlockKey>,
) -> Result<Cluster, Error> {
    nodeseal_raft::machine::state_in::<C::NodeId, C::Node>(backup, new_key)
}

/// The restored state has the cluster's id.
fn record_of(id: &impl ToString) -> NodeRecord {
    NodeRecord { id: Some(id.to_string()), ..NodeRecord::default() }
}

/// The first leader and the members of a cluster.
type Founded<N, M> = (LeaderId<N>, Membership<N, M>);

fn alone<C: Types>(id: C::NodeId, node: C::Node) -> Result<Founded<C::NodeId, C::Node>, Error> {
    let leader = C::LeaderId::new(convert::to_term::<C>(1).map_err(Error::Stream)?, id.clone());
    let leader = convert::leader::<C>(&leader.to_committed()).map_err(Error::Stream)?;
    let configs = vec![BTreeSet::from([id.clone()])];
    let membership = Membership { configs, nodes: BTreeMap::from([(id, node)]) };
    Ok((leader, membership))
}
