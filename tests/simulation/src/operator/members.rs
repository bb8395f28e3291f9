//! Joins and removals. They happen one at a time, but beside the changes of keys.

use std::collections::VecDeque;

use node::{Id, MemberChange};
use nodeseal::{LockRecord, Protector};

use super::Procedure;
use crate::cluster::{self, Role};
use crate::event::Target;
use crate::life::{self, End};
use crate::report::count;
use crate::runtime::{FOREVER, Global, millis, pause, poll, secs, up_to};

const FEWEST: usize = 3;
const MOST: usize = 5;

#[derive(Debug, Clone, Copy)]
pub enum Change {
    Join,
    Remove(Target, Farewell),
}

/// What the operator does about the keys of a removed node.
#[derive(Debug, Clone, Copy)]
pub enum Farewell {
    Evict,
    Forget,
    /// Nothing, until a pending action waits for that node.
    Ignore,
}

#[derive(Default)]
struct Plans {
    queue: VecDeque<Change>,
    is_changing: bool,
    begun: u64,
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
            Change::Remove(target, farewell) if size > FEWEST => {
                remove(target.id(), farewell).await
            }
            Change::Join | Change::Remove(..) => {}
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

async fn join() {
    let record = poll(|| cluster::leader()?.manager.lock_record()).await;
    let record = LockRecord::decode(record.encode().expose()).expect("a lock record reads back");
    let id = next_id();
    life::create(id, Protector::lock_record(&record)).await;
    pause(up_to(secs(3))).await;
    on_leader(MemberChange::AddLearner(id)).await;
    cluster::set_role(id, Role::Joining);
    on_leader(MemberChange::Promote(id)).await;
    cluster::set_role(id, Role::Voter);
    count("joins");
}

async fn remove(id: Id, farewell: Farewell) {
    cluster::set_role(id, Role::Leaving);
    on_leader(MemberChange::Remove(id)).await;
    cluster::set_role(id, Role::Removed);
    pause(up_to(secs(3))).await;
    life::order(id, End::Stop, FOREVER);
    match farewell {
        Farewell::Evict => super::request(Procedure::Evict(id)),
        Farewell::Forget => super::request(Procedure::Forget(id)),
        Farewell::Ignore => {}
    }
    count("removals");
}

/// Repeats the change until a leader confirms it. One that removes itself may lose the reply.
async fn on_leader(change: MemberChange) {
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
