//! Joins, moves and removals. They happen one at a time, but beside the changes of keys.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use node::{Id, MemberChange};
use nodeseal::secret::SecretBytes;
use nodeseal::{Protector, UnlockKey};
use nodeseal_openraft10::order::Success;
use nodeseal_openraft10::{Invitation, MemberRefusal};

use super::Procedure;
use super::orders::{self, ask_for_status, must, repeat};
use super::safe::current_key;
use super::slips::{self, Slip};
use crate::cluster::{self, EMPTIED, Role, with_node};
use crate::event::Target;
use crate::life::{self, End, Origin};
use crate::oracle::{apart, verdicts};
use crate::report::count;
use crate::runtime::{
    FOREVER, Global, choose, millis, now, one_in, pause, poll, secs, spawn, until, up_to,
};

const FEWEST: usize = 3;
const MOST: usize = 5;

#[derive(Debug, Clone, Copy)]
pub enum Change {
    Join,
    /// With `NodeDir::create` and openraft's own calls.
    JoinByHand,
    /// The node gets another address, with or without a restart.
    Move(Target),
    Remove(Target, Farewell),
    /// The node loses its directory, runs with a new one under its old raft id, and is then removed.
    Empty(Target, Remade),
    Slip(Target, Slip),
}

#[derive(Debug, Clone, Copy)]
pub enum Farewell {
    Remove,
    Evict,
    /// openraft's own call, and nothing else until a pending action waits for that node.
    ByHand,
}

/// How an emptied directory is made again.
#[derive(Debug, Clone, Copy)]
pub enum Remade {
    ByHand,
    /// From the node's old invitation, if it had one.
    Invited,
    Founded,
}

#[derive(Default)]
struct Plans {
    queue: VecDeque<Change>,
    is_changing: bool,
    begun: u64,
    /// The copies that an operator should not have kept.
    invitations: BTreeMap<Id, SecretBytes>,
}

static PLANS: Global<Plans> = Global::new();

pub fn request(change: Change) {
    PLANS.lock().queue.push_back(change);
}

/// Returns the number of changes that have begun.
pub fn changes() -> u64 {
    PLANS.lock().begun
}

pub fn is_changing() -> bool {
    PLANS.lock().is_changing
}

pub fn is_at_rest() -> bool {
    let plans = PLANS.lock();
    plans.queue.is_empty() && !plans.is_changing
}

/// Returns the id that the next joiner gets.
pub fn next_id() -> Id {
    cluster::all().len() as Id + 1
}

pub(super) async fn work() {
    loop {
        let change = poll(begin_next).await;
        trace!("operator: {change:?}");
        let size = cluster::members().len();
        match change {
            Change::Join if size < MOST => join().await,
            Change::JoinByHand if size < MOST => join_by_hand().await,
            Change::Move(target) => move_away(target.id()).await,
            Change::Remove(target, farewell) if size > FEWEST => {
                remove(target.id(), farewell).await
            }
            Change::Empty(target, remade) if size > FEWEST => empty(target.id(), remade).await,
            Change::Slip(target, slip) => slips::with_member(target.id(), slip).await,
            _ => {}
        }
        PLANS.lock().is_changing = false;
        super::look_again();
    }
}

fn begin_next() -> Option<Change> {
    let mut plans = PLANS.lock();
    let change = plans.queue.pop_front()?;
    plans.is_changing = true;
    plans.begun += 1;
    Some(change)
}

pub async fn join() {
    let id = next_id();
    let Success::Invited(invitation) = must("invite", repeat(id, &|| orders::invite(id)).await)
    else {
        fail!(Done, "`invite` gives no invitation")
    };
    PLANS.lock().invitations.insert(id, invitation.encode().expect("an invitation encodes"));
    cluster::add(id);
    life::create(id, Origin::Join(invitation)).await;
    pause(up_to(secs(1))).await;
    spawn(note_learner(id));
    let address = cluster::address(id);
    match repeat(id, &|| orders::add(id, &address)).await {
        Err(MemberRefusal::KeysChanged) => {
            count("outdated invitations");
            retire(id);
            return Box::pin(join()).await;
        }
        added => drop(must("add", added)),
    }
    verdicts::is_voter_at(id, &address).await;
    cluster::set_role(id, Role::Voter);
    count("joins");
}

