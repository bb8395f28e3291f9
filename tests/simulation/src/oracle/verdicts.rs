//! The rules that `refused`, `done` and `ok` are true.
//!
//! The operator changes the members one at a time, and the keys too. So between two confirmed states, only one order can have
//! changed the node or the key that it names.

use node::{Id, State};
use nodeseal::UnlockKey;
use nodeseal_openraft10::order::{Report, Role as RaftRole};

use crate::cluster::{self, Role};
use crate::life::path;
use crate::report::count;
use crate::runtime::{choose, millis, pause, secs};

/// What an order may change about one node.
#[derive(Debug, PartialEq)]
struct Place<'a> {
    address: Option<&'a String>,
    votes: bool,
    is_marked: bool,
}

fn place(state: &State, id: Id) -> Place<'_> {
    Place {
        address: state.members.get(&id),
        votes: state.voters.contains(&id),
        is_marked: state.joining.contains(&id),
    }
}

fn has_record(state: &State, id: Id) -> bool {
    state
        .managers
        .iter()
        .any(|name| *name == format!("m{id}") || *name == format!("unreported-raft-id.{id}"))
}

/// Returns the cluster's state with all that was acknowledged. It waits for a majority.
pub async fn confirmed() -> State {
    loop {
        let members = cluster::with_roles(&[Role::Joining, Role::Voter, Role::Leaving]);
        if let Some(node) = cluster::running(choose(&members))
            && let Some(Some(state)) = node.ask(secs(3), |it| it.confirmed_state()).await
        {
            return state;
        }
        pause(millis(200)).await;
    }
}

/// Judges an order for the node `id` that was refused, or that no cluster may carry out.
pub async fn unchanged(order: &str, id: Id, before: &State) {
    let after = confirmed().await;
    let (was, is) = (place(before, id), place(&after, id));
    ensure!(was == is, Refused, "`{order}` has changed m{id} from {was:?} to {is:?}");
    let has_lost_record = has_record(before, id) && !has_record(&after, id);
    ensure!(
        !has_lost_record || is.address.is_none(),
        Refused,
        "`{order}` has removed the record of m{id}"
    );
    count("refusals that changed nothing");
}

/// Like [`unchanged`], for an order that has brought `key`.
pub async fn keys_unchanged(order: &str, key: &UnlockKey, before: &State) {
    let after = confirmed().await;
    let [was, is] = [before, &after]
        .map(|it| it.lock.as_ref().map(|it| (it.leaked(), it.is_for(key), it.is_pending_for(key))));
    ensure!(was == is, Refused, "`{order}` has changed the keys from {was:?} to {is:?}");
    count("refusals that changed nothing");
}

/// Judges an `add` or a `move` that is done.
pub async fn is_voter_at(id: Id, address: &String) {
    let state = confirmed().await;
    let found = place(&state, id);
    let expected = Place { address: Some(address), votes: true, is_marked: false };
    ensure!(found == expected, Done, "m{id} has {found:?}");
}

/// Judges a `remove` that is done.
pub async fn is_gone(id: Id) {
    let state = confirmed().await;
    let found = place(&state, id);
    let is_gone = found == Place { address: None, votes: false, is_marked: false };
    ensure!(
        is_gone && !has_record(&state, id),
        Done,
        "m{id} has {found:?}, among {:?}",
        state.managers
    );
}

/// Judges a leak or an eviction that is done.
pub async fn has_leaked(key: &UnlockKey) {
    let record = confirmed().await.lock.expect("the cluster was founded with a lock");
    let is_only_key = record.is_for(key) && !record.has_pending() && !record.has_recovery();
    ensure!(is_only_key && record.leaked() == record.version(), Done, "a leak has left {record:?}");
}

/// Judges a report that was asked for while the operator was changing the node `id`, and after its address had changed.
pub async fn report(report: &Report, id: Id, is_being_added: bool) {
    if !report.is_settled() {
        return count("reports that were not ok");
    }
    for node in &report.nodes {
        let listed: Id = node.id.parse().expect("a raft id is a number");
        let is_there = cluster::at(&node.address) == Some(listed);
        ensure!(is_there, Ok, "m{listed} is not at {}: {report}", node.address);
        let is_learner = node.status.as_ref().is_ok_and(|it| it.role == RaftRole::Learner);
        ensure!(
            !(is_learner && listed == id && is_being_added),
            Ok,
            "m{id} does not vote: {report}"
        );
        let key_file = format!("{}/keys/node.keys", path(listed));
        ensure!(
            cluster::disk(listed).fs.paths().contains(&key_file.into()),
            Ok,
            "m{listed} has no key file"
        );
    }
    if report.nodes.iter().all(|it| it.id != id.to_string()) {
        let state = confirmed().await;
        let is_half_gone = !state.members.contains_key(&id) && has_record(&state, id);
        ensure!(!is_half_gone, Ok, "the record of m{id} is left: {report}");
    }
    count("reports that were ok");
}
