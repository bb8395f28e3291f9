//! The pending actions that the nodes list, and what the operator does when there are none.

use std::mem;
use std::sync::Arc;

use node::Id;
use nodeseal::cluster::Duty;
use nodeseal::keyring::Exposed;

use super::key_change::KeyChange;
use super::safe::{Key, SAFE, current_key};
use super::{AGENDA, Sequel, confirm, drop_recovery, enroll_recovery, evict, members, rotate};
use crate::cluster::{self, Role, Running};
use crate::oracle::keys;
use crate::report::count;
use crate::runtime::{below, one_in, secs};
use crate::services::{ATTACHMENT, PROVIDER};

struct List {
    node: Running,
    duties: Vec<Duty>,
}

/// Asks every member, and does one pending action. Returns `true` if there is none.
pub async fn attend() -> bool {
    let (all, changes) = (cluster::members(), members::changes());
    let lists = ask(&all).await;
    trace!("duties: {:?}", Vec::from_iter(lists.iter().map(|it| (it.node.id, &it.duties))));
    let duties = || lists.iter().flat_map(|list| &list.duties);
    if AGENDA.lock().queue.is_empty()
        && let Some(id) = duties().find_map(awaited_in_vain)
    {
        evict(id).await;
        return false;
    }
    let are_caught_up = lists.len() == all.len() && !duties().any(is_lag);
    for list in &lists {
        if let Some(duty) = list.duties.first() {
            let is_last = lists.iter().all(|it| it.duties.len() <= 1);
            if change_keys_for(duty, are_caught_up, is_last).await {
                return false;
            }
            mend(&list.node, duty).await;
        }
    }
    let has_same_members = || !members::is_changing() && members::changes() == changes;
    if !are_caught_up || duties().next().is_some() || !has_same_members() {
        return false;
    }
    finish(&Vec::from_iter(lists.into_iter().map(|list| list.node))).await;
    has_same_members()
}

/// Returns the lists of the members that answer.
async fn ask(all: &[Id]) -> Vec<List> {
    let mut lists = Vec::new();
    for node in all.iter().copied().filter_map(cluster::running) {
        if let Some(Ok(())) = node.ask(secs(2), |it| it.sync()).await
            && let Some(Ok(duties)) = node.ask(secs(2), |it| it.duties()).await
        {
            lists.push(List { node, duties });
        }
    }
    lists
}

fn is_lag(duty: &Duty) -> bool {
    matches!(duty, Duty::Maintain | Duty::MakeRoom(..) | Duty::AwaitManagers(_))
}

/// Returns a removed node that the duty waits for. One that has never reported is listed by its raft id.
fn awaited_in_vain(duty: &Duty) -> Option<Id> {
    let (Duty::AwaitManagers(names) | Duty::AwaitActions(names)) = duty else { return None };
    let is_named = |id: &Id| {
        let own = [format!("m{id}"), format!("unreported-raft-id.{id}")];
        names.iter().any(|name| own.contains(&name.to_string()))
    };
    cluster::with_roles(&[Role::Removed]).into_iter().find(is_named)
}

/// Returns `true` if it has changed the cluster's keys, so that all lists are outdated.
async fn change_keys_for(duty: &Duty, are_caught_up: bool, is_last: bool) -> bool {
    match duty {
        Duty::ConfirmUnlockKey => confirm().await,
        Duty::ChangeUnlockKey if are_caught_up => rotate(Sequel::Confirm).await,
        Duty::ReplaceRecoveryKey => drop_recovery().await,
        Duty::EnrollRecoveryKey if are_caught_up && is_last => {
            if one_in(3) {
                KeyChange::DeclineRecovery.make().await;
            } else {
                enroll_recovery().await;
            }
        }
        _ => return false,
    }
    true
}

/// Does an action that concerns only this node. If that fails, the node lists it again.
async fn mend(node: &Running, duty: &Duty) {
    let (manager, dir) = (node.manager.clone(), node.dir.clone());
    match duty {
        Duty::Replace(Exposed::Attachment(_)) => {
            let value = below(usize::MAX).to_le_bytes();
            node.process.block(move || manager.keyring().attach(ATTACHMENT, &value).is_ok()).await;
        }
        Duty::Replace(Exposed::Provider(_)) => {
            node.process.block(move || dir.enroll(&manager.keyring(), PROVIDER).is_ok()).await;
        }
        Duty::MakeRoom(..) => count("requests for room"),
        Duty::Maintain
        | Duty::AwaitManagers(_)
        | Duty::AwaitActions(_)
        | Duty::ChangeUnlockKey
        | Duty::EnrollRecoveryKey => {}
        other => note!("the operator does not know what to do about {other:?}"),
    }
}

/// Discards the old keys, as the manual now allows, and has the oracle check that this was safe.
async fn finish(nodes: &[Running]) {
    trace!("operator: no action is pending");
    count("procedures finished");
    let (valid, void) = sort_keys(&nodes[0]);
    for node in nodes {
        keys::check_disk(node, &valid, &void);
    }
    let rows = mem::take(&mut SAFE.lock().leaked_rows);
    for (id, row) in rows {
        if let Some(node) = nodes.iter().find(|node| node.id == id) {
            keys::check_leaked_row(node, row).await;
        }
    }
}

/// Leaves only the valid keys in the safe. Returns those, and the others.
fn sort_keys(node: &Running) -> (Vec<Key>, Vec<Key>) {
    let record = node.manager.lock_record().expect("the cluster was founded with a lock");
    let current = current_key();
    let mut safe = SAFE.lock();
    let (recovery, dropped): (Vec<_>, Vec<_>) =
        safe.recovery_keys.drain(..).partition(|key| record.is_recovered_with(key));
    let is_missing = safe.enrolled.is_some() && recovery.is_empty();
    ensure!(!is_missing, Keys, "the enrolled recovery key is not in the lock record");
    safe.enrolled = recovery.first().cloned();
    safe.recovers_all = safe.enrolled.clone();
    safe.recovery_keys.clone_from(&recovery);

    let mut old = mem::replace(&mut safe.kept, vec![current.clone()]);
    old.retain(|key| !Arc::ptr_eq(key, &current));
    let valid = recovery.into_iter().map(Key::Recovery).chain([Key::Unlock(current)]);
    let void = dropped.into_iter().map(Key::Recovery).chain(old.into_iter().map(Key::Unlock));
    (valid.collect(), void.collect())
}
