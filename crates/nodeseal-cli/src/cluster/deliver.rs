//! The `deliver` command: reconciles a directory with a node's assignment once, as a node's daemon would after every
//! change.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use nodeseal::cluster::{Cluster, Dispatch};
use nodeseal::delivery::{Assigned, Deliveries, Delivery, DeliveryError, DeliveryOptions, Missing};
use nodeseal::grant::{Assignment, AssignmentChange, Grant, NodeProgress, Position, Scope};
use nodeseal::id::{SecretId, TaskId};
use nodeseal::time::Time;
use nodeseal::{Error, Identity};

use super::args::Deliver;
use super::followed::Followed;
use super::session::Session;
use super::view::View;
use crate::fail::{Failure, Result};
use crate::keys::Key;
use crate::stdio;

pub(super) fn run(session: &Session, command: &Deliver) -> Result<ExitCode> {
    let me = Identity::new(session.cluster_name(), &command.node)?;
    let sink = session.audit();
    let open = || {
        let sink = Arc::clone(&sink) as Arc<_>;
        Deliveries::open_audited(&command.dir, &me, options(command), sink)
            .map_err(|error| unopened_dir(command, error))
    };
    if is_removed(&session.cluster, &me, command) {
        return empty(&open()?, &session.cluster, command);
    }
    let mut dispatch = granted(&session.cluster, &me, &NodeProgress::default())?;
    let deliveries = open()?;
    let (before, same) = follow(&session.cluster, &me, command)?;
    let found = deliveries.recover(dispatch.tasks().map(|(task, _)| task.clone()))?;
    let mut kept: BTreeMap<TaskId, Delivery> =
        found.kept.into_iter().map(|delivery| (delivery.task().clone(), delivery)).collect();
    // Payloads that are already delivered need not be opened again. In another store, or a restored one, the same
    // version number can refer to a different payload.
    let lacks = |task: &TaskId, grant: &Grant| {
        !same
            || !kept
                .get(task)
                .is_some_and(|it| it.has(grant) && is_as_new(&session.cluster, it, grant))
    };
    let needed: BTreeSet<(SecretId, u64)> = dispatch
        .tasks()
        .flat_map(|(task, grants)| grants.iter().filter(move |grant| lacks(task, grant)))
        .map(|grant| (grant.secret.clone(), grant.version))
        .collect();
    let mut assigned = Assigned::resume(me.node_id().clone(), &before);
    dispatch.retain(|secret, version| needed.contains(&(secret.clone(), version)));
    let (assignment, unopened) = dispatch.open(Time::now(), session.by(), &*sink);
    unopened.iter().for_each(|payload| tell!("{payload}"));
    assigned.take(assignment)?;
    let mut code = ExitCode::SUCCESS;
    let mut fail = |what: &str, failure: &dyn core::fmt::Display| {
        tell!("{what}: {failure}");
        code = ExitCode::FAILURE;
    };
    for (name, error) in &found.failed {
        fail(name, error);
    }
    let mut text = String::new();
    let mut missing: Vec<Missing> = Vec::new();
    for task in assigned.tasks() {
        let Some(secrets) = assigned.task(task) else { continue };
        let delivered = match kept.remove(task) {
            Some(mut delivery) => match delivery.update(&secrets) {
                Ok(_) => Ok(delivery),
                // The task keeps its current secrets.
                Err(error) => {
                    delivery.detach();
                    Err(error)
                }
            },
            None => deliveries.deliver(&secrets),
        };
        match delivered {
            Ok(delivery) => {
                text += &format!("{task} {}\n", delivery.path().display());
                let report = delivery.report().missing().iter();
                missing.extend(
                    report.filter(|one| !missing.contains(one)).cloned().collect::<Vec<_>>(),
                );
                delivery.detach();
            }
            Err(error) => fail(task.as_str(), &Failure::from(error)),
        }
    }
    for name in &found.removed {
        tell!("withdrew the secrets of {name}");
    }
    for one in missing {
        tell!("{one}");
    }
    stdio::write_out(text.as_bytes())?;
    Ok(code)
}

/// Names the directory if it belongs to another node, which the library's error does not.
fn unopened_dir(command: &Deliver, error: DeliveryError) -> Failure {
    match error {
        DeliveryError::Other(Error::OtherIdentity { expected, found, .. }) => {
            Failure::Refused(format!(
                "{} belongs to node {found:?}, not {expected:?}; nothing was changed: check \
                 --dir, --node and --data-dir or, if that store is gone, `umount` the directories \
                 in it and remove it",
                command.dir.display()
            ))
        }
        other => other.into(),
    }
}

/// Refuses an older or different copy of the store that delivered last, then records this delivery before anything is
/// withdrawn. Returns the previous progress, and `true` if this store recorded it.
fn follow(cluster: &Cluster, me: &Identity, command: &Deliver) -> Result<(NodeProgress, bool)> {
    let before = Followed::read(&command.dir, &command.data.data_dir);
    let newer = before.check(cluster).and_then(|()| granted(cluster, me, before.progress()));
    let newer = newer.inspect_err(|_| {
        let file = before.file().display();
        tell!("if you are sure that this is the right store, remove {file}; revoked secrets may then come back");
    })?;
    let same = before.is_ours();
    before.follow(newer.position());
    Ok((before.progress().clone(), same))
}

