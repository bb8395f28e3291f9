//! Telling that a change of the unlock key was committed, although a later change hides it.

use super::guard::{current, pending};
use super::intent::{Goal, Proposed};
use super::refusal::KeyRefusal;
use crate::cluster::notes::of_record;
use crate::cluster::{Cluster, Request};
use crate::key::LockRecord;

/// Notes the lock record that `request` leads to.
pub(super) fn remember(cluster: &Cluster, goal: &Goal, request: &Request) {
    let Some(new) = goal.new_key() else { return };
    let name = |record: &LockRecord| Proposed {
        version: record.version(),
        leaked: record.leaked(),
        record: of_record(record),
    };
    *new.proposed() = match request {
        Request::SetLock { record, .. } => Some(name(record)),
        Request::ConfirmUnlockKey { .. } => {
            cluster.lock_record().and_then(|record| record.confirm().ok()).as_ref().map(name)
        }
        _ => return,
    };
}

/// Returns `true` if the goal's record must not be proposed again, because that could undo a later change.
pub(super) fn is_committed(cluster: &Cluster, goal: &Goal) -> bool {
    let record = cluster.lock_record().filter(|record| record.is_locked());
    let Some((new, record)) = goal.new_key().zip(record) else { return false };
    let Some(Proposed { version, leaked, record: proposed }) = *new.proposed() else {
        return false;
    };
    // A snapshot may have hidden which record got that version.
    let may_be =
        cluster.record_seen(version).map_or(record.version() > version, |seen| seen == proposed);
    may_be
        && match goal {
            Goal::Leak { .. } | Goal::Evict { .. } => record.leaked() >= leaked,
            Goal::Confirm(_) => !new.is(pending(record)),
            // A key that was only withdrawn may be added again.
            Goal::Rotate { .. } => {
                record.has_pending()
                    || new.is(current(record))
                    || cluster.has_leaked(&new.card)
                    || cluster.keys.has_retired(&new.card)
            }
            _ => true,
        }
}

/// Ends a change, unless its key no longer opens the cluster.
pub(super) fn finish(cluster: &Cluster, goal: &Goal) -> Result<(), KeyRefusal> {
    let Some(new) = goal.new_key() else { return Ok(()) };
    if !cluster.lock_record().is_some_and(|it| new.is(current(it)) || new.is(pending(it))) {
        return Err(KeyRefusal::Superseded);
    }
    // A repeated leak would bring its key back at once, in place of any later one.
    if !matches!(goal, Goal::Leak { .. }) {
        *new.proposed() = None;
    }
    Ok(())
}
