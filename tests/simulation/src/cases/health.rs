//! A leader that takes no write does not say `ok`.

use super::script::{LEAK, expect, expect_always, nodes, prepare, settle, without_clients, write};
use super::{Case, case};
use crate::clients;
use crate::cluster::{self, Running};
use crate::event::{Fault, inflict};
use crate::network::{NETWORK, TOO_LARGE};
use crate::operator;
use crate::runtime::{FOREVER, millis, secs, spawn};
use crate::settings::KIB;

const STUCK: &str = "writes_stuck";

pub fn cases() -> Vec<Case> {
    vec![
        case("stuck-behind-body-limit", without_clients(), entries_do_not_pass()),
        case("stuck-in-rebuild", without_clients(), long_rebuild()),
        case("stuck-not-when-idle-or-busy", without_clients(), idle_or_busy()),
        case("deposed-leader-with-frozen-disk", nodes(3), frozen_disk()),
    ]
}

/// Starts a write, and does not wait for it.
fn begin_write(leader: &Running, padding: usize) {
    let leader = leader.clone();
    spawn(async move { _ = clients::write(&leader, clients::new_put(0, padding), FOREVER).await });
}

/// Returns `true` if the leader has the problem. That must not make it unready, or need a restart.
fn is_stuck(leader: &Running) -> bool {
    let health = leader.dir.health();
    ensure!(health.is_ready() && !health.needs_restart(), Expected, "the leader says: {health}");
    leader.problem(STUCK).is_some()
}

fn expect_in_problem(leader: &Running, words: &str) {
    let text = leader.problem(STUCK).unwrap_or_default();
    ensure!(text.contains(words), Expected, "the problem lacks {words:?}: {text}");
}

/// Heartbeats pass, but no follower gets the entry.
async fn entries_do_not_pass() {
    let leader = settle().await;
    NETWORK.lock().body_limit = Some(4 * KIB);
    begin_write(&leader, 100_000);
    expect_always("the problem is not reported early", millis(29_900), || !is_stuck(&leader)).await;
    expect("the problem", secs(15), || is_stuck(&leader)).await;
    expect_in_problem(&leader, TOO_LARGE);
    expect_always("the problem lasts", secs(45), || is_stuck(&leader)).await;

    NETWORK.lock().body_limit = None;
    write(0, 10).await;
    expect("the end of the problem", secs(5), || !is_stuck(&leader)).await;
}

async fn long_rebuild() {
    let leader = settle().await;
    write(0, 10).await;
    let storage = cluster::storage(leader.id);
    storage.files().load_delay = secs(55);
    operator::request(LEAK);
    prepare("the rebuild", secs(30), || storage.files().is_loading).await;
    begin_write(&leader, 10);
    expect("the problem", secs(45), || is_stuck(&leader)).await;
    expect_in_problem(&leader, "rebuilding");
    let has_loaded = || !(is_stuck(&leader) && storage.files().is_loading);
    prepare("the end of the rebuild", secs(60), has_loaded).await;
    ensure!(!storage.files().is_loading, Expected, "the problem has ended before the rebuild");
    expect("the end of the problem", secs(10), || !is_stuck(&leader)).await;
}

/// The busy leader has open entries at every moment, but keeps applying some.
async fn idle_or_busy() {
    let leader = settle().await;
    expect_always("the idle leader is not stuck", secs(100), || !is_stuck(&leader)).await;
    for id in cluster::members() {
        inflict(id, Fault::DiskSlow { delay: millis(200) }, secs(60));
    }
    let stays_well = || {
        begin_write(&leader, 10);
        !is_stuck(&leader)
    };
    expect_always("the busy leader is not stuck", secs(50), stays_well).await;
}

async fn frozen_disk() {
    let old = settle().await;
    old.disk.state().faults.hangs = true;
    begin_write(&old, 10);
    let is_replaced = || cluster::leader().is_some_and(|leader| leader.id != old.id);
    prepare("another leader", secs(30), is_replaced).await;
    expect("the end of the old leader's readiness", secs(8), || !old.is_ready()).await;
    expect_always("the old leader is not ready", secs(30), || !old.is_ready()).await;
}
