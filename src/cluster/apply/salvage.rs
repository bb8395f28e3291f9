//! Edits of a state that lacks some commands. No log replays them: the result only goes into a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::labels::CARD;
use super::{Applier, check_name};
use crate::audit::{Action, Event};
use crate::cluster::keys::{HeldKey, MAX_KEYS};
use crate::cluster::map::Map;
use crate::cluster::object::{RotationSchedule, Secret, Users};
use crate::cluster::policy::{Labels, Selector};
use crate::cluster::small_map::SmallMap;
use crate::cluster::{Cluster, Command, Request};
use crate::grant::{Follow, Grant, Reference};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::time::Time;

impl Cluster {
    fn editor(&mut self) -> Applier<'_> {
        let index = self.applied;
        Applier::new(self, index, Time::default(), String::new())
    }

    /// Applies as much as possible of a command that follows lost ones. Returns `false` if it is still refused.
    /// `names` has the names of lost secrets.
    pub(in crate::cluster) fn apply_after_loss(
        &mut self,
        index: u64,
        mut command: Command,
        names: &BTreeMap<SecretId, String>,
    ) -> bool {
        if command.check().is_ok() {
            let mut step = Applier::new(self, index, command.at, String::new());
            if step.skip_to_key(&command.request) {
                return true;
            }
            step.make_way(&command.request, names);
            step.adapt(&mut command.request);
        }
        self.apply_noting(index, command).0.result.is_ok()
    }

    /// Takes away what a lost command took, or may have taken, according to one of its events. Selectors only demand
    /// labels, so an object without any gets the least.
    pub(in crate::cluster) fn make_up_for(&mut self, event: &Event) {
        match (event.action, &event.secret, &event.service, &event.node) {
            (Action::SecretRemoved, Some(id), ..) => self.editor().purge_secret(id),
            (Action::SecretRotated, Some(id), ..) => {
                if let Some((secret, number)) = self.secret_mut(id).zip(event.version) {
                    secret.last = secret.last.max(number);
                    if secret.versions.contains(&number) {
                        secret.current = number;
                    }
                }
            }
            (Action::Granted | Action::Revoked, Some(secret), Some(id), _) => {
                self.editor().edit_service(id, |service| service.previous = None);
                if event.action == Action::Revoked {
                    self.keep_references(id, |reference| reference.secret != *secret);
                }
            }
            (Action::ServiceLabeled, _, Some(id), _) => {
                self.editor().edit_service(id, |service| service.labels.clear());
            }
            (Action::NodeRemoved, .., Some(id)) => self.editor().purge_node(id),
            (Action::NodeUpdated, .., Some(id)) => {
                let detail = event.detail.as_deref().unwrap_or_default();
                if let Some(node) = self.node_mut(id) {
                    node.card.take_if(|_| detail.starts_with(CARD));
                    if detail != CARD {
                        node.labels.clear();
                    }
                }
            }
            _ => {}
        }
    }

    /// Removes a version with its grants, and the secret if it has no other.
    pub(in crate::cluster) fn purge_version(&mut self, id: &SecretId, number: u64) {
        let Some(secret) = self.secret_mut(id) else { return };
        let Some(&other) = secret.versions.keys().filter(|other| **other != number).last() else {
            return self.editor().purge_secret(id);
        };
        if secret.current == number {
            secret.current = other;
        }
        self.release(id, Some(number));
        let _ = self.editor().remove_version(id, number);
    }

    /// Removes a secret, or one version, from all services and tasks.
    fn release(&mut self, id: &SecretId, version: Option<u64>) {
        let Some(secret) = self.secrets.get(id).map(Arc::clone) else { return };
        for service in secret.users.services.keys() {
            self.keep_references(service, |one| {
                one.secret != *id || version.is_some_and(|it| one.follow != Follow::Pinned(it))
            });
            let Some(service) = self.services.get(service).map(Arc::clone) else { continue };
            for task in service.tasks.keys() {
                self.keep_grants(task, |one| {
                    one.secret != *id || version.is_some_and(|it| one.version != it)
                });
            }
        }
    }

    /// Filters a service's references, also those that a rollback would bring back.
    pub(in crate::cluster) fn keep_references(
        &mut self,
        id: &ServiceId,
        keep: impl Fn(&Reference) -> bool,
    ) {
        self.editor().edit_service(id, |service| {
            for spec in service.previous.iter_mut().chain([&mut service.spec]) {
                *spec = spec.iter().filter(|one| keep(one)).cloned().collect();
            }
        });
    }

    /// Filters a task's grants. Returns `true` if it has lost one.
    pub(in crate::cluster) fn keep_grants(
        &mut self,
        id: &TaskId,
        keep: impl Fn(&Grant) -> bool,
    ) -> bool {
        let Some(task) = self.tasks.get(id).cloned() else { return false };
        let service = self.services.get(&task.service);
        let held = service.and_then(|service| service.generations.get(&task.generation));
        let Some(held) = held.filter(|held| !held.grants.iter().all(&keep)) else { return false };
        let grants = held.grants.iter().filter(|one| keep(one)).cloned().collect();
        let mut step = self.editor();
        let generation = step.enter_generation(&task.service, grants);
        step.leave_generation(id);
        if let Some(task) = self.task_mut(id) {
            task.generation = generation;
        }
        true
    }

    pub(in crate::cluster) fn purge_task(&mut self, id: &TaskId) {
        let _ = self.editor().remove_task(id);
    }
}

