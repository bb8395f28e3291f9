//! The reconciler between a real cluster state and a directory. It delivers in place, so nothing is mounted.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use nodeseal::Result;
use nodeseal::audit::{Action, Event, Sink};
use nodeseal::cluster::{
    Cluster, Command, Dispatch, Labels, MAX_PAYLOAD, NewSecret, Request, TaskState,
};
use nodeseal::delivery::{Deliveries, DeliveryError, DeliveryOptions, Reconciler, Reconciliation};
use nodeseal::grant::{Assignment, NodeProgress, Reference};
use nodeseal::id::{SecretId, ServiceId};
use nodeseal::time::Time;

use crate::support::{me, node, on_disk, task_id};

/// An event's action, with the progress file as it was at that moment.
type Seen = (Action, Option<Vec<u8>>);

struct Watch(PathBuf, Mutex<Vec<Seen>>);

impl Sink for Watch {
    #[expect(clippy::unwrap_in_result, reason = "a poisoned lock is a failed test")]
    fn record(&self, event: &Event) -> Result<()> {
        self.1.lock().unwrap().push((event.action, fs::read(&self.0).ok()));
        Ok(())
    }
}

struct World {
    cluster: Cluster,
    dir: tempfile::TempDir,
    watch: Arc<Watch>,
}

impl World {
    fn new() -> Self {
        let dir = on_disk();
        let watch = Arc::new(Watch(dir.path().join("w1/nodeseal.progress"), Mutex::default()));
        let mut world = Self { cluster: Cluster::new(), dir, watch };
        world.apply(world.cluster.new_payload_key(false).unwrap());
        world.apply(Request::put_node(node(), Labels::new(), None));
        world
    }

    fn apply(&mut self, request: Request) {
        let index = self.cluster.applied() + 1;
        self.cluster.apply(index, Command::new(Time::now(), "ops", request)).result.unwrap();
    }

    /// Starts a task with new secrets that are named `<task>-0` and so on.
    fn run(&mut self, task: &str, payloads: &[&[u8]]) {
        let owner = self.dir.path().metadata().unwrap();
        let mut references = Vec::new();
        for (n, payload) in payloads.iter().enumerate() {
            let name = format!("{task}-{n}");
            let (id, key) = (SecretId::new(&name).unwrap(), self.cluster.payload_key().unwrap());
            self.apply(key.create_secret(NewSecret::new(id.clone(), &name), payload).unwrap());
            references.push(Reference::new(id, &name).unwrap().owned_by(owner.uid(), owner.gid()));
        }
        let service = ServiceId::new(task).unwrap();
        self.apply(Request::create_service(service.clone(), task, Labels::new(), references));
        self.apply(Request::create_task(task_id(task), service, Some(node()), TaskState::Assigned));
    }

    /// Takes all of a task's secrets out of the assignment.
    fn revoke(&mut self, task: &str) {
        self.apply(Request::remove_task(task_id(task)));
    }

    fn open(&self) -> Reconciler {
        let (dir, sink) = (self.dir.path().join("w1"), Arc::clone(&self.watch));
        let options = DeliveryOptions::new().in_place().allow_disk();
        Reconciler::new(Deliveries::open_audited(dir, &me(), options, sink).unwrap())
    }

    fn assignment(&self, progress: &NodeProgress, edit: impl FnOnce(&mut Dispatch)) -> Assignment {
        let mut dispatch = self.cluster.dispatch(&node(), progress).unwrap();
        edit(&mut dispatch);
        dispatch.open(Time::now(), "m1", &Watch(PathBuf::new(), Mutex::default())).0
    }

    fn poll(&self, worker: &mut Reconciler, running: &[&str]) -> Reconciliation {
        take(worker, self.assignment(&worker.progress(), |_| ()), running).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("w1").join(name)
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.path(name)).ok()
    }
}

fn take(
    worker: &mut Reconciler,
    assignment: Assignment,
    running: &[&str],
) -> Result<Reconciliation, DeliveryError> {
    worker.reconcile(Some(assignment), running.iter().map(|task| task_id(task)))
}

