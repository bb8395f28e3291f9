//! When snapshots are taken, and how long the log gets.

use node::Id;
use nodeseal_openraft10::Encoding;

use super::script::{
    expect, expect_always, grow_state, has_applied, settle, stop, take_snapshot, without_clients,
    write,
};
use super::{Case, case};
use crate::backups::{self, Kind};
use crate::clients::{self, ROWS};
use crate::cluster::{self, Running, with_node};
use crate::disk::is_segment;
use crate::event::{Fault, inflict};
use crate::life;
use crate::network::Blocks;
use crate::oracle::bound::{self, Members};
use crate::runtime::{Global, millis, pause, secs, spawn, until};
use crate::settings::{KIB, MIB, Settings};

const SEGMENT: u64 = 64 * KIB;

pub fn cases() -> Vec<Case> {
    let small_segments = Settings { segment: Some(SEGMENT), ..without_clients() };
    let own_policy = Settings { snapshot_every: Some(100), ..without_clients() };
    let json = Settings { encoding: Encoding::Json, ..Settings::default() };
    vec![
        case("snapshot-not-by-count", small_segments.clone(), small_writes_cause_no_snapshot()),
        case("snapshot-by-bytes", small_segments.clone(), log_grows_by_a_snapshot()),
        case("snapshot-by-own-policy", own_policy, own_policy_acts()),
        case("log-bounded-with-member-down", small_segments, log_stays_bounded()),
        case("rejoin-idle-cluster", without_clients(), rejoin_an_idle_cluster()),
        case("log-bounded-by-default", without_clients(), default_log_stays_bounded()),
        case("backup", Settings::default(), backup_on_a_follower()),
        case("backup-alone", json, backup_without_a_majority()),
    ]
}

fn snapshots_of(id: Id) -> u64 {
    cluster::storage(id).files().snapshots
}

/// Gives each node a snapshot of 5 MiB, which is more than the least bound of its log.
async fn prepare_large_state() -> Running {
    let leader = settle().await;
    grow_state(5 * MIB).await;
    pause(secs(2)).await;
    for node in cluster::members().into_iter().filter_map(cluster::running) {
        take_snapshot(&node).await;
    }
    leader
}

/// Makes this many small writes, fifty at a time.
async fn write_many(count: usize) {
    const WRITERS: usize = 50;
    static FINISHED: Global<usize> = Global::new();
    for writer in 0..WRITERS {
        spawn(async move {
            for _ in 0..count / WRITERS {
                // These rows are neither large nor the clients'.
                write(u8::MAX - writer as u8, 10).await;
            }
            *FINISHED.lock() += 1;
        });
    }
    until(|| *FINISHED.lock() == WRITERS).await;
}

/// openraft's own policy would take a snapshot after 5,000 entries.
async fn small_writes_cause_no_snapshot() {
    prepare_large_state().await;
    let count = || Vec::from_iter(cluster::members().into_iter().map(snapshots_of));
    let before = count();
    write_many(5200).await;
    expect_always("small writes have caused no snapshot", secs(5), || count() == before).await;
}

async fn log_grows_by_a_snapshot() {
    let Running { id, disk, .. } = prepare_large_state().await;
    for _ in 0..3 {
        let (snapshots, size) = (snapshots_of(id), disk.snapshot_size());
        // A purge removes segments from the disk, but not from this list.
        let mut segments = disk.segments();
        let (before, mut grown) = (segments.values().sum::<u64>(), 0);
        while snapshots_of(id) == snapshots {
            ensure!(grown < 2 * size, Expected, "{grown} bytes of log cause no snapshot");
            write(0, 30_000).await;
            pause(millis(50)).await;
            segments.extend(disk.segments());
            grown = segments.values().sum::<u64>() - before;
        }
        // The log is measured in whole segments, at both ends.
        let is_due = grown + 2 * SEGMENT >= size;
        ensure!(is_due, Expected, "a snapshot of {size} bytes follows {grown} of log");
        pause(secs(2)).await;
    }
}

async fn own_policy_acts() {
    let leader = settle().await;
    let before = snapshots_of(leader.id);
    for _ in 0..350 {
        write(clients::any_row(), 10).await;
    }
    expect("three snapshots", secs(5), || snapshots_of(leader.id) >= before + 3).await;
}

/// The leader keeps more for the member, but not everything.
async fn log_stays_bounded() {
    let leader = settle().await;
    stop(cluster::followers()[0]).await;
    let total = 2 * bound::limit(&leader.disk, Members::Lagging);
    for row in (0..ROWS).cycle().take((total / (100 * KIB)) as usize) {
        write(row, 100 * KIB).await;
        pause(millis(50)).await;
        let is_bounded = bound::holds(&leader.disk, Members::Lagging);
        ensure!(is_bounded, BoundedLog, "the leader keeps {} bytes", leader.disk.log_size());
    }
}

/// The story checks the bound, which these writes exceed.
async fn default_log_stays_bounded() {
    let total = bound::limit(&settle().await.disk, Members::CaughtUp) + 8 * MIB;
    for _ in 0..total / (500 * KIB) {
        write(0, 500 * KIB).await;
        pause(millis(50)).await;
    }
}

/// A follower's segment is replaced with an older copy. Nobody writes or triggers anything after that.
async fn rejoin_an_idle_cluster() {
    let leader = settle().await;
    let id = cluster::followers()[0];
    let older = cluster::disk(id).durable_image();
    for _ in 0..20 {
        write(clients::any_row(), 10).await;
    }
    pause(secs(2)).await;
    stop(id).await;
    for path in older.paths().iter().filter(|path| is_segment(path)) {
        let bytes = older.read_file(path).expect("a segment is a file");
        cluster::disk(id).fs.write_file(path, &bytes).expect("the disk is healthy");
    }
    with_node(id, |node| node.accepts_loss = true);
    life::bring_back(id);
    let written = leader.manager.status().applied;
    let is_ready = || cluster::running(id).is_some_and(|node| node.is_ready());
    expect("the node's return", secs(240), || has_applied(id, written) && is_ready()).await;
}

/// The story restores the backup, and checks it.
async fn backup_on_a_follower() {
    settle().await;
    pause(secs(10)).await;
    let follower = cluster::started(cluster::followers()[0]).await;
    ensure!(backups::take(follower, Kind::WithMajority).await, Expected, "backup fails");
}

async fn backup_without_a_majority() {
    let leader = settle().await;
    pause(secs(10)).await;
    inflict(leader.id, Fault::Isolated(Blocks::Everything), secs(10));
    pause(secs(5)).await;
    ensure!(backups::take(leader, Kind::Alone).await, Expected, "backup_alone fails");
}
