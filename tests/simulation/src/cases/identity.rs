//! A node knows its cluster, and refuses no member of it.

use node::{Id, MemberChange};

use super::script::{
    LEAK, begin_join, expect, nodes, prepare, purge_logs, settle, stop, without_clients, write,
};
use super::{Case, case};
use crate::backups::{self, Kind};
use crate::cluster::{self, EMPTIED, with_node};
use crate::event::{Fault, Target, inflict};
use crate::operator::members::{self, Change, Remade};
use crate::operator::{self, Procedure, Sequel};
use crate::runtime::{pause, secs};
use crate::settings::Settings;
use crate::{life, strangers};

pub fn cases() -> Vec<Case> {
    let with_strangers = |settings| Settings { has_strangers: true, ..settings };
    vec![
        case("identity-other-cluster", with_strangers(nodes(3)), meet_the_strangers()),
        case(
            "identity-restored-cluster",
            with_strangers(without_clients()),
            meet_a_restored_cluster(),
        ),
        case("identity-emptied-by-hand", nodes(4), emptied(Remade::ByHand)),
        case("identity-emptied-invited", nodes(4), emptied(Remade::Invited)),
        case("identity-emptied-founded", nodes(4), emptied(Remade::Founded)),
        case("identity-learner-never-started", nodes(3), learner_that_has_never_started()),
        case("identity-down-through-key-changes", nodes(3), down_through_key_changes()),
    ]
}

fn refusals(id: Id) -> Vec<String> {
    let alerts = with_node(id, |node| node.alerts.clone());
    alerts.into_iter().filter(|it| it.contains("refused a request")).collect()
}

/// Each cluster's first node leads, and calls the other's second node. The oracle reads every reply.
async fn meet_the_strangers() {
    ensure!(settle().await.id == 1, Setup, "another node leads");
    inflict(2, Fault::Swapped, secs(60));
    pause(secs(60)).await;
    for id in [2, strangers::twin(2)] {
        let alerts = refusals(id);
        let names_the_sender =
            matches!(&alerts[..], [one] if one.contains("node 1 of the cluster"));
        ensure!(names_the_sender, Expected, "m{id} has the alerts {alerts:?}");
    }
}

/// The old nodes come back to a cluster that was restored from a survivor, under its raft id.
async fn meet_a_restored_cluster() {
    let leader = settle().await;
    write(0, 10).await;
    ensure!(backups::take(leader, Kind::Alone).await, Expected, "backup_alone fails");
    backups::restore_latest(strangers::FIRST).await;
    // The restored cluster has never had a node 2.
    strangers::add_second().await;
    meet_the_strangers().await;
}

async fn emptied(remade: Remade) {
    settle().await;
    let id = Target::Follower.id();
    members::request(Change::Empty(Target::Follower, remade));
    expect("the removal", secs(120), members::is_at_rest).await;
    let alerts = refusals(EMPTIED + id);
    ensure!(alerts.len() == 1, Expected, "the emptied node has the alerts {alerts:?}");
}

async fn learner_that_has_never_started() {
    let (leader, id) = (settle().await, members::next_id());
    let learner = MemberChange::AddLearner(id, format!("m{id}:7000"));
    // That call waits for the learner.
    leader.ask(secs(2), |it| it.change_members(learner)).await;
    prepare("the learner", secs(5), || leader.manager.status().members.contains(&id)).await;
    pause(secs(70)).await;
    begin_join();
    expect("the learner's vote", secs(60), || leader.manager.status().voters.contains(&id)).await;
}

async fn down_through_key_changes() {
    settle().await;
    let id = cluster::followers()[0];
    stop(id).await;
    for procedure in [Procedure::Rotate(Sequel::Confirm), Procedure::Rotate(Sequel::Confirm), LEAK]
    {
        operator::request(procedure);
    }
    let leaked = || cluster::leader()?.manager.lock_record().map(|it| it.leaked());
    prepare("the leak", secs(120), || leaked() > Some(0)).await;
    purge_logs().await;
    life::bring_back(id);
    expect("the node's return", secs(60), || cluster::running(id).is_some_and(|it| it.is_ready()))
        .await;
}
