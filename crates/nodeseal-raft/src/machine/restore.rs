//! Restoring a backup into an empty store.

use nodeseal::cluster::{Cluster, Replica};
use nodeseal::store::Change;
use nodeseal::{Error, Store};

use crate::format::{HardState, LeaderId, LogId, Membership, SnapshotMeta, Vote};
use crate::{Data, NodeId, snapshot, stream};

/// Fills an empty store with the state of a [backup](nodeseal::cluster::Backup), in one write.
///
/// The store is then the log of a new cluster with these members. Start the engine on it, and let the other nodes join
/// with empty stores.
///
/// The log continues after the last command of the backup, as if `leader` had written the next one. The state begins
/// its [next incarnation](Cluster::next_incarnation): workers accept its assignments even if they have seen later ones.
/// The audit file gets a `restore` event at the first start. The call waits for the disk.
///
/// Create the keyring with [`Protector::lock_record`](nodeseal::Protector::lock_record) of the state's lock record, so
/// that it opens with the cluster's unlock key.
///
/// # Errors
///
/// Fails like [`Replica::restore_into`].
pub fn restore<N: NodeId, M: Data>(
    store: &Store,
    leader: LeaderId<N>,
    membership: Membership<N, M>,
    state: &Cluster,
) -> Result<(), Error> {
    Replica::restore_into(store, state, |index, writer, len| {
        let last = LogId { leader: leader.clone(), index };
        let (at, vote) = (last.sealed().map_err(stream)?, Some(Vote { leader, committed: false }));
        let hard = HardState { vote, committed: Some(last.clone()), purged: Some(last.clone()) };
        let membership_at = Some(last.clone());
        let meta = SnapshotMeta { last: Some(last), membership_at, membership, id: String::new() };
        let mut change = Change::new();
        change.vote(&hard.encode()?);
        Ok((snapshot::finish(at, &meta.encode()?, (writer, len))?, change))
    })
}
