//! The objects that make up the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::map::{Key, Map};
use super::payload::SealedPayload;
use super::policy::{Labels, Selector};
use super::small_map::SmallMap;
use crate::grant::{Follow, Grant, Reference};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::time::Time;
use crate::wire::{choice, record};

/// A secret's expiry time and rotation deadline.
///
/// The state machine has no clock and does not enforce them. It only reports what is due
/// ([`Cluster::due_for_rotation`](super::Cluster::due_for_rotation), [`Cluster::expired`](super::Cluster::expired)).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct RotationSchedule {
    /// The time when the secret expires.
    pub expires: Option<Time>,
    /// The time by which the secret should have a new version.
    pub rotate_by: Option<Time>,
}

record!(RotationSchedule { expires, rotate_by });

/// An object's timestamps, and the index of the last command that changed it, which an update must specify.
#[derive(Debug, Clone, Copy)]
pub(super) struct Meta {
    pub(super) created: Time,
    pub(super) updated: Time,
    pub(super) index: u64,
}

record!(Meta { created, updated, index });

#[derive(Clone)]
pub(super) struct Secret {
    pub(super) id: SecretId,
    pub(super) name: Arc<str>,
    pub(super) labels: Labels,
    pub(super) internal: bool,
    pub(super) dates: RotationSchedule,
    pub(super) selector: Selector,
    pub(super) meta: Meta,
    /// The version that unpinned references resolve to.
    pub(super) current: u64,
    /// The highest number that a version ever had.
    pub(super) last: u64,
    pub(super) versions: SmallMap<u64, Version>,
    pub(super) users: Users,
}

record!(Secret {
    id, name, labels, internal, dates, selector, meta, current, last, versions; users
});

#[derive(Clone)]
pub(super) struct Version {
    pub(super) created: Time,
    pub(super) payload: SealedPayload,
}

record!(Version { created, payload });

/// The objects that refer to a secret. Derived from the services and referrers.
#[derive(Clone, Default)]
pub(super) struct Users {
    pub(super) services: Map<ServiceId, ()>,
    pub(super) referrers: Map<Referrer, ()>,
}

impl Users {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.referrers.is_empty()
    }
}

#[derive(Clone)]
pub(super) struct Service {
    pub(super) id: ServiceId,
    pub(super) name: Arc<str>,
    pub(super) labels: Labels,
    pub(super) meta: Meta,
    pub(super) spec: Arc<[Reference]>,
    pub(super) previous: Option<Arc<[Reference]>>,
    /// The grants of live tasks. A task keeps its grants when its service or a secret changes.
    pub(super) generations: SmallMap<u64, Generation>,
    /// The highest number that a generation ever had.
    pub(super) last_generation: u64,
    /// The service's tasks. Derived from the tasks.
    pub(super) tasks: Map<TaskId, ()>,
}

record!(Service {
    id, name, labels, meta, spec, previous, generations, last_generation; tasks
});

/// References as they resolved when a task was created.
#[derive(Clone)]
pub(super) struct Generation {
    pub(super) grants: Arc<[Grant]>,
    /// The number of live tasks. Derived from the tasks.
    pub(super) tasks: u64,
}

record!(Generation { grants; tasks });

impl Service {
    /// Returns every secret that the service's specs or its tasks' grants refer to.
    pub(super) fn mentions(&self) -> BTreeSet<&SecretId> {
        let specs = self.spec.iter().chain(self.previous.iter().flat_map(|spec| &**spec));
        let grants = self.generations.values().flat_map(|generation| &*generation.grants);
        specs.map(|r| &r.secret).chain(grants.map(|grant| &grant.secret)).collect()
    }

    /// Returns `true` if a spec or a task of the service needs this exact version.
    pub(super) fn needs(&self, secret: &SecretId, version: u64) -> bool {
        let mut specs = self.spec.iter().chain(self.previous.iter().flat_map(|spec| &**spec));
        let mut grants = self.generations.values().flat_map(|generation| &*generation.grants);
        specs.any(|r| r.secret == *secret && r.follow == Follow::Pinned(version))
            || grants.any(|grant| grant.secret == *secret && grant.version == version)
    }
}

/// A task's lifecycle state. These are Swarm's states, in order. A task never returns to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[expect(clippy::exhaustive_enums, reason = "Swarm's states are these")]
pub enum TaskState {
    /// The task was just created.
    New,
    /// The task is waiting for a node.
    Pending,
    /// The task has a node. This is the first state in which it gets its secrets.
    Assigned,
    /// The node has accepted the task.
    Accepted,
    /// The node is preparing the task.
    Preparing,
    /// The task is ready to start.
    Ready,
    /// The task is starting.
    Starting,
    /// The task is running. This is the last state in which it has its secrets.
    Running,
    /// The task finished successfully.
    Complete,
    /// The task was shut down.
    Shutdown,
    /// The task ended with an error.
    Failed,
    /// The node rejected the task.
    Rejected,
    /// The task is marked for removal.
    Remove,
    /// The task's node has been unreachable for too long.
    Orphaned,
}

choice!(TaskState {
    0 => New, 1 => Pending, 2 => Assigned, 3 => Accepted, 4 => Preparing, 5 => Ready, 6 => Starting,
    7 => Running, 8 => Complete, 9 => Shutdown, 10 => Failed, 11 => Rejected, 12 => Remove,
    13 => Orphaned,
});

impl TaskState {
    /// Returns `true` if the task has ended and no longer needs secrets.
    #[must_use]
    pub fn has_ended(self) -> bool {
        self > Self::Running
    }

    /// Returns `true` if a task's node receives the task's secrets in this state.
    #[must_use]
    pub fn needs_secrets(self) -> bool {
        (Self::Assigned..=Self::Running).contains(&self)
    }
}

#[derive(Clone)]
pub(super) struct Task {
    pub(super) service: ServiceId,
    pub(super) node: Option<NodeId>,
    pub(super) state: TaskState,
    /// The generation that it was granted; 0 once it has ended.
    pub(super) generation: u64,
    /// Index of the last command that changed it.
    pub(super) index: u64,
}

/// An embedder-defined object, such as a volume or a scheduled job, that refers to secrets and thereby prevents their
/// removal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub struct Referrer {
    /// The kind of object, for example `volume`. The kinds that begin with `nodeseal.` are reserved: do not put or remove one.
    pub kind: String,
    /// The id.
    pub id: String,
}

record!(Referrer { kind, id });

impl Referrer {
    /// Creates a referrer from its kind and id.
    #[must_use]
    pub fn new(kind: &str, id: &str) -> Self {
        Self { kind: kind.to_owned(), id: id.to_owned() }
    }
}

impl Key for Referrer {
    /// Referrers are always compared in full.
    fn hint(&self) -> u64 {
        0
    }
}
