//! The `deliver` command: reconciles a directory with a node's assignment once, as a node's daemon would after every
//! change.

use std::process::ExitCode;
use std::sync::Arc;

use nodeseal::audit::Sink;
use nodeseal::cluster::{Cluster, NotDispatched};
use nodeseal::console::Shown;
use nodeseal::delivery::{
    Deliveries, DeliveryError, DeliveryOptions, Missing, Reconciler, Reconciliation,
};
use nodeseal::{Error, Identity};

use super::args::Deliver;
use super::files::Files;
use super::session::Session;
use super::view::View;
use crate::fail::{Failure, Result};
use crate::key::Key;
use crate::stdio;

/// The most incarnations that one run begins. A directory that is further ahead has a corrupted progress.
const MAX_INCARNATIONS: usize = 16;

const TAKE_OVER: &str = "if you are sure that this is the right store, repeat the revocations \
     that it lacks, then run `deliver --new-incarnation` once; any that it still lacks are undone";

/// The capabilities with which a user mounts the tasks' file systems, and gives their files to other users.
const CAPABILITIES: &str = "+sys_admin,+chown,+fowner,+dac_override";

/// Keeps root out of another user's store, before anything is read or created.
pub(super) fn refuse_root(command: &Deliver) -> Result<()> {
    let dir = &command.data.data_dir;
    let Some((user, group)) = Files::of(dir).other_user() else { return Ok(()) };
    Err(Failure::Refused(format!(
        "{} belongs to user {user}, so nothing was delivered or withdrawn: run the command as that user \
         with --in-place or, to mount and to set other owners, put `setpriv --reuid {user} --regid \
         {group} --clear-groups --inh-caps {CAPABILITIES} --ambient-caps {CAPABILITIES}` before it",
        dir.display()
    )))
}

