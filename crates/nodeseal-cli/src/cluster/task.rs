//! The `task` commands.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use nodeseal::cluster::{
    Cluster, Command, Filter, Found, Labels, Request, ServiceInfo, TaskInfo, TaskState,
};
use nodeseal::id::{NodeId, SecretId, TaskId};
use nodeseal::time::Time;

use super::args::List;
use super::list::{self, Field, column};
use super::lookup;
use super::output::{all, each, print_line};
use super::session::Session;
use super::words::Filters;
use crate::fail::{Failure, Result};

/// The length of the IDs that `task run` generates.
const ID_LEN: usize = 25;

pub(super) fn run(session: &mut Session, service: &str, node: &str) -> Result<ExitCode> {
    let service = lookup::service(&session.cluster, service)?.id;
    let node = NodeId::new(node)?;
    let task = TaskId::random()?;
    let add = || Request::put_node(node.clone(), Labels::new(), None);
    let create = || {
        Request::create_task(task.clone(), service.clone(), Some(node.clone()), TaskState::Running)
    };
    if session.cluster.node(&node).is_none() {
        // A task that is refused must not leave the node behind.
        let mut trial = Cluster::clone(&session.cluster);
        for request in [add(), create()] {
            trial.apply(trial.applied() + 1, Command::new(Time::now(), "", request)).result?;
        }
        session.propose(add())?;
        tell!("added the new node {node}");
    }
    session.propose(create())?;
    print_line(task.as_str())
}

/// Stops and removes a task.
pub(super) fn stop(session: &mut Session, id: &str) -> Result<()> {
    let task = TaskId::new(id)?;
    let state = TaskState::Shutdown;
    let stopped = session.propose(Request::update_task(task.clone(), None, state));
    stopped.map_err(|failure| explain(&session.cluster, &task, failure))?;
    session.propose(Request::remove_task(task)).map(drop)
}

/// Refreshes tasks by their ids, and those of services that are behind.
pub(super) fn refresh(
    session: &mut Session,
    tasks: &[String],
    services: &[String],
) -> Result<ExitCode> {
    let mut words = tasks.to_vec();
    let found = all(services, |word| {
        let behind = session.cluster.tasks_behind(&lookup::service(&session.cluster, word)?.id);
        words.extend(behind.iter().map(ToString::to_string));
        Ok(())
    });
    let refreshed = each(&words, |word| refresh_one(session, &TaskId::new(word)?))?;
    Ok(if refreshed == ExitCode::SUCCESS { found } else { refreshed })
}

fn refresh_one(session: &mut Session, task: &TaskId) -> Result<()> {
    let refreshed = session.propose(Request::refresh_task(task.clone()));
    refreshed.map_err(|failure| explain(&session.cluster, task, failure))?;
    tell_withheld(&session.cluster, session.cluster.task(task));
    Ok(())
}

/// Says how to name a task that was not found. Unlike other objects, it has no name, and takes no prefix.
fn explain(cluster: &Cluster, task: &TaskId, failure: Failure) -> Failure {
    let Failure::Refused(why) = &failure else { return failure };
    Failure::Refused(match cluster.find_service(task.as_str()) {
        _ if cluster.task(task).is_some() => return failure,
        Found::One(ServiceInfo { name, .. }) => {
            format!("{task} is a service, not a task: see `task ls --filter service={name}`")
        }
        _ if task.as_str().len() < ID_LEN => {
            format!("{why}, and pass a whole ID, not a prefix")
        }
        _ => return failure,
    })
}

pub(super) fn tell_withheld(cluster: &Cluster, tasks: impl IntoIterator<Item = TaskInfo>) {
    for task in tasks {
        for secret in &task.withheld {
            let name = cluster.secret(secret).map(|secret| secret.name).unwrap_or_default();
            let task = &task.id;
            tell!(
                "task {task} does not get secret {name}, whose policy does not allow it \
                 there: see `secret inspect {name}`"
            );
        }
    }
}

