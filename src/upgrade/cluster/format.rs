//! The first release's encoding of the cluster's state, and of the commands that have changed since.

use crate::cluster::{KeyReport, Labels, NewSecret, Referrer, TaskState};
use crate::error::{Error, Result};
use crate::grant::{Grant, Incarnation, Reference};
use crate::id::{NodeId, SecretId, ServiceId, TaskId};
use crate::secret::{SecretBytes, SecretKey};
use crate::time::Time;
use crate::wire::{self, Wire, choice, record};

pub(super) const FORMAT: u8 = 1;

/// The times of creation and update, and the index of the last change.
type Meta = (Time, (Time, u64));

pub(super) struct Command {
    pub(super) at: Time,
    pub(super) by: String,
    pub(super) request: Changed,
}
record!(Command { at, by, request });

/// The requests with another encoding or meaning. The others up to tag 20 still decode.
pub(super) enum Changed {
    CreateSecret { secret: NewSecret, payload: Payload },
    AddVersion { secret: SecretId, number: u64, payload: Payload, current: bool },
    PutNode { node: NodeId, labels: Labels, public_key: Option<[u8; 32]> },
    ReportKeys { node: NodeId, report: Report },
    SetLock { record: SecretBytes, rotation: bool },
    AddPayloadKey { key: Key, exposed: bool },
    Reseal { payloads: Vec<Resealed> },
}
choice!(Changed {
    0 => CreateSecret { secret, payload },
    2 => AddVersion { secret, number, payload, current },
    13 => PutNode { node, labels, public_key },
    14 => ReportKeys { node, report },
    18 => SetLock { record, rotation },
    19 => AddPayloadKey { key, exposed },
    20 => Reseal { payloads },
});

pub(super) struct Payload {
    pub(super) key: u64,
    pub(super) bytes: SecretBytes,
}
record!(Payload { key, bytes });

pub(super) struct Resealed {
    pub(super) secret: SecretId,
    pub(super) number: u64,
    pub(super) from: u64,
    pub(super) payload: Payload,
}
record!(Resealed { secret, number, from, payload });

pub(super) struct Key {
    pub(super) version: u64,
    pub(super) key: SecretKey,
}
record!(Key { version, key });

pub(super) struct Report {
    epoch: u64,
    kek_version: u64,
    dek_made_at: Time,
    retiring: u64,
    exposed: bool,
}
record!(Report { epoch, kek_version, dek_made_at, retiring, exposed });

impl Report {
    pub(super) const fn convert(&self) -> KeyReport {
        let Self { epoch, kek_version, dek_made_at, retiring, exposed } = *self;
        // A key file without a lock has only exposed DEKs.
        KeyReport { epoch, kek_version, dek_made_at, retiring, exposed, locked: !exposed }
    }
}

pub(super) struct State {
    applied: u64,
    pub(super) lock: Option<SecretBytes>,
    /// Each with the time when it was made, and whether it is exposed.
    pub(super) keys: Vec<(Key, (Time, bool))>,
    pub(super) secrets: Vec<Secret>,
    services: Vec<Service>,
    nodes: Vec<Node>,
    tasks: Vec<Task>,
    referrers: Vec<(Referrer, Vec<SecretId>)>,
}
record!(State { applied, lock, keys, secrets, services, nodes, tasks, referrers });

pub(super) struct Secret {
    pub(super) spec: NewSecret,
    meta: Meta,
    current: u64,
    last: u64,
    pub(super) versions: Vec<(u64, (Time, Payload))>,
}
record!(Secret { spec, meta, current, last, versions });

struct Service {
    id: ServiceId,
    name: String,
    labels: Labels,
    meta: Meta,
    spec: Vec<Reference>,
    previous: Option<Vec<Reference>>,
    generations: Vec<(u64, Vec<Grant>)>,
    last_generation: u64,
}
record!(Service { id, name, labels, meta, spec, previous, generations, last_generation });

struct Node {
    id: NodeId,
    labels: Labels,
    public_key: Option<[u8; 32]>,
    meta: Meta,
    keys: Option<Report>,
    sequence: u64,
}
record!(Node { id, labels, public_key, meta, keys, sequence });

struct Task {
    id: TaskId,
    service: u64,
    node: u64,
    state: TaskState,
    generation: u64,
    index: u64,
}
record!(Task { id, service, node, state, generation, index });

impl State {
    /// Returns the state in format 1 of release 964e6d2f, without the lock record and the nodes' public keys.
    pub(super) fn transcode(&self) -> SecretBytes {
        let mut bytes = wire::encode(FORMAT, &(self.applied, Incarnation::default()), 4096);
        let out = &mut bytes;
        // No lock record, no time for it, and no flags.
        out.extend_from_slice(&[0; 4]);
        self.keys.put(out);
        self.secrets.put(out);
        self.services.put(out);
        wire::put_len(out, self.nodes.len());
        for Node { id, labels, meta, keys, sequence, .. } in &self.nodes {
            id.put(out);
            labels.put(out);
            None::<()>.put(out);
            meta.put(out);
            keys.as_ref().map(Report::convert).put(out);
            sequence.put(out);
        }
        self.tasks.put(out);
        self.referrers.put(out);
        bytes
    }
}

/// Converts a value to the type that has its encoding today.
pub(super) fn recode<T: Wire>(old: &impl Wire) -> Result<T> {
    wire::decode("a command", FORMAT, wire::encode(FORMAT, old, 64).expose())
}

/// Returns the version of a lock record, and whether it locks.
pub(super) fn lock_facts(record: &SecretBytes) -> Result<(u64, bool)> {
    match record.expose().split_first_chunk::<10>() {
        Some(([FORMAT, kind, version @ ..], keys))
            if matches!((*kind, keys.len()), (0, 0) | (1, 64) | (2, 96)) =>
        {
            Ok((u64::from_le_bytes(*version), *kind != 0))
        }
        _ => Err(Error::corrupted("a lock record")),
    }
}
