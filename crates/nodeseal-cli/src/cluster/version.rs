//! The commands for a secret's versions: `rotate`, `rollback`, `versions` and `prune`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use nodeseal::cluster::{Cluster, Request, SecretChange, SecretInfo, ServiceInfo};
use nodeseal::grant::{Follow, Reference};
use nodeseal::id::SecretId;
use nodeseal::secret::SecretBytes;
use nodeseal::time::Time;

use super::args::List;
use super::list::{self, Field, column};
use super::session::Session;
use super::{lookup, output, secret, table, task, words};
use crate::fail::{Failure, Result};
use crate::stdio;

/// Adds a version, unless the current one has this payload: the command may have been repeated because tasks
/// could not be refreshed.
pub(super) fn rotate(
    session: &mut Session,
    word: &str,
    payload: &SecretBytes,
    refresh: bool,
) -> Result<ExitCode> {
    let secret = lookup::secret(&session.cluster, word)?;
    let key = secret::payload_key(session, payload)?;
    let mut number = secret.current;
    let (now, audit) = (Time::now(), session.audit());
    if session.cluster.has_payload(&secret.id, payload.expose(), now, session.by(), &*audit)? {
        tell!("version {number} already has this payload");
    } else {
        number = secret.next;
        session.propose(key.add_version(&secret.id, number, payload.expose(), true)?)?;
    }
    follow(session, &secret.id, refresh, number)
}

pub(super) fn roll_back(
    session: &mut Session,
    word: &str,
    to: Option<u64>,
    refresh: bool,
) -> Result<ExitCode> {
    let secret = lookup::secret(&session.cluster, word)?;
    let number = to.map_or_else(|| only_earlier(&secret), Ok)?;
    if number == secret.current {
        tell!("version {number} is the current one already");
    } else {
        let change = SecretChange::Current(number);
        let (secret, version) = (secret.id.clone(), secret.index);
        session.propose(Request::update_secret(secret, version, change))?;
    }
    warn_of_leak(&session.cluster, &secret, number);
    follow(session, &secret.id, refresh, number)
}

/// Returns the version for a rollback that names none. The state does not record which ones were rejected, and only the
/// first cannot have been rolled back.
fn only_earlier(SecretInfo { name, current, versions, .. }: &SecretInfo) -> Result<u64> {
    let why = match versions.iter().map(|it| it.number).filter(|it| it < current).max() {
        Some(1) => return Ok(1),
        Some(number) => format!(
            "version {number} of {name} may have been rolled back before: name a version with --to"
        ),
        None => format!("secret {name} has no version before {current}, the current one"),
    };
    Err(Failure::Refused(format!("{why}; see `secret versions {name}`")))
}

/// Warns of the references that go back to a version that may have leaked.
pub(super) fn warn_of_pins(cluster: &Cluster, references: &[Reference]) {
    for one in references {
        if let (Follow::Pinned(number), Some(secret)) = (one.follow, cluster.secret(&one.secret))
            && number != secret.current
        {
            warn_of_leak(cluster, &secret, number);
        }
    }
}

/// The state has neither the time of a leak nor the reason for a new payload key, but each leak of keys replaces that.
fn warn_of_leak(cluster: &Cluster, secret: &SecretInfo, number: u64) {
    let Some(version) = secret.versions.iter().find(|it| it.number == number) else { return };
    if cluster.payload_keys().iter().any(|key| key.exposed || version.created < key.made) {
        tell!(
            "warning: version {number} of {} is from before a change of keys: if that followed a \
             leak, tasks get a leaked payload; see `plan leak`",
            secret.name
        );
    }
}

/// Brings the tasks of the services that follow a secret up to date, if that is asked for.
fn follow(
    session: &mut Session,
    secret: &SecretId,
    refresh: bool,
    number: u64,
) -> Result<ExitCode> {
    let follows = |one: &Reference| one.secret == *secret && one.follow == Follow::Current;
    let mut services = session.cluster.services();
    // A running task may still have a secret that its service has dropped.
    let is_held = |service: &ServiceInfo| {
        let mut grants =
            session.cluster.tasks_of(&service.id).into_iter().flat_map(|task| task.grants);
        grants.any(|grant| grant.secret == *secret)
    };
    let keeps = |service: &ServiceInfo| service.references.iter().any(|one| one.secret == *secret);
    services.retain(|service| {
        service.references.iter().any(follows) || !keeps(service) && is_held(service)
    });
    task::after_change(session, &services, refresh, &number.to_string())
}

