//! The test kit's incident, on raft-rs.

use std::collections::BTreeMap;

use nodeseal::cluster::{Cluster, Duty, KeyIntent, Request};
use nodeseal_example_raft_rs::node::{Node, Unanswered};
use nodeseal_example_raft_rs::storage::SealedStorage;
use nodeseal_testkit::incident::{self, Driver, Failed, Home};
use raft::eraftpb::ConfChangeType;

use super::network::Network;
use crate::{VOTERS, change, until};

struct Managers {
    network: Network,
    nodes: BTreeMap<u64, Node>,
}

/// Repeats a call until the majority answers.
fn answered<T>(call: impl Fn() -> Result<T, Failed>) -> Result<T, Failed> {
    let is_silent = |error: &Failed| {
        matches!(error.downcast_ref(), Some(Unanswered::NotLeader(_) | Unanswered::Unknown))
    };
    until("an answer", || Some(call()).filter(|done| !done.as_ref().is_err_and(is_silent)))
}

impl Driver for Managers {
    fn found(&mut self, homes: Vec<Home>) -> Result<(), Failed> {
        homes.into_iter().try_for_each(|home| self.restart(home))
    }

    fn restart(&mut self, Home { id, store, audit, .. }: Home) -> Result<(), Failed> {
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = Node::start(id, &VOTERS, store, &audit, &logger, self.network.port(id))?;
        self.network.join(id, node.handle());
        self.nodes.insert(id, node);
        Ok(())
    }

    fn join(&mut self, home: Home) -> Result<(), Failed> {
        let id = home.id;
        self.restart(home)?;
        answered(|| {
            change(&self.nodes[&2], ConfChangeType::AddNode, id);
            Ok(self.nodes[&id].handle().read().map(drop)?)
        })
    }

    fn restore(&mut self, home: Home, state: &Cluster) -> Result<(), Failed> {
        SealedStorage::restore(&home.store, home.id, state)?;
        self.restart(home)
    }

    fn stop(&mut self, id: u64) {
        self.nodes.remove(&id).map(Node::stop).transpose().unwrap();
    }

    fn maintain(&mut self, id: u64) -> Result<(), Failed> {
        answered(|| self.nodes[&id].keys().maintain()).map(|unopened| assert!(unopened.is_empty()))
    }

    fn propose(&mut self, _: u64, request: Request) -> Result<(), Failed> {
        let propose = |node: &Node| node.handle().propose("alice", request.clone()).ok();
        Ok(until("a leader", || self.nodes.values().find_map(propose)).0.result?)
    }

    fn change_keys(&mut self, id: u64, intent: &KeyIntent) -> Result<(), Failed> {
        answered(|| self.nodes[&id].keys().change("alice", intent)).map(drop)
    }

    fn view(&mut self, id: u64) -> Result<Cluster, Failed> {
        answered(|| Ok(self.nodes[&id].handle().read()?))
    }

    fn duties(&mut self, id: u64) -> Result<Vec<Duty>, Failed> {
        self.view(id).map(|_| self.nodes[&id].keys().duties())
    }
}

#[test]
fn the_managers_come_through_the_incident() {
    incident::run(Managers { network: Network::new(5), nodes: BTreeMap::new() });
}
