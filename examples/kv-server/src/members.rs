//! What a node knows of the cluster's members.

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;

use crate::node::Node;
use crate::revoked::ALL_NODES;
use crate::rows::Types;

fn metrics(node: &Node) -> RaftMetrics<Types> {
    node.manager.raft().metrics().borrow_watched().clone()
}

/// Returns the ids that may have a valid certificate, although they are no members.
pub(crate) fn strays(node: &Node) -> Vec<u64> {
    let cutoffs = node.tls.revoked.cutoffs();
    let valid =
        cutoffs.iter().filter(|(_, at)| Some(*at) >= cutoffs.get(ALL_NODES) && **at < u64::MAX);
    let ids = valid.filter_map(|(name, _)| name.strip_prefix("node-")?.parse().ok());
    let members = metrics(node).membership_config;
    ids.filter(|id| members.membership().get_node(id).is_none()).collect()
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
