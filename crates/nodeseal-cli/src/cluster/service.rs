//! The `service` commands.

use std::process::ExitCode;

use nodeseal::cluster::{Cluster, Request, ServiceInfo};
use nodeseal::grant::edit_references;
use nodeseal::id::ServiceId;

use super::args::{LabelChange, List};
use super::list::{self, Field, column, hidden};
use super::output::{inspected, print_line};
use super::session::Session;
use super::words::{self, Filters};
use super::{lookup, selector, table, task, version};
use crate::fail::{Failure, Result};

pub(super) fn create(
    session: &mut Session,
    name: String,
    labels: &[String],
    secrets: &[String],
) -> Result<ExitCode> {
    let references = words::references(&session.cluster, secrets)?;
    let service = ServiceId::random()?;
    let labels = words::labels(labels);
    session.propose(Request::create_service(service.clone(), name, labels, references.clone()))?;
    version::warn_of_pins(&session.cluster, &references);
    print_line(service.as_str())
}

pub(super) fn update(
    session: &mut Session,
    word: &str,
    labels: &LabelChange,
    (remove, add): (&[String], &[String]),
    refresh: bool,
) -> Result<ExitCode> {
    let service = lookup::service(&session.cluster, word)?;
    let add = words::references(&session.cluster, add)?;
    let nothing_asked = remove.is_empty() && add.is_empty() && labels.is_empty() && !refresh;
    let mut names = Vec::new();
    for word in remove {
        names.extend(referenced(&session.cluster, &service, word)?);
    }
    let references = edit_references(&service.references, &names, &add)?;
    let labels = words::changed("service", &service.labels, labels)?;
    // Every update discards the rollback target. An update without options is meant to do just that, but one whose
    // options change nothing is skipped.
    if nothing_asked || (&references, &labels) != (&service.references, &service.labels) {
        let (id, version) = (service.id.clone(), service.index);
        session.propose(Request::update_service(id, version, labels, references))?;
        version::warn_of_pins(&session.cluster, &add);
        if !nothing_asked && service.previous.is_some() {
            tell!(
                "--rollback now undoes this update: what it would have returned to is gone for good"
            );
        }
    }
    if nothing_asked && service.previous.is_some() {
        tell!("no change was given, so this has only discarded what --rollback would return to");
    }
    task::after_change(session, &[service], refresh, word)
}

/// Returns the names under which a service refers to the secret that `word` names.
fn referenced<'a>(cluster: &Cluster, service: &'a ServiceInfo, word: &str) -> Result<Vec<&'a str>> {
    // The name comes first, because it may be the id of another secret.
    let named = service.references.iter().find(|it| it.name.eq_ignore_ascii_case(word));
    // A mistyped name must not pass for a revocation.
    let id = match named {
        Some(named) => named.secret.clone(),
        None => lookup::secret(cluster, word)?.id,
    };
    let found = service.references.iter().filter(|it| it.secret == id);
    let names: Vec<&str> = found.map(|it| it.name.as_str()).collect();
    if names.is_empty() {
        // No error, so that a revocation can be repeated.
        tell!("service {} has no secret {word}", service.name);
    }
    Ok(names)
}

pub(super) fn roll_back(session: &mut Session, word: &str, refresh: bool) -> Result<ExitCode> {
    let service = lookup::service(&session.cluster, word)?;
    let (id, version) = (service.id.clone(), service.index);
    session.propose(Request::rollback_service(id, version)).map_err(|failure| match failure {
        Failure::Refused(why) if service.previous.is_none() => {
            Failure::Refused(format!("{why}; use --secret-add or --secret-rm instead"))
        }
        other => other,
    })?;
    if service.previous.as_ref() == Some(&service.references) {
        tell!("the previous specification has the same secrets, so the rollback changes none");
    }
    version::warn_of_pins(&session.cluster, service.previous.as_deref().unwrap_or_default());
    task::after_change(session, &[service], refresh, word)
}

const FIELDS: [Field; 6] = [
    column("ID", "ID"),
    column("Name", "NAME"),
    column("Tasks", "TASKS"),
    column("Behind", "BEHIND"),
    column("Secrets", "SECRETS"),
    hidden("Labels", "LABELS"),
];

/// Lists the services. A task is behind if a new one would get other secrets or versions.
pub(super) fn list(cluster: &Cluster, list: &List, texts: &[String]) -> Result<ExitCode> {
    let filters = Filters::new(texts, &["id", "name", "label"])?;
    let mut services = cluster.services();
    services.retain(|service| {
        filters.begins("id", service.id.as_str())
            && filters.begins("name", &service.name)
            && filters.fit_labels(&service.labels)
    });
    if services.is_empty() {
        selector::explain_empty(texts);
    }
    services.sort_by(|a, b| table::natural(&a.name, &b.name));
    let row = |service: ServiceInfo| {
        let behind = cluster.tasks_behind(&service.id).len().to_string();
        let mut secrets: Vec<_> = service.references.into_iter().map(|one| one.name).collect();
        secrets.dedup();
        let (tasks, labels) = (service.tasks.to_string(), words::listed(&service.labels));
        [service.id.to_string(), service.name, tasks, behind, secrets.join(","), labels]
    };
    list::print(list, &FIELDS, &services.into_iter().map(row).collect::<Vec<_>>())
}

pub(super) fn inspect(cluster: &Cluster, wanted: &[String]) -> Result<ExitCode> {
    inspected(wanted, |word| words::service(cluster, word))
}

/// Removes a service and its tasks, as Docker does.
pub(super) fn remove(session: &mut Session, word: &str) -> Result<()> {
    let service = lookup::service(&session.cluster, word)?.id;
    for task in session.cluster.tasks_of(&service) {
        session.propose(Request::remove_task(task.id))?;
    }
    session.propose(Request::remove_service(service)).map(drop)
}
