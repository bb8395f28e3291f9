//! Describes a cluster as JSON, through its public queries.
//!
//! Fields are listed by hand, so a type can gain one without contradicting a fixture.

use nodeseal::audit::{Event, Sink};
use nodeseal::cluster::{
    Cluster, Command, Filter, NodeInfo, Outcome, Refusal, Request, SecretChange, SecretInfo,
    ServiceInfo, TaskInfo, User,
};
use nodeseal::grant::{Follow, NodeKey, NodeProgress, Reference};
use nodeseal::id::SecretId;
use nodeseal::secret::SecretKey;
use nodeseal::time::Time;
use nodeseal::{RecoveryKey, UnlockKey};
use serde_json::{Value, json};

use super::super::grant::contents::{assignment, grants};

pub(crate) struct Ignore;

impl Sink for Ignore {
    fn record(&self, _: &Event) -> nodeseal::Result<()> {
        Ok(())
    }
}

pub(crate) fn unlock_key(byte: u8) -> UnlockKey {
    UnlockKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

pub(crate) fn recovery_key(byte: u8) -> RecoveryKey {
    RecoveryKey::from_key(SecretKey::init(|key| key.fill(byte)))
}

/// Returns the payload that the release was given for a version of a secret.
pub(crate) fn payload(secret: &SecretId, number: u64) -> Vec<u8> {
    [format!("{secret} version {number}").as_bytes(), b"\0\xff\n"].concat()
}

/// Returns the name of a request's variant.
pub(crate) fn kind(request: &Request) -> String {
    format!("{request:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}

/// Applies a request to a copy, to learn what no query shows.
fn probe(cluster: &Cluster, request: Request) -> (Cluster, Result<(), Refusal>) {
    let mut copy = cluster.clone();
    let outcome = copy.apply(cluster.applied() + 1, Command::new(Time::default(), "", request));
    (copy, outcome.result)
}

fn user(user: &User) -> Value {
    match user {
        User::Service(name) => json!(["service", name]),
        User::Previous(name) => json!(["previous", name]),
        User::Tasks(name) => json!(["tasks", name]),
        User::Referrer(referrer) => json!(["referrer", referrer.kind, referrer.id]),
        other => panic!("the release has no {other:?}"),
    }
}

/// Describes a secret, and checks the payload of each version.
fn secret(cluster: &Cluster, info: &SecretInfo) -> Value {
    let id = &info.id;
    let versions = info.versions.iter().map(|version| {
        let change = SecretChange::Current(version.number);
        let (copy, _) = probe(cluster, Request::update_secret(id.clone(), info.index, change));
        let given = payload(id, version.number);
        assert!(copy.has_payload(id, &given, Time::default(), "", &Ignore).unwrap(), "{id}");
        json!([version.number, version.created.nanos(), version.size, version.key])
    });
    let users = match probe(cluster, Request::remove_secret(id.clone())).1 {
        Err(Refusal::InUse { by, .. }) => by,
        removed => removed.map(|()| Vec::new()).unwrap(),
    };
    json!({
        "id": id.as_str(),
        "name": info.name,
        "labels": info.labels,
        "internal": info.internal,
        "changed": [info.index, info.created.nanos(), info.updated.nanos()],
        "expires": info.dates.expires.map(Time::nanos),
        "rotate-by": info.dates.rotate_by.map(Time::nanos),
        "selector": { "services": info.selector.services, "nodes": info.selector.nodes },
        "current": info.current,
        "next": info.next,
        "versions": versions.collect::<Value>(),
        "users": users.iter().map(user).collect::<Value>(),
    })
}

fn references(all: &[Reference]) -> Value {
    let one = |r: &Reference| {
        let pinned = if let Follow::Pinned(number) = r.follow { Some(number) } else { None };
        let mode = r.mode.to_string();
        json!([r.secret.as_str(), r.name, pinned, r.target.as_str(), r.uid, r.gid, mode])
    };
    all.iter().map(one).collect()
}

fn task(info: &TaskInfo) -> Value {
    json!({
        "id": info.id.as_str(),
        "node": info.node.as_ref().map(ToString::to_string),
        "state": format!("{:?}", info.state),
        "grants": grants(&info.grants),
        "withheld": texts(&info.withheld),
    })
}

fn service(cluster: &Cluster, info: &ServiceInfo) -> Value {
    json!({
        "id": info.id.as_str(),
        "name": info.name,
        "labels": info.labels,
        "changed": [info.index, info.created.nanos(), info.updated.nanos()],
        "references": references(&info.references),
        "previous": info.previous.as_deref().map(references),
        "tasks": cluster.tasks_of(&info.id).iter().map(task).collect::<Value>(),
        "behind": texts(cluster.tasks_behind(&info.id)),
    })
}

/// Describes a node, and checks its card.
fn node(cluster: &Cluster, info: &NodeInfo) -> Value {
    let dispatch = cluster.dispatch(&info.id, &NodeProgress::default()).unwrap();
    if let Some(card) = dispatch.card() {
        let given = NodeKey::from_bytes(&[8; 32]).unwrap().card();
        assert_eq!(card.to_bytes().expose(), given.to_bytes().expose());
    }
    let report = info.keys.map(|k| {
        json!([k.epoch, k.kek_version, k.dek_made_at.nanos(), k.retiring, k.exposed, k.locked])
    });
    json!({
        "id": info.id.as_str(),
        "labels": info.labels,
        "changed": [info.index, info.created.nanos(), info.updated.nanos()],
        "card": info.has_card,
        "report": report,
        "tasks": texts(cluster.tasks_on(&info.id).iter().map(|task| &task.id)),
        "assignment": assignment(&dispatch.open(Time::default(), "", &Ignore).0),
    })
}

fn lock(cluster: &Cluster) -> Option<Value> {
    let record = cluster.lock_record()?;
    let lagging = cluster.lagging_nodes();
    // Only a refusal shows that the state remembers a removed key.
    let is_accepted = |record| {
        let command = Command::new(Time::default(), "", Request::set_lock(record));
        Cluster::decode(cluster.encode().expose())
            .unwrap()
            .apply(u64::MAX - 1, command)
            .result
            .is_ok()
    };
    let may_enroll = lagging.is_empty() && !cluster.recovery_is_exposed();
    let settable = |byte: &u8| {
        may_enroll && record.with_recovery(&recovery_key(*byte).card()).is_ok_and(is_accepted)
    };
    let lagging = lagging.iter().map(|lag| json!([lag.node.as_str(), lag.since.nanos()]));
    Some(json!({
        "version": record.version(),
        "leaked": record.leaked(),
        "key": (1..=5).find(|byte| record.is_for(&unlock_key(*byte))),
        "pending": (1..=5).find(|byte| record.is_pending_for(&unlock_key(*byte))),
        "retrievable": record.unlock_key().map(|key| key.to_text().to_string()),
        "recovery": (6..=7).find(|byte| record.is_recovered_with(&recovery_key(*byte))),
        "recovery-exposed": cluster.recovery_is_exposed(),
        "recovery-settable": (6..=7).filter(settable).collect::<Value>(),
        "task": cluster.unlock_key_task().map(|task| format!("{task:?}")),
        "lagging": lagging.collect::<Value>(),
    }))
}

fn texts(all: impl IntoIterator<Item = impl ToString>) -> Value {
    all.into_iter().map(|one| one.to_string()).collect()
}

pub(crate) fn cluster(cluster: &Cluster) -> Value {
    let (secrets, keys) = (cluster.secrets(&Filter::all()), cluster.payload_keys());
    let keys = keys.iter().map(|k| json!([k.version, k.made.nanos(), k.exposed, k.payloads]));
    json!({
        "applied": cluster.applied(),
        "incarnation": cluster.incarnation().to_string(),
        "lock": lock(cluster),
        "payload-keys": keys.collect::<Value>(),
        "secrets": secrets.iter().map(|one| secret(cluster, one)).collect::<Value>(),
        "services": cluster.services().iter().map(|one| service(cluster, one)).collect::<Value>(),
        "nodes": cluster.nodes().iter().map(|one| node(cluster, one)).collect::<Value>(),
        "referrers": cluster.stats().referrers,
    })
}

fn refusal(refusal: &Refusal) -> Value {
    match refusal {
        Refusal::Applied { last } => json!(["applied", last]),
        Refusal::Invalid(text) => json!(["invalid", text]),
        Refusal::Exists { kind, name } => json!(["exists", format!("{kind:?}"), name]),
        Refusal::NotFound { kind, id } => json!(["not found", format!("{kind:?}"), id]),
        Refusal::SecretsNotFound { names, more } => json!(["secrets not found", names, more]),
        Refusal::OutOfSequence { version } => json!(["out of sequence", version]),
        Refusal::InUse { kind, name, by, more } => {
            let by: Value = by.iter().map(user).collect();
            json!(["in use", format!("{kind:?}"), name, by, more])
        }
        Refusal::Denied { secret, kind, name } => {
            json!(["denied", secret, format!("{kind:?}"), name])
        }
        Refusal::PayloadKey { version } => json!(["payload key", version]),
        Refusal::State(text) => json!(["state", text]),
        Refusal::Payload { secret, number } => json!(["payload", secret, number]),
        other => panic!("the release has no {other:?}"),
    }
}

pub(crate) fn outcome(outcome: &Outcome) -> Value {
    let event = |event: &Event| {
        json!({
            "time": event.time.nanos(),
            "index": event.index,
            "by": event.by,
            "action": event.action.name(),
            "secret": texts(&event.secret),
            "version": event.version,
            "service": texts(&event.service),
            "task": texts(&event.task),
            "node": texts(&event.node),
            "detail": event.detail,
        })
    };
    json!({
        "index": outcome.index,
        "refusal": outcome.result.as_ref().err().map(refusal),
        "notify": texts(&outcome.to_notify),
        "events": outcome.events.iter().map(event).collect::<Value>(),
    })
}