/// Returns `true` if the node was removed from the store that delivered to it, or from one restored since. Any other
/// unknown node may belong to another store, and keeps its secrets.
fn is_removed(cluster: &Cluster, me: &Identity, command: &Deliver) -> bool {
    let followed = Followed::read(&command.dir, &command.data.data_dir);
    let seen = followed.progress().seen.map(|seen| seen.incarnation.number());
    let restored = seen.is_some_and(|seen| seen < cluster.incarnation().number());
    cluster.node(me.node_id()).is_none() && (followed.is_ours() || restored)
}

/// Withdraws all secrets of a removed node. Like every delivery, records its progress first.
fn empty(deliveries: &Deliveries, cluster: &Cluster, command: &Deliver) -> Result<ExitCode> {
    Followed::read(&command.dir, &command.data.data_dir)
        .follow(Position::new(cluster.incarnation(), cluster.applied()));
    let found = deliveries.recover([])?;
    found.removed.iter().for_each(|name| tell!("withdrew the secrets of {name}"));
    found.failed.iter().for_each(|(name, error)| tell!("{name}: {error}"));
    Ok(if found.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns a node's grants. Fails if the node is unknown or has seen a newer state, so that it keeps its secrets.
fn granted(cluster: &Cluster, me: &Identity, before: &NodeProgress) -> Result<Dispatch> {
    let dispatch = cluster.dispatch(me.node_id(), before);
    let refused = |error| {
        format!("node {}: {error}; nothing was changed: check --node and --data-dir", me.node())
    };
    dispatch.map_err(|error| Failure::Refused(refused(error)))
}

/// Returns `true` if the file was written after the version it claims to hold was created. After a restore, a version
/// number can be reused for a different payload.
fn is_as_new(cluster: &Cluster, delivery: &Delivery, grant: &Grant) -> bool {
    let secret = cluster.secret(&grant.secret);
    let version = secret.iter().flat_map(|it| &it.versions).find(|it| it.number == grant.version);
    let file = fs::metadata(delivery.path().join(grant.target.as_str()));
    let written = file.and_then(|file| file.modified()).ok();
    version.zip(written).is_some_and(|(version, written)| {
        UNIX_EPOCH + Duration::from_nanos(version.created.nanos()) <= written
    })
}

/// Withdraws revoked secrets when the store cannot be opened for writing, because its disk is full or its audit file is
/// corrupted. Delivers nothing new.
pub(super) fn withdraw(command: &Deliver, key: Option<&Key>, why: &Failure) {
    // The grants in a rolled-back log are stale.
    if matches!(why, Failure::OlderLog { .. }) {
        return;
    }
    // Without the state, the grants are unknown. The caller reports `why`.
    let Ok((cluster, store)) = View::state(&command.data, key) else {
        return tell!(
            "nothing was withdrawn, so revoked secrets may still be readable: fix the error \
             below, then run `deliver` again"
        );
    };
    if let Err(failure) = withdraw_by(command, &cluster, &store) {
        tell!("revoked secrets may still be readable: {failure}");
    }
}

fn withdraw_by(command: &Deliver, cluster: &Cluster, store: &Identity) -> Result<()> {
    let me = Identity::new(store.cluster(), &command.node)?;
    let open = || {
        Deliveries::open(&command.dir, &me, options(command))
            .map_err(|error| unopened_dir(command, error))
    };
    if is_removed(cluster, &me, command) {
        return empty(&open()?, cluster, command).map(drop);
    }
    let dispatch = granted(cluster, &me, &NodeProgress::default())?;
    let deliveries = open()?;
    follow(cluster, &me, command)?;
    let tasks = dispatch.tasks();
    let changes =
        tasks.map(|(task, grants)| AssignmentChange::task(task.clone(), grants.to_vec())).collect();
    let (node, position) = (me.node_id().clone(), Position::default());
    let mut assigned = Assigned::new(node.clone());
    assigned.take(Assignment::new(node, Scope::Complete, position, changes))?;
    let found = deliveries.recover(assigned.tasks().cloned())?;
    for name in &found.removed {
        tell!("withdrew the secrets of {name}");
    }
    for (name, error) in &found.failed {
        tell!("{name}: {error}");
    }
    for mut delivery in found.kept {
        if let Some(secrets) = assigned.task(delivery.task()) {
            // Do not return early on one task's error: dropping the other deliveries would wipe them.
            match delivery.withdraw(&secrets) {
                Ok(withdrawn) => {
                    for target in &withdrawn.gone {
                        tell!("withdrew {target} from {}", delivery.task());
                    }
                    for (_, error) in &withdrawn.failed {
                        tell!("{}: {error}", delivery.task());
                    }
                }
                Err(error) => tell!("{}: {error}", delivery.task()),
            }
        }
        delivery.detach();
    }
    Ok(())
}

fn options(command: &Deliver) -> DeliveryOptions {
    let mut options = DeliveryOptions::new();
    if command.require_no_swap {
        options = options.require_no_swap();
    }
    if command.in_place {
        options = options.in_place();
    }
    if command.allow_disk {
        options = options.allow_disk();
    }
    if command.plain_files {
        options = options.plain_files();
    }
    if let Some(context) = &command.selinux_context {
        options = options.selinux_context(context);
    }
    options
}
