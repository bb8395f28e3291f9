//! The procedure that changes the cluster's keys.
//!
//! Each step follows from the state, so asking again resumes an interrupted change. An intent remembers only the record
//! that it has proposed, because a later change can hide that this one was committed.

use super::recovery::declined;
use super::{Cluster, ObjectKind, PayloadKey, Refusal, Request};
use crate::error::{Error, Result};
use crate::id::NodeId;
use crate::key::{LockRecord, RecoveryCard};

mod guard;
mod intent;
mod overtaken;
mod refusal;

pub(super) use guard::check;
pub(super) use guard::declares_leak;
use guard::{current, pending, recovery};
pub use intent::KeyIntent;
use intent::{Goal, Held, NewKey};
pub use refusal::KeyRefusal;

/// The next thing to do for a [`KeyIntent`]. Do it, then call [`Replica::next_step`](super::Replica::next_step) again.
///
/// # Examples
///
/// See [`Replica::next_step`](super::Replica::next_step).
#[derive(Debug, Clone)]
#[non_exhaustive]
#[must_use = "the keys change only if the step is taken"]
pub enum KeyStep {
    /// Propose this request, and wait until this replica has applied it. It is safe to propose it twice.
    Propose(Request),
    /// Run this node's maintenance: re-seal its log, and propose what [`Replica::due`](super::Replica::due) returns.
    Upkeep,
    /// The change continues once these managers have reported that they use no exposed key.
    Wait(Vec<NodeId>),
    /// The cluster has the change, and this node has followed it. Managers that are down follow when they are back.
    Done,
}

/// The things that a node knows beside the cluster's state.
pub(super) struct Facts<'a> {
    pub(super) me: &'a NodeId,
    /// The lock record that the key file has applied.
    pub(super) held: &'a LockRecord,
    /// The key file is kept from following the cluster's record, whose unlock key may be lost.
    pub(super) is_held_back: bool,
    /// The node has not followed the cluster's record, re-sealed its log or reported its keys.
    pub(super) is_unsettled: bool,
    /// The node's next start would refuse a key file that is not locked.
    pub(super) must_stay_locked: bool,
}

/// The reason why there is no step.
enum Stop {
    Refused(KeyRefusal),
    Failed(Error),
}

