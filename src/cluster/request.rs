//! The requests that change a cluster, and their parameters.

use std::sync::Arc;

use super::node::KeyReport;
use super::object::{Referrer, RotationSchedule, TaskState};
use super::payload::{PayloadKey, Resealed, SealedPayload};
use super::policy::{Labels, Selector};
use crate::grant::{Incarnation, NodeCard, Reference};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::key::LockRecord;
use crate::wire::{choice, record};

mod constructors;

/// A requested change to the cluster.
///
/// A request's `version` is the object's index when it was read ([`SecretInfo::index`](super::SecretInfo::index)). The
/// request is refused if the object has changed since.
///
/// The caller chooses ids. They must be random and never reused.
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::{Labels, Request};
/// use nodeseal::grant::Reference;
/// use nodeseal::id::{SecretId, ServiceId};
///
/// let password = Reference::new(SecretId::new("s1")?, "db_password")?;
/// let web = Request::create_service(ServiceId::random()?, "web", Labels::new(), vec![password]);
/// # drop(web);
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Request {
    /// Creates a secret, with its first version.
    ///
    /// Created by [`PayloadKey::create_secret`].
    #[non_exhaustive]
    CreateSecret {
        /// The secret's metadata.
        secret: NewSecret,
        /// The payload, which must be sealed for version 1 of this secret.
        payload: SealedPayload,
    },
    /// Changes a secret's metadata. Its name and the payloads of its versions are immutable.
    #[non_exhaustive]
    UpdateSecret {
        /// The secret.
        secret: SecretId,
        /// The expected object version.
        version: u64,
        /// The change to make.
        change: SecretChange,
    },
    /// Adds a version to a secret.
    ///
    /// Created by [`PayloadKey::add_version`].
    #[non_exhaustive]
    AddVersion {
        /// The secret.
        secret: SecretId,
        /// The version number: one more than the highest ever used.
        number: u64,
        /// The payload, which must be sealed for this secret and number.
        payload: SealedPayload,
        /// `true` to make this the current version.
        current: bool,
    },
    /// Removes a version that nothing needs and that is not the current one.
    #[non_exhaustive]
    RemoveVersion {
        /// The secret.
        secret: SecretId,
        /// The version's number.
        number: u64,
    },
    /// Removes a secret that nothing refers to.
    #[non_exhaustive]
    RemoveSecret {
        /// The secret.
        secret: SecretId,
    },
    /// Creates a service.
    #[non_exhaustive]
    CreateService {
        /// The id.
        service: ServiceId,
        /// The name, which must be unique and follow the rules for secret names.
        name: String,
        /// The labels.
        labels: Labels,
        /// The secrets that its tasks get.
        references: Vec<Reference>,
    },
    /// Replaces a service's labels and references. Running tasks keep what they have.
    #[non_exhaustive]
    UpdateService {
        /// The service.
        service: ServiceId,
        /// The expected object version.
        version: u64,
        /// The new labels.
        labels: Labels,
        /// The new references. The current ones are kept for a rollback.
        references: Vec<Reference>,
    },
    /// Swaps a service's current and previous references.
    #[non_exhaustive]
    RollbackService {
        /// The service.
        service: ServiceId,
        /// The expected object version.
        version: u64,
    },
    /// Removes a service that has no task.
    #[non_exhaustive]
    RemoveService {
        /// The service.
        service: ServiceId,
    },
    /// Creates a task with the versions that its service's references currently resolve to.
    #[non_exhaustive]
    CreateTask {
        /// The id.
        task: TaskId,
        /// The service.
        service: ServiceId,
        /// The node, if it has one already.
        node: Option<NodeId>,
        /// The initial state.
        state: TaskState,
    },
    /// Advances a task's state, and assigns it to a node if it has none.
    #[non_exhaustive]
    UpdateTask {
        /// The task.
        task: TaskId,
        /// The node, or `None` to leave it unchanged.
        node: Option<NodeId>,
        /// The new state.
        state: TaskState,
    },
    /// Updates a live task's grants in place to those that a new task of its service would get.
    #[non_exhaustive]
    RefreshTask {
        /// The task.
        task: TaskId,
    },
    /// Removes a task.
    #[non_exhaustive]
    RemoveTask {
        /// The task.
        task: TaskId,
    },
    /// Adds a node, or replaces its labels.
    #[non_exhaustive]
    PutNode {
        /// The node.
        node: NodeId,
        /// The labels.
        labels: Labels,
        /// The card to which the node's assignments are sealed, or `None` to keep the current one.
        card: Option<NodeCard>,
    },
    /// Adds a node, and refuses if it already exists. Admit nodes with this, because a delayed
    /// [`PutNode`](Self::PutNode) would give the tasks of a node that has joined meanwhile to another.
    #[non_exhaustive]
    CreateNode {
        /// The node.
        node: NodeId,
        /// The labels.
        labels: Labels,
        /// The card to which the node's assignments are sealed, if any.
        card: Option<NodeCard>,
    },
    /// Adds a node without labels, unless it already exists.
    #[non_exhaustive]
    JoinNode {
        /// The node.
        node: NodeId,
    },
    /// Records which keys a node uses.
    #[non_exhaustive]
    ReportKeys {
        /// The node.
        node: NodeId,
        /// The node's report.
        report: KeyReport,
    },
    /// Removes a node that has no task.
    #[non_exhaustive]
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Sets the secrets that an embedder-defined object refers to, replacing any previous list.
    #[non_exhaustive]
    PutReferrer {
        /// The object.
        referrer: Referrer,
        /// The secrets.
        secrets: Vec<SecretId>,
    },
    /// Records that the object no longer refers to any secret.
    #[non_exhaustive]
    RemoveReferrer {
        /// The object.
        referrer: Referrer,
    },
    /// Replaces the cluster's lock record with one of a higher version. It is refused if it brings back one of the last
    /// 64 recovery keys that were removed.
    #[non_exhaustive]
    SetLock {
        /// The record.
        record: Arc<LockRecord>,
        /// `true` if this replaces the unlock key. The request is then refused unless the cluster is locked.
        rotation: bool,
    },
    /// Adds a new payload key, under which all payloads will be re-sealed
    /// ([`Cluster::reseal`](super::Cluster::reseal)).
    #[non_exhaustive]
    AddPayloadKey {
        /// The key, which must have the next version.
        key: PayloadKey,
        /// `true` to mark the previous keys as exposed.
        exposed: bool,
    },
    /// Re-seals payloads under the current payload key. Skips any that fail to open or whose plaintext would change.
    #[non_exhaustive]
    Reseal {
        /// The re-sealed payloads.
        payloads: Vec<Resealed>,
    },
    /// Makes the lock record's pending unlock key the only one. Created by
    /// [`KeyIntent::confirm`](super::KeyIntent::confirm), for an operator who has typed it.
    #[non_exhaustive]
    ConfirmUnlockKey {
        /// Version of the lock record with the pending key.
        version: u64,
    },
    /// Drops the lock record's pending unlock key.
    #[non_exhaustive]
    WithdrawUnlockKey {
        /// Version of the lock record with the pending key.
        version: u64,
    },
    /// Starts the next incarnation. Created by [`Cluster::next_incarnation`](super::Cluster::next_incarnation).
    #[non_exhaustive]
    BeginIncarnation {
        /// The incarnation.
        incarnation: Incarnation,
    },
}

