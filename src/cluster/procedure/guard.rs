//! The checks that a request meets before it is proposed. They are not part of [`Cluster::apply`], which must replay
//! old logs to the same state.

use super::refusal::KeyRefusal;
use crate::cluster::notes::unlock_cards;
use crate::cluster::{Cluster, Request};
use crate::key::{Card, LockRecord, LockSetting};

/// Refuses a request after which a key that leaked or was retired, or that others can forge for, would pass for a clean one.
pub(in crate::cluster) fn check(cluster: &Cluster, request: &Request) -> Result<(), KeyRefusal> {
    let Some(before) = cluster.lock_record() else { return Ok(()) };
    let drops_pending = match request {
        Request::WithdrawUnlockKey { version } => *version == before.version(),
        // A stale record is the cluster's to refuse.
        Request::SetLock { record, .. } if record.version() > before.version() => {
            let mut new = unlock_cards(record);
            new.retain(|card| !unlock_cards(before).iter().any(|known| known.same(card)));
            check_new(cluster, &new)?;
            // With a new leak, the cluster knows that the new recovery key is exposed too.
            let replaces = record.has_recovery() && !record.same_recovery(before);
            if replaces && cluster.recovery_is_exposed() && !declares_leak(record) {
                return Err(KeyRefusal::RecoveryExposed);
            }
            record.same_current(before) && !record.has_pending()
        }
        _ => false,
    };
    // A node that joins or catches up trusts the newest unlock key.
    if drops_pending && before.has_pending() && cluster.current_key_has_leaked() {
        return Err(KeyRefusal::KeepsLeakedKey);
    }
    Ok(())
}

/// Refuses new unlock keys that the cluster has had before.
pub(super) fn check_new(cluster: &Cluster, cards: &[&Card]) -> Result<(), KeyRefusal> {
    if cards.iter().any(|card| cluster.has_leaked(card)) {
        Err(KeyRefusal::LeakedKey)
    } else if cards.iter().any(|card| cluster.keys.has_retired(card)) {
        Err(KeyRefusal::RetiredKey)
    } else {
        Ok(())
    }
}

pub(in crate::cluster) const fn declares_leak(record: &LockRecord) -> bool {
    record.leaked() != 0 && record.leaked() == record.version()
}

pub(super) const fn current(record: &LockRecord) -> Option<&Card> {
    match record.lock() {
        LockSetting::On { current, .. } => Some(&current.card),
        LockSetting::Off => None,
    }
}

pub(super) const fn pending(record: &LockRecord) -> Option<&Card> {
    match record.lock() {
        LockSetting::On { pending: Some(pending), .. } => Some(&pending.card),
        _ => None,
    }
}

pub(super) const fn recovery(record: &LockRecord) -> Option<&Card> {
    match record.lock() {
        LockSetting::On { recovery, .. } => recovery.as_ref(),
        LockSetting::Off => None,
    }
}
