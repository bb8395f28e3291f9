//! The `secret` commands, except those for versions.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use nodeseal::cluster::{
    Cluster, MAX_PAYLOAD, NewSecret, PayloadKey, Request, Required, SecretChange, ServiceInfo,
};
use nodeseal::id::SecretId;
use nodeseal::key::decode_saved;
use nodeseal::secret::SecretBytes;
use nodeseal::time::Time;

use super::args::{LabelChange, List, Policy};
use super::list::{self, Field, column, hidden};
use super::output::{inspected, print_line, removing};
use super::session::Session;
use super::{lookup, selector, table, task, words};
use crate::fail::{Failure, Result};

pub(super) fn create(
    session: &mut Session,
    name: &str,
    labels: &[String],
    policy: &Policy,
    payload: &SecretBytes,
) -> Result<ExitCode> {
    let secret = SecretId::random()?;
    let mut new = NewSecret::new(secret.clone(), name);
    new.labels = words::labels(labels);
    new.selector.services = selector::services(&session.cluster, &policy.services)?;
    new.selector.nodes = selector::nodes(&session.cluster, &policy.nodes)?;
    let request = payload_key(session, payload)?.create_secret(new, payload.expose())?;
    session.propose(request)?;
    print_line(secret.as_str())
}

pub(super) fn update(
    session: &mut Session,
    word: &str,
    labels: &LabelChange,
    policy: &Policy,
    any_service: bool,
    any_node: bool,
) -> Result<ExitCode> {
    let secret = lookup::secret(&session.cluster, word)?;
    let services = selector::services(&session.cluster, &policy.services)?;
    let nodes = selector::nodes(&session.cluster, &policy.nodes)?;
    let mut selector = secret.selector.clone();
    selector.services = narrowed(selector.services, services, any_service, "service")?;
    selector.nodes = narrowed(selector.nodes, nodes, any_node, "node")?;
    let labels = words::changed("secret", &secret.labels, labels)?;
    let mut version = secret.index;
    let mut changes = Vec::new();
    if labels != secret.labels {
        changes.push(SecretChange::Labels(labels));
    }
    if selector != secret.selector {
        changes.push(SecretChange::Selector(selector));
    }
    for change in changes {
        let secret = secret.id.clone();
        version = session.propose(Request::update_secret(secret, version, change))?.index;
    }
    let cluster = &session.cluster;
    let tasks = cluster.services().into_iter().flat_map(|it| cluster.tasks_of(&it.id));
    task::tell_withheld(cluster, tasks.filter(|task| task.withheld.contains(&secret.id)));
    print_line(word)
}

/// Returns the labels that a `kind` of object needs after an update. Only `any` lifts a restriction.
fn narrowed(before: Required, given: Required, any: bool, kind: &str) -> Result<Required> {
    let mut required = if any { Required::new() } else { before };
    for (key, value) in given {
        match (required.entry(key.clone()).or_default(), value) {
            (Some(old), Some(new)) if *old != new => {
                return Err(Failure::Refused(format!(
                    "the secret requires the {kind} label {key}={old}: to replace its {kind} selectors, add \
                     --any-{kind} and name all that you want"
                )));
            }
            (old, new) => *old = new.or(old.take()),
        }
    }
    Ok(required)
}

/// Returns the key to seal a payload with, after checking Docker's size limits (with Docker's message).
pub(super) fn payload_key(session: &Session, payload: &SecretBytes) -> Result<PayloadKey> {
    if payload.is_empty() || payload.len() > MAX_PAYLOAD {
        let limit = MAX_PAYLOAD + 1;
        let found = if payload.is_empty() { "empty" } else { "longer" };
        return Err(Failure::Refused(format!(
            "secret data must be larger than 0 and less than {limit} bytes, but the input is \
             {found}: check the file or the pipe"
        )));
    }
    if is_blank(payload.expose()) {
        let why = "the payload is only white space, as from an empty variable: check the file or the pipe";
        return Err(Failure::Refused(why.to_owned()));
    }
    super::own_key::refuse(session, payload.expose())?;
    let key = session.cluster.payload_key();
    key.ok_or_else(|| {
        Failure::Refused(
            "the store has no payload key: run `payload-key rotate` to create one".to_owned(),
        )
    })
}

/// Returns `true` if `bytes` are only white space, in UTF-8 or in the UTF-16 that PowerShell writes.
fn is_blank(bytes: &[u8]) -> bool {
    str::from_utf8(decode_saved(bytes).0.expose()).is_ok_and(|text| text.trim().is_empty())
}

const FIELDS: [Field; 6] = [
    column("ID", "ID"),
    column("Name", "NAME"),
    column("Driver", "DRIVER"),
    column("CreatedAt", "CREATED"),
    column("UpdatedAt", "UPDATED"),
    hidden("Labels", "LABELS"),
];

pub(super) fn list(cluster: &Cluster, list: &List, filters: &[String]) -> Result<ExitCode> {
    let mut secrets = cluster.secrets(&words::filter(filters)?);
    if secrets.is_empty() {
        selector::explain_empty(filters);
    }
    secrets.sort_by(|a, b| table::natural(&a.name, &b.name));
    let now = Time::now();
    let rows: Vec<_> = secrets
        .into_iter()
        .map(|secret| {
            let [created, updated] =
                [secret.created, secret.updated].map(|time| table::ago(time, now));
            let (id, labels) = (secret.id.to_string(), words::listed(&secret.labels));
            [id, secret.name, String::new(), created, updated, labels]
        })
        .collect();
    list::print(list, &FIELDS, &rows)
}

pub(super) fn inspect(cluster: &Cluster, wanted: &[String]) -> Result<ExitCode> {
    inspected(wanted, |word| words::secret(cluster, word))
}

pub(super) fn remove(session: &mut Session, words: &[String]) -> Result<ExitCode> {
    let mut ways = None;
    removing(words, "secrets and all their versions", |word| {
        let secret = lookup::secret(&session.cluster, word)?.id;
        match session.propose(Request::remove_secret(secret.clone())) {
            Err(Failure::Refused(why)) => Err(Failure::Refused(
                match ways.get_or_insert_with(|| ways_out(&session.cluster)).get(&secret) {
                    Some(ways) => format!("{why}: first run {}", ways.join(", then ")),
                    None => {
                        why + "; first remove it from each service with `service update --secret-rm`"
                    }
                },
            )),
            done => done.map(drop),
        }
    })
}

/// Returns the commands that release each secret from the services that no longer ask for it.
fn ways_out(cluster: &Cluster) -> BTreeMap<SecretId, Vec<String>> {
    let mut ways = BTreeMap::<_, Vec<_>>::new();
    for ServiceInfo { id, name, references, previous, .. } in cluster.services() {
        let asked: BTreeSet<_> = references.into_iter().map(|one| one.secret).collect();
        let grants = cluster.tasks_of(&id).into_iter().flat_map(|task| task.grants);
        let held: BTreeSet<_> = grants.map(|grant| grant.secret).collect();
        let before = previous.into_iter().flatten().map(|one| one.secret).collect();
        for (secrets, way) in [
            (held, format!("`task refresh --service {name}`")),
            (before, format!("`service update {name}`, which discards its rollback")),
        ] {
            for secret in secrets.difference(&asked) {
                ways.entry(secret.clone()).or_default().push(way.clone());
            }
        }
    }
    ways
}