pub(super) fn run(session: &mut Session, command: &Deliver) -> Result<ExitCode> {
    let me = Identity::new(session.cluster_name(), &command.node)?;
    let sink = session.audit();
    let mut reconciler = open(command, &session.cluster, &me, Some(Arc::clone(&sink) as Arc<_>))?;
    if command.new_incarnation {
        begin_incarnation(session, &reconciler)?;
        reconciler.take_over();
    }
    let done =
        reconciler.deliver_from(&session.cluster, &command.data.data_dir, session.by(), &*sink);
    let done = done.map_err(|error| refused(command, error))?;
    let (is_ok, is_unread) = (done.is_ok(), done.unread.is_some());
    let lines = done.ready.iter().map(|(task, path)| format!("{task} {}\n", Shown(path.display())));
    let lines: String = lines.collect();
    report(done);
    if is_unread {
        return Err(Failure::Refused(format!(
            "nothing new was delivered: fix the error above and run `deliver` again; if the file \
             is corrupted, and {TAKE_OVER}"
        )));
    }
    if session.cluster.needs_next_incarnation() {
        tell!("the log may have lost entries, and other directories may refuse it: {TAKE_OVER}");
    }
    stdio::write_out(lines.as_bytes())?;
    Ok(if is_ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Withdraws revoked secrets when the store cannot be opened for writing, because its disk is full or its audit file is
/// corrupted. Delivers nothing new.
pub(super) fn withdraw(command: &Deliver, key: Option<&Key>, why: &Failure) {
    // The grants in a rolled-back log are stale. A directory that does not exist must not be claimed.
    if matches!(why, Failure::OlderLog { .. }) || matches!(command.dir.try_exists(), Ok(false)) {
        return;
    }
    // Without the state, the grants are unknown. The caller reports `why`.
    let Ok((cluster, store)) = View::state(&command.data, key) else {
        return tell!(
            "nothing was withdrawn, so revoked secrets may still be readable: fix the error \
             below, then run `deliver` again"
        );
    };
    let withdraw = || {
        let me = Identity::new(store.cluster(), &command.node)?;
        let done =
            open(command, &cluster, &me, None)?.withdraw_from(&cluster, &command.data.data_dir);
        done.map_err(|error| refused(command, error))
    };
    match withdraw() {
        Ok(done) => report(done),
        Err(failure) => tell!("revoked secrets may still be readable: {failure}"),
    }
}

/// Begins an incarnation beyond the one that the directory has seen.
fn begin_incarnation(session: &mut Session, reconciler: &Reconciler) -> Result<()> {
    let seen = reconciler.progress().seen.map(|seen| seen.incarnation.number());
    for _ in 0..MAX_INCARNATIONS {
        session.propose(session.cluster.next_incarnation()?)?;
        if Some(session.cluster.incarnation().number()) > seen {
            break;
        }
    }
    tell!(
        "began a new incarnation, in place of every other copy of the store and of the rotations \
         that only those have, even after a leak: run `deliver` for every other directory, without \
         this option"
    );
    Ok(())
}

fn report(done: Reconciliation) {
    done.unread.iter().for_each(|error| tell!("{error}"));
    for error in done.unmarked.iter().chain(&done.unrecorded) {
        tell!("{error}: another copy of the store would not be noticed");
    }
    done.unopened.iter().for_each(|payload| tell!("{payload}"));
    for (task, target) in done.withdrawn.iter().filter(|(task, _)| !done.ready.contains_key(task)) {
        tell!("withdrew {target} from {task}");
    }
    for (name, error) in done.failed {
        match Failure::from(error) {
            Failure::Library(error @ Error::Io { op: "chown", .. }) => tell!(
                "{name}: {error}; only root can give files away, so grant the secret to this user: \
                 `service update SERVICE --secret-rm SECRET --secret-add \
                 source=SECRET,uid={},gid={} --refresh`, with the grant's other fields",
                rustix::process::geteuid().as_raw(),
                rustix::process::getegid().as_raw()
            ),
            failure => tell!("{name}: {failure}"),
        }
    }
    done.removed.iter().for_each(|name| tell!("withdrew the secrets of {name}"));
    // Without --same-namespace, that one is an error.
    done.missing.iter().filter(|one| **one != Missing::Propagation).for_each(|one| tell!("{one}"));
}

/// Explains why the node keeps its secrets.
fn refused(command: &Deliver, error: DeliveryError) -> Failure {
    if let DeliveryError::OtherCopy
    | DeliveryError::NotDispatched(
        NotDispatched::Behind | NotDispatched::Diverged | NotDispatched::Lost,
    ) = error
    {
        tell!("{TAKE_OVER}");
    }
    match error {
        DeliveryError::OtherCopy => Failure::Refused(format!(
            "{error}; nothing was changed or withdrawn: deliver from the newer copy"
        )),
        DeliveryError::NotDispatched(reason) => Failure::Refused(format!(
            "node {}: {reason}; nothing was changed: check --node and --data-dir",
            command.node
        )),
        other => other.into(),
    }
}

/// Opens the directory once no other run uses it. A run that only withdraws does so without the store's lock.
fn open(
    command: &Deliver,
    cluster: &Cluster,
    me: &Identity,
    sink: Option<Arc<dyn Sink>>,
) -> Result<Reconciler> {
    let (dir, node) = (&command.dir, me.node_id());
    // A mistyped name must not claim a directory.
    if cluster.node(node).is_none()
        && !Reconciler::was_removed(cluster, &command.data.data_dir, node, dir)
    {
        if dir.join("nodeseal.lock").exists() {
            tell!(
                "any secrets in {} are still readable: if the node was removed from this store, \
                 run `node add`, `deliver` and `node rm` for it",
                dir.display()
            );
        }
        return Err(refused(command, DeliveryError::NotDispatched(NotDispatched::UnknownNode)));
    }
    command.data.wait.until_free(|| {
        let opened = match sink.clone() {
            Some(sink) => Deliveries::open_audited(dir, me, options(command), sink),
            None => Deliveries::open(dir, me, options(command)),
        };
        opened.map(Reconciler::new).map_err(|error| unopened_dir(command, error))
    })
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

fn options(command: &Deliver) -> DeliveryOptions {
    let (uid, gid) = command.uid_offset.zip(command.gid_offset).unwrap_or_default();
    let mut options = DeliveryOptions::new().id_offset(uid, gid);
    if command.same_namespace {
        options = options.same_namespace();
    }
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
