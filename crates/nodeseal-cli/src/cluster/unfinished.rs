//! Key changes that an earlier command left half done. The command that finishes one says so, because the operator saw
//! that change fail.

use nodeseal::Status;
use nodeseal::cluster::Cluster;
use nodeseal::key::Protection;

/// A change that is in the log, but has not taken full effect.
#[derive(Clone, Copy)]
pub(super) enum Unfinished {
    LockRemoval,
    /// The key file is behind the lock record of this version.
    Slots(u64),
    Resealing,
}

impl Unfinished {
    /// Finds the change, given the status of the keys from before the replica was opened.
    pub(super) fn find(keys: &Status, cluster: &Cluster) -> Option<Self> {
        match cluster.lock_record() {
            Some(record) if !record.is_locked() && keys.protection != Protection::Clear => {
                Some(Self::LockRemoval)
            }
            Some(record) if record.is_locked() && cluster.key_file_lags(keys) => {
                Some(Self::Slots(record.version()))
            }
            _ => is_resealing(keys, cluster).then_some(Self::Resealing),
        }
    }

    /// Reports the change if it is finished now.
    pub(super) fn report(self, keys: &Status, cluster: &Cluster) {
        match self {
            Self::LockRemoval if keys.protection == Protection::Clear => tell!(
                "finished an earlier `remove-lock` that had failed or was interrupted, so the \
                 store is NOT locked any more: omit the unlock key, or run `lock --to FILE`"
            ),
            Self::Slots(version) if keys.kek_version >= version => tell!(
                "finished an earlier change of the unlock key or the recovery key that had failed \
                 or was interrupted: the keys that it replaced no longer open the store"
            ),
            Self::Resealing if !is_resealing(keys, cluster) => tell!(
                "finished an earlier re-sealing that had failed or was interrupted: that changes no \
                 unlock key"
            ),
            _ => {}
        }
    }
}

fn is_resealing(keys: &Status, cluster: &Cluster) -> bool {
    keys.deks.len() > 1 || cluster.payload_key_is_due() || cluster.payload_keys().len() > 1
}
