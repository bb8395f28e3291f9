//! Applies requests for nodes, referrers and incarnations.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::labels::difference;
use super::{Applier, Done};
use crate::audit::Action;
use crate::cluster::node::{Journal, KeyReport, Node};
use crate::cluster::object::Referrer;
use crate::cluster::outcome::{ObjectKind, Refusal, User};
use crate::cluster::policy::Labels;
use crate::cluster::small_map::SmallMap;
use crate::crypto::verdict;
use crate::grant::{Incarnation, NodeCard};
use crate::id::{NodeId, SecretId};

impl Applier<'_> {
    pub(super) fn create_node(
        &mut self,
        id: NodeId,
        labels: Labels,
        card: Option<NodeCard>,
    ) -> Done {
        if self.state.nodes.contains(&id) {
            return Err(Refusal::exists(ObjectKind::Node, id));
        }
        self.put_node(id, labels, card)
    }

    pub(super) fn join_node(&mut self, id: NodeId) -> Done {
        if self.state.nodes.contains(&id) {
            return Ok(());
        }
        let founds = self.state.nodes.is_empty();
        self.put_node(id, Labels::new(), None)?;
        // The first manager joins nothing: it begins the cluster, and its audit file.
        if founds {
            self.later.clear();
        }
        Ok(())
    }

    pub(super) fn put_node(&mut self, id: NodeId, labels: Labels, card: Option<NodeCard>) -> Done {
        if card.as_ref().is_some_and(|card| card.check().is_err()) {
            return Err(Refusal::invalid("the node's card is not valid for sealing"));
        }
        let Some(node) = self.state.nodes.get(&id) else {
            self.tell_node(
                Action::NodeAdded,
                &id,
                difference(card.is_some(), &Labels::new(), &labels),
            );
            let node = Node {
                id: id.clone(),
                labels,
                card,
                meta: self.created(),
                keys: None,
                sequence: self.index,
                tasks: SmallMap::new(),
                held: None,
                journal: Journal::new(self.index),
            };
            self.state.nodes.insert(id, Arc::new(node));
            return Ok(());
        };
        let affected =
            if labels == node.labels { Vec::new() } else { node.tasks.keys().cloned().collect() };
        let is_held = |new: &NodeCard| {
            let same =
                |old: &NodeCard| verdict::same(old.to_bytes().expose(), new.to_bytes().expose());
            node.card.as_ref().is_some_and(same)
        };
        let changed =
            difference(card.as_ref().is_some_and(|new| !is_held(new)), &node.labels, &labels);
        let mut meta = node.meta;
        self.touch(&mut meta);
        let seen = self.look_at_all(affected);
        if let Some(node) = self.state.node_mut(&id) {
            node.labels = labels;
            node.card = card.or_else(|| node.card.take());
            node.meta = meta;
        }
        self.record_differences(seen);
        if changed.is_some() {
            self.tell_node(Action::NodeUpdated, &id, changed);
        }
        Ok(())
    }

    pub(super) fn report_keys(&mut self, id: &NodeId, report: KeyReport) -> Done {
        let Some(node) = self.state.node_mut(id) else {
            return Err(Refusal::not_found(ObjectKind::Node, id));
        };
        node.keys = Some(report);
        Ok(())
    }

    pub(super) fn remove_node(&mut self, id: &NodeId) -> Done {
        let node =
            self.state.nodes.get(id).ok_or_else(|| Refusal::not_found(ObjectKind::Node, id))?;
        if !node.tasks.is_empty() {
            let tasks = node.tasks.keys().filter_map(|task| self.state.tasks.get(task));
            let services: BTreeSet<_> = tasks.map(|task| &task.service).collect();
            let services = services.into_iter().filter_map(|id| self.state.services.get(id));
            let by = services.map(|service| User::Tasks(service.name.to_string()));
            return Err(Refusal::in_use(ObjectKind::Node, id, by));
        }
        self.state.nodes.remove(id);
        self.tell_node(Action::NodeRemoved, id, None);
        Ok(())
    }

    /// Starts the next incarnation, after which every node needs a complete assignment.
    pub(super) fn begin_incarnation(&mut self, next: Incarnation) -> Done {
        let version = self.state.incarnation.number();
        if version.checked_add(1) != Some(next.number()) {
            return Err(Refusal::OutOfSequence { version });
        }
        self.state.incarnation = next;
        self.to_notify.extend(self.state.nodes.keys().cloned());
        Ok(())
    }

    pub(super) fn put_referrer(&mut self, referrer: Referrer, secrets: Vec<SecretId>) -> Done {
        let unknown = secrets.iter().filter(|id| !self.state.secrets.contains(*id));
        Refusal::unless_found(unknown)?;
        self.forget(&referrer);
        let secrets: BTreeSet<SecretId> = secrets.into_iter().collect();
        for id in &secrets {
            if let Some(secret) = self.state.secret_mut(id) {
                secret.users.referrers.insert(referrer.clone(), ());
            }
        }
        self.state.referrers.insert(referrer, secrets.into_iter().collect());
        Ok(())
    }

    pub(super) fn remove_referrer(&mut self, referrer: &Referrer) -> Done {
        if !self.state.referrers.contains(referrer) {
            let Referrer { kind, id } = referrer;
            return Err(Refusal::not_found(ObjectKind::Referrer, format_args!("{kind} {id}")));
        }
        self.forget(referrer);
        Ok(())
    }

    fn forget(&mut self, referrer: &Referrer) {
        let secrets = self.state.referrers.remove(referrer);
        for id in secrets.iter().flat_map(|secrets| &**secrets) {
            if let Some(secret) = self.state.secret_mut(id) {
                secret.users.referrers.remove(referrer);
            }
        }
    }
}
