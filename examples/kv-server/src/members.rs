//! Changing the cluster's members, on the leader. Each change can be repeated after an interruption.

use std::time::{Duration, Instant};

use nodeseal::cluster::{Refusal, Request};
use nodeseal::id::NodeId;
use nodeseal_openraft10::ManagerError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, RaftMetrics};
use tokio::time::sleep;

use crate::Result;
use crate::authority::node_name;
use crate::node::Node;
use crate::revoked::ALL_NODES;
use crate::rows::Types;

/// The time in which a new node must begin to listen. It is not ready before it is a member, so nothing waits for that.
const STARTING: Duration = Duration::from_secs(10);

fn metrics(node: &Node) -> RaftMetrics<Types> {
    node.manager.raft().metrics().borrow_watched().clone()
}

pub(crate) fn leads(node: &Node) -> bool {
    metrics(node).state.is_leader()
}

pub(crate) fn address(node: &Node, id: u64) -> Option<String> {
    metrics(node).membership_config.membership().get_node(&id).map(|it| it.addr.clone())
}

/// Returns the ids that may have a valid certificate, although they are no members.
pub(crate) fn strays(node: &Node) -> Vec<u64> {
    let cutoffs = node.tls.revoked.cutoffs();
    let valid =
        cutoffs.iter().filter(|(_, at)| Some(*at) >= cutoffs.get(ALL_NODES) && **at < u64::MAX);
    let ids = valid.filter_map(|(name, _)| name.strip_prefix("node-")?.parse().ok());
    ids.filter(|id| address(node, *id).is_none()).collect()
}

/// Returns this node's role, and the members.
pub(crate) fn describe(node: &Node) -> String {
    let RaftMetrics { state, membership_config, .. } = metrics(node);
    let members = membership_config.nodes().map(|(id, it)| {
        let is_voter = membership_config.voter_ids().any(|voter| voter == *id);
        format!(" {id}@{}{}", it.addr, if is_voter { "" } else { " (joining)" })
    });
    format!("{state:?}, members:{}", String::from_iter(members))
}

pub(crate) async fn add(node: &Node, id: u64, address: String) -> Result {
    let raft = node.manager.raft();
    if self::address(node, id).is_some_and(|known| known != address) {
        return Err("this id is a member at another address".into());
    }
    // Only now does anyone need the first node's address, and a joiner could not say that it is wrong.
    let own = self::address(node, node.id).unwrap_or_default();
    if let Err(error) = node.tls.clone().connect(node.id, own.clone()).await {
        return Err(format!(
            "the leader is not at the address {own}, with which it was created: {error}"
        )
        .into());
    }
    // Otherwise a wrong address would become a member, for which each key change waits.
    let begun = Instant::now();
    while let Err(error) = node.tls.clone().connect(id, address.clone()).await {
        if begun.elapsed() > STARTING {
            return Err(format!("the leader does not reach the new node: {error}").into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    let added = raft.add_learner(id, BasicNode::new(address), false).await?.log_id;
    // openraft's own wait ends for a node that lacks thousands of entries, and the cluster would then wait for it.
    let has_all = |it: &RaftMetrics<Types>| {
        it.replication.as_ref().is_none_or(|all| all.get(&id) >= Some(&Some(added)))
    };
    raft.wait(None).metrics(has_all, "it has caught up, or the leader has changed").await?;
    Ok(raft.change_membership(ChangeMembers::AddVoterIds([id].into()), false).await.map(drop)?)
}

/// Removes a node from the raft group.
pub(crate) async fn dismiss(node: &Node, id: u64) -> Result {
    let members = metrics(node).membership_config;
    let (left, mut running) = (Vec::from_iter(members.voter_ids().filter(|it| *it != id)), 0);
    for (voter, it) in members.nodes().filter(|(other, _)| left.contains(other)) {
        running += usize::from(node.tls.clone().connect(*voter, it.addr.clone()).await.is_ok());
    }
    if running * 2 <= left.len() {
        return Err("no majority of the other nodes is running, so the cluster would stop".into());
    }
    for change in [ChangeMembers::RemoveVoters, ChangeMembers::RemoveNodes] {
        if address(node, id).is_some() {
            node.manager.raft().change_membership(change([id].into()), false).await?;
        }
    }
    Ok(())
}

/// Lets key changes stop waiting for a node that has left the raft group.
pub(crate) async fn forget(node: &Node, id: u64) -> Result {
    // A member that has never reported its keys has the second name.
    for name in [node_name(id), format!("unreported-raft-id.{id}")] {
        match node.manager.propose("operator", Request::remove_node(NodeId::new(&name)?)).await {
            Err(ManagerError::Refused(Refusal::NotFound { .. })) => {}
            removed => drop(removed?),
        }
    }
    Ok(())
}
