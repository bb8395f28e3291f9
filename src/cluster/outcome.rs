//! The outcome of a command, and the reasons for refusing one.

use core::fmt;

use crate::audit::Event;
use crate::error::Result;
use crate::id::NodeId;
use crate::wire::{self, choice, record};

use super::object::Referrer;

const FORMAT: u8 = 1;

/// The result of applying a command. It is identical on every replica, except that the wording of a refusal can differ
/// between releases.
///
/// # Format
///
/// `0x01`, then the fields in the crate's own encoding (`docs/formats.md`).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// Index of the command: the version of the objects that it changed.
    pub index: u64,
    /// Success, or the reason for the refusal. A refused command changes nothing.
    pub result: Result<(), Refusal>,
    /// The nodes to notify because their assignments changed.
    pub to_notify: Vec<NodeId>,
    /// The events for the audit sink. Replaying the command produces the same events, recognizable by their index.
    /// [`Cluster::apply_audited`](super::Cluster::apply_audited) also returns those for nodes and labels.
    pub events: Vec<Event>,
}

record!(Outcome { index, result, to_notify, events });

impl Outcome {
    /// Encodes the outcome.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(FORMAT, self, 128).into_vec()
    }

    /// Decodes the output of [`Outcome::encode`].
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Corrupted`](crate::Error::Corrupted) for malformed input, or
    /// [`Error::Unsupported`](crate::Error::Unsupported) for a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        wire::decode("an outcome", FORMAT, bytes)
    }
}

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ObjectKind {
    /// A secret.
    Secret,
    /// A version of a secret.
    Version,
    /// A service.
    Service,
    /// A task.
    Task,
    /// A node.
    Node,
    /// An embedder-defined object.
    Referrer,
}

choice!(ObjectKind {
    0 => Secret, 1 => Version, 2 => Service, 3 => Task, 4 => Node, 5 => Referrer,
});

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Secret => "secret",
            Self::Version => "version",
            Self::Service => "service",
            Self::Task => "task",
            Self::Node => "node",
            Self::Referrer => "referrer",
        })
    }
}

/// An object that uses a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum User {
    /// A service, by name.
    Service(String),
    /// The previous references of the named service, which a rollback would restore.
    Previous(String),
    /// Live tasks of the named service that were created before it changed.
    Tasks(String),
    /// An embedder-defined object.
    Referrer(Referrer),
}

choice!(User {
    0 => Service(name), 1 => Previous(name), 2 => Tasks(name), 3 => Referrer(referrer),
});

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => f.write_str(name),
            Self::Previous(name) => write!(f, "{name} (previous specification)"),
            Self::Tasks(name) => write!(f, "{name} (running tasks)"),
            Self::Referrer(Referrer { kind, id }) => write!(f, "{kind} {id}"),
        }
    }
}

/// The reason why a command was refused. The messages match Docker's where it has an equivalent.
///
/// A refusal is at most a few hundred bytes long regardless of the request, because it ends up in an audit line and a
/// reply.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// A command with this or a later index was already applied.
    Applied {
        /// The last applied index.
        last: u64,
    },
    /// The request is malformed.
    Invalid(String),
    /// The name or id is taken.
    Exists {
        /// The kind of object.
        kind: ObjectKind,
        /// The name or id.
        name: String,
    },
    /// There is no such object.
    NotFound {
        /// The kind of object.
        kind: ObjectKind,
        /// The id, or a version's number.
        id: String,
    },
    /// Referenced secrets do not exist or have different names.
    SecretsNotFound {
        /// The first few names.
        names: Vec<String>,
        /// The number of names omitted.
        more: u64,
    },
    /// The object was changed since it was read.
    OutOfSequence {
        /// The object's current version.
        version: u64,
    },
    /// The object is in use.
    InUse {
        /// The kind of object.
        kind: ObjectKind,
        /// The name.
        name: String,
        /// The first few users.
        by: Vec<User>,
        /// The number of users omitted.
        more: u64,
    },
    /// A secret's policy does not allow it.
    Denied {
        /// The secret's name.
        secret: String,
        /// The kind of object whose labels do not satisfy the policy.
        kind: ObjectKind,
        /// The name or id.
        name: String,
    },
    /// The payload is sealed under a payload key that the cluster has dropped or does not have yet. Seal it again.
    PayloadKey {
        /// The key's version.
        version: u64,
    },
    /// The cluster's current state does not allow the request.
    State(String),
    /// The payload is not authentic for this version: it was altered, or sealed for another secret or version.
    Payload {
        /// The secret's id.
        secret: String,
        /// The version's number.
        number: u64,
    },
}

choice!(Refusal {
    0 => Applied { last },
    1 => Invalid(what),
    2 => Exists { kind, name },
    3 => NotFound { kind, id },
    4 => SecretsNotFound { names, more },
    5 => OutOfSequence { version },
    6 => InUse { kind, name, by, more },
    7 => Denied { secret, kind, name },
    8 => PayloadKey { version },
    9 => State(what),
    10 => Payload { secret, number },
});

impl Refusal {
    pub(super) fn invalid(what: impl Into<String>) -> Self {
        Self::Invalid(what.into())
    }

    pub(super) fn not_found(kind: ObjectKind, id: impl fmt::Display) -> Self {
        Self::NotFound { kind, id: id.to_string() }
    }

    /// Refuses if anything is `missing`.
    pub(super) fn unless_found(
        missing: impl Iterator<Item = impl fmt::Display>,
    ) -> Result<(), Self> {
        let (names, more) = first_of(missing.map(|name| name.to_string()));
        if names.is_empty() { Ok(()) } else { Err(Self::SecretsNotFound { names, more }) }
    }

    pub(super) fn in_use(
        kind: ObjectKind,
        name: impl fmt::Display,
        by: impl IntoIterator<Item = User>,
    ) -> Self {
        let (by, more) = first_of(by);
        Self::InUse { kind, name: name.to_string(), by, more }
    }

    pub(super) fn exists(kind: ObjectKind, name: impl fmt::Display) -> Self {
        Self::Exists { kind, name: name.to_string() }
    }
}

/// The first of `all`, up to some hundred bytes, and the number of the others.
fn first_of<T: fmt::Display>(all: impl IntoIterator<Item = T>) -> (Vec<T>, u64) {
    let (mut first, mut more, mut room) = (Vec::new(), 0, 200_usize);
    for one in all {
        if room == 0 {
            more += 1;
        } else {
            room = room.saturating_sub(one.to_string().len());
            first.push(one);
        }
    }
    (first, more)
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Applied { last } => write!(f, "commands up to index {last} are already applied"),
            Self::Invalid(what) | Self::State(what) => f.write_str(what),
            Self::Exists { kind, name } => write!(f, "{kind} {name} already exists"),
            Self::NotFound { kind, id } => write!(f, "{kind} {id} not found"),
            Self::SecretsNotFound { names, more } => {
                let plural = if names.len() == 1 { "secret" } else { "secrets" };
                write!(f, "{plural} not found: ")?;
                list(f, names, *more)
            }
            Self::OutOfSequence { .. } => f.write_str("update out of sequence"),
            Self::InUse { kind, name, by, more } => {
                write!(f, "{kind} '{name}' is in use by ")?;
                if by.iter().all(|user| matches!(user, User::Service(_))) {
                    let plural = if by.len() == 1 { "" } else { "s" };
                    write!(f, "the following service{plural}: ")?;
                }
                list(f, by, *more)
            }
            Self::Denied { secret, kind, name } => {
                write!(f, "the policy of secret '{secret}' does not allow {kind} {name}")
            }
            Self::PayloadKey { version } => {
                write!(f, "sealed under payload key {version}, which the cluster does not have")
            }
            Self::Payload { secret, number } => {
                write!(f, "the payload was not sealed for version {number} of secret {secret}")
            }
        }
    }
}

fn list<T: fmt::Display>(f: &mut fmt::Formatter<'_>, first: &[T], more: u64) -> fmt::Result {
    for (at, one) in first.iter().enumerate() {
        write!(f, "{}{one}", if at == 0 { "" } else { ", " })?;
    }
    if more == 0 { Ok(()) } else { write!(f, " and {more} more") }
}

impl std::error::Error for Refusal {}
