//! Listing and inspection. None of the returned types has a field for a payload.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Cluster;
use super::keys::PayloadKeyInfo;
use super::map::{Key, Map};
use super::node::{KeyReport, Node};
use super::object::{RotationSchedule, Secret, Service, Task, TaskState};
use super::policy::{Labels, Required, Selector, has};
use crate::grant::{Grant, Reference};
use crate::id::{Folded, NodeId, SecretId, ServiceId, TaskId};
use crate::key::LockRecord;
use crate::time::Time;

#[cfg(feature = "serde")]
mod docker;

/// A secret's metadata, without its payloads.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecretInfo {
    /// The id.
    pub id: SecretId,
    /// The name.
    pub name: String,
    /// The labels.
    pub labels: Labels,
    /// `true` if listings hide the secret by default.
    pub internal: bool,
    /// The object version, which an update must specify: the index of the last command that changed it.
    pub index: u64,
    /// The creation time.
    pub created: Time,
    /// The time of the last change.
    pub updated: Time,
    /// The expiry time and rotation deadline.
    pub dates: RotationSchedule,
    /// The policy that selects which services and nodes may have the secret.
    pub selector: Selector,
    /// The version that unpinned references resolve to.
    pub current: u64,
    /// The number that the next version will have.
    pub next: u64,
    /// The versions, in ascending order.
    pub versions: Vec<VersionInfo>,
}

/// A secret version's metadata, without its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "PascalCase"))]
#[non_exhaustive]
pub struct VersionInfo {
    /// The number.
    pub number: u64,
    /// The time when it was added.
    pub created: Time,
    /// The payload's length, in bytes.
    pub size: usize,
    /// Version of the payload key that it is sealed under.
    pub key: u64,
}

impl From<&Secret> for SecretInfo {
    fn from(secret: &Secret) -> Self {
        let versions = secret.versions.iter().map(|(number, version)| VersionInfo {
            number: *number,
            created: version.created,
            size: version.payload.payload_len(),
            key: version.payload.key_version(),
        });
        Self {
            id: secret.id.clone(),
            name: secret.name.to_string(),
            labels: secret.labels.clone(),
            internal: secret.internal,
            index: secret.meta.index,
            created: secret.meta.created,
            updated: secret.meta.updated,
            dates: secret.dates,
            selector: secret.selector.clone(),
            current: secret.current,
            next: secret.last.saturating_add(1),
            versions: versions.collect(),
        }
    }
}

/// A service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceInfo {
    /// The id.
    pub id: ServiceId,
    /// The name.
    pub name: String,
    /// The labels.
    pub labels: Labels,
    /// The object version, which an update must specify: the index of the last command that changed it.
    pub index: u64,
    /// The creation time.
    pub created: Time,
    /// The time of the last change.
    pub updated: Time,
    /// The secrets that new tasks get.
    pub references: Vec<Reference>,
    /// The references that a rollback restores.
    pub previous: Option<Vec<Reference>>,
    /// The number of tasks.
    pub tasks: usize,
}

impl From<&Service> for ServiceInfo {
    fn from(service: &Service) -> Self {
        Self {
            id: service.id.clone(),
            name: service.name.to_string(),
            labels: service.labels.clone(),
            index: service.meta.index,
            created: service.meta.created,
            updated: service.meta.updated,
            references: service.spec.to_vec(),
            previous: service.previous.as_ref().map(|spec| spec.to_vec()),
            tasks: service.tasks.len(),
        }
    }
}

/// A task.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct TaskInfo {
    /// The id.
    pub id: TaskId,
    /// The service.
    pub service: ServiceId,
    /// The node.
    pub node: Option<NodeId>,
    /// The lifecycle state.
    pub state: TaskState,
    /// The task's grants. Empty once it has ended.
    pub grants: Vec<Grant>,
    /// The granted secrets that their policies currently withhold from the task's node.
    pub withheld: Vec<SecretId>,
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeInfo {
    /// The id.
    pub id: NodeId,
    /// The labels.
    pub labels: Labels,
    /// Index of the last command that changed its labels or card.
    pub index: u64,
    /// The time when it was added.
    pub created: Time,
    /// The time of the last change to its labels or card.
    pub updated: Time,
    /// `true` if the node has registered a card, to which its assignments can be sealed.
    pub has_card: bool,
    /// The node's latest key report.
    pub keys: Option<KeyReport>,
    /// Sequence of its assignment.
    pub sequence: u64,
    /// The number of tasks.
    pub tasks: usize,
}