const FIELDS: [Field; 5] = [
    column("Version", "VERSION"),
    column("Current", "CURRENT"),
    column("CreatedAt", "CREATED"),
    column("Size", "SIZE"),
    column("UsedBy", "USED BY"),
];

pub(super) fn list(cluster: &Cluster, word: &str, list: &List) -> Result<ExitCode> {
    let secret = words::secret(cluster, word)?;
    let (users, now) = (users(cluster), Time::now());
    let row = |version: &nodeseal::cluster::VersionInfo| {
        let current = if version.number == secret.current { "yes" } else { "" };
        let users = users.get(&(secret.id.clone(), version.number));
        let users = users.map(|users| users.join(", ")).unwrap_or_default();
        let (number, size) = (version.number.to_string(), version.size.to_string());
        [number, current.to_owned(), table::ago(version.created, now), size, users]
    };
    list::print(list, &FIELDS, &secret.versions.iter().map(row).collect::<Vec<_>>())
}

/// Removes unused versions, except those to `keep`. Prints `NAME VERSION` for each.
pub(super) fn prune(session: &mut Session, words: &[String], keep: &[u64]) -> ExitCode {
    let (users, mut count) = (users(&session.cluster), 0);
    let code = output::all(words, |word| prune_one(session, word, keep, &users, &mut count));
    output::tell_removed("versions", count);
    code
}

fn prune_one(
    session: &mut Session,
    word: &str,
    keep: &[u64],
    users: &Users,
    count: &mut usize,
) -> Result<()> {
    let SecretInfo { id, name, current, versions, .. } = lookup::secret(&session.cluster, word)?;
    let numbers = Vec::from_iter(versions.iter().map(|version| version.number));
    if let Some(absent) = keep.iter().find(|it| !numbers.contains(it)) {
        return Err(Failure::Refused(format!(
            "secret {name} has no version {absent}, so none was removed: see `secret versions {name}`"
        )));
    }
    let is_needed = |number: &u64| {
        *number == current || users.contains_key(&(id.clone(), *number)) || keep.contains(number)
    };
    let unused = Vec::from_iter(numbers.into_iter().filter(|number| !is_needed(number)));
    // A closed output must not keep old payloads.
    let mut printed = Ok(());
    for number in &unused {
        session.propose(Request::remove_version(id.clone(), *number))?;
        *count += 1;
        printed = printed.and_then(|()| stdio::write_out(format!("{name} {number}\n").as_bytes()));
    }
    printed
}

/// The users of each version of each secret, except references that follow the current version.
type Users = BTreeMap<(SecretId, u64), Vec<String>>;

fn users(cluster: &Cluster) -> Users {
    let mut users = Users::new();
    for service in cluster.services() {
        let name = &service.name;
        let pinned = |references: &[Reference]| -> BTreeSet<_> {
            let versions = references.iter().filter_map(|one| match one.follow {
                Follow::Pinned(number) => Some((one.secret.clone(), number)),
                _ => None,
            });
            versions.collect()
        };
        for version in pinned(&service.references) {
            users.entry(version).or_default().push(name.clone());
        }
        for version in pinned(service.previous.as_deref().unwrap_or_default()) {
            users.entry(version).or_default().push(format!("{name} (previous specification)"));
        }
        let mut tasks = BTreeMap::<_, usize>::new();
        for task in cluster.tasks_of(&service.id) {
            let versions = task.grants.into_iter().map(|grant| (grant.secret, grant.version));
            for version in versions.collect::<BTreeSet<_>>() {
                *tasks.entry(version).or_default() += 1;
            }
        }
        for (version, tasks) in tasks {
            users.entry(version).or_default().push(format!("{name} ({tasks} running)"));
        }
    }
    users
}