/// Prints the `result` of a change, and refreshes or reports the tasks of `services` that are behind. A refusal for one
/// task does not block the others.
pub(super) fn after_change(
    session: &mut Session,
    services: &[ServiceInfo],
    refresh: bool,
    result: &str,
) -> Result<ExitCode> {
    // A closed output must not keep a revoked secret in the tasks.
    let printed = print_line(result);
    let mut code = ExitCode::SUCCESS;
    for service in services {
        let behind = session.cluster.tasks_behind(&service.id);
        if !refresh && !behind.is_empty() {
            let keep = match behind.len() {
                1 => "a running task keeps its current secrets".to_owned(),
                tasks => format!("{tasks} running tasks keep their current secrets"),
            };
            tell!("{keep}: run `task refresh --service {}` to update them", service.name);
            continue;
        }
        if refresh {
            // Tasks that are behind are reported when they are refreshed.
            let mut tasks = session.cluster.tasks_of(&service.id);
            tasks.retain(|task| !behind.contains(&task.id));
            tell_withheld(&session.cluster, tasks);
        }
        for task in behind {
            match refresh_one(session, &task) {
                Err(Failure::Refused(why)) => {
                    tell!("task {task} keeps its current secrets: {why}");
                    code = ExitCode::FAILURE;
                }
                done => done?,
            }
        }
    }
    printed.and(Ok(code))
}

const FIELDS: [Field; 6] = [
    column("ID", "ID"),
    column("Service", "SERVICE"),
    column("Node", "NODE"),
    column("State", "STATE"),
    column("Behind", "BEHIND"),
    column("Secrets", "SECRETS"),
];

/// Lists the tasks with the versions that each was granted.
pub(super) fn list(cluster: &Cluster, list: &List, filters: &[String]) -> Result<ExitCode> {
    let filters = Filters::new(filters, &["id", "service", "node", "behind"])?;
    filters.check_flag("behind")?;
    let secrets = cluster.secrets(&Filter::all());
    let names = secrets.into_iter().map(|secret| (secret.id, secret.name)).collect();
    let services: BTreeSet<_> = filters.values("service").map(str::to_ascii_lowercase).collect();
    let mut rows = Vec::new();
    for service in cluster.services() {
        let (id, name) = (service.id.as_str(), &service.name);
        if !filters.begins("service", id) && !services.contains(&name.to_ascii_lowercase()) {
            continue;
        }
        let behind: BTreeSet<TaskId> = cluster.tasks_behind(&service.id).into_iter().collect();
        for task in cluster.tasks_of(&service.id) {
            let behind = if behind.contains(&task.id) { "true" } else { "false" };
            let node = task.node.as_ref().map(ToString::to_string).unwrap_or_default();
            if filters.begins("id", task.id.as_str())
                && filters.is("node", &node)
                && filters.is("behind", behind)
            {
                let state = format!("{:?}", task.state).to_lowercase();
                let secrets = granted(&task, &names);
                let (id, behind) = (task.id.to_string(), behind.to_owned());
                rows.push([id, name.clone(), node, state, behind, secrets]);
            }
        }
    }
    list::print(list, &FIELDS, &rows)
}

/// `NAME:VERSION` for each secret; a version that a policy withholds is in parentheses.
fn granted(task: &TaskInfo, names: &BTreeMap<SecretId, String>) -> String {
    let granted: BTreeSet<_> = task
        .grants
        .iter()
        .map(|grant| {
            let name = names.get(&grant.secret).map(String::as_str).unwrap_or_default();
            (name, grant.version, task.withheld.contains(&grant.secret))
        })
        .collect();
    let text = |(name, version, withheld)| match withheld {
        true => format!("({name}:{version})"),
        false => format!("{name}:{version}"),
    };
    granted.into_iter().map(text).collect::<Vec<_>>().join(",")
}
