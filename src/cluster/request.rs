use std::sync::Arc;

use super::node::KeyReport;
use super::object::{Dates, Referrer, TaskState};
use super::payload::{PayloadKey, SealedPayload};
use super::policy::{Labels, Selector};
use crate::crypto::xchacha;
use crate::grant::wire::{choice, record};
use crate::grant::{Incarnation, NodeId, Reference, SecretId, ServiceId, TaskId};
use crate::key::{LockRecord, NodeCard};

mod make;

/// What is asked of the cluster. Where a request names a `version`, it is the index that the object
/// had when it was read ([`SecretInfo::index`](super::SecretInfo::index)): if another change came in
/// between, the request is refused.
///
/// Ids are the caller's to choose: random, and never used before.
///
/// ```
/// use nodeseal::cluster::{Labels, Request};
/// use nodeseal::grant::{Reference, SecretId, ServiceId};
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
    /// Made by [`PayloadKey::create_secret`].
    #[non_exhaustive]
    CreateSecret {
        /// The secret, but for its payload.
        secret: NewSecret,
        /// The payload of version 1, sealed as such: any other one is refused.
        payload: SealedPayload,
    },
    /// Changes what surrounds a secret. Name and payload of a version never change.
    #[non_exhaustive]
    UpdateSecret {
        /// The secret.
        secret: SecretId,
        /// Its version, as it was read.
        version: u64,
        /// What changes.
        change: SecretChange,
    },
    /// Adds a version to a secret.
    ///
    /// Made by [`PayloadKey::add_version`].
    #[non_exhaustive]
    AddVersion {
        /// The secret.
        secret: SecretId,
        /// The version's number: one more than the highest that there ever was.
        number: u64,
        /// Its payload, sealed for this secret and number: any other one is refused.
        payload: SealedPayload,
        /// Whether those who follow the secret get it from now on.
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
        /// Its id.
        service: ServiceId,
        /// Its name: unique, formed as a secret's.
        name: String,
        /// Its labels.
        labels: Labels,
        /// The secrets that its tasks get.
        references: Vec<Reference>,
    },
    /// Replaces a service's labels and references. Running tasks keep what they have.
    #[non_exhaustive]
    UpdateService {
        /// The service.
        service: ServiceId,
        /// Its version, as it was read.
        version: u64,
        /// Its labels from now on.
        labels: Labels,
        /// Its references from now on; the present ones become the previous.
        references: Vec<Reference>,
    },
    /// Exchanges a service's references for the previous ones.
    #[non_exhaustive]
    RollbackService {
        /// The service.
        service: ServiceId,
        /// Its version, as it was read.
        version: u64,
    },
    /// Removes a service that has no task.
    #[non_exhaustive]
    RemoveService {
        /// The service.
        service: ServiceId,
    },
    /// Creates a task, with the versions that its service's references mean at this moment.
    #[non_exhaustive]
    CreateTask {
        /// Its id.
        task: TaskId,
        /// Its service.
        service: ServiceId,
        /// Its node, if it has one already.
        node: Option<NodeId>,
        /// How far it is.
        state: TaskState,
    },
    /// Takes a task on, and gives it a node if it has none.
    #[non_exhaustive]
    UpdateTask {
        /// The task.
        task: TaskId,
        /// Its node; `None` leaves it as it is.
        node: Option<NodeId>,
        /// How far it is.
        state: TaskState,
    },
    /// Gives a live task, in place, what a new task of its service would get.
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
        /// Its labels.
        labels: Labels,
        /// The card that it handed in, with which its assignments are sealed. `None` leaves the one that
        /// it has.
        card: Option<NodeCard>,
    },
    /// Adds a node without labels. If it is there, nothing changes.
    #[non_exhaustive]
    JoinNode {
        /// The node.
        node: NodeId,
    },
    /// Notes which keys a node is on.
    #[non_exhaustive]
    ReportKeys {
        /// The node.
        node: NodeId,
        /// What it reports.
        report: KeyReport,
    },
    /// Removes a node that has no task.
    #[non_exhaustive]
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Notes that an object of the author's own refers to these secrets, instead of those before.
    #[non_exhaustive]
    PutReferrer {
        /// The object.
        referrer: Referrer,
        /// The secrets.
        secrets: Vec<SecretId>,
    },
    /// Notes that the object refers to no secret any more.
    #[non_exhaustive]
    RemoveReferrer {
        /// The object.
        referrer: Referrer,
    },
    /// Replaces the cluster's lock record, by one of a higher version.
    #[non_exhaustive]
    SetLock {
        /// The record.
        record: Arc<LockRecord>,
        /// Whether the key of a locked cluster is replaced: refused if the cluster is not locked.
        rotation: bool,
    },
    /// Brings a new payload key, under which all payloads will be sealed anew
    /// ([`Cluster::reseal`](super::Cluster::reseal)).
    #[non_exhaustive]
    AddPayloadKey {
        /// The key, of the version that comes next.
        key: PayloadKey,
        /// Whether the keys before count as exposed.
        exposed: bool,
    },
    /// Replaces payloads by the same ones under the current payload key. One that does not open, or
    /// holds something else, is left out.
    #[non_exhaustive]
    Reseal {
        /// What is replaced.
        payloads: Vec<Resealed>,
    },
    /// Makes the lock record's pending unlock key the only one. Made by
    /// [`Cluster::confirm_unlock_key`](super::Cluster::confirm_unlock_key), for an operator who has
    /// typed it.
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
    /// Begins the incarnation that comes next. Made by
    /// [`Cluster::next_incarnation`](super::Cluster::next_incarnation).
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

/// A secret that is to be created, but for its payload.
///
/// ```
/// use nodeseal::cluster::{Labels, NewSecret};
/// use nodeseal::grant::SecretId;
///
/// let mut secret = NewSecret::new(SecretId::new("s1")?, "db_password");
/// secret.labels = Labels::from([("team".to_owned(), "pay".to_owned())]);
/// # Ok::<(), nodeseal::Error>(())
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NewSecret {
    /// Its id.
    pub id: SecretId,
    /// Its name, unique whatever the case: 1 to 64 of `[A-Za-z0-9._-]` that begin and end with a
    /// letter or digit.
    pub name: String,
    /// Its labels.
    pub labels: Labels,
    /// Whether lists leave it out unless asked for it.
    pub internal: bool,
    /// When it ought to be replaced.
    pub dates: Dates,
    /// Who may have it.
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
            dates: Dates::default(),
            selector: Selector::default(),
        }
    }
}

/// What changes of a secret.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum SecretChange {
    /// Its labels: these instead of those before.
    Labels(Labels),
    /// When it ought to be replaced.
    Dates(Dates),
    /// Who may have it. A node that may not have it any more loses it.
    Selector(Selector),
    /// The version that those who follow it get from now on: a later one, or again an earlier one.
    Current(u64),
}

choice!(SecretChange {
    0 => Labels(labels),
    1 => Dates(dates),
    2 => Selector(selector),
    3 => Current(number),
});

/// A payload under the current payload key, without its ciphertext, which each replica computes from the old one. Made by
/// [`Cluster::reseal`](super::Cluster::reseal).
#[derive(Debug, Clone)]
pub struct Resealed {
    pub(super) secret: SecretId,
    pub(super) number: u64,
    /// Version of the payload key that it was sealed under.
    pub(super) from: u64,
    /// The new nonce and tag.
    pub(super) head: [u8; xchacha::OVERHEAD],
}

record!(Resealed { secret, number, from, head });
