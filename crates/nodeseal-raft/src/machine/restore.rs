//! Restoring a backup into an empty store.

use std::io::Write;

use nodeseal::cluster::Cluster;
use nodeseal::seal::LogId as SealedId;
use nodeseal::store::Change;
use nodeseal::{Error, Misuse, Store};

use crate::format::{HardState, LeaderId, LogId, Membership, SnapshotMeta, Vote};
use crate::{Data, NodeId, snapshot, stream};

/// Fills an empty store with the state of a [backup](nodeseal::cluster::Backup), in one write.
///
/// The store is then the log of a new cluster with these members. Start the engine on it, and let the other nodes join
/// with empty stores.
///
/// The log continues after the last command of the backup, as if `leader` had written the next one. The state begins
/// its [next incarnation](Cluster::next_incarnation): workers accept its assignments even if they have seen later ones.
/// The call waits for the disk.
///
/// Create the keyring with [`Protector::lock_record`](nodeseal::Protector::lock_record) of the state's lock record, so
/// that it opens with the cluster's unlock key.
///
/// # Errors
///
/// Fails with [`Misuse::State`] if the store is not empty. Otherwise fails like [`Store::install`]:
/// the store is then either empty or fully restored.
pub fn restore<N: NodeId, M: Data>(
    store: &Store,
    leader: LeaderId<N>,
    membership: Membership<N, M>,
    state: &Cluster,
) -> Result<(), Error> {
    if store.state().last != SealedId::START || store.snapshot_at().is_some() {
        return Err(Misuse::State("a backup can be restored only to an empty store").into());
    }
    let state = state.restored()?;
    let last = LogId { leader: leader.clone(), index: state.applied() };
    let (at, vote) = (last.sealed().map_err(stream)?, Some(Vote { leader, committed: false }));
    let hard = HardState { vote, committed: Some(last.clone()), purged: Some(last.clone()) };
    let membership_at = Some(last.clone());
    let meta = SnapshotMeta { last: Some(last), membership_at, membership, id: String::new() };
    let mut writer = store.write_snapshot()?;
    let bytes = state.encode();
    writer.write_all(bytes.expose()).map_err(Error::Stream)?;
    let snapshot = snapshot::finish(at, &meta.encode()?, (writer, bytes.len() as u64))?;
    let mut change = Change::new();
    change.purge(at).vote(&hard.encode()?);
    store.install(snapshot, change)
}
