//! The rules that lead from a ledger to the extent of a leak and its steps.

use super::ledger::{Ledger, Version};
use super::locks::Period;
use super::{Leak, LeakFinding as Found};
use crate::cluster::{TaskState, UnlockKeyTask};
use crate::error::{Misuse, Result};
use crate::grant::{Follow, Reference};
use crate::id::{NodeId, SecretId};
use crate::keyring::SlotKind;
use crate::time::Time;

pub(super) fn of(ledger: &Ledger<'_>, leak: &Leak, at: Time) -> Result<Vec<Found>> {
    match leak {
        Leak::Node(node) if node != ledger.node => {
            if ledger.state.node(node).is_none_or(|known| known.keys.is_none()) {
                return of_worker(ledger, node);
            }
            of_manager(ledger, leak, at, removal(ledger, node))
        }
        _ => of_manager(ledger, leak, at, Vec::new()),
    }
}

/// Plans for a node that only ran tasks.
fn of_worker(ledger: &Ledger<'_>, node: &NodeId) -> Result<Vec<Found>> {
    let given = ledger.assigned.iter().filter(|(to, _)| to == node);
    let mut given: Vec<_> = given.map(|(_, version)| version.clone()).collect();
    let steps = removal(ledger, node);
    let is_unknown = given.is_empty() && steps.is_empty();
    let mut opens = format!("what tasks on {node} were given, also after the leak");
    let mut unseen = Vec::new();
    // It may have joined, and run any task, while lines are missing. A peer's snapshot leaves no trace of those.
    let in_snapshot = (is_unknown && ledger.has_peers).then(|| Period::since(Time::default()));
    if let Some(lost) = in_snapshot.or(ledger.lost()) {
        given.extend(ledger.versions_in(&lost));
        opens += ": at worst, everything from the time for which the audit files have no record";
        unseen = unrecorded(ledger, lost.from);
        unseen.extend(
            is_unknown.then(|| Found::Unseen(format!("any record of node {node}: check its name"))),
        );
    } else if is_unknown {
        return Err(Misuse::State("there is no record of that node").into());
    }
    Ok([vec![Found::Opens(opens)], steps, reveal(ledger, given), unseen].concat())
}

/// Names the secrets that were removed since `from`, and whose versions are not on record.
fn unrecorded(ledger: &Ledger<'_>, from: Time) -> Vec<Found> {
    let removed = ledger.unrecorded.iter().filter(|(_, at)| *at >= from);
    Vec::from_iter(removed.map(|(name, at)| {
        Found::Unseen(format!(
            "the versions of secret {name}, which was removed at {at}: assume that all were read"
        ))
    }))
}

/// Returns the steps that remove a node, if the state has it.
fn removal(ledger: &Ledger<'_>, node: &NodeId) -> Vec<Found> {
    let tasks = ledger.state.tasks_on(node).into_iter();
    let running = tasks.filter(|task| task.state <= TaskState::Running);
    let remove = ledger.state.node(node).map(|known| Found::RemoveNode(known.id));
    running.map(|task| Found::StopTask(task.id)).chain(remove).collect()
}

/// Plans for a manager's keys or data. The steps begin with `first`.
fn of_manager(ledger: &Ledger<'_>, leak: &Leak, at: Time, first: Vec<Found>) -> Result<Vec<Found>> {
    // A node may have been compromised at any time since `at`, so an ordinary lock does not end that.
    let renewed = ledger.renewed_after(at, !matches!(leak, Leak::Node(_)));
    let Some((opens, period)) = extent(ledger, leak, at, renewed)? else {
        return Ok(of_locked_copy(ledger, at));
    };
    let mut found =
        vec![Found::Opens(opens), Found::Period { from: period.from, until: period.until }];
    found.extend(first);
    found.extend(key_steps(ledger, leak, &period, renewed.is_some()));
    // Nothing records a compaction, and a segment keeps purged entries. Only a backup lacks removed secrets.
    let from = if *leak == Leak::Backup { period.from } else { Time::default() };
    found.extend(reveal(ledger, ledger.versions_in(&Period { from, ..period })));
    found.extend(unrecorded(ledger, from));
    for name in period.until.into_iter().flat_map(|until| ledger.methods.at(until)) {
        found.push(Found::Unseen(format!(
            "the unlock method {name}, which outlived those keys: if it has leaked, or an attacker added it, assume \
             that every secret until its removal was read"
        )));
    }
    Ok(found)
}

