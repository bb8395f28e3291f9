//! The nodes whose directories may still hold a leaked payload.

use std::collections::BTreeSet;

use nodeseal::audit::Action;
use nodeseal::cluster::{Leak, LeakFinding};
use nodeseal::id::NodeId;
use serde::Deserialize;

use crate::cluster::view::View;
use crate::fail::Result;

/// An audit line about a task's secret.
#[derive(Deserialize)]
struct Line {
    action: String,
    node: String,
    task: String,
    secret: String,
    version: u64,
}

/// Returns the nodes that need a delivery. One that exists is listed even after it, because it may have several
/// directories.
pub(super) fn due(view: &View, leak: &Leak, found: &[LeakFinding]) -> Result<BTreeSet<NodeId>> {
    let leaked = BTreeSet::from_iter(found.iter().filter_map(|found| match found {
        LeakFinding::Secret { id, version, .. } => Some((id.as_str(), *version)),
        _ => None,
    }));
    let (cluster, mut delivered) = (&view.cluster, BTreeSet::new());
    for line in view.history()?.iter().filter_map(|line| serde_json::from_str::<Line>(line).ok()) {
        let is_leaked = leaked.contains(&(&line.secret, line.version));
        let Some(node) = NodeId::new(&line.node).ok().filter(|_| is_leaked) else { continue };
        let file = (node, line.task, line.secret, line.version);
        if line.action == Action::Delivered.name() {
            delivered.insert(file);
        } else if line.action == Action::Withdrawn.name() && cluster.node(&file.0).is_none() {
            delivered.remove(&file);
        }
    }
    let lacks_lines =
        !leaked.is_empty() && found.iter().any(|it| matches!(it, LeakFinding::Unseen(_)));
    let may_hold = |node: &NodeId| {
        let mut grants = cluster.tasks_on(node).into_iter().flat_map(|task| task.grants);
        lacks_lines
            || grants.any(|grant| leaked.contains(&(grant.secret.as_str(), grant.version)))
                && !found.contains(&LeakFinding::RemoveNode(node.clone()))
    };
    let known = cluster.nodes().into_iter().map(|node| node.id).filter(may_hold);
    let named = match leak {
        Leak::Node(node) if lacks_lines => Some(node.clone()),
        _ => None,
    };
    Ok(known.chain(named).chain(delivered.into_iter().map(|(node, ..)| node)).collect())
}
