//! The rules of `add`, `move_to` and `remove`.

use std::fmt::Debug;

use node::{Id, Manager, MemberChange, Task};
use nodeseal_openraft10::{MemberError, MemberRefusal};

use super::script::{LEAK, expect, expect_always, nodes, prepare, settle, stop, write};
use super::{Case, case};
use crate::cluster::{self, Role, Running, with_node};
use crate::event::{Fault, inflict};
use crate::life::{self, End, Origin};
use crate::network::LOCAL;
use crate::operator::{self, Procedure, Sequel, members, safe};
use crate::runtime::{millis, pause, secs};
use crate::settings::{Founding, Settings};

pub fn cases() -> Vec<Case> {
    let local = Settings { founding: Founding::AtLocalAddress, ..nodes(1) };
    vec![
        case("members-founder-at-local-address", local, founder_at_a_local_address()),
        case("members-move-the-leader", nodes(3), move_the_leader()),
        case("members-move-oneself", nodes(3), move_oneself()),
        case("members-ids-and-addresses", nodes(3), wrong_ids_and_addresses()),
        case("members-outdated-invitation", nodes(3), outdated_invitation()),
        case("members-majority-remains", nodes(3), majority_remains()),
        case("members-two-removals-at-once", nodes(4), two_removals_at_once()),
        case(
            "members-removal-after-an-interrupted-one",
            nodes(5),
            removal_after_an_interrupted_one(),
        ),
        case("members-remove-oneself", nodes(5), remove_oneself()),
        case("members-removal-ends-a-leak", nodes(3), removal_ends_a_leak()),
    ]
}

async fn call<T: Send + 'static>(
    node: &Running,
    call: impl FnOnce(&dyn Manager) -> Task<Result<T, MemberError>>,
) -> Result<T, MemberRefusal> {
    match node.ask(secs(70), call).await {
        Some(Ok(done)) => Ok(done),
        Some(Err(MemberError::Refused(refusal))) => Err(refusal),
        other => {
            fail!(Expected, "a call on m{} ends with {:?}", node.id, other.and_then(Result::err))
        }
    }
}

#[track_caller]
fn expect_refusal<T: Debug>(result: Result<T, MemberRefusal>, is_it: fn(&MemberRefusal) -> bool) {
    let at = std::panic::Location::caller();
    ensure!(result.as_ref().is_err_and(is_it), Expected, "the call at {at} returns {result:?}");
}

fn done<T>(result: Result<T, MemberRefusal>) -> T {
    result.unwrap_or_else(|refusal| fail!(Expected, "a call is refused: {refusal}"))
}

async fn follower() -> Running {
    cluster::started(cluster::followers()[0]).await
}

/// Starts an invited node, and returns its id.
async fn invite(host: &Running) -> Id {
    let id = members::next_id();
    let invitation = done(call(host, |it| it.invite(id)).await);
    cluster::add(id);
    life::create(id, Origin::Join(invitation)).await;
    id
}

fn relocate(id: Id) -> String {
    with_node(id, |node| node.address.insert(format!("elsewhere-{id}:7000")).clone())
}

async fn founder_at_a_local_address() {
    let first = settle().await;
    let id = invite(&first).await;
    let add = || call(&first, |it| it.add(id, cluster::address(id)));
    expect_refusal(add().await, |it| matches!(it, MemberRefusal::LeaderUnreachable { .. }));
    done(call(&first, |it| it.move_to(1, cluster::address(1))).await);
    done(add().await);
    cluster::set_role(id, Role::Voter);
    // The founder reaches itself there.
    let back = call(&first, |it| it.move_to(1, LOCAL.to_owned())).await;
    expect_refusal(back, |it| matches!(it, MemberRefusal::Unreachable(_)));
}

async fn move_the_leader() {
    let (leader, follower) = (settle().await, follower().await);
    let (term, address) = (leader.manager.status().term, relocate(leader.id));
    done(call(&follower, |it| it.move_to(leader.id, address)).await);
    let is_read = follower.ask(secs(1), |it| it.barrier()).await;
    ensure!(is_read == Some(true), Expected, "the follower does not reach the leader");
    ensure!(leader.leads() && leader.manager.status().term == term, Setup, "another node has led");
}

/// The node has missed an election, and hears from nobody.
async fn move_oneself() {
    let (leader, follower) = (settle().await, follower().await);
    let address = relocate(follower.id);
    with_node(follower.id, |node| node.is_moving = true);
    stop(leader.id).await;
    life::bring_back(leader.id);
    let is_replaced = || cluster::leader().is_some_and(|it| it.id != leader.id);
    prepare("another leader", secs(30), is_replaced).await;
    done(call(&follower, |it| it.move_to(follower.id, address)).await);
    with_node(follower.id, |node| node.is_moving = false);
}

