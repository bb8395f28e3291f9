//! What `submit` and `barrier` promise on a follower.

use std::time::Duration;

use node::Written;

use super::script::{grow_state, prepare, settle, without_clients, write};
use super::{Case, case};
use crate::clients::{self, new_put};
use crate::cluster::{self, Running};
use crate::event::{Chore, Fault, do_chore, inflict};
use crate::life::{self, End};
use crate::network::{Blocks, Mishaps, NETWORK, Partition};
use crate::runtime::{FOREVER, millis, now, pause, secs, spawn};
use crate::settings::MIB;

pub fn cases() -> Vec<Case> {
    vec![
        case("submit-through-an-election", without_clients(), through_an_election()),
        case("submit-past-a-stopped-leader", without_clients(), past_a_stopped_leader()),
        case("submit-without-a-leader", without_clients(), without_a_leader()),
        case("submit-on-a-stopped-node", without_clients(), on_a_stopped_node()),
        case("submit-without-a-majority", without_clients(), without_a_majority()),
        case("submit-with-repeated-requests", without_clients(), with_repeated_requests()),
        case("submit-overtaken-by-a-snapshot", without_clients(), overtaken_by_a_snapshot()),
        case("barrier-writes-no-entry", without_clients(), barrier_writes_no_entry()),
    ]
}

/// Returns the leader and a follower.
async fn pair() -> (Running, Running) {
    (settle().await, cluster::started(cluster::followers()[0]).await)
}

async fn expect_outcome(node: &Running, deadline: Duration, is_it: fn(&Written) -> bool) {
    let written = clients::submit(node, new_put(0, 10), deadline).await;
    ensure!(written.as_ref().is_some_and(is_it), Expected, "submit returns {written:?}");
}

async fn through_an_election() {
    let (leader, follower) = pair().await;
    life::order(leader.id, End::Kill, FOREVER);
    pause(millis(10)).await;
    expect_outcome(&follower, secs(20), |it| matches!(it, Written::At(_))).await;
}

/// The leader cannot hand over, and its server still answers afterward.
async fn past_a_stopped_leader() {
    let (leader, follower) = pair().await;
    inflict(leader.id, Fault::Isolated(Blocks::Calls), FOREVER);
    leader.ask(secs(10), |it| it.stop()).await;
    expect_outcome(&follower, secs(20), |it| matches!(it, Written::At(_))).await;
    life::order(leader.id, End::Kill, Duration::ZERO);
}

/// The deadline comes amid an attempt to reach the leader, or between two.
async fn without_a_leader() {
    let (_, follower) = pair().await;
    inflict(follower.id, Fault::Isolated(Blocks::Everything), FOREVER);
    for deadline in [millis(300), secs(20)] {
        expect_outcome(&follower, deadline, |it| matches!(it, Written::Refused)).await;
    }
}

async fn on_a_stopped_node() {
    for node in <[_; 2]>::from(pair().await) {
        node.ask(secs(10), |it| it.stop()).await;
        let began = now();
        expect_outcome(&node, secs(20), |it| matches!(it, Written::Refused)).await;
        let is_read = node.ask(secs(20), |it| it.barrier()).await;
        ensure!(
            is_read == Some(false) && now() - began < millis(100),
            Expected,
            "a stopped node waits"
        );
        life::order(node.id, End::Kill, Duration::ZERO);
    }
}

/// The follower reaches the leader, but the leader reaches nobody.
async fn without_a_majority() {
    let (leader, follower) = pair().await;
    inflict(leader.id, Fault::Isolated(Blocks::Calls), FOREVER);
    expect_outcome(&follower, millis(500), |it| matches!(it, Written::Unknown(_))).await;
    let is_read = leader.ask(secs(70), |it| it.barrier()).await;
    ensure!(
        is_read == Some(false),
        Expected,
        "the barrier of a deposed leader returns {is_read:?}"
    );
}

/// The oracle checks that none is applied twice, and each outcome.
async fn with_repeated_requests() {
    let (_, follower) = pair().await;
    NETWORK.lock().mishaps = Mishaps { percent: 15, until: FOREVER };
    let mut acknowledged = 0;
    for _ in 0..150 {
        let written = clients::submit(&follower, new_put(0, 10), secs(10)).await;
        acknowledged += usize::from(matches!(written, Some(Written::At(_))));
    }
    ensure!(acknowledged > 75, Expected, "only {acknowledged} writes are acknowledged");
}

/// The follower reaches the leader, but gets no entry until the log is purged.
async fn overtaken_by_a_snapshot() {
    let (leader, follower) = pair().await;
    let others = Some(vec![follower.id]);
    let cut = Partition { side: vec![leader.id], others, blocks: Blocks::Calls, until: FOREVER };
    NETWORK.lock().partitions.push(cut);
    spawn(async move {
        pause(secs(1)).await;
        grow_state(MIB).await;
        let applied = leader.manager.status().applied;
        do_chore(leader.clone(), Chore::Snapshot).await;
        prepare("a snapshot", secs(10), || leader.manager.status().snapshot >= applied).await;
        do_chore(leader.clone(), Chore::Purge).await;
        prepare("a purge", secs(30), || leader.manager.status().purged >= applied).await;
        NETWORK.lock().partitions.clear();
    });
    let began = now();
    expect_outcome(&follower, secs(100), |it| matches!(it, Written::WithoutReply)).await;
    ensure!(now() - began < secs(60), Expected, "submit has waited for its deadline");
}

async fn barrier_writes_no_entry() {
    let (leader, follower) = pair().await;
    write(0, 10).await;
    let last = leader.manager.status().last;
    for node in [&leader, &follower].repeat(50) {
        ensure!(
            node.ask(secs(1), |it| it.barrier()).await == Some(true),
            Expected,
            "a barrier fails"
        );
    }
    ensure!(leader.manager.status().last == last, Expected, "a barrier has written an entry");
}