async fn note_learner(id: Id) {
    let is_outside = || with_node(id, |node| node.role == Role::Outside);
    let is_listed =
        || cluster::leader().is_some_and(|it| it.manager.status().members.contains(&id));
    until(|| !is_outside() || is_listed()).await;
    if is_outside() {
        cluster::set_role(id, Role::Joining);
    }
}

async fn by_lock_record() -> Origin {
    let record = poll(|| cluster::leader()?.manager.lock_record()).await;
    Origin::ByHand(Protector::lock_record(&record))
}

async fn join_by_hand() {
    let (origin, id) = (by_lock_record().await, next_id());
    cluster::add(id);
    life::create(id, origin).await;
    pause(up_to(secs(3))).await;
    on_leader(MemberChange::AddLearner(id, cluster::address(id))).await;
    cluster::set_role(id, Role::Joining);
    on_leader(MemberChange::Promote(id)).await;
    cluster::set_role(id, Role::Voter);
    count("joins by hand");
}

async fn move_away(id: Id) {
    let address = format!("m{id}-{}:7000", now().as_micros());
    with_node(id, |node| (node.address, node.is_moving) = (Some(address.clone()), true));
    if one_in(2) {
        life::order(id, End::Stop, up_to(secs(3)));
    }
    if one_in(2) {
        ask_for_status(id, false).await;
    }
    must("move", repeat(id, &|| orders::move_to(id, &address)).await);
    verdicts::is_voter_at(id, &address).await;
    with_node(id, |node| node.is_moving = false);
    count("moves");
}

async fn remove(id: Id, farewell: Farewell) {
    cluster::set_role(id, Role::Leaving);
    match farewell {
        Farewell::Remove => call_remove(id, None).await,
        Farewell::ByHand => on_leader(MemberChange::Remove(id)).await,
        Farewell::Evict => {
            super::request(Procedure::Evict(id));
            until(|| with_node(id, |node| node.role == Role::Removed)).await;
        }
    }
    cluster::set_role(id, Role::Removed);
    pause(up_to(secs(3))).await;
    retire(id);
    count("removals");
}

/// With a new key, it evicts the node.
pub(super) async fn call_remove(id: Id, new_key: Option<Arc<UnlockKey>>) {
    must("remove", repeat(id, &|| orders::remove(id, new_key.as_deref())).await);
    verdicts::is_gone(id).await;
    cluster::set_role(id, Role::Removed);
}

fn retire(id: Id) {
    cluster::set_role(id, Role::Removed);
    life::order(id, End::Stop, FOREVER);
}

async fn empty(id: Id, remade: Remade) {
    // A node refuses only a caller that knows it to have held the log, as all do in a calm cluster.
    let is_ready = |id| cluster::running(id).is_some_and(|node| node.is_ready());
    for _ in 0..2 {
        until(|| cluster::members().into_iter().all(is_ready)).await;
        pause(secs(2)).await;
    }
    let (invitation, address) = (PLANS.lock().invitations.remove(&id), cluster::address(id));
    let origin = match (remade, invitation) {
        (Remade::Founded, _) => Origin::Found(current_key(), address.clone()),
        (Remade::Invited, Some(saved)) => {
            Origin::Join(Invitation::read(saved.expose()).expect("an invitation reads back"))
        }
        _ => by_lock_record().await,
    };
    let (lost, emptied) = (id, EMPTIED + id);
    cluster::set_role(lost, Role::Leaving);
    with_node(lost, |node| node.address = None);
    life::order(lost, End::Kill, FOREVER);
    cluster::add(emptied);
    with_node(emptied, |node| node.address = Some(address));
    life::create(emptied, origin).await;
    pause(secs(3) + up_to(secs(10))).await;
    remove(lost, choose(&[Farewell::Remove, Farewell::Evict])).await;
    apart::emptied(emptied);
    retire(emptied);
}

/// Repeats the change until a leader confirms it. One that removes itself may lose the reply.
pub async fn on_leader(change: MemberChange) {
    loop {
        if let Some(leader) = cluster::leader() {
            let result = leader.ask(secs(10), |it| it.change_members(change.clone())).await;
            trace!("operator: {change:?} on m{}: {result:?}", leader.id);
            if let Some(Ok(())) = result {
                return;
            }
        }
        pause(millis(500)).await;
    }
}