async fn wrong_ids_and_addresses() {
    use MemberRefusal::{OtherAddress, UnknownId, Unreachable, UsedId};
    let (leader, node) = (settle().await, follower().await);
    let (id, at) = (invite(&node).await, cluster::address);
    expect_refusal(call(&node, |it| it.invite(leader.id)).await, |it| *it == UsedId);
    expect_refusal(call(&node, |it| it.add(leader.id, at(id))).await, |it| *it == OtherAddress);
    expect_refusal(call(&node, |it| it.add(id + 1, at(id))).await, |it| {
        matches!(it, Unreachable(_))
    });
    expect_refusal(call(&node, |it| it.add(id, "nowhere".into())).await, |it| {
        matches!(it, Unreachable(_))
    });
    expect_refusal(call(&node, |it| it.move_to(id, at(id))).await, |it| *it == UnknownId);
    expect_refusal(call(&node, |it| it.move_to(leader.id, at(id))).await, |it| {
        matches!(it, Unreachable(_))
    });
    expect_refusal(call(&node, |it| it.remove(id, None)).await, |it| *it == UnknownId);
    ensure!(
        leader.manager.status().members.len() == 3,
        Expected,
        "a refused call has added a member"
    );

    for _ in 0..2 {
        done(call(&node, |it| it.add(id, at(id))).await);
    }
    for _ in 0..2 {
        done(call(&node, |it| it.remove(id, None)).await);
    }
    cluster::set_role(id, Role::Removed);
    expect_refusal(call(&node, |it| it.invite(id)).await, |it| *it == UsedId);
    expect_refusal(call(&node, |it| it.add(id, at(id))).await, |it| *it == UsedId);
}

async fn outdated_invitation() {
    let leader = settle().await;
    let id = invite(&leader).await;
    cluster::started(id).await;
    operator::request(Procedure::Rotate(Sequel::Confirm));
    settle().await;
    let added = call(&leader, |it| it.add(id, cluster::address(id))).await;
    expect_refusal(added, |it| *it == MemberRefusal::KeysChanged);
}

async fn majority_remains() {
    let leader = settle().await;
    let [down, up] = cluster::followers()[..] else { unreachable!("there are three nodes") };
    stop(down).await;
    for id in [up, leader.id] {
        expect_refusal(call(&leader, |it| it.remove(id, None)).await, |it| {
            *it == MemberRefusal::NoMajority
        });
    }
    let evicted = call(&leader, |it| it.remove(down, Some(safe::current_key()))).await;
    expect_refusal(evicted, |it| *it == MemberRefusal::KeyInUse);
    done(call(&leader, |it| it.remove(down, None)).await);
    cluster::set_role(down, Role::Removed);
}

/// Of four voters, three run. One removal leaves two of three, and a second would leave one of two.
async fn two_removals_at_once() {
    let leader = settle().await;
    let [down, one, other] = cluster::followers()[..] else { unreachable!("there are four nodes") };
    stop(down).await;
    let (first, second) = tokio::join!(
        call(&leader, |it| it.remove(one, None)),
        call(&leader, |it| it.remove(other, None))
    );
    let (removed, refused) = if first.is_ok() { (one, second) } else { (other, first) };
    cluster::set_role(removed, Role::Removed);
    expect_refusal(refused, |it| *it == MemberRefusal::NoMajority);
    write(0, 10).await;
}

/// The old set of voters would have a majority without the slow node, but openraft continues from the new one.
async fn removal_after_an_interrupted_one() {
    let leader = settle().await;
    let [down, slow, one, other] = cluster::followers()[..] else {
        unreachable!("there are five nodes")
    };
    stop(down).await;
    [one, other].into_iter().for_each(|id| cluster::set_role(id, Role::Leaving));
    // openraft removes one voter in one entry, and two in two entries. Nobody is left to write the second.
    inflict(slow, Fault::DiskSlow { delay: millis(400) }, secs(2));
    let interrupt = async {
        prepare("a joint membership", secs(2), || leader.manager.status().is_joint).await;
        life::order(leader.id, End::Kill, secs(1));
    };
    tokio::join!(
        leader.ask(secs(2), |it| it.change_members(MemberChange::RemoveBoth(one, other))),
        interrupt
    );
    drop(leader);
    pause(secs(10)).await;
    let asked = cluster::started(slow).await;
    ensure!(asked.manager.status().is_joint, Setup, "the removal has left no joint membership");
    let refused = call(&asked, |it| it.remove(slow, None)).await;
    expect_refusal(refused, |it| *it == MemberRefusal::NoMajority);
    for id in [one, other] {
        done(call(&asked, |it| it.remove(id, None)).await);
        cluster::set_role(id, Role::Removed);
    }
}

async fn remove_oneself() {
    for node in [settle().await, follower().await] {
        cluster::set_role(node.id, Role::Leaving);
        let evicted = call(&node, |it| it.remove(node.id, Some(safe::current_key()))).await;
        expect_refusal(evicted, |it| *it == MemberRefusal::OwnEviction);
        for _ in 0..2 {
            done(call(&node, |it| it.remove(node.id, None)).await);
        }
        cluster::set_role(node.id, Role::Removed);
        let members = settle().await.manager.status().members;
        ensure!(members == cluster::members(), Expected, "the members are {members:?}");
        // The removed node still runs, and must change nothing.
        let moved =
            node.ask(secs(70), |it| it.move_to(members[0], cluster::address(members[0]))).await;
        ensure!(matches!(moved, Some(Err(_))), Expected, "a removed node moves a member");
    }
}

async fn removal_ends_a_leak() {
    let (leader, dead) = (settle().await, cluster::followers()[0]);
    stop(dead).await;
    operator::request(LEAK);
    let waits = || leader.dir.health().to_string().contains(&format!("m{dead}"));
    prepare("a leak that waits", secs(30), waits).await;
    expect_always("the leak waits", secs(10), waits).await;
    done(call(&leader, |it| it.remove(dead, None)).await);
    expect("the end of that wait", secs(5), || !waits()).await;
    cluster::set_role(dead, Role::Removed);
}