impl From<KeyRefusal> for Stop {
    fn from(refusal: KeyRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

type Step = Result<KeyStep, Stop>;

pub(super) fn next_step(
    cluster: &Cluster,
    facts: &Facts<'_>,
    intent: &KeyIntent,
) -> Result<Result<KeyStep, KeyRefusal>> {
    // The key file would ignore or refuse a record that is built on an older one.
    if cluster.is_behind(facts.held) {
        return Ok(Ok(KeyStep::Upkeep));
    }
    let goal = intent.goal();
    let is_committed = !facts.is_held_back && overtaken::is_committed(cluster, goal);
    Ok(match toward(cluster, facts, goal, is_committed) {
        Ok(KeyStep::Propose(request)) => check(cluster, &request).map(|()| {
            overtaken::remember(cluster, goal, &request);
            KeyStep::Propose(request)
        }),
        Ok(KeyStep::Done) if facts.is_unsettled => Ok(KeyStep::Upkeep),
        Ok(KeyStep::Done) => overtaken::finish(cluster, goal).map(|()| KeyStep::Done),
        Ok(step) => Ok(step),
        Err(Stop::Refused(refusal)) => Err(refusal),
        Err(Stop::Failed(error)) => return Err(error),
    })
}

fn toward(cluster: &Cluster, facts: &Facts<'_>, goal: &Goal, is_committed: bool) -> Step {
    let record = cluster.lock_record().map(|record| &**record).filter(|it| it.is_locked());
    match (goal, record) {
        (Goal::Evict { node, payload_key, .. }, _) if is_committed => {
            remove(cluster, node, payload_key)
        }
        _ if is_committed => Ok(KeyStep::Done),
        (Goal::Lock(new), None) => {
            let last = cluster.lock_record().map_or(0, |record| record.version());
            Ok(set(LockRecord::locked(last.saturating_add(1), &new.key)))
        }
        (Goal::Lock(new), Some(record)) if new.is(current(record)) => Ok(KeyStep::Done),
        // The first lock was interrupted, and its key is lost.
        (Goal::Lock(new), Some(record)) if facts.is_held_back && !facts.held.is_locked() => {
            Ok(set(record.with_key(&new.key)?))
        }
        (Goal::Lock(_), Some(_)) => Err(KeyRefusal::AlreadyLocked.into()),
        (Goal::Unlock, None) => Ok(KeyStep::Done),
        (Goal::Unlock, Some(_)) if facts.must_stay_locked => Err(KeyRefusal::MustStayLocked.into()),
        (Goal::Unlock, Some(record)) => Ok(set(record.turned_off()?)),
        (Goal::Leak { new, .. }, Some(record)) => leak(cluster, record, new),
        (Goal::Confirm(typed), Some(record)) => confirm(record, typed),
        // The other changes keep the record's unlock key, which the caller has not shown to have.
        _ if facts.is_held_back && (record.is_some() || matches!(goal, Goal::Evict { .. })) => {
            Err(KeyRefusal::Unfinished.into())
        }
        (Goal::Evict { node, is_member, .. }, _) if *is_member || node == facts.me => {
            Err(KeyRefusal::StillMember(node.clone()).into())
        }
        (Goal::Evict { node, new, payload_key, .. }, _) => {
            evict(cluster, record, node, new.as_ref(), payload_key)
        }
        (_, None) => Err(KeyRefusal::NotLocked.into()),
        (Goal::Rotate { new, replaces }, Some(record)) => rotate(record, new, *replaces),
        (Goal::Withdraw(held), Some(record)) => withdraw(record, held),
        (Goal::EnrollRecovery { card, held }, Some(record)) => {
            held.is_among(record, [current(record), pending(record)])?;
            // The node's last report may not show what is exposed by now.
            if facts.is_unsettled { Ok(KeyStep::Upkeep) } else { enroll(cluster, record, card) }
        }
        (Goal::DropRecovery(held), Some(record)) => {
            held.is_among(record, [current(record), pending(record)])?;
            Ok(if record.has_recovery() { set(record.without_recovery()?) } else { KeyStep::Done })
        }
        (Goal::DeclineRecovery, Some(_)) => {
            Ok(cluster.lost_recovery_key().map_or(KeyStep::Done, |key| {
                KeyStep::Propose(Request::put_referrer(declined(key), Vec::new()))
            }))
        }
    }
}

fn set(record: LockRecord) -> KeyStep {
    KeyStep::Propose(Request::set_lock(record))
}

fn rotate(record: &LockRecord, new: &NewKey, replaces: bool) -> Step {
    if new.is(pending(record)) {
        return Ok(KeyStep::Done);
    }
    if record.has_pending() && !replaces {
        return Err(KeyRefusal::Pending.into());
    }
    if new.is(current(record)) {
        return Err(KeyRefusal::KeyInUse.into());
    }
    Ok(KeyStep::Propose(Request::replace_unlock_key(record.with_pending(&new.key)?)))
}

fn confirm(record: &LockRecord, typed: &NewKey) -> Step {
    match pending(record) {
        None if typed.is(current(record)) => Ok(KeyStep::Done),
        None => Err(KeyRefusal::NonePending.into()),
        card if typed.is(card) => {
            Ok(KeyStep::Propose(Request::ConfirmUnlockKey { version: record.version() }))
        }
        Some(_) => Err(KeyRefusal::WrongKey.into()),
    }
}

fn withdraw(record: &LockRecord, held: &Held) -> Step {
    held.is_among(record, [current(record), recovery(record)])?;
    if !record.has_pending() {
        return Ok(KeyStep::Done);
    }
    Ok(KeyStep::Propose(Request::withdraw_unlock_key(record.version())))
}

fn leak(cluster: &Cluster, record: &LockRecord, new: &NewKey) -> Step {
    if !repeats_leak(cluster, record, new)? {
        return Ok(KeyStep::Propose(Request::replace_unlock_key(record.for_leak(&new.key)?)));
    }
    // A leak of version 0.3 has kept the recovery key.
    Ok(if record.has_recovery() { set(record.without_recovery()?) } else { KeyStep::Done })
}

/// Returns `true` if `record` is the declaration of a leak with this key. Refuses any other key that it has.
fn repeats_leak(cluster: &Cluster, record: &LockRecord, new: &NewKey) -> Result<bool, KeyRefusal> {
    // A restore's record declares a leak too, but its key is a clean one, whose own leak would be a new one.
    let is_declaration =
        declares_leak(record) && !record.has_pending() && cluster.keys.lock_exposed;
    match new.is(current(record)) {
        true if is_declaration => Ok(true),
        false if !new.is(pending(record)) => Ok(false),
        _ => Err(KeyRefusal::KeyInUse),
    }
}

/// Checks the new key of `intent` for the eviction of the manager with the record `node`. Returns `true` for a repetition.
pub(super) fn check_eviction(
    cluster: &Cluster,
    intent: &KeyIntent,
    node: Option<&NodeId>,
) -> Result<bool, KeyRefusal> {
    let record = cluster.lock_record().filter(|it| it.is_locked()).ok_or(KeyRefusal::NotLocked)?;
    let new = intent.goal().new_key().ok_or(KeyRefusal::NewKeyNeeded)?;
    match repeats_leak(cluster, record, new)? {
        true if node.is_some_and(|id| has_followed(cluster, id, record)) => {
            Err(KeyRefusal::KeyInUse)
        }
        true => Ok(true),
        false => guard::check_new(cluster, &[&new.card]).map(|()| false),
    }
}

fn has_followed(cluster: &Cluster, id: &NodeId, record: &LockRecord) -> bool {
    let keys = cluster.nodes.get(id).and_then(|node| node.keys);
    keys.is_some_and(|keys| keys.kek_version == record.version())
}

fn enroll(cluster: &Cluster, record: &LockRecord, card: &RecoveryCard) -> Step {
    let (next, is_exposed) = (record.with_recovery(card)?, cluster.recovery_is_exposed());
    let is_enrolled = next.same_recovery(record);
    if is_enrolled && is_exposed || cluster.keys.check_recovery(&next).is_err() {
        return Err(KeyRefusal::RecoveryKeyUsed.into());
    }
    Ok(if is_enrolled {
        KeyStep::Done
    } else if is_exposed {
        // The old key goes first, because it could read the new one's card.
        set(record.without_recovery()?)
    } else if record.has_recovery() {
        return Err(KeyRefusal::HasRecoveryKey.into());
    } else if !cluster.all_locked() {
        // Their logs would store the card under an exposed DEK.
        KeyStep::Wait(cluster.not_locked().cloned().collect())
    } else {
        set(next)
    })
}

/// The node is removed last, so that it shows whether the eviction is complete.
fn evict(
    cluster: &Cluster,
    record: Option<&LockRecord>,
    id: &NodeId,
    new: Option<&NewKey>,
    payload_key: &PayloadKey,
) -> Step {
    let (declaration, has_begun) = match (record, new) {
        // The node has followed that leak, so it was an earlier one.
        (Some(record), Some(new))
            if new.is(current(record)) && has_followed(cluster, id, record) =>
        {
            return Err(KeyRefusal::KeyInUse.into());
        }
        (Some(record), Some(new)) => (leak(cluster, record, new)?, new.is(current(record))),
        (None, None) => (KeyStep::Done, holds(cluster, payload_key)),
        (Some(_), None) => return Err(KeyRefusal::NewKeyNeeded.into()),
        (None, Some(_)) => return Err(KeyRefusal::NotLocked.into()),
    };
    if !has_begun && !cluster.nodes.contains(id) {
        return Err(KeyRefusal::Cluster(Refusal::not_found(ObjectKind::Node, id)).into());
    }
    match declaration {
        KeyStep::Done => remove(cluster, id, payload_key),
        step => Ok(step),
    }
}

fn holds(cluster: &Cluster, payload_key: &PayloadKey) -> bool {
    cluster.keys.payload.iter().any(|held| held.key.is_same(payload_key))
}

/// The steps of an eviction after its leak.
fn remove(cluster: &Cluster, id: &NodeId, payload_key: &PayloadKey) -> Step {
    let Some(node) = cluster.nodes.get(id) else { return Ok(KeyStep::Done) };
    Ok(KeyStep::Propose(if !holds(cluster, payload_key) {
        // At once: the one that follows a leak waits for managers that are down.
        let key = payload_key.as_version(cluster.next_payload_version()?);
        Request::AddPayloadKey { key, exposed: true }
    } else if let Some(task) = node.tasks.keys().next() {
        Request::remove_task(task.clone())
    } else {
        Request::remove_node(id.clone())
    }))
}
