//! Large commands and snapshots, through a limit on bodies or over a bad link.

use std::time::Duration;

use node::Id;

use super::script::{
    begin_join, expect, grow_state, has_applied, prepare, purge_logs, settle, stop,
    without_clients, write,
};
use super::{Case, case};
use crate::event::{Fault, inflict};
use crate::life::End;
use crate::network::{NETWORK, SlowLink};
use crate::operator::members;
use crate::runtime::{FOREVER, millis, now, pause, secs};
use crate::settings::{KIB, MIB};
use crate::{cluster, life};

const LARGE_COMMAND: u64 = 900_000;
/// At this speed, a snapshot of 9 MB takes half a minute.
const BYTES_PER_SECOND: u64 = 300_000;

pub fn cases() -> Vec<Case> {
    let quiet = without_clients;
    vec![
        case("body-limit-128-command", quiet(), large_command(128 * KIB)),
        case("body-limit-256-command", quiet(), large_command(256 * KIB)),
        case("body-limit-128-join", quiet(), join_through_a_limit(128 * KIB)),
        case("body-limit-256-join", quiet(), join_through_a_limit(256 * KIB)),
        case("body-limit-128-lifted", quiet(), requests_grow_again(128 * KIB)),
        case("body-limit-256-lifted", quiet(), requests_grow_again(256 * KIB)),
        case("silent-link-join-4s", quiet(), join_over(link(secs(12), secs(4)))),
        case("silent-link-join-6s", quiet(), join_over(link(secs(12), secs(6)))),
        case("silent-link-join-20s", quiet(), join_over(link(secs(12), secs(20)))),
        case("silent-link-no-quorum-1400ms", quiet(), catch_up(link(millis(7600), millis(1400)))),
        case("silent-link-no-quorum-4s", quiet(), catch_up(link(secs(9), secs(4)))),
        case("slow-installation-no-quorum", quiet(), slow_installation()),
        case("receiver-killed-amid-transfer", quiet(), receiver_killed_after(50)),
        case("receiver-killed-before-installation", quiet(), receiver_killed_after(100)),
    ]
}

fn link(carries_for: Duration, silent_for: Duration) -> SlowLink {
    SlowLink { bytes_per_second: BYTES_PER_SECOND, carries_for, silent_for }
}

async fn large_command(limit: u64) {
    settle().await;
    NETWORK.lock().body_limit = Some(limit);
    for padding in [LARGE_COMMAND, 10, LARGE_COMMAND, 10] {
        write(0, padding).await;
    }
}

async fn join_through_a_limit(limit: u64) {
    settle().await;
    grow_state(3 * MIB).await;
    purge_logs().await;
    NETWORK.lock().body_limit = Some(limit);
    let written = settle().await.manager.status().applied;
    let joiner = begin_join();
    let has_joined = || members::is_at_rest() && has_applied(joiner, written);
    expect("the end of the join", secs(60), has_joined).await;
}

async fn requests_grow_again(limit: u64) {
    large_command(limit).await;
    NETWORK.lock().body_limit = None;
    NETWORK.lock().largest_delivered = 0;
    let late = now() + secs(300);
    while NETWORK.lock().largest_delivered <= limit {
        ensure!(now() < late, Expected, "requests stay within {limit} bytes");
        pause(secs(15)).await;
        write(0, LARGE_COMMAND).await;
    }
}

async fn join_over(link: SlowLink) {
    let leader = settle().await;
    grow_state(9_000_000).await;
    purge_logs().await;
    let joiner = begin_join();
    expect_one_transfer(&leader, joiner, link).await;
    expect("the end of the join", secs(60), members::is_at_rest).await;
}

/// Returns the leader, and a stopped follower that needs a snapshot. The third voter is down, so
/// the leader commits nothing until that snapshot is installed.
async fn leave_without_quorum() -> (cluster::Running, Id) {
    let leader = settle().await;
    let [behind, down] = cluster::followers()[..] else { unreachable!("there are three nodes") };
    stop(behind).await;
    grow_state(9_000_000).await;
    purge_logs().await;
    stop(down).await;
    (leader, behind)
}

/// The follower answers no heartbeat while it installs, so the leader falls silent.
async fn slow_installation() {
    let (leader, behind) = leave_without_quorum().await;
    cluster::storage(behind).files().load_delay = secs(8);
    NETWORK.lock().sent_to.insert(behind, 0);
    life::bring_back(behind);
    let covered = leader.manager.status().snapshot;
    expect("the snapshot's installation", secs(30), || has_applied(behind, covered)).await;
    pause(secs(5)).await;
    write(0, 10).await;
    let (sent, size) = (NETWORK.lock().sent_to[&behind], leader.disk.snapshot_size());
    ensure!(sent < size * 3 / 2, Expected, "{sent} bytes are sent for a snapshot of {size}");
}

/// The receiver forgets the transfer after this share of the snapshot, while its sender would resume it.
async fn receiver_killed_after(percent: u64) {
    let (leader, behind) = leave_without_quorum().await;
    let (size, covered) = (leader.disk.snapshot_size(), leader.manager.status().snapshot);
    NETWORK.lock().slow_links.insert(behind, link(FOREVER, Duration::ZERO));
    NETWORK.lock().sent_to.insert(behind, 0);
    life::bring_back(behind);
    cluster::started(behind).await;
    let has_sent = |share: u64| NETWORK.lock().sent_to[&behind] >= size * share / 100;
    prepare("most of that share", secs(60), || has_sent(percent - 10)).await;
    // Then the installation waits for its sync.
    inflict(behind, Fault::DiskSlow { delay: secs(20) }, secs(10));
    prepare("that share", secs(60), || has_sent(percent)).await;
    pause(secs(3)).await;
    ensure!(!has_applied(behind, covered), Setup, "the snapshot is installed already");
    life::order(behind, End::Kill, secs(10));
    expect("the snapshot's installation", secs(120), || has_applied(behind, covered)).await;
    NETWORK.lock().slow_links.clear();
    pause(secs(10)).await;
    write(0, 10).await;
}

async fn catch_up(link: SlowLink) {
    let (leader, behind) = leave_without_quorum().await;
    life::bring_back(behind);
    expect_one_transfer(&leader, behind, link).await;
    NETWORK.lock().slow_links.clear();
    pause(secs(10)).await;
    write(0, 10).await;
}

/// Expects that `receiver` gets the leader's snapshot, and that few of its bytes are sent twice.
async fn expect_one_transfer(leader: &cluster::Running, receiver: Id, link: SlowLink) {
    NETWORK.lock().slow_links.insert(receiver, link);
    NETWORK.lock().sent_to.insert(receiver, 0);
    let (size, index) = (leader.disk.snapshot_size(), leader.manager.status().snapshot);
    let is_installed = || {
        let sent = NETWORK.lock().sent_to[&receiver];
        ensure!(sent < size * 3 / 2, Expected, "{sent} bytes are sent for a snapshot of {size}");
        has_applied(receiver, index)
    };
    expect("the snapshot's installation", secs(240), is_installed).await;
    let sent = NETWORK.lock().sent_to[&receiver];
    ensure!(sent > size * 9 / 10, Setup, "the snapshot has not crossed the slow link");
}
