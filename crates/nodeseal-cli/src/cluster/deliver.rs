//! The `deliver` command: reconciles a directory with a node's assignment once, as a node's daemon would after every
//! change.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use nodeseal::cluster::{Cluster, Dispatch};
use nodeseal::delivery::{
    Assigned, Deliveries, Delivery, DeliveryError, DeliveryOptions, Missing, Withdrawn,
};
use nodeseal::grant::{Assignment, AssignmentChange, Grant, NodeProgress, Position, Scope};
use nodeseal::id::{SecretId, TaskId};
use nodeseal::time::Time;
use nodeseal::{Error, Identity};

use super::args::Deliver;
use super::followed::Followed;
use super::session::Session;
use super::view::View;
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::shown::Shown;
use crate::stdio;

/// An empty file in the delivery directory, present if the last run succeeded. Any other may have left files that are
/// overwritten with zeros, or that another store delivered.
const COMPLETE: &str = "nodeseal.complete";

pub(super) fn run(session: &Session, command: &Deliver) -> Result<ExitCode> {
    let me = Identity::new(session.cluster_name(), &command.node)?;
    let sink = session.audit();
    let open = || {
        let sink = || Arc::clone(&sink) as Arc<_>;
        open_dir(command, || Deliveries::open_audited(&command.dir, &me, options(command), sink()))
    };
    if is_removed(&session.cluster, &me, command) {
        return empty(&open()?, &session.cluster, command);
    }
    let mut dispatch = granted(&session.cluster, &me, &NodeProgress::default())?;
    let deliveries = open()?;
    let (before, same, is_recorded) = follow(&session.cluster, &me, command)?;
    if before.is_unknown {
        drop(deliveries);
        withdraw_by(command, &session.cluster, &me)?;
        return Err(Failure::Refused(format!(
            "nothing new was delivered: fix the error above and run `deliver` again; if {} is \
             corrupted, make sure that this is the newest copy of the store, and remove that file",
            before.file().display()
        )));
    }
    // Payloads that are already delivered need not be opened again. In another store, or a restored one, the same
    // version number can refer to a different payload.
    let mut lacking: BTreeMap<&TaskId, Vec<&Grant>> =
        dispatch.tasks().map(|(task, grants)| (task, grants.iter().collect())).collect();
    let running = running(&session.cluster, &me);
    let found = deliveries.recover_each(running.clone(), |delivery| {
        if let Some(grants) = lacking.get_mut(delivery.task()).filter(|_| same) {
            grants.retain(|it| !(delivery.has(it) && is_as_new(&session.cluster, &delivery, it)));
        }
        delivery.detach();
    })?;
    let needed: BTreeSet<(SecretId, u64)> = lacking
        .into_values()
        .flatten()
        .map(|grant| (grant.secret.clone(), grant.version))
        .collect();
    let mut assigned = Assigned::resume(me.node_id().clone(), before.progress());
    dispatch.retain(|secret, version| needed.contains(&(secret.clone(), version)));
    let (assignment, unopened) = dispatch.open(Time::now(), session.by(), &*sink);
    unopened.iter().for_each(|payload| tell!("{payload}"));
    assigned.take(assignment)?;
    let mut report = Report { lines: BTreeMap::new(), missing: Vec::new(), whole: is_recorded };
    let mut new: BTreeSet<&TaskId> = assigned.tasks().collect();
    // One at a time: a node can have more tasks than this process has file descriptors.
    let again = deliveries.recover_each(running, |mut delivery| {
        let task = delivery.task().clone();
        new.remove(&task);
        match assigned.task(&task).map(|secrets| delivery.update(&secrets)) {
            Some(updated) => report.add(&task, updated.map(|_| &delivery)),
            None => report.whole &= tell_withdrawn(&task, delivery.withdraw_all()),
        }
        // After an error, the task keeps its current secrets.
        delivery.detach();
    })?;
    for secrets in new.into_iter().filter_map(|task| assigned.task(task)) {
        match deliveries.deliver(&secrets) {
            Ok(delivery) => {
                report.add(secrets.task(), Ok(&delivery));
                delivery.detach();
            }
            Err(error) => report.add(secrets.task(), Err(error)),
        }
    }
    let failed: BTreeMap<_, _> = found.failed.into_iter().chain(again.failed).collect();
    failed.iter().for_each(|(name, error)| tell!("{name}: {error}"));
    for name in found.removed.iter().chain(&again.removed) {
        tell!("withdrew the secrets of {name}");
    }
    report.missing.iter().for_each(|one| tell!("{one}"));
    if report.whole && failed.is_empty() && unopened.is_empty() {
        // Without it, the next run only opens more payloads than it has to.
        let _ = fs::File::create_new(command.dir.join(COMPLETE));
    }
    stdio::write_out(report.lines.into_values().collect::<String>().as_bytes())?;
    Ok(if report.whole && failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The outcome of the deliveries so far.
struct Report {
    lines: BTreeMap<TaskId, String>,
    missing: Vec<Missing>,
    whole: bool,
}

impl Report {
    fn add(&mut self, task: &TaskId, delivered: core::result::Result<&Delivery, DeliveryError>) {
        match delivered {
            Ok(delivery) => {
                self.lines
                    .insert(task.clone(), format!("{task} {}\n", Shown(delivery.path().display())));
                for one in delivery.report().missing() {
                    if !self.missing.contains(one) {
                        self.missing.push(one.clone());
                    }
                }
            }
            Err(error) => {
                tell!("{task}: {}", Failure::from(error));
                self.whole = false;
            }
        }
    }
}

/// Returns the node's tasks that may be running, including those that have lost their last secret.
fn running(cluster: &Cluster, me: &Identity) -> Vec<TaskId> {
    let tasks = cluster.tasks_on(me.node_id()).into_iter();
    tasks.filter(|task| task.state.needs_secrets()).map(|task| task.id).collect()
}

/// Reports what a withdrawal did. Returns `true` if nothing failed.
fn tell_withdrawn(task: &TaskId, withdrawn: nodeseal::Result<Withdrawn>) -> bool {
    let done = withdrawn.and_then(|withdrawn| {
        withdrawn.gone.iter().for_each(|target| tell!("withdrew {target} from {task}"));
        withdrawn.failed.iter().skip(1).for_each(|(_, error)| tell!("{task}: {error}"));
        withdrawn.check()
    });
    done.inspect_err(|error| tell!("{task}: {error}")).is_ok()
}

/// Opens the directory once no other run uses it. A run that only withdraws does so without the store's lock.
fn open_dir(
    command: &Deliver,
    open: impl Fn() -> core::result::Result<Deliveries, DeliveryError>,
) -> Result<Deliveries> {
    command.data.wait.until_free(|| open().map_err(|error| unopened_dir(command, error)))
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
/// withdrawn. Returns the previous progress, whether this store recorded it and completed that delivery, and whether
/// this one was recorded.
fn follow(cluster: &Cluster, me: &Identity, command: &Deliver) -> Result<(Followed, bool, bool)> {
    let before = Followed::read(&command.dir, &command.data.data_dir);
    let newer = before.check(cluster).and_then(|()| granted(cluster, me, before.progress()));
    let newer = newer.inspect_err(|_| {
        let file = before.file().display();
        tell!("if you are sure that this is the right store, remove {file}; revoked secrets may then come back");
    })?;
    let same = fs::remove_file(command.dir.join(COMPLETE)).is_ok() && before.is_ours();
    let is_recorded = before.follow(newer.position());
    Ok((before, same, is_recorded))
}

/// Returns `true` if the node was removed from the store that delivered to it, or from one restored since. Any other
/// unknown node may belong to another store, and keeps its secrets.
fn is_removed(cluster: &Cluster, me: &Identity, command: &Deliver) -> bool {
    let followed = Followed::read(&command.dir, &command.data.data_dir);
    let seen = followed.progress().seen.map(|seen| seen.incarnation.number());
    let restored = seen.is_some_and(|seen| seen < cluster.incarnation().number());
    let is_unknown = cluster.node(me.node_id()).is_none();
    let is_removed = is_unknown && (followed.is_ours() || restored);
    if is_unknown && !is_removed && command.dir.join("nodeseal.lock").exists() {
        tell!(
            "any secrets in {} are still readable: if the node was removed from this store, run \
             `node add`, `deliver` and `node rm` for it",
            command.dir.display()
        );
    }
    is_removed
}

/// Withdraws all secrets of a removed node. Like every delivery, records its progress first.
fn empty(deliveries: &Deliveries, cluster: &Cluster, command: &Deliver) -> Result<ExitCode> {
    // A withdrawal does not depend on this.
    let _ = fs::remove_file(command.dir.join(COMPLETE));
    let is_recorded = Followed::read(&command.dir, &command.data.data_dir)
        .follow(Position::new(cluster.incarnation(), cluster.applied()));
    let found = deliveries.recover([])?;
    found.removed.iter().for_each(|name| tell!("withdrew the secrets of {name}"));
    found.failed.iter().for_each(|(name, error)| tell!("{name}: {error}"));
    Ok(if is_recorded && found.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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
    let open = || open_dir(command, || Deliveries::open(&command.dir, &me, options(command)));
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
    let found = deliveries.recover_each(running(cluster, &me), |mut delivery| {
        let task = delivery.task().clone();
        let withdrawn = match assigned.task(&task) {
            Some(secrets) => delivery.withdraw(&secrets),
            None => delivery.withdraw_all(),
        };
        tell_withdrawn(&task, withdrawn);
        delivery.detach();
    })?;
    for name in &found.removed {
        tell!("withdrew the secrets of {name}");
    }
    for (name, error) in &found.failed {
        tell!("{name}: {error}");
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