/// Returns what the leak opens and in which period, or `None` for a copy that is locked.
fn extent(
    ledger: &Ledger<'_>,
    leak: &Leak,
    at: Time,
    renewed: Option<Time>,
) -> Result<Option<(String, Period)>> {
    let (locks, is_recovery) = (&ledger.locks, *leak == Leak::RecoveryKey);
    let until = |period: &Period| match period.until {
        Some(until) => format!("until {until}, when it was replaced"),
        None => "until now".to_owned(),
    };
    let keys = if is_recovery { &locks.recovery_keys } else { &locks.unlock_keys };
    let leaked = in_use(&locks.on_disk(keys), at);
    let is_partial = ledger.deleted > 0 || ledger.restored.is_some() || ledger.has_peers;
    // A recovery key outlives a renewal.
    let ended = if is_recovery { ledger.recovery_ended(at) } else { renewed };
    let always = Period { from: Time::default(), until: renewed.zip(ended).map(|(a, b)| a.max(b)) };
    let is_lost = ledger.restarted.is_some()
        || ledger.upgraded.max(ledger.restored).is_some_and(|since| at < since)
        || ledger.is_misdated(at);
    if is_lost || locks.has_gap || is_partial && leaked.is_none() {
        // The history of the keys is lost, so assume the worst.
        return Ok(Some((format!("at worst, everything {}", until(&always)), always)));
    }
    Ok(Some(match leak {
        Leak::UnlockKey | Leak::RecoveryKey => {
            let mut key = leaked.ok_or(Misuse::State(if is_recovery {
                "there was no recovery key at that time"
            } else {
                "there was no unlock key at that time"
            }))?;
            // The first key on record may be older than the record.
            if ledger.has_lost_lines() && keys.first().is_some_and(|it| it.from == key.from) {
                key.from = always.from;
            }
            (format!("copies of the disk and backups from {} {}", key.from, until(&key)), key)
        }
        Leak::KeyFile | Leak::Disk | Leak::Backup => {
            let is_locking = locks.on_disk(&locks.locking).iter().any(|period| period.has(at));
            // A backup follows the log, so it is not locked from the moment when the lock is turned off.
            if in_use(&locks.unlock_keys, at).is_some() && !is_locking {
                return Ok(None);
            }
            // Its keys open later copies until they are replaced.
            let from = if *leak == Leak::Backup { at } else { always.from };
            let opens = "everything that was there: the store was not locked";
            (opens.to_owned(), Period { from, ..always })
        }
        Leak::Node(_) => {
            (format!("everything that was there, and what came {}", until(&always)), always)
        }
    }))
}

fn of_locked_copy(ledger: &Ledger<'_>, at: Time) -> Vec<Found> {
    use SlotKind::{PendingUnlockKey, RecoveryKey, UnlockKey};
    let opens = "names, sizes and times; the rest with the unlock key of that time, or another key that opened the \
         store";
    let mut found = vec![Found::Opens(opens.to_owned())];
    let mut kinds = ledger.keys.slots.iter().map(|slot| slot.kind);
    if !ledger.methods.at(at).is_empty()
        || kinds.any(|kind| !matches!(kind, UnlockKey | PendingUnlockKey | RecoveryKey))
    {
        let what = "passphrases and providers that open the key file: whether they leaked, too";
        found.push(Found::Unseen(what.to_owned()));
    }
    found
}

/// Returns the steps that replace keys. `is_renewed` is `true` if all keys were replaced after the leak.
fn key_steps(ledger: &Ledger<'_>, leak: &Leak, period: &Period, is_renewed: bool) -> Vec<Found> {
    let (state, mut steps) = (ledger.state, Vec::new());
    let is_locked = !ledger.keys.slots.is_empty() && ledger.record.is_locked();
    let is_in_use =
        *leak == Leak::RecoveryKey && period.until.is_none() && is_locked && ledger.has_recovery();
    // An ordinary unlock key rotation keeps other keys that the old one revealed, such as those of other slots.
    let renews = !is_renewed || is_in_use;
    // An attacker who could read the log has the payload key stored in it.
    let payload_key = state.payload_keys().into_iter().next_back();
    if renews {
        steps.push(if is_locked { Found::DeclareLeak } else { Found::Lock });
    } else if payload_key.is_some_and(|key| period.until.is_none_or(|until| key.made < until)) {
        steps.push(Found::ReplacePayloadKey);
    }
    // A leak removes the recovery key by itself.
    let replaces_recovery = state.recovery_is_exposed() && !renews;
    steps.extend(replaces_recovery.then_some(Found::ReplaceRecoveryKey));
    let task = state.unlock_key_task();
    // A leak discards a pending key. Any other change is refused beside one.
    let confirms = !renews && task == Some(UnlockKeyTask::Confirm);
    steps.extend(confirms.then_some(Found::ConfirmUnlockKey));
    let is_exposed =
        if confirms { state.keys.pending_exposed } else { is_locked && state.keys.lock_exposed };
    if renews || replaces_recovery || is_exposed {
        if matches!(leak, Leak::Node(_)) && renews && !is_locked {
            steps.push(Found::DeclareLeak);
        }
        steps.push(Found::RotateUnlockKey);
    }
    steps
}

/// Lists these versions as exposed, with a step for each secret that needs a new payload, and for each service that
/// still uses an old one.
fn reveal(ledger: &Ledger<'_>, mut versions: Vec<Version>) -> Vec<Found> {
    let (state, mut found) = (ledger.state, Vec::new());
    versions.sort_unstable();
    versions.dedup();
    for (id, version) in versions.iter().cloned() {
        let name = ledger.names.get(&id).cloned().unwrap_or_else(|| id.to_string());
        let is_current = state.secret(&id).is_some_and(|secret| secret.current == version);
        found.push(Found::Secret { id, name: name.clone(), version });
        found.extend(is_current.then_some(Found::RotateSecret(name)));
    }
    let is_exposed =
        |id: &SecretId, version| versions.binary_search(&(id.clone(), version)).is_ok();
    for service in state.services() {
        for Reference { secret, name, follow, .. } in &service.references {
            if matches!(follow, Follow::Pinned(version) if is_exposed(secret, *version)) {
                found
                    .push(Found::Unpin { service: service.name.clone(), secret: name.to_string() });
            }
        }
        let mut grants = state.tasks_of(&service.id).into_iter().flat_map(|task| task.grants);
        if grants.any(|grant| is_exposed(&grant.secret, grant.version)) {
            found.push(Found::RefreshTasks(service.name));
        }
    }
    found
}

/// Returns the time from the beginning of the first key that was in use to the end of the last one.
fn in_use(keys: &[Period], at: Time) -> Option<Period> {
    let keys = || keys.iter().filter(|key| key.has(at));
    let until = keys().map(|key| key.until).collect::<Option<Vec<_>>>();
    Some(Period { from: keys().next()?.from, until: until.and_then(|all| all.into_iter().max()) })
}
