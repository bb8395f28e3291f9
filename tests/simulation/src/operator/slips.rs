//! Orders that no cluster may carry out: with a wrong key, id or address, or for a copy of a directory.

use std::sync::Arc;

use node::Id;
use nodeseal::UnlockKey;
use nodeseal_openraft10::order::Order;

use super::orders::{self, give};
use super::safe::{Key, SAFE, current_key};
use crate::cluster::{self, COPIES, with_node};
use crate::life::{self, End};
use crate::oracle::verdicts;
use crate::report::count;
use crate::runtime::{FOREVER, below, choose, secs, within};

/// No node ever has this raft id.
const UNKNOWN: Id = 99;

#[derive(Debug, Clone, Copy)]
pub enum Slip {
    /// An eviction with a key that the cluster has or had.
    Key,
    Id,
    Address,
    /// A move to a copy of the directory, while the original runs.
    Copy,
}

/// Returns the current unlock key, or one that it has replaced.
fn used_key() -> Arc<UnlockKey> {
    let unlock_key = |key: &Key| if let Key::Unlock(key) = key { Some(key.clone()) } else { None };
    let mut keys = Vec::from_iter(SAFE.lock().retired.iter().filter_map(unlock_key));
    keys.push(current_key());
    keys.swap_remove(below(keys.len()))
}

/// Makes a slip that concerns the member `id`.
pub async fn with_member(id: Id, slip: Slip) {
    let others = Vec::from_iter(cluster::members().into_iter().filter(|it| *it != id));
    let (own, other) = (cluster::address(id), cluster::address(choose(&others)));
    let (id, order) = match (slip, below(3)) {
        (Slip::Key, _) => (id, orders::remove(id, Some(&used_key()))),
        (Slip::Id, 0) => (id, orders::invite(id)),
        (Slip::Id, 1) => (UNKNOWN, orders::remove(UNKNOWN, None)),
        (Slip::Id, _) => (UNKNOWN, orders::move_to(UNKNOWN, &own)),
        (Slip::Address, 0) => (UNKNOWN, orders::add(UNKNOWN, &own)),
        (Slip::Address, 1) => (id, orders::add(id, &other)),
        (Slip::Address, _) => (id, orders::move_to(id, &other)),
        (Slip::Copy, _) => return move_to_a_copy(id).await,
    };
    give_in_vain(id, order).await;
}

async fn give_in_vain(id: Id, order: Order) {
    let (before, text) = (verdicts::confirmed().await, order.to_string());
    let report = give(order, None, secs(90)).await;
    ensure!(report.is_none_or(|it| it.outcome.is_err()), Done, "`{text}` is done");
    verdicts::unchanged(&text, id, &before).await;
    count("slips");
}

async fn move_to_a_copy(id: Id) {
    let copy = COPIES + id;
    if !cluster::add_copy(id) {
        return;
    }
    life::install(copy, || {}).await;
    if within(secs(10), cluster::started(copy)).await.is_some() {
        give_in_vain(id, orders::move_to(id, &cluster::address(copy))).await;
        count("moves to a copy");
    }
    with_node(copy, |node| node.address = None);
    life::order(copy, End::Kill, FOREVER);
}

/// Brings a key that the cluster has or had.
pub async fn with_keys() {
    let (key, before) = (used_key(), verdicts::confirmed().await);
    let (is_current, new_key) = (Arc::ptr_eq(&key, &current_key()), (&*key).into());
    let order = match below(3) {
        0 if !is_current => Order::Confirm { new_key },
        1 => Order::Rotate { new_key },
        _ => Order::Leak { new_key },
    };
    let is_last_change =
        before.lock.as_ref().is_some_and(|it| it.leaked() > 0 && it.leaked() == it.version());
    let repeats = is_current && is_last_change && matches!(order, Order::Leak { .. });
    let text = order.to_string();
    if let Some(report) = give(order, None, secs(90)).await.filter(|it| it.outcome.is_ok()) {
        let says_so = report.advice.iter().any(|it| it.text.contains("nothing new"));
        ensure!(repeats && says_so, Done, "`{text}` is done with a key that was used: {report}");
    }
    verdicts::keys_unchanged(&text, &key, &before).await;
    count("slips");
}
