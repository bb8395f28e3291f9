//! Whether the cluster has lost its recovery key, and the mark of an operator who wants no new one.

use super::{Cluster, Referrer};

/// A referrer without secrets is the mark, because every release stores one, and no node's removal takes it along.
const DECLINED: &str = "nodeseal.recovery-key-declined";

/// Returns the mark that covers the loss of the recovery key with this fingerprint, and no later loss.
pub(super) fn declined(fingerprint: u64) -> Referrer {
    Referrer::new(DECLINED, &format!("{fingerprint:016x}"))
}

impl Cluster {
    /// Returns the fingerprint of the last recovery key, if the cluster is locked, has none now, and nobody has declined.
    pub(super) fn lost_recovery_key(&self) -> Option<u64> {
        self.lock_record().filter(|record| record.is_locked() && !record.has_recovery())?;
        let last = *self.keys.former_recovery.last()?;
        (!self.referrers.contains(&declined(last))).then_some(last)
    }
}