impl From<&Node> for NodeInfo {
    fn from(node: &Node) -> Self {
        Self {
            id: node.id.clone(),
            labels: node.labels.clone(),
            index: node.meta.index,
            created: node.meta.created,
            updated: node.meta.updated,
            has_card: node.card.is_some(),
            keys: node.keys,
            sequence: node.sequence,
            tasks: node.tasks.len(),
        }
    }
}

/// A filter for listing secrets.
///
/// A secret must match any of the ids, names or name prefixes, unless all three lists are empty. It must also have all
/// the labels.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Filter {
    /// Id prefixes.
    pub ids: Vec<String>,
    /// Full names, compared case-insensitively.
    pub names: Vec<String>,
    /// Name prefixes.
    pub name_prefixes: Vec<String>,
    /// Required labels.
    pub labels: Required,
    /// `true` to include internal secrets.
    pub internal: bool,
}

impl Filter {
    /// Returns a filter that matches every secret, including internal ones.
    #[must_use]
    pub fn all() -> Self {
        Self { internal: true, ..Self::default() }
    }

    /// Returns the test for a secret. Its cost does not grow with the number of ids and names.
    fn test(&self) -> impl Fn(&Secret) -> bool {
        let [ids, prefixes] = [&self.ids, &self.name_prefixes]
            .map(|all| all.iter().map(String::as_str).collect::<BTreeSet<_>>());
        let names: BTreeSet<_> = self.names.iter().filter_map(|name| Folded::new(name)).collect();
        let any = ids.is_empty() && self.names.is_empty() && prefixes.is_empty();
        let begins = |text: &str, all: &BTreeSet<&str>| {
            (0..=text.len()).any(|len| text.get(..len).is_some_and(|it| all.contains(it)))
        };
        move |secret| {
            let fits = any
                || begins(secret.id.as_str(), &ids)
                || Folded::new(&secret.name).is_some_and(|name| names.contains(&name))
                || begins(&secret.name, &prefixes);
            fits && has(&secret.labels, &self.labels) && (self.internal || !secret.internal)
        }
    }
}

/// The result of looking up an object by id, name or id prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there is one, none, or more")]
pub enum Found<T> {
    /// Exactly one object matches.
    One(T),
    /// No object matches.
    None,
    /// The prefix is ambiguous: it matches this many ids.
    Several(usize),
}

impl Cluster {
    /// Returns the secrets that match `filter`, sorted by name.
    #[must_use]
    pub fn secrets(&self, filter: &Filter) -> Vec<SecretInfo> {
        // In the order of the folded names, which are unique.
        let all = self.secret_names.values().filter_map(|id| self.secrets.get(id));
        let shows = filter.test();
        all.filter(|secret| shows(secret)).map(|secret| SecretInfo::from(&**secret)).collect()
    }

    /// Returns the secret with this id.
    #[must_use]
    pub fn secret(&self, id: &SecretId) -> Option<SecretInfo> {
        self.secrets.get(id).map(|secret| SecretInfo::from(&**secret))
    }

    /// Looks up a secret by id, then by case-insensitive name, then by id prefix.
    #[must_use]
    pub fn find_secret(&self, word: &str) -> Found<SecretInfo> {
        let id = SecretId::new(word).ok().filter(|id| self.secrets.contains(id));
        let id = id.or_else(|| self.secret_names.get(&Folded::new(word)?).cloned());
        find(id, word, &self.secrets, SecretId::as_str, |secret| SecretInfo::from(&**secret))
    }

    /// Returns the services, sorted by name.
    #[must_use]
    pub fn services(&self) -> Vec<ServiceInfo> {
        let all = self.service_names.values().filter_map(|id| self.services.get(id));
        all.map(|service| ServiceInfo::from(&**service)).collect()
    }

    /// Returns the service with this id.
    #[must_use]
    pub fn service(&self, id: &ServiceId) -> Option<ServiceInfo> {
        self.services.get(id).map(|service| ServiceInfo::from(&**service))
    }

    /// Like [`Cluster::find_secret`], for a service.
    #[must_use]
    pub fn find_service(&self, word: &str) -> Found<ServiceInfo> {
        let id = ServiceId::new(word).ok().filter(|id| self.services.contains(id));
        let id = id.or_else(|| self.service_names.get(&Folded::new(word)?).cloned());
        find(id, word, &self.services, ServiceId::as_str, |service| ServiceInfo::from(&**service))
    }

