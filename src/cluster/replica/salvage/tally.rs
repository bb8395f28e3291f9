//! The holders of each secret, counted from the last intact state and the audit file alone.

use std::collections::{BTreeMap, BTreeSet};

use crate::audit::{Action, Event};
use crate::cluster::Cluster;
use crate::cluster::apply::needed;
use crate::grant::{Follow, Reference};
use crate::id::{SecretId, ServiceId, TaskId};

type Pin = Option<u64>;

/// Signed counts, so that the order of the events does not matter.
#[derive(Default)]
pub(super) struct Tally {
    grants: BTreeMap<(ServiceId, SecretId, Pin), i64>,
    tasks: BTreeMap<TaskId, BTreeMap<(SecretId, u64), i64>>,
}

impl Tally {
    pub(super) fn of(state: &Cluster) -> Self {
        let mut tally = Self::default();
        for (id, service) in state.services.iter() {
            for reference in service.spec.iter() {
                *tally.grants.entry(key(id, reference)).or_default() += 1;
            }
        }
        for (id, task) in state.tasks.iter() {
            for (secret, version) in needed(state.effective(task).as_deref()) {
                tally.tasks.entry(id.clone()).or_default().insert((secret.clone(), version), 1);
            }
        }
        tally
    }

    pub(super) fn add(&mut self, event: &Event) {
        let Event { action, secret: Some(secret), version, service, task, .. } = event.clone()
        else {
            return;
        };
        let count = match (action, service, task.zip(version)) {
            (Action::Granted | Action::Revoked, Some(service), _) => {
                self.grants.entry((service, secret, version)).or_default()
            }
            (Action::Assigned | Action::Released, _, Some((task, version))) => {
                self.tasks.entry(task).or_default().entry((secret, version)).or_default()
            }
            _ => return,
        };
        *count += if matches!(action, Action::Granted | Action::Assigned) { 1 } else { -1 };
    }

    pub(super) fn grants(&self, service: &ServiceId, reference: &Reference) -> bool {
        self.grants.get(&key(service, reference)).is_some_and(|count| *count > 0)
    }

    /// Returns the versions that a task holds.
    pub(super) fn held(&self, task: &TaskId) -> BTreeSet<(&SecretId, u64)> {
        let held = self.tasks.get(task).into_iter().flatten().filter(|(_, count)| **count > 0);
        held.map(|((secret, version), _)| (secret, *version)).collect()
    }

    /// Returns the grants that `other` lacks.
    pub(super) fn grants_beyond(&self, other: &Self) -> Vec<(ServiceId, SecretId)> {
        let more = self
            .grants
            .iter()
            .filter(|(key, count)| **count > other.grants.get(*key).copied().unwrap_or_default());
        more.map(|((service, secret, _), _)| (service.clone(), secret.clone())).collect()
    }

    /// Returns the tasks that hold something that they lack in `other`.
    pub(super) fn tasks_beyond(&self, other: &Self) -> Vec<TaskId> {
        let more = self.tasks.keys().filter(|id| !self.held(id).is_subset(&other.held(id)));
        more.cloned().collect()
    }
}

fn key(service: &ServiceId, reference: &Reference) -> (ServiceId, SecretId, Pin) {
    let pin = match reference.follow {
        Follow::Pinned(number) => Some(number),
        Follow::Current => None,
    };
    (service.clone(), reference.secret.clone(), pin)
}
