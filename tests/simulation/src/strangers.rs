//! A second cluster of two nodes. It has the names, the raft ids and the unlock key of the first.

use node::Id;

use crate::cluster::{self, STRANGERS};
use crate::life::{self, Origin};
use crate::operator::safe::current_key;
use crate::story::PATIENCE;

pub const FIRST: Id = STRANGERS + 1;
const SECOND: Id = STRANGERS + 2;

/// Returns the stranger that takes the place of a member. For the first two members, it has the same raft id.
pub const fn twin(id: Id) -> Id {
    if id % 2 == 1 { FIRST } else { SECOND }
}

pub async fn found() {
    cluster::add(FIRST);
    life::create(FIRST, Origin::Found(current_key(), cluster::address(FIRST))).await;
    add_second().await;
}

/// Adds the second node to the first.
pub async fn add_second() {
    let (first, id) = (cluster::started(FIRST).await, cluster::raft_id(SECOND));
    let invited = first.ask(PATIENCE, |it| it.invite(id)).await;
    let Some(Ok(invitation)) = invited else { fail!(Procedures, "invite returns {invited:?}") };
    cluster::add(SECOND);
    life::create(SECOND, Origin::Join(invitation)).await;
    let added = first.ask(PATIENCE, |it| it.add(id, cluster::address(SECOND))).await;
    ensure!(matches!(added, Some(Ok(()))), Procedures, "add returns {added:?}");
}
