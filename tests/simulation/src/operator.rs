//! The operator, who does what the manual says and no more. This file has the procedures for keys.

mod duties;
pub mod members;
pub mod safe;

use std::collections::VecDeque;
use std::sync::Arc;

use node::Id;
use nodeseal::cluster::{KeyIntent, KeyRefusal};
use nodeseal::{RecoveryKey, UnlockKey};
use nodeseal_openraft10::ManagerError;

use crate::cluster::{self, Running};
use crate::oracle::stops;
use crate::report::count;
use crate::runtime::{Global, choose, millis, one_in, pause, secs, spawn};
use crate::settings::{Break, is_broken, settings};
use safe::{Key, SAFE, current_key, new_key};

#[derive(Debug, Clone, Copy)]
pub enum Procedure {
    Rotate(Sequel),
    Leak {
        drops_recovery_at_once: bool,
    },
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
struct Desk {
    queue: VecDeque<Procedure>,
    /// No node has listed a pending action, and nothing has happened since.
    is_done: bool,
    /// The node that gets the operator's calls, in place of a random one.
    favorite: Option<Id>,
}

static DESK: Global<Desk> = Global::new();

pub fn start() {
    spawn(work());
    spawn(members::work());
}

pub fn request(procedure: Procedure) {
    DESK.lock().queue.push_back(procedure);
}

pub fn call_only(id: Id) {
    DESK.lock().favorite = Some(id);
}

/// Makes the operator ask all nodes for pending actions again.
pub fn look_again() {
    DESK.lock().is_done = false;
}

pub fn is_done() -> bool {
    let is_at_rest = members::is_at_rest();
    let desk = DESK.lock();
    is_at_rest && desk.is_done && desk.queue.is_empty()
}

async fn work() {
    loop {
        let next = DESK.lock().queue.pop_front();
        if let Some(procedure) = next {
            look_again();
            trace!("operator: {procedure:?}");
            perform(procedure).await;
            continue;
        }
        if !DESK.lock().is_done {
            let is_done = duties::attend().await;
            DESK.lock().is_done = is_done;
        }
        pause(millis(700)).await;
    }
}

async fn perform(procedure: Procedure) {
    let has_recovery_key = SAFE.lock().enrolled.is_some();
    match procedure {
        Procedure::Rotate(sequel) => rotate(sequel).await,
        Procedure::Leak { drops_recovery_at_once } => {
            leak(|key| async move { must_change(&|| KeyIntent::leak(&key)).await }).await;
            if drops_recovery_at_once && has_recovery_key {
                drop_recovery().await;
            }
        }
        Procedure::EnrollRecovery if !has_recovery_key => enroll_recovery().await,
        Procedure::DropRecovery if has_recovery_key => drop_recovery().await,
        Procedure::EnrollRecovery | Procedure::DropRecovery => {}
        Procedure::Evict(id) => evict(id).await,
    }
}

fn any_member() -> Option<Running> {
    let favorite = DESK.lock().favorite;
    cluster::running(favorite.unwrap_or_else(|| choose(&cluster::members())))
}

type MakeIntent<'a> = &'a (dyn Fn() -> KeyIntent + Sync);

/// Repeats an intent on any member until one gives an answer. The operator often loses patience.
async fn try_change(make: MakeIntent<'_>) -> Result<(), KeyRefusal> {
    let first = make();
    loop {
        let intent = if settings().rebuilds_intents { make() } else { first.clone() };
        if let Some(node) = any_member() {
            let patience = if one_in(3) { secs(200) } else { secs(8) };
            let result = node.ask(patience, |it| it.change_keys(intent)).await;
            trace!("operator: {first:?} on m{}: {result:?}", node.id);
            match result {
                Some(Ok(())) => break,
                Some(Err(ManagerError::Keys(refusal))) => {
                    note!("{first:?} was refused: {refusal}");
                    // An earlier attempt has done it.
                    if let KeyRefusal::KeyInUse = refusal {
                        break;
                    }
                    let is_timing =
                        matches!(refusal, KeyRefusal::Lagging(_) | KeyRefusal::Unfinished);
                    ensure!(is_timing, Procedures, "{first:?} is refused: {refusal:?}");
                    return Err(refusal);
                }
                Some(Err(error)) => stops::complaint(&node.disk, "change_keys", &error),
                None => {}
            }
        }
        pause(millis(500)).await;
    }
    count("changes of keys");
    Ok(())
}

/// Also repeats the intent while it is refused because a member lags.
async fn change(make: MakeIntent<'_>) -> Result<(), KeyRefusal> {
    loop {
        match try_change(make).await {
            Err(KeyRefusal::Lagging(_)) => pause(millis(500)).await,
            result => return result,
        }
    }
}

async fn must_change(make: MakeIntent<'_>) {
    if let Err(refusal) = change(make).await {
        fail!(Procedures, "{:?} is refused: {refusal:?}", make());
    }
}

async fn rotate(sequel: Sequel) {
    if SAFE.lock().pending.is_some() {
        confirm().await;
    }
    let key = new_key();
    must_change(&|| KeyIntent::rotate(&key)).await;
    SAFE.lock().pending = Some(key);
    match sequel {
        Sequel::Confirm => confirm().await,
        Sequel::Wait => {}
        Sequel::Withdraw => {
            if change(&|| KeyIntent::withdraw(&*current_key())).await.is_ok() {
                SAFE.lock().pending = None;
            }
        }
    }
}

async fn confirm() {
    let pending = SAFE.lock().pending.clone();
    let Some(key) = pending else { fail!(Procedures, "a node asks to confirm an unknown key") };
    must_change(&|| KeyIntent::confirm(&key)).await;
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
    count("leaks");
    let safe = &mut *SAFE.lock();
    safe.replace_current(key);
    safe.retired.extend(safe.pending.take().map(Key::Unlock));
    safe.retired.extend(safe.enrolled.clone().map(Key::Recovery));
    safe.leaked_rows.extend(rows);
}

async fn evict(id: Id) {
    leak(|key| members::call_remove(id, Some(key))).await;
    count("evictions");
}

async fn enroll_recovery() {
    let key = Arc::new(RecoveryKey::generate().expect("there is randomness"));
    SAFE.lock().recovery_keys.push(key.clone());
    if try_change(&|| KeyIntent::enroll_recovery(&key.card(), &*current_key())).await.is_ok() {
        count("recovery keys enrolled");
        SAFE.lock().enrolled = Some(key);
    }
}

async fn drop_recovery() {
    SAFE.lock().recovers_all = None;
    if change(&|| KeyIntent::drop_recovery(&*current_key())).await.is_ok() {
        SAFE.lock().enrolled = None;
    }
}