#[test]
fn progress_is_recorded_before_a_withdrawal_and_that_before_any_delivery() {
    let mut world = World::new();
    world.run("z", &[b"revoked"]);
    let mut worker = world.open();
    assert!(world.poll(&mut worker, &["z"]).is_ok());
    world.revoke("z");
    world.run("a", &[b"new"]);
    world.watch.1.lock().unwrap().clear();
    assert!(world.poll(&mut worker, &["a", "z"]).is_ok());
    let progress = fs::read(world.path("nodeseal.progress")).ok();
    assert_eq!(
        *world.watch.1.lock().unwrap(),
        [(Action::Withdrawn, progress.clone()), (Action::Delivered, progress)]
    );
    assert!(world.path("z").is_dir() && world.read("z/z-0").is_none());
    assert_eq!(world.read("a/a-0").unwrap(), "new");
}

#[test]
fn a_successor_withdraws_what_was_revoked_meanwhile_and_refuses_older_assignments() {
    let mut world = World::new();
    for task in ["kept", "emptied", "ended"] {
        world.run(task, &[b"payload"]);
    }
    let older = world.assignment(&NodeProgress::default(), |_| ());
    assert!(world.poll(&mut world.open(), &["kept", "emptied", "ended"]).is_ok());
    world.revoke("emptied");

    let mut worker = world.open();
    let done = worker.reconcile(None, ["kept", "emptied"].map(task_id)).unwrap();
    assert!(done.removed == ["ended"] && world.read("emptied/emptied-0").is_some());
    assert!(world.poll(&mut worker, &["kept", "emptied"]).is_ok());
    drop(worker);
    let refused = take(&mut world.open(), older, &["kept", "emptied"]);
    assert!(matches!(refused, Err(DeliveryError::Stale { .. })));
    assert!(world.read("emptied/emptied-0").is_none() && world.read("kept/kept-0").is_some());
}

#[test]
fn a_progress_that_was_kept_elsewhere_counts() {
    let mut world = World::new();
    world.run("a", &[b"revoked"]);
    let older = world.assignment(&NodeProgress::default(), |_| ());
    world.revoke("a");
    let mut saved = NodeProgress::default();
    saved.seen = Some(world.assignment(&saved, |_| ()).position);
    let refused = take(&mut world.open().not_before(&saved), older, &["a"]);
    assert!(matches!(refused, Err(DeliveryError::Stale { .. })) && !world.path("a").exists());
}

#[test]
fn a_failed_record_blocks_no_withdrawal_and_is_repeated() {
    let mut world = World::new();
    world.run("a", &[b"revoked"]);
    let older = world.assignment(&NodeProgress::default(), |_| ());
    let mut worker = world.open();
    assert!(world.poll(&mut worker, &["a"]).is_ok());
    let file = world.path("nodeseal.progress");
    fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).unwrap();
    world.revoke("a");
    let done = world.poll(&mut worker, &["a"]);
    assert!(done.unrecorded.is_some() && !done.is_ok() && world.read("a/a-0").is_none());

    fs::remove_dir(&file).unwrap();
    assert!(worker.reconcile(None, [task_id("a")]).unwrap().is_ok());
    drop(worker);
    assert!(take(&mut world.open(), older, &["a"]).is_err());
}

#[test]
fn without_its_progress_a_node_only_withdraws_until_its_operator_takes_over() {
    let mut world = World::new();
    world.run("a", &[b"revoked"]);
    assert!(world.poll(&mut world.open(), &["a"]).is_ok());
    fs::File::create(world.path("nodeseal.progress")).unwrap();
    world.revoke("a");
    world.run("b", &[b"new"]);
    let mut worker = world.open();
    let done = world.poll(&mut worker, &["a", "b"]);
    assert!(done.unread.is_some() && done.pending.contains(&task_id("b")));
    assert!(world.read("a/a-0").is_none() && !world.path("b").exists());
    worker.take_over();
    assert!(world.poll(&mut worker, &["a", "b"]).is_ok() && world.read("b/b-0").is_some());
}