    /// Returns the tasks of a service, sorted by id.
    #[must_use]
    pub fn tasks_of(&self, service: &ServiceId) -> Vec<TaskInfo> {
        let ids = self.services.get(service).into_iter().flat_map(|service| service.tasks.keys());
        ids.filter_map(|id| self.task(id)).collect()
    }

    /// Returns the tasks of a service whose versions or files differ from what a new task would get. A rollout has yet
    /// to replace or refresh them.
    #[must_use]
    pub fn tasks_behind(&self, service: &ServiceId) -> Vec<TaskId> {
        let Some(service) = self.services.get(service) else { return Vec::new() };
        // Reordering the same files is not a change.
        let sorted = |grants: &[Grant]| {
            let mut grants = grants.to_vec();
            grants.sort_unstable();
            grants
        };
        let wanted = sorted(&self.resolve(&service.spec));
        let generations = service.generations.iter();
        let behind = generations.filter(|(_, generation)| sorted(&generation.grants) != wanted);
        let behind: BTreeSet<u64> = behind.map(|(number, _)| *number).collect();
        let is_behind = |task: &Task| behind.contains(&task.generation);
        let tasks = service.tasks.keys();
        tasks.filter(|id| self.tasks.get(*id).is_some_and(is_behind)).cloned().collect()
    }

    /// Returns the task with this id.
    #[must_use]
    pub fn task(&self, id: &TaskId) -> Option<TaskInfo> {
        let task = self.tasks.get(id)?;
        let service = self.services.get(&task.service);
        let generation = service.and_then(|service| service.generations.get(&task.generation));
        let grants = generation.map(|generation| generation.grants.to_vec()).unwrap_or_default();
        let mut withheld = BTreeSet::new();
        if task.node.is_some() && task.state.needs_secrets() {
            withheld.extend(grants.iter().map(|grant| grant.secret.clone()));
            for grant in self.effective(task).iter().flat_map(|grants| &**grants) {
                withheld.remove(&grant.secret);
            }
        }
        Some(TaskInfo {
            id: id.clone(),
            service: task.service.clone(),
            node: task.node.clone(),
            state: task.state,
            grants,
            withheld: withheld.into_iter().collect(),
        })
    }

    /// Returns the tasks of a node, sorted by id, including those that were granted nothing.
    #[must_use]
    pub fn tasks_on(&self, node: &NodeId) -> Vec<TaskInfo> {
        let ids = self.nodes.get(node).into_iter().flat_map(|node| node.tasks.keys());
        // A task can be taken from one node and given to another.
        let tasks = ids.filter_map(|id| self.task(id));
        tasks.filter(|task| task.node.as_ref() == Some(node)).collect()
    }

    /// Returns the nodes, sorted by id.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeInfo> {
        self.nodes.values().map(|node| NodeInfo::from(&**node)).collect()
    }

    /// Returns the node with this id.
    #[must_use]
    pub fn node(&self, id: &NodeId) -> Option<NodeInfo> {
        self.nodes.get(id).map(|node| NodeInfo::from(&**node))
    }

    /// Returns the cluster's lock record, with which every node reconciles its key file.
    #[must_use]
    pub fn lock_record(&self) -> Option<&Arc<LockRecord>> {
        self.keys.lock.as_ref()
    }

    /// Returns the payload keys, the current one last.
    #[must_use]
    pub fn payload_keys(&self) -> Vec<PayloadKeyInfo> {
        self.keys.payload.iter().map(PayloadKeyInfo::from).collect()
    }
}

fn find<K: Key + Clone, V: Clone, T>(
    id: Option<K>,
    word: &str,
    all: &Map<K, V>,
    text: impl Fn(&K) -> &str,
    info: impl Fn(&V) -> T,
) -> Found<T> {
    if let Some(found) = id.and_then(|id| all.get(&id)) {
        return Found::One(info(found));
    }
    let begins = |(id, _): &(&K, &V)| !word.is_empty() && text(id).starts_with(word);
    let mut hits = all.iter_from(|id| text(id) < word).take_while(begins);
    match (hits.next(), hits.count()) {
        (None, _) => Found::None,
        (Some((_, only)), 0) => Found::One(info(only)),
        (Some(_), more) => Found::Several(more + 1),
    }
}
