//! Updates the nodes' assignments after a state change.

use std::sync::Arc;

use super::Applier;
use crate::audit::Action;
use crate::cluster::Cluster;
use crate::cluster::node::Touched;
use crate::cluster::object::Task;
use crate::cluster::small_map::SmallMap;
use crate::grant::{Follow, Grant, Reference};
use crate::id::{NodeId, SecretId, TaskId};

/// A task's grants on its node before a change.
pub(super) struct Seen {
    task: TaskId,
    node: NodeId,
    grants: Option<Arc<[Grant]>>,
}

impl Cluster {
    /// Returns the grants currently in effect for a task: those of its generation that the policies allow, provided
    /// that its state needs secrets.
    pub(in crate::cluster) fn effective(&self, task: &Task) -> Option<Arc<[Grant]>> {
        if !task.state.needs_secrets() {
            return None;
        }
        let node = self.nodes.get(task.node.as_ref()?)?;
        let service = self.services.get(&task.service)?;
        let grants = &service.generations.get(&task.generation)?.grants;
        let allowed = |grant: &&Grant| {
            self.secrets.get(&grant.secret).is_some_and(|secret| {
                secret.selector.allows_service(&service.labels)
                    && secret.selector.allows_node(&node.labels)
            })
        };
        match grants.iter().filter(allowed).count() {
            0 => None,
            all if all == grants.len() => Some(Arc::clone(grants)),
            _ => Some(grants.iter().filter(allowed).cloned().collect()),
        }
    }

    /// Resolves references to grants, using the current versions.
    pub(in crate::cluster) fn resolve(&self, references: &[Reference]) -> Vec<Grant> {
        let grant = |reference: &Reference| {
            let version = match reference.follow {
                Follow::Pinned(number) => number,
                Follow::Current => self.secrets.get(&reference.secret)?.current,
            };
            Some(Grant {
                secret: reference.secret.clone(),
                version,
                target: reference.target.clone(),
                uid: reference.uid,
                gid: reference.gid,
                mode: reference.mode,
            })
        };
        references.iter().filter_map(grant).collect()
    }

    /// Computes a node's payload reference counts, unless they are cached.
    fn count_held(&mut self, id: &NodeId) {
        let Some(node) = self.nodes.get(id) else { return };
        if node.held.is_some() {
            return;
        }
        let mut held = SmallMap::new();
        for task in node.tasks.keys().filter_map(|task| self.tasks.get(task)) {
            let grants = self.effective(task);
            for (secret, version) in needed(grants.as_deref()) {
                *held.get_or_default(&(secret.clone(), version)) += 1;
            }
        }
        if let Some(node) = self.node_mut(id) {
            node.held = Some(held);
        }
    }
}

impl Applier<'_> {
    /// Captures the grants of `task` on `node` before a change. Pass the result to `record_differences` afterwards.
    pub(super) fn look(&mut self, task: &TaskId, node: &NodeId) -> Seen {
        self.state.count_held(node);
        let grants = self.state.tasks.get(task).and_then(|task| self.state.effective(task));
        Seen { task: task.clone(), node: node.clone(), grants }
    }

    /// Like [`Applier::look`], for those of `tasks` that have a node.
    pub(super) fn look_at_all(&mut self, tasks: Vec<TaskId>) -> Vec<Seen> {
        let mut seen = Vec::new();
        for task in tasks {
            if let Some(node) = self.state.tasks.get(&task).and_then(|task| task.node.clone()) {
                seen.push(self.look(&task, &node));
            }
        }
        seen
    }

    /// Compares the captured grants with the current ones and records the differences for the nodes.
    pub(super) fn record_differences(&mut self, seen: impl IntoIterator<Item = Seen>) {
        seen.into_iter().for_each(|seen| self.record_difference(&seen));
    }

    fn record_difference(&mut self, seen: &Seen) {
        let Seen { task, node: id, grants: before } = seen;
        let after = self.state.tasks.get(task).and_then(|task| self.state.effective(task));
        if *before == after {
            return;
        }
        let (had, has) = (needed(before.as_deref()), needed(after.as_deref()));
        let index = self.index;
        let Some(node) = self.state.node_mut(id) else { return };
        node.sequence = index;
        let held = node.held.get_or_insert_default();
        let (come, gone) = (without(&has, &had), without(&had, &has));
        for &(secret, version) in &come {
            let count = held.get_or_default(&(secret.clone(), version));
            *count += 1;
            if *count == 1 {
                node.journal.note(index, Touched::Secret(secret.clone(), version));
            }
        }
        for &(secret, version) in &gone {
            let key = (secret.clone(), version);
            match held.get_mut(&key) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    held.remove(&key);
                    node.journal.note(index, Touched::Secret(key.0, version));
                }
            }
        }
        node.journal.note(index, Touched::Task(task.clone()));
        self.to_notify.insert(id.clone());
        let come = come.into_iter().map(|what| (Action::Assigned, what));
        let gone = gone.into_iter().map(|what| (Action::Released, what));
        for (action, (secret, version)) in come.chain(gone) {
            let event = self.event(action);
            event.node = Some(id.clone());
            event.task = Some(task.clone());
            event.secret = Some(secret.clone());
            event.version = Some(version);
        }
    }
}

/// Returns the secret versions that `grants` need, sorted and deduplicated.
pub(crate) fn needed(grants: Option<&[Grant]>) -> Vec<(&SecretId, u64)> {
    let grants = grants.unwrap_or_default();
    let mut all: Vec<_> = grants.iter().map(|grant| (&grant.secret, grant.version)).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the items of `all` that are not in `others`, which must be sorted.
fn without<T: Ord + Copy>(all: &[T], others: &[T]) -> Vec<T> {
    all.iter().filter(|one| others.binary_search(one).is_err()).copied().collect()
}