choice!(Request {
    0 => CreateSecret { secret, payload },
    1 => UpdateSecret { secret, version, change },
    2 => AddVersion { secret, number, payload, current },
    3 => RemoveVersion { secret, number },
    4 => RemoveSecret { secret },
    5 => CreateService { service, name, labels, references },
    6 => UpdateService { service, version, labels, references },
    7 => RollbackService { service, version },
    8 => RemoveService { service },
    9 => CreateTask { task, service, node, state },
    10 => UpdateTask { task, node, state },
    11 => RefreshTask { task },
    12 => RemoveTask { task },
    13 => PutNode { node, labels, card },
    14 => ReportKeys { node, report },
    15 => RemoveNode { node },
    16 => PutReferrer { referrer, secrets },
    17 => RemoveReferrer { referrer },
    18 => SetLock { record, rotation },
    19 => AddPayloadKey { key, exposed },
    20 => Reseal { payloads },
    21 => ConfirmUnlockKey { version },
    22 => WithdrawUnlockKey { version },
    23 => BeginIncarnation { incarnation },
    24 => JoinNode { node },
    25 => CreateNode { node, labels, card },
});

impl Request {
    pub(super) fn payload_len(&self) -> usize {
        match self {
            Self::CreateSecret { payload, .. } | Self::AddVersion { payload, .. } => {
                payload.sealed_len()
            }
            Self::Reseal { payloads } => payloads.len() * 128,
            _ => 0,
        }
    }
}

/// The metadata of a secret to create.
///
/// # Examples
///
/// ```
/// use nodeseal::cluster::{Labels, NewSecret};
/// use nodeseal::id::SecretId;
///
/// let mut secret = NewSecret::new(SecretId::new("s1")?, "db_password");
/// secret.labels = Labels::from([("team".to_owned(), "pay".to_owned())]);
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NewSecret {
    /// The id.
    pub id: SecretId,
    /// The name: 1 to 64 characters of `[A-Za-z0-9._-]`, beginning and ending with a letter or digit. It must be
    /// unique, ignoring case.
    pub name: String,
    /// The labels.
    pub labels: Labels,
    /// `true` to hide the secret from listings by default.
    pub internal: bool,
    /// The expiry time and rotation deadline.
    pub dates: RotationSchedule,
    /// The policy that selects which services and nodes may have the secret.
    pub selector: Selector,
}

record!(NewSecret { id, name, labels, internal, dates, selector });

impl NewSecret {
    /// Returns a secret without labels or dates, which every service may have on every node.
    #[must_use]
    pub fn new(id: SecretId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            labels: Labels::new(),
            internal: false,
            dates: RotationSchedule::default(),
            selector: Selector::default(),
        }
    }
}

/// A change to a secret's metadata.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum SecretChange {
    /// Replaces all labels.
    Labels(Labels),
    /// Replaces the expiry time and rotation deadline.
    Dates(RotationSchedule),
    /// Replaces the policy. Nodes that it no longer allows lose the secret.
    Selector(Selector),
    /// Sets the version that unpinned references resolve to. It may be a later or an earlier one.
    Current(u64),
}

choice!(SecretChange {
    0 => Labels(labels),
    1 => Dates(dates),
    2 => Selector(selector),
    3 => Current(number),
});

record!(Resealed { secret, number, from, head });
