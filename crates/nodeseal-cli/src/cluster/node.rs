//! The `node` commands.

use std::process::ExitCode;

use nodeseal::cluster::{Cluster, NodeInfo, ObjectKind, Request};
use nodeseal::id::NodeId;

use super::args::{LabelChange, List};
use super::list::{self, Field, column};
use super::output::{inspected, print_line};
use super::session::Session;
use super::words::{self, Filters};
use super::{selector, task};
use crate::fail::{Failure, Result};

pub(super) fn add(session: &mut Session, word: &str, labels: &[String]) -> Result<ExitCode> {
    let node = NodeId::new(word)?;
    if session.cluster.node(&node).is_some() {
        return Err(Failure::Refused(format!(
            "node {node} already exists: use `node update` to change its labels"
        )));
    }
    let labels = words::labels(labels);
    session.propose(Request::put_node(node, labels, None))?;
    print_line(word)
}

const FIELDS: [Field; 3] =
    [column("ID", "ID"), column("Tasks", "TASKS"), column("Labels", "LABELS")];

pub(super) fn list(cluster: &Cluster, list: &List, texts: &[String]) -> Result<ExitCode> {
    let filters = Filters::new(texts, &["id", "name", "label"])?;
    let mut nodes = cluster.nodes();
    nodes.retain(|node| {
        // A node's name is its id.
        ["id", "name"].iter().all(|name| filters.begins(name, node.id.as_str()))
            && filters.fit_labels(&node.labels)
    });
    if nodes.is_empty() {
        selector::explain_empty(texts);
    }
    let row =
        |node: NodeInfo| [node.id.to_string(), node.tasks.to_string(), words::listed(&node.labels)];
    list::print(list, &FIELDS, &nodes.into_iter().map(row).collect::<Vec<_>>())
}

pub(super) fn inspect(cluster: &Cluster, wanted: &[String]) -> Result<ExitCode> {
    inspected(wanted, |word| found(cluster, word))
}

pub(super) fn update(session: &mut Session, word: &str, change: &LabelChange) -> Result<ExitCode> {
    let NodeInfo { id: node, labels, .. } = found(&session.cluster, word)?;
    let labels = words::changed("node", &labels, change)?;
    session.propose(Request::put_node(node.clone(), labels, None))?;
    task::tell_withheld(&session.cluster, session.cluster.tasks_on(&node));
    print_line(word)
}

pub(super) fn remove(session: &mut Session, word: &str) -> Result<()> {
    let node = found(&session.cluster, word)?.id;
    session.propose(Request::remove_node(node)).map(drop)
}

fn found(cluster: &Cluster, word: &str) -> Result<NodeInfo> {
    let node = NodeId::new(word).ok().and_then(|id| cluster.node(&id));
    node.ok_or_else(|| Failure::not_found(ObjectKind::Node, word))
}
