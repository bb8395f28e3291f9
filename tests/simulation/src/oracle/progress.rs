//! The rule that writes resume while a majority of the voters is healthy and connected.

use std::time::Duration;

use node::Id;

use crate::clients;
use crate::cluster::{self, Role};
use crate::network::NETWORK;
use crate::report::{count, measure};
use crate::runtime::{Global, millis, now, pause, secs, spawn};

/// The longest time that such a majority may be without an acknowledged write.
const LIMIT: Duration = secs(20);
/// After this time without a write, the watcher writes, so that idle clients look like no stall.
const IDLE: Duration = secs(1);

static LAST_WRITE: Global<Duration> = Global::new();

/// A majority, and since when it has been healthy and connected.
struct Majority {
    nodes: Vec<Id>,
    since: Duration,
}

pub fn acknowledged() {
    *LAST_WRITE.lock() = now();
}

/// Returns the time of the latest acknowledgment.
pub fn last_write() -> Duration {
    *LAST_WRITE.lock()
}

pub async fn watch() {
    let mut majorities = Vec::<Majority>::new();
    let mut reign = None;
    while !clients::have_ended() {
        if let Some(leader) = cluster::leader() {
            let term = leader.manager.status().term;
            if reign.replace(term) != Some(term) {
                trace!("m{} leads in term {term}", leader.id);
                count("leaders");
            }
        }
        let since =
            |nodes: &[Id]| majorities.iter().find(|it| it.nodes == nodes).map(|it| it.since);
        let keep = |nodes: Vec<Id>| Majority { since: since(&nodes).unwrap_or_else(now), nodes };
        majorities = healthy_majorities().into_iter().map(keep).collect();
        if let Some(oldest) = majorities.iter().min_by_key(|it| it.since) {
            check(oldest);
        }
        pause(millis(500)).await;
    }
}

fn check(Majority { nodes, since }: &Majority) {
    let stall = now() - last_write().max(*since);
    measure("stall of a healthy majority", stall);
    ensure!(
        stall <= LIMIT,
        Progress,
        "no write for {LIMIT:?}, although {nodes:?} are healthy and connected: {}",
        cluster::describe_all()
    );
    if now() - last_write() > IDLE {
        for leader in cluster::leaders() {
            let put = clients::new_put(clients::any_row(), 0);
            spawn(async move {
                clients::write(&leader, put, LIMIT).await;
            });
        }
    }
}

/// Returns each set of healthy nodes that reach each other and are a majority.
fn healthy_majorities() -> Vec<Vec<Id>> {
    let certain = cluster::with_roles(&[Role::Voter]);
    let possible = cluster::with_roles(&[Role::Voter, Role::Joining, Role::Leaving]);
    let mut sets = vec![Vec::new()];
    for &id in possible.iter().filter(|id| is_healthy(**id)) {
        let network = NETWORK.lock();
        let reached = sets.iter().filter(|set| set.iter().all(|it| network.connects(id, *it)));
        sets.extend(Vec::from_iter(reached.map(|set| [&set[..], &[id]].concat())));
    }
    // While the members change, raft needs a majority of the old voters and one of the new.
    sets.retain(|set| is_majority(set, &certain) && is_majority(set, &possible));
    sets
}

fn is_majority(set: &[Id], voters: &[Id]) -> bool {
    voters.iter().filter(|id| set.contains(id)).count() > voters.len() / 2
}

fn is_healthy(id: Id) -> bool {
    cluster::running(id).is_some_and(|node| node.process.is_running() && node.disk.is_healthy())
        && !cluster::with_node(id, |node| node.is_moving)
        && cluster::storage(id).files().load_delay.is_zero()
}