#[test]
fn a_task_that_fails_holds_up_no_other_and_is_tried_again() {
    let mut world = World::new();
    let mut worker = world.open();
    fs::File::create(world.path("a")).unwrap();
    world.run("a", &[b"blocked"]);
    world.run("b", &[b"free"]);
    let done = world.poll(&mut worker, &["a", "b"]);
    assert!(done.pending.iter().eq([&task_id("a")]) && done.ready.keys().eq([&task_id("b")]));
    assert_eq!(world.read("b/b-0").unwrap(), "free");
    fs::remove_file(world.path("a")).unwrap();
    assert!(worker.reconcile(None, ["a", "b"].map(task_id)).unwrap().is_ok());
    assert_eq!(world.read("a/a-0").unwrap(), "blocked");
}

#[test]
fn in_a_new_incarnation_a_reused_version_is_outdated_even_across_a_restart() {
    let mut world = World::new();
    let backup = world.cluster.clone();
    world.run("a", &[b"leaked"]);
    let mut worker = world.open();
    assert!(world.poll(&mut worker, &["a"]).is_ok());
    let withheld = |world: &World, worker: &mut Reconciler| {
        let assignment = world.assignment(&worker.progress(), |it| it.retain(|_, _| false));
        take(worker, assignment, &["a"]).unwrap()
    };
    drop(worker);
    let mut worker = world.open();
    assert!(withheld(&world, &mut worker).is_ok(), "within an incarnation the file is enough");

    world.cluster = backup.restored().unwrap();
    world.run("a", &[b"mended"]);
    for _restart in 0..2 {
        let done = withheld(&world, &mut worker);
        assert!(matches!(done.failed[..], [(_, DeliveryError::NotAssigned { .. })]), "{done:?}");
        drop(worker);
        worker = world.open();
    }
    assert!(world.poll(&mut worker, &["a"]).is_ok());
    assert_eq!(world.read("a/a-0").unwrap(), "mended");
}

#[test]
fn payloads_beyond_the_limit_follow_later_and_hold_up_no_revocation() {
    let mut world = World::new();
    world.run("old", &[b"revoked"]);
    let mut worker = world.open();
    assert!(world.poll(&mut worker, &["old"]).is_ok());
    world.run("big", &[&[b'x'; 1000][..]; 5]);
    world.revoke("old");
    for left in [3, 1, 0] {
        let assignment = world.assignment(&worker.progress(), |it| it.limit_payloads(2000));
        assert!(assignment.encode().len() < 3000);
        let done = take(&mut worker, assignment, &["big", "old"]).unwrap();
        assert!(world.read("old/old-0").is_none());
        assert_eq!((worker.progress().missing.len(), done.is_ok()), (left, left == 0));
    }
    assert_eq!(world.read("big/big-4").unwrap(), "x".repeat(1000));
}

#[test]
fn an_assignment_has_every_payload_unless_it_is_limited() {
    let mut world = World::new();
    world.run("big", &[&vec![7; MAX_PAYLOAD][..]; 66]);
    let mut dispatch = world.cluster.dispatch(&node(), &NodeProgress::default()).unwrap();
    assert_eq!(dispatch.secrets().count(), 66);
    dispatch.limit_payloads(32 << 20);
    assert_eq!(dispatch.secrets().count(), (32 << 20) / MAX_PAYLOAD);
    // Even a payload that exceeds the limit alone gets through, and only that one is audited.
    dispatch.limit_payloads(0);
    let (_, withheld) = dispatch.open(Time::now(), "m1", &*world.watch);
    assert_eq!((withheld.len(), world.watch.1.lock().unwrap().len()), (65, 1));
}

#[test]
fn a_store_is_refused_where_its_copy_delivered_until_its_next_incarnation() {
    let mut world = World::new();
    world.run("a", &[b"payload"]);
    let deliver = |world: &World, store: &str| {
        let data_dir = world.dir.path().join(store);
        world.open().deliver_from(&world.cluster, &data_dir, "ops", &*world.watch)
    };
    assert!(deliver(&world, "store").unwrap().is_ok());
    world.revoke("a");
    assert!(matches!(deliver(&world, "copy"), Err(DeliveryError::OtherCopy)));
    assert!(world.read("a/a-0").is_some());
    world.apply(world.cluster.next_incarnation().unwrap());
    assert!(deliver(&world, "copy").unwrap().is_ok() && !world.path("a").exists());
}
