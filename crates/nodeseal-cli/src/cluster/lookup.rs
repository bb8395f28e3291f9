//! Finding the object that a command is to change. A name that is absent must not hit an unrelated ID.

use nodeseal::cluster::{Cluster, Filter, Found, ObjectKind, SecretInfo, ServiceInfo};

use super::words;
use crate::fail::{Failure, Result};

/// The length of the shortest ID prefix that selects an object for a change.
const MIN_PREFIX: usize = 4;
/// The maximum number of matches that a message names.
const NAMED: usize = 5;

/// Finds a secret by name, ID or an ID prefix that is long enough.
pub(super) fn secret(cluster: &Cluster, word: &str) -> Result<SecretInfo> {
    let names = |it: &SecretInfo| (it.id.to_string(), it.name.clone());
    meant(ObjectKind::Secret, word, cluster.find_secret(word), names, || {
        cluster.secrets(&Filter::all())
    })
}

/// Like [`secret`], for a service.
pub(super) fn service(cluster: &Cluster, word: &str) -> Result<ServiceInfo> {
    let names = |it: &ServiceInfo| (it.id.to_string(), it.name.clone());
    meant(ObjectKind::Service, word, cluster.find_service(word), names, || cluster.services())
}

/// Checks the result of a lookup. `names` returns an object's ID and name.
fn meant<T>(
    kind: ObjectKind,
    word: &str,
    found: Found<T>,
    names: impl Fn(&T) -> (String, String),
    all: impl FnOnce() -> Vec<T>,
) -> Result<T> {
    let matches: Vec<_> = match &found {
        Found::None => Vec::new(),
        Found::One(one) => vec![names(one)],
        Found::Several(_) => {
            all().iter().map(names).filter(|(id, _)| id.starts_with(word)).collect()
        }
    };
    match matches.as_slice() {
        [] => {}
        [(id, name)] if id == word || name.eq_ignore_ascii_case(word) => {}
        [(id, name)] if word.len() >= MIN_PREFIX => tell!("{word} is the {kind} {name} ({id})"),
        _ => {
            let listed = matches.iter().take(NAMED).map(|(id, name)| format!("{name} ({id})"));
            let more = if matches.len() > NAMED { " and more" } else { "" };
            return Err(Failure::Refused(format!(
                "{kind} {word} is ambiguous: no {kind} has this name, but it begins the ID of \
                 {}{more}; use the name, or more of the ID (at least {MIN_PREFIX} characters)",
                listed.collect::<Vec<_>>().join(", ")
            )));
        }
    }
    words::one(found, kind, word)
}
