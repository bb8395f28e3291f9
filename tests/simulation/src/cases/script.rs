//! The steps and expectations that scripts share.

use std::time::Duration;

use node::Id;

use crate::clients::{self, ROWS};
use crate::cluster::{self, Running};
use crate::event::{Chore, do_chore};
use crate::life::{self, End};
use crate::operator::{self, Procedure, members};
use crate::oracle::{Rule, progress};
use crate::report;
use crate::runtime::{FOREVER, millis, now, pause, poll, secs, until, within};
use crate::settings::Settings;

pub const LEAK: Procedure = Procedure::Leak;
/// The size of each row of [`grow_state`].
const LARGE_ROW: u64 = 100_000;

pub fn nodes(nodes: u64) -> Settings {
    Settings { nodes, ..Settings::default() }
}

/// Returns settings under which only the script writes.
pub fn without_clients() -> Settings {
    Settings { clients: 0, ..Settings::default() }
}

/// Waits until the founding is over, and returns the leader.
pub async fn settle() -> Running {
    let is_ready = |id| cluster::running(id).is_some_and(|node| node.is_ready());
    let is_calm = || operator::is_done() && cluster::members().into_iter().all(is_ready);
    prepare("a calm cluster", secs(120), is_calm).await;
    poll(cluster::leader).await
}

/// Waits for what the product must do.
pub async fn expect(what: &str, limit: Duration, holds: impl FnMut() -> bool) {
    await_or_fail(Rule::Expected, what, limit, holds).await;
}

/// Waits for the situation that the case is about.
pub async fn prepare(what: &str, limit: Duration, holds: impl FnMut() -> bool) {
    await_or_fail(Rule::Setup, what, limit, holds).await;
}

async fn await_or_fail(rule: Rule, what: &str, limit: Duration, holds: impl FnMut() -> bool) {
    let began = now();
    if within(limit, until(holds)).await.is_none() {
        report::fail(rule, &format!("{limit:?} without {what}: {}", cluster::describe_all()));
    }
    trace!("== after {:?}: {what}", now() - began);
}

/// Checks ten times a second that something stays true.
pub async fn expect_always(what: &str, time: Duration, mut holds: impl FnMut() -> bool) {
    let has_ended = within(time, until(|| !holds())).await.is_some();
    ensure!(!has_ended, Expected, "it is no longer true that {what}: {}", cluster::describe_all());
}

/// Expects that a client's write is acknowledged from now on.
pub async fn expect_write(limit: Duration) {
    let began = now();
    expect("an acknowledged write", limit, || progress::last_write() > began).await;
}

/// Writes on the leader, and expects the acknowledgment.
pub async fn write(row: u8, padding: u64) {
    let (leader, put) = (poll(cluster::leader).await, clients::new_put(row, padding as usize));
    let is_written = clients::write(&leader, put, secs(30)).await;
    ensure!(is_written, Expected, "a write of {padding} bytes fails: {}", cluster::describe_all());
}

/// Adds rows that no client overwrites.
pub async fn grow_state(bytes: u64) {
    for row in (ROWS..).take((bytes / LARGE_ROW) as usize) {
        write(row, LARGE_ROW).await;
    }
}

/// Stops a node until [`life::bring_back`] or the end of the script.
pub async fn stop(id: Id) {
    life::order(id, End::Stop, FOREVER);
    prepare("the node's stop", secs(30), || cluster::running(id).is_none()).await;
}

pub async fn take_snapshot(node: &Running) {
    let applied = node.manager.status().applied;
    while node.manager.status().snapshot < applied {
        do_chore(node.clone(), Chore::Snapshot).await;
        pause(millis(500)).await;
    }
}

/// Purges the log of each running member, so that any other node needs a snapshot.
pub async fn purge_logs() {
    write(0, 0).await;
    pause(secs(1)).await;
    for node in cluster::members().into_iter().filter_map(cluster::running) {
        take_snapshot(&node).await;
        let snapshot = node.manager.status().snapshot;
        do_chore(node.clone(), Chore::Purge).await;
        prepare("a purge", secs(30), || node.manager.status().purged >= snapshot).await;
    }
}

/// Begins a join, and returns the joiner's id.
pub fn begin_join() -> Id {
    members::request(members::Change::Join);
    members::next_id()
}

/// Returns `true` if the node runs, and has applied the entry at `index`.
pub fn has_applied(id: Id, index: Option<u64>) -> bool {
    cluster::all().contains(&id)
        && cluster::running(id).is_some_and(|node| node.manager.status().applied >= index)
}
