//! The operator, who does what the manual says and no more. This file has the procedures for keys.

mod duties;
mod key_change;
pub mod members;
pub mod orders;
pub mod safe;
pub mod slips;

use std::collections::VecDeque;
use std::sync::Arc;

use node::Id;
use nodeseal::{RecoveryKey, UnlockKey};

use crate::cluster::{self, Running};
use crate::oracle::verdicts;
use crate::report::count;
use crate::runtime::{Global, choose, millis, pause, spawn};
use crate::settings::{Break, is_broken};
use key_change::KeyChange;
use safe::{Key, SAFE, current_key, new_key};

#[derive(Debug, Clone, Copy)]
pub enum Procedure {
    Rotate(Sequel),
    Leak,
    /// An order with a key that the cluster has or had.
    Slip,
    EnrollRecovery,
    DropRecovery,
    /// Removes a node, or what is left of it, and declares its keys leaked.
    Evict(Id),
}

/// What follows the first step of a rotation.
#[derive(Debug, Clone, Copy)]
pub enum Sequel {
    Confirm,
    /// The operator confirms only when a node lists that as pending.
    Wait,
    Withdraw,
}

#[derive(Default)]
struct Agenda {
    queue: VecDeque<Procedure>,
    /// No node has listed a pending action, and nothing has happened since.
    is_done: bool,
    /// The node that gets the operator's calls, in place of a random one.
    favorite: Option<Id>,
}

static AGENDA: Global<Agenda> = Global::new();

pub fn start() {
    spawn(work());
    spawn(members::work());
}

pub fn request(procedure: Procedure) {
    AGENDA.lock().queue.push_back(procedure);
}

pub fn call_only(id: Id) {
    AGENDA.lock().favorite = Some(id);
}

/// Makes the operator ask all nodes for pending actions again.
pub fn look_again() {
    AGENDA.lock().is_done = false;
}

pub fn is_done() -> bool {
    let is_at_rest = members::is_at_rest();
    let agenda = AGENDA.lock();
    is_at_rest && agenda.is_done && agenda.queue.is_empty()
}

async fn work() {
    loop {
        let next = AGENDA.lock().queue.pop_front();
        if let Some(procedure) = next {
            look_again();
            trace!("operator: {procedure:?}");
            perform(procedure).await;
            continue;
        }
        if !AGENDA.lock().is_done {
            let is_done = duties::attend().await;
            AGENDA.lock().is_done = is_done;
        }
        pause(millis(700)).await;
    }
}

async fn perform(procedure: Procedure) {
    let has_recovery_key = SAFE.lock().enrolled.is_some();
    match procedure {
        Procedure::Rotate(sequel) => rotate(sequel).await,
        Procedure::Leak => leak(|key| async move { KeyChange::Leak(key).make().await }).await,
        Procedure::Slip => slips::with_keys().await,
        Procedure::EnrollRecovery if !has_recovery_key => enroll_recovery().await,
        Procedure::DropRecovery if has_recovery_key => drop_recovery().await,
        Procedure::EnrollRecovery | Procedure::DropRecovery => {}
        Procedure::Evict(id) => evict(id).await,
    }
}

fn any_member() -> Option<Running> {
    let favorite = AGENDA.lock().favorite;
    cluster::running(favorite.unwrap_or_else(|| choose(&cluster::members())))
}

async fn rotate(sequel: Sequel) {
    if SAFE.lock().pending.is_some() {
        confirm().await;
    }
    let key = new_key();
    KeyChange::Rotate(key.clone()).make().await;
    SAFE.lock().pending = Some(key);
    match sequel {
        Sequel::Confirm => confirm().await,
        Sequel::Wait => {}
        Sequel::Withdraw => {
            KeyChange::Withdraw(current_key()).make().await;
            SAFE.lock().pending = None;
        }
    }
}

async fn confirm() {
    let pending = SAFE.lock().pending.clone();
    let Some(key) = pending else { fail!(Procedures, "a node asks to confirm an unknown key") };
    KeyChange::Confirm(key.clone()).make().await;
    let mut safe = SAFE.lock();
    safe.pending = None;
    safe.replace_current(key.clone());
    if is_broken(Break::KeyIsDiscardedEarly) {
        safe.kept = vec![key];
    }
}

/// Keeps the safe up to date around a call that declares a leak under a new key.
async fn leak<F: Future<Output = ()>>(declare: impl FnOnce(Arc<UnlockKey>) -> F) {
    let copy_row = |id| Some((id, cluster::storage(id).first_row()?));
    let rows = Vec::from_iter(cluster::all().into_iter().filter_map(copy_row));
    let key = new_key();
    SAFE.lock().recovers_all = None;
    declare(key.clone()).await;
    verdicts::has_leaked(&key).await;
    count("leaks");
    let safe = &mut *SAFE.lock();
    safe.replace_current(key);
    safe.retired.extend(safe.pending.take().map(Key::Unlock));
    safe.retired.extend(safe.enrolled.take().map(Key::Recovery));
    safe.leaked_rows.extend(rows);
}

async fn evict(id: Id) {
    leak(|key| members::call_remove(id, Some(key))).await;
    count("evictions");
}

async fn enroll_recovery() {
    let key = Arc::new(RecoveryKey::generate().expect("there is randomness"));
    SAFE.lock().recovery_keys.push(key.clone());
    if KeyChange::EnrollRecovery(key.clone(), current_key()).attempt().await {
        count("recovery keys enrolled");
        SAFE.lock().enrolled = Some(key);
    }
}

async fn drop_recovery() {
    SAFE.lock().recovers_all = None;
    KeyChange::DropRecovery(current_key()).make().await;
    SAFE.lock().enrolled = None;
}