impl Applier<'_> {
    /// Adds a payload key whose predecessor is lost. Returns `false` for any other request.
    fn skip_to_key(&mut self, request: &Request) -> bool {
        let Request::AddPayloadKey { key, .. } = request else { return false };
        let keys = &mut self.state.keys;
        let last = keys.current().map_or(0, |held| held.key.version());
        let skips = key.version().saturating_sub(last) > 1 && keys.payload.len() < MAX_KEYS;
        if skips {
            let (key, made) = (key.clone(), self.at);
            keys.payload.push(HeldKey { key, made, exposed: true, seals: Map::new() });
            self.drop_empty_keys();
        }
        skips
    }

    /// Adds and removes what lost commands must have added and removed for `request` to succeed.
    fn make_way(&mut self, request: &Request, names: &BTreeMap<SecretId, String>) {
        match request {
            Request::AddVersion { secret: id, number: number @ 2.., payload, .. }
                if self.check_payload(id, *number, payload).is_ok() =>
            {
                self.recreate(id, names.get(id).map_or(id.as_str(), String::as_str), *number);
                if let Some(secret) = self.state.secret_mut(id) {
                    secret.last = secret.last.max(number - 1);
                }
            }
            Request::CreateService { service, name, .. } => {
                let name = check_name(name).ok();
                let namesake = name.and_then(|name| self.state.service_names.get(&name).cloned());
                namesake.iter().chain([service]).for_each(|id| self.purge_service(id));
            }
            Request::RemoveService { service } => self.end_service(service),
            Request::CreateTask { task, node, .. } | Request::UpdateTask { task, node, .. } => {
                if matches!(request, Request::CreateTask { .. }) {
                    let _ = self.remove_task(task);
                }
                if let Some(node) = node {
                    let _ = self.join_node(node.clone());
                }
            }
            Request::CreateNode { node, .. } => self.purge_node(node),
            Request::RemoveNode { node } => self.drain(node),
            _ => {}
        }
    }

    /// Makes `request` expect the versions that the state has, and leaves out what refers to lost objects.
    fn adapt(&self, request: &mut Request) {
        let state = &*self.state;
        match request {
            Request::UpdateSecret { secret, version, .. } => {
                *version = state.secrets.get(secret).map_or(*version, |found| found.meta.index);
            }
            Request::UpdateService { service, version, .. }
            | Request::RollbackService { service, version } => {
                *version = state.services.get(service).map_or(*version, |found| found.meta.index);
            }
            Request::PutReferrer { secrets, .. } => secrets.retain(|id| state.secrets.contains(id)),
            _ => {}
        }
        if let Request::CreateService { labels, references, .. }
        | Request::UpdateService { labels, references, .. } = request
        {
            references.retain(|one| {
                state.secrets.get(&one.secret).is_some_and(|secret| {
                    let lacks =
                        matches!(one.follow, Follow::Pinned(it) if !secret.versions.contains(&it));
                    !lacks && *secret.name == *one.name && secret.selector.allows_service(labels)
                })
            });
        }
    }

    /// Adds a secret whose creation is lost, without a version. The caller adds `current`.
    fn recreate(&mut self, id: &SecretId, name: &str, current: u64) {
        let Ok(folded) = check_name(name) else { return };
        if self.state.secrets.contains(id) || self.state.secret_names.contains(&folded) {
            return;
        }
        let secret = Secret {
            id: id.clone(),
            name: name.into(),
            labels: Labels::new(),
            internal: false,
            dates: RotationSchedule::default(),
            selector: Selector::default(),
            meta: self.created(),
            current,
            last: 0,
            versions: SmallMap::new(),
            users: Users::default(),
        };
        self.state.secret_names.insert(folded, id.clone());
        self.state.secrets.insert(id.clone(), Arc::new(secret));
    }

    fn purge_secret(&mut self, id: &SecretId) {
        self.state.release(id, None);
        let Ok(secret) = self.secret(id).map(Arc::clone) else { return };
        for referrer in secret.users.referrers.keys() {
            let held = self.state.referrers.get(referrer).into_iter().flat_map(|all| all.iter());
            let others = held.filter(|other| *other != id).cloned().collect();
            let _ = self.put_referrer(referrer.clone(), others);
        }
        let _ = self.remove_secret(id);
    }

    fn purge_service(&mut self, id: &ServiceId) {
        self.end_service(id);
        let _ = self.remove_service(id);
    }

    fn end_service(&mut self, id: &ServiceId) {
        let tasks = self.state.services.get(id).map(|it| it.tasks.keys().cloned().collect());
        self.remove_tasks(tasks);
    }

    fn purge_node(&mut self, id: &NodeId) {
        self.drain(id);
        let _ = self.remove_node(id);
    }

    fn drain(&mut self, id: &NodeId) {
        let tasks = self.state.nodes.get(id).map(|it| it.tasks.keys().cloned().collect());
        self.remove_tasks(tasks);
    }

    fn remove_tasks(&mut self, tasks: Option<BTreeSet<TaskId>>) {
        for task in tasks.iter().flatten() {
            let _ = self.remove_task(task);
        }
    }
}
