//! Ordinary events, none of which may cost an election.

use super::super::disk::MIB;
use super::super::rows::scratch;
use super::*;

impl Cluster {
    /// After this, only a hand-over can change the leader.
    fn forbid_elections(&self) {
        self.nodes.keys().for_each(|id| self.manager(*id).raft().runtime_config().elect(false));
    }
}

async fn cross_at_1_mbit(nodes: u64, len: usize) {
    let (cluster, row) = (Cluster::of(nodes).await, "x".repeat(len));
    // While the links are fast, the pieces grow.
    cluster.write(&[1], &row).await;
    until(async || cluster.nodes.values().all(|node| node.rows.all().len() == 1)).await;
    sleep(Duration::from_millis(1100)).await;
    let term = cluster.term(1);
    cluster.lines.values().for_each(|line| line.rate.store(1_000_000, SeqCst));
    cluster.manager(1).write(add(&row)).await.unwrap().unwrap();
    until(async || cluster.nodes.values().all(|node| node.rows.all() == [&*row; 2])).await;
    assert!((1..=nodes).all(|id| cluster.term(id) == term));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_takes_longer_than_an_election_timeout_arrives() {
    cross_at_1_mbit(3, 250_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: the command takes half a minute"]
async fn the_largest_command_reaches_four_followers_through_one_link_of_1_mbit() {
    cross_at_1_mbit(5, (1 << 20) - 64).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_learns_of_a_followers_higher_term_from_its_reply() {
    let cluster = Cluster::of(3).await;
    let (follower, term) = (cluster.manager(3), cluster.term(1));
    // The others refuse its vote, because they hear their leader. It does not ask again.
    follower.raft().runtime_config().elect(false);
    follower.raft().trigger().elect(false).await.unwrap();
    until(async || cluster.term(3) > term).await;
    until(async || {
        cluster.write(&[1, 2, 3], "row").await;
        !cluster.nodes[&3].rows.all().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_returns_deposes_no_leader() {
    let cluster = Cluster::of(3).await;
    let term = cluster.term(1);
    cluster.lines[&3].is_cut.store(true, SeqCst);
    until(async || cluster.has_problem(3, "no_leader")).await;
    cluster.lines[&3].is_cut.store(false, SeqCst);
    cluster.manager(3).sync().await.unwrap();
    assert_eq!([1, 2, 3].map(|id| cluster.term(id)), [term; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_stopped_hands_over_to_the_node_that_answers_and_frees_its_files() {
    let mut cluster = Cluster::of(5).await;
    cluster.forbid_elections();
    cluster.lines[&5].is_cut.store(true, SeqCst);
    cluster.write(&[1], "before").await;
    let stopped = cluster.manager(1);
    cluster.stop(1).await;
    let refusal = stopped.write(add("late")).await.unwrap().unwrap_err();
    drop(stopped);
    cluster.write(&[refusal.forward_to_leader().unwrap().leader_id.unwrap()], "after").await;
    cluster.start(1).await;
    until(async || cluster.nodes[&1].dir.health().is_ready()).await;
    assert_eq!(cluster.nodes[&1].rows.all(), ["before", "after"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_removed_hands_over() {
    let cluster = Cluster::of(3).await;
    cluster.forbid_elections();
    cluster.manager(1).raft().change_membership([2, 3], false).await.unwrap();
    cluster.write(&[2, 3], "after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_hands_over_with_an_alert() {
    let cluster = Cluster::of(3).await;
    cluster.forbid_elections();
    cluster.nodes[&1].disk.0.holds_syncs.store(true, SeqCst);
    let leader = cluster.manager(1);
    tokio::spawn(async move { leader.write(add("during")).await });
    cluster.write(&[2, 3], "after").await;
    until(async || matches!(cluster.nodes[&1].alerts.lock().unwrap()[..], [Alert::DiskSlow])).await;
    cluster.nodes[&1].disk.0.holds_syncs.store(false, SeqCst);
    until(async || cluster.nodes[&1].rows.all() == ["during", "after"]).await;
}

/// openraft alone would keep each entry until this follower has it, which takes longer than the test may.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_follower_neither_fills_the_leaders_disk_nor_holds_up_its_writes() {
    let cluster = Cluster::of(3).await;
    let (leader, disk) = (cluster.manager(1), &cluster.nodes[&1].disk.0);
    disk.size.store(12 * MIB, SeqCst);
    cluster.lines[&3].rate.store(500_000, SeqCst);
    let churn = async {
        for _ in 0..80 {
            until(async || leader.write(scratch(256 << 10)).await.unwrap().is_ok()).await;
        }
    };
    timeout(Duration::from_secs(100), churn).await.unwrap();
    assert_eq!(disk.refused.load(SeqCst), 0);
    cluster.lines[&3].rate.store(0, SeqCst);
    cluster.write(&[1, 2], "last").await;
    until(async || cluster.nodes[&3].rows.all() == ["last"]).await;
}
