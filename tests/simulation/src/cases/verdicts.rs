//! `refused`, `done` and `ok` are true.

use std::path::PathBuf;

use nodeseal::fs::Fs;
use nodeseal_openraft10::MemberRefusal;
use nodeseal_openraft10::order::Failure;

use super::script::{LEAK, expect, nodes, prepare, settle, without_clients};
use super::{Case, case};
use crate::cluster::{self, EMPTIED, Role, with_node};
use crate::event::Target;
use crate::life::{self, Origin};
use crate::operator::members::{self, Change, Remade};
use crate::operator::orders::{self, ask_for_status, give};
use crate::operator::slips::{self, Slip};
use crate::operator::{self, Procedure, Sequel};
use crate::runtime::{millis, pause, secs};

pub fn cases() -> Vec<Case> {
    vec![
        case("verdict-slips", nodes(3), all_slips()),
        case("verdict-copy-in-an-idle-cluster", without_clients(), copies()),
        case("verdict-frozen-disk", without_clients(), frozen_disk()),
        case("verdict-interrupted-add", nodes(3), interrupted_add()),
        case("verdict-moved-leader", without_clients(), moved_leader()),
        case("verdict-missing-key-file", nodes(3), missing_key_file()),
        case("verdict-founded-again", nodes(4), founded_again()),
    ]
}

async fn all_slips() {
    for procedure in [Procedure::Rotate(Sequel::Confirm), Procedure::EnrollRecovery, LEAK] {
        settle().await;
        operator::request(procedure);
        operator::request(Procedure::Slip);
    }
    settle().await;
    for slip in [Slip::Key, Slip::Id, Slip::Address].repeat(4) {
        slips::with_member(cluster::followers()[0], slip).await;
    }
}

/// Without writes, a copy lacks no entry.
async fn copies() {
    for id in [settle().await.id, cluster::followers()[0]] {
        pause(secs(3)).await;
        slips::with_member(id, Slip::Copy).await;
    }
}

async fn frozen_disk() {
    settle().await;
    pause(secs(3)).await;
    let [frozen, other] = cluster::followers()[..] else { unreachable!("there are three nodes") };
    cluster::disk(frozen).state().faults.hangs = true;
    let outcome =
        give(orders::remove(other, None), Some(frozen), secs(90)).await.map(|it| it.outcome);
    let is_refused = matches!(outcome, Some(Err(Failure::Members(MemberRefusal::NoMajority))));
    ensure!(is_refused, Expected, "the removal ends with {outcome:?}");
}

async fn interrupted_add() {
    let (leader, id) = (settle().await, members::next_id());
    let invited = leader.ask(secs(9), |it| it.invite(id)).await;
    let Some(Ok(invitation)) = invited else { fail!(Setup, "invite returns {invited:?}") };
    cluster::add(id);
    life::create(id, Origin::Join(invitation)).await;
    cluster::started(id).await;
    cluster::disk(id).state().faults.sync_delay = millis(500);
    tokio::select! {
        _ = leader.ask(secs(9), |it| it.add(id, cluster::address(id))) => fail!(Setup, "add has ended"),
        () = prepare("the learner", secs(9), || leader.manager.status().members.contains(&id)) => {}
    }
    cluster::disk(id).state().faults.sync_delay = millis(0);
    cluster::set_role(id, Role::Joining);
    pause(secs(70)).await;
    ask_for_status(id, true).await;
    orders::must("add", orders::repeat(id, &|| orders::add(id, &cluster::address(id))).await);
    cluster::set_role(id, Role::Voter);
}

/// The leader's own calls still arrive, so each node's health is good.
async fn moved_leader() {
    let (id, address) = (settle().await.id, "elsewhere:7000");
    with_node(id, |node| node.address = Some(address.to_owned()));
    for _ in 0..8 {
        ask_for_status(id, false).await;
    }
    orders::must("move", orders::repeat(id, &|| orders::move_to(id, address)).await);
}

async fn missing_key_file() {
    let node = settle().await;
    pause(secs(3)).await;
    let (fs, path) =
        (&node.disk.fs, PathBuf::from(format!("{}/keys/node.keys", life::path(node.id))));
    let aside = path.with_file_name("aside");
    fs.rename(&path, &aside).expect("the node has a key file");
    ask_for_status(node.id, false).await;
    pause(secs(2)).await;
    ensure!(node.is_ready(), Expected, "the node is not ready");
    fs.rename(&aside, &path).expect("the file is still there");
}

async fn founded_again() {
    settle().await;
    let emptied = EMPTIED + Target::Follower.id();
    members::request(Change::Empty(Target::Follower, Remade::Founded));
    prepare("the new directory", secs(30), || cluster::exists(emptied)).await;
    let node = cluster::started(emptied).await;
    let is_out = || node.problem("second_cluster").is_some() && !node.is_ready();
    expect("the end of its readiness", secs(3), is_out).await;
}
