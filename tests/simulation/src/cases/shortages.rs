//! Disks that lack space or descriptors, or that fail.

use std::collections::BTreeSet;
use std::time::Duration;

use node::Id;

use super::script::{
    LEAK, begin_join, expect, expect_always, expect_write, grow_state, has_applied, nodes, prepare,
    settle, stop, take_snapshot, without_clients, write,
};
use super::{Case, case};
use crate::disk::Faults;
use crate::event::{Chore, Fault, do_chore, inflict};
use crate::life::End;
use crate::operator::{self, Procedure, Sequel};
use crate::oracle::{progress, stops};
use crate::runtime::{FOREVER, now, pause, secs};
use crate::settings::{KIB, MIB, Settings};
use crate::{clients, cluster};

/// The longest pause of writes that a hand-over may cost.
const HAND_OVER: Duration = secs(12);

pub fn cases() -> Vec<Case> {
    let small_segments = Settings { segment: Some(64 * KIB), ..nodes(3) };
    vec![
        case("leader-descriptors-member-down", nodes(5), leader_lacks_descriptors(Need::Member)),
        case("leader-descriptors-join", nodes(3), leader_lacks_descriptors(Need::Joiner)),
        case("leader-descriptors-leak", nodes(3), leader_lacks_descriptors(Need::Leak)),
        case("all-lack-descriptors", nodes(4), all_are_short(Fault::NoDescriptors)),
        case("all-lack-space", nodes(4), all_are_short(Fault::DiskHogged)),
        case("postponed-snapshot-keeps-lead", small_segments, postponed_snapshot_keeps_the_lead()),
        case("first-row-full-disk", without_clients(), first_row(Fault::DiskHogged)),
        case("first-row-descriptors", without_clients(), first_row(Fault::NoDescriptors)),
        case("io-error-amid-leak", without_clients(), io_error_amid_a_leak()),
    ]
}

/// What makes the leader's state machine open a file.
enum Need {
    /// The snapshot, for a member that is down.
    Member,
    Joiner,
    /// The rebuild of the rows.
    Leak,
}

async fn leader_lacks_descriptors(need: Need) {
    let leader = settle().await;
    match need {
        Need::Member => leave_a_member_behind().await,
        Need::Joiner => rotate().await,
        Need::Leak => write(0, 10).await,
    }
    inflict(leader.id, Fault::NoDescriptors, secs(30));
    match need {
        Need::Member => {}
        Need::Joiner => _ = begin_join(),
        Need::Leak => {
            operator::call_only(cluster::followers()[0]);
            operator::request(LEAK);
        }
    }
    expect_always("writes go on", secs(30), || now() - progress::last_write() < HAND_OVER).await;
    ensure!(leader.disk.suffered().no_descriptor, Setup, "the leader has opened no file");
}

/// A rotation purges each log.
async fn rotate() {
    operator::request(Procedure::Rotate(Sequel::Confirm));
    settle().await;
}

/// Afterward, the leader keeps asking its state machine for the snapshot.
async fn leave_a_member_behind() {
    stop(cluster::followers()[0]).await;
    operator::request(Procedure::Rotate(Sequel::Confirm));
    pause(secs(5)).await;
}

/// No node is better off than another, so the lead must not go round and round.
async fn all_are_short(shortage: Fault) {
    hold_up_all_nodes(shortage).await;
    let mut reigns = BTreeSet::<(Id, u64)>::new();
    let each_hands_over_once = || {
        reigns.extend(cluster::leader().map(|node| (node.id, node.manager.status().term)));
        // After its one hand-over, a node may get the lead back, and must then keep it.
        let latest = reigns.iter().map(|(_, term)| *term).max();
        let ended = reigns.iter().filter(|(_, term)| Some(*term) != latest);
        let ended = Vec::from_iter(ended.map(|(id, _)| id));
        BTreeSet::from_iter(&ended).len() == ended.len()
    };
    expect_always("no node has lost the lead twice", secs(60), each_hands_over_once).await;
    ensure!(now() - progress::last_write() > secs(50), Setup, "the shortage has held up no write");
    for id in cluster::members() {
        cluster::disk(id).state().faults = Faults::default();
    }
    expect_write(HAND_OVER).await;
}

/// Begins a leak that no running node can finish. Its proposer must not be short, and so is killed.
async fn hold_up_all_nodes(shortage: Fault) {
    settle().await;
    write(0, 10).await;
    let proposer = cluster::followers()[0];
    for id in cluster::members().into_iter().filter(|id| *id != proposer) {
        inflict(id, shortage, FOREVER);
    }
    operator::call_only(proposer);
    operator::request(LEAK);
    let is_short = |id| cluster::running(id).is_some_and(|node| node.problem("shortage").is_some());
    prepare("a node that waits", secs(30), || cluster::members().into_iter().any(is_short)).await;
    inflict(proposer, Fault::End(End::Kill), FOREVER);
}

async fn postponed_snapshot_keeps_the_lead() {
    let leader = settle().await;
    take_snapshot(&leader).await;
    grow_state(3 * MIB).await;
    let before = leader.manager.status();
    inflict(leader.id, Fault::DiskFull { room: MIB }, secs(40));
    do_chore(leader.clone(), Chore::Snapshot).await;
    let keeps_the_lead = || leader.leads() && leader.manager.status().term == before.term;
    expect_always("the leader leads", secs(30), keeps_the_lead).await;
    ensure!(leader.manager.status().snapshot == before.snapshot, Setup, "the snapshot has fit");
    expect_write(secs(5)).await;
}

/// A node's first row needs its first row key, and so a new key file. The oracle forbids a stop.
async fn first_row(shortage: Fault) {
    let leader = settle().await;
    let follower = cluster::started(cluster::followers()[0]).await;
    inflict(follower.id, shortage, secs(5));
    write(0, 10).await;
    let written = leader.manager.status().applied;
    expect("the row on the follower", secs(20), || has_applied(follower.id, written)).await;
    ensure!(follower.process.is_running(), Expected, "the follower was restarted");
}

/// Fails each change around the moment at which a leak closes the log's segment, one in each leak.
/// The oracle reads every error and alert.
async fn io_error_amid_a_leak() {
    settle().await;
    write(clients::any_row(), 10).await;
    for after in 14..30 {
        // The maintenance still writes for a moment.
        pause(secs(3)).await;
        let follower = cluster::followers()[0];
        operator::call_only(follower);
        inflict(follower, Fault::IoError { after }, Duration::ZERO);
        operator::request(LEAK);
        let has_failed = || cluster::disk(follower).state().faults.io_error_after.is_none();
        prepare("the I/O error", secs(30), has_failed).await;
        settle().await;
    }
    let is_late =
        |it: &String| it.starts_with("a change of keys") && it.contains("an earlier write");
    let late = Vec::from_iter(crate::report::notes().into_iter().filter(is_late));
    ensure!(!late.is_empty(), Setup, "no leak has met a store that had failed before");
    for error in late {
        ensure!(error.contains(stops::IO_ERROR), Expected, "the I/O error is not named: {error}");
    }
}
