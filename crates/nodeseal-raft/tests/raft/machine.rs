//! The cluster's state machine on a log, without an engine: what a power cut anywhere leaves.

mod compaction;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};

use nodeseal::cluster::{Labels, NewSecret, NotDispatched, Request, TaskState};
use nodeseal::fs::{Loss, SimFs};
use nodeseal::grant::{AssignmentChange, NodeProgress, Reference};
use nodeseal::id::{NodeId, SecretId, ServiceId, TaskId};
use nodeseal::keyring::Location;
use nodeseal::store::Options;
use nodeseal::{Error, Identity, Keyring, UnlockKey};
use nodeseal_raft::Log;
use nodeseal_raft::format::{Entry, LeaderId, LogId, Membership, Payload};
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome, Machine, restart_audit, restore};
use nodeseal_testkit::{open_in, open_with};
use tokio::task::JoinSet;

const AUDIT: &str = "/audit.log";

/// The only voter of a cluster, which commits what is durable.
struct Node {
    log: Log<u64>,
    machine: Machine<u64, ()>,
    term: u64,
    next: u64,
}

impl Node {
    /// Starts on a disk, and applies the log after the snapshot.
    async fn start(disk: &SimFs) -> Self {
        // A thread that prepares a segment could take a fault that is meant for another operation.
        let options = || Options::new("raft").segment_size(4096).prepare_ahead(false);
        let (_, store) = open_with(Arc::new(disk.clone()), Path::new("/"), options);
        let log = Log::new(store).unwrap();
        let mut machine = Machine::start(&log, AUDIT).await.unwrap();
        let next = machine.covers().last.as_ref().map_or(0, |last| last.index + 1);
        machine.apply(log.read(next..).await.unwrap()).await.unwrap();
        let last = log.ends().await.unwrap().last;
        let (term, next) = last.map_or((1, 0), |last| (last.leader.term + 1, last.index + 1));
        Self { log, machine, term, next }
    }

    async fn write(
        &mut self,
        payload: Payload<u64, (), ClusterCommand>,
    ) -> io::Result<ClusterOutcome> {
        let id = LogId { leader: LeaderId { term: self.term, node: Some(7) }, index: self.next };
        self.next += 1;
        let entry = Entry { id, payload };
        let (sender, durable) = mpsc::channel();
        self.log.append([entry.clone()], move |done| drop(sender.send(done))).await?;
        durable.recv().unwrap()?;
        Ok(self.machine.apply([entry]).await?.pop().unwrap())
    }

    async fn propose(&mut self, request: Request) -> io::Result<()> {
        let command = ClusterCommand::new("alice", request).unwrap();
        let outcome = self.write(Payload::Normal(command)).await?;
        assert_eq!(outcome.outcome.unwrap().result, Ok(()));
        Ok(())
    }

    /// Does what the cluster and the node need by themselves.
    async fn maintain(&mut self) -> io::Result<()> {
        self.machine.replica().maintain().await?;
        while let (Some(request), _) = self.machine.replica().due(true).await? {
            self.propose(request).await?;
        }
        Ok(())
    }

    async fn create(&mut self, name: &str) -> io::Result<()> {
        let key = self.machine.replica().view().payload_key().unwrap();
        let new = NewSecret::new(SecretId::new(name).unwrap(), name);
        self.propose(key.create_secret(new, name.as_bytes()).unwrap()).await
    }

    async fn snapshot(&self) -> io::Result<()> {
        let built = self.machine.snapshot_builder().build().await?;
        self.log.purge(built.meta.last.unwrap()).await
    }

    fn names(&self) -> Vec<String> {
        let secrets = self.machine.replica().view().secrets(&Default::default());
        secrets.into_iter().map(|secret| secret.name).collect()
    }
}

/// Returns the indices of the entries whose secrets were created, as the audit file has them.
fn created(disk: &SimFs) -> Vec<u64> {
    let text = String::from_utf8(disk.read_file(Path::new(AUDIT)).unwrap()).unwrap();
    let lines = text.lines().filter(|line| line.contains(r#""action":"secret.create""#));
    let index = |line: &str| line.split_once(r#""index":"#)?.1.split(',').next()?.parse().ok();
    lines.map(|line| index(line).unwrap()).collect()
}

/// Writes secrets with a snapshot in between. `done` are those that were acknowledged.
async fn work(node: &mut Node, done: &mut Vec<String>) -> io::Result<()> {
    for name in ["a", "b", "c", "d"] {
        node.create(name).await?;
        done.push(name.to_owned());
        if name == "b" {
            node.snapshot().await?;
        }
    }
    node.machine.replica().note_audit().await
}

async fn begin(disk: &SimFs) -> Node {
    let mut node = Node::start(disk).await;
    let members = Membership { configs: vec![BTreeSet::from([7])], nodes: [(7, ())].into() };
    node.write(Payload::Membership(members)).await.unwrap();
    node.maintain().await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_power_cut_loses_a_secret_or_repeats_an_event() {
    let mut opened = 0;
    for cut in 0.. {
        let (disk, mut done) = (SimFs::new(), Vec::new());
        let mut node = begin(&disk).await;
        disk.cut_at(cut);
        let worked = work(&mut node, &mut done).await;
        for loss in [Loss::Dropped, Loss::Kept] {
            let disk = disk.after_power_cut(loss, cut);
            let mut node = Node::start(&disk).await;
            let found = node.names();
            assert!(found.starts_with(&done), "cut {cut}: {found:?}, not {done:?}");
            assert_eq!(node.machine.covers().membership.configs, [BTreeSet::from([7])]);
            node.maintain().await.unwrap();
            node.create("e").await.unwrap();
            let created = created(&disk);
            assert_eq!(created.len(), found.len() + 1, "cut {cut}: {created:?}");
            assert!(created.is_sorted_by(|a, b| a < b), "cut {cut}: {created:?}");
            opened += 1;
        }
        if worked.is_ok() {
            break;
        }
    }
    assert!(opened > 40, "{opened}");
}

#[tokio::test]
async fn a_replica_takes_up_the_snapshot_of_another() {
    let (mut node, disk) = (begin(&SimFs::new()).await, SimFs::new());
    node.create("a").await.unwrap();
    let mut built = node.machine.snapshot_builder().build().await.unwrap();

    let mut other = Node::start(&disk).await;
    let (mut at, mut piece) = (0, [0; 100]);
    let mut receiving = other.machine.snapshots().begin().await.unwrap();
    loop {
        let len = built.data.read(&mut piece).await.unwrap();
        if len == 0 {
            break;
        }
        receiving.receive(at, &piece[..len]).await.unwrap();
        at += len as u64;
    }
    other.machine.install(&built.meta, receiving).await.unwrap();
    let state = |node: &Node| node.machine.replica().view().encode();
    assert_eq!(state(&other).expose(), state(&node).expose());
    assert_eq!(other.machine.covers(), node.machine.covers());
    drop(other);
    let again = Node::start(&disk.after_power_cut(Loss::Dropped, 0)).await;
    assert_eq!(state(&again).expose(), state(&node).expose());
}

#[tokio::test]
async fn a_snapshot_that_does_not_decode_replaces_nothing() {
    let disk = SimFs::new();
    let mut node = begin(&disk).await;
    node.create("a").await.unwrap();
    let mut meta = node.machine.snapshot_builder().build().await.unwrap().meta;
    meta.last.as_mut().unwrap().index += 10;
    let mut receiving = node.machine.snapshots().begin().await.unwrap();
    receiving.receive(0, b"junk").await.unwrap();
    node.machine.install(&meta, receiving).await.unwrap_err();
    assert_eq!(Node::start(&disk.after_kill()).await.names(), ["a"]);
}

/// After a power cut at any point, the store is empty and accepts the backup again, or it has all of it.
#[tokio::test]
async fn an_empty_store_takes_up_a_backup_whole_or_not_at_all() {
    let mut node = begin(&SimFs::new()).await;
    node.create("a").await.unwrap();
    let state = node.machine.replica().view();
    let leader = || LeaderId { term: 1, node: Some(8) };
    let members = || Membership { configs: vec![BTreeSet::from([8])], nodes: [(8, ())].into() };
    let open = |disk: &SimFs| open_in(Arc::new(disk.clone()), Path::new("/"), 4096).1;
    for cut in 0.. {
        let disk = SimFs::new();
        let store = open(&disk);
        disk.cut_at(cut);
        let restored = restore(&store, leader(), members(), &state);
        let disk = disk.after_power_cut(Loss::Dropped, cut);
        if restored.is_err() {
            // It may still have been written.
            let again = restore(&open(&disk), leader(), members(), &state);
            assert!(matches!(again, Ok(()) | Err(Error::Misuse(_))), "cut {cut}: {again:?}");
        }
        let started = disk.after_kill();
        let mut new = Node::start(&started).await;
        assert_eq!(new.names(), ["a"]);
        assert_eq!(new.machine.covers().membership, members());
        let audit = String::from_utf8(started.read_file(Path::new(AUDIT)).unwrap()).unwrap();
        assert_eq!(audit.matches(r#""action":"restore""#).count(), 1);
        let view = new.machine.replica().view();
        assert_eq!(view.incarnation().number(), state.incarnation().number() + 1);
        new.maintain().await.unwrap();
        new.create("b").await.unwrap();
        if restored.is_ok() {
            let refused = restore(&open(&disk.after_kill()), leader(), members(), &state);
            assert!(matches!(refused, Err(Error::Misuse(_))), "{refused:?}");
            assert!(cut > 3, "{cut}");
            break;
        }
    }
}

/// As after a loss of the log's end that an operator accepted.
#[tokio::test]
async fn an_audit_file_ahead_of_the_log_is_replaced_on_request() {
    let disk = SimFs::new();
    let mut node = begin(&disk).await;
    let earlier = disk.after_kill();
    node.create("a").await.unwrap();
    for path in disk.paths().iter().filter(|path| path.to_string_lossy().starts_with(AUDIT)) {
        earlier.write_file(path, &disk.read_file(path).unwrap()).unwrap();
    }
    let open = || open_in(Arc::new(earlier.clone()), Path::new("/"), 4096).1;
    let log = Log::<u64>::new(open()).unwrap();
    let refused = Machine::<u64, ()>::start(&log, AUDIT).await.unwrap_err();
    let refused = refused.downcast::<Error>();
    assert!(matches!(refused, Ok(Error::RolledBack { .. })), "{refused:?}");
    drop(log);

    let again = earlier.after_kill();
    let (_, store) = open_in(Arc::new(again.clone()), Path::new("/"), 4096);
    assert!(restart_audit(&store, AUDIT, "alice").unwrap().is_some());
    let mut node = Node::start(&again.after_kill()).await;
    node.create("b").await.unwrap();
    assert_eq!(node.names(), ["b"]);
}

/// More than are answered together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_ask_at_the_same_time_get_their_own_assignments() {
    let mut node = begin(&SimFs::new()).await;
    node.create("a").await.unwrap();
    let service = ServiceId::new("web").unwrap();
    let uses = vec![Reference::new(SecretId::new("a").unwrap(), "a").unwrap()];
    let create = Request::create_service(service.clone(), "web", Labels::new(), uses);
    node.propose(create).await.unwrap();
    let names: Vec<NodeId> =
        (0..600).map(|number| NodeId::new(&format!("w{number}")).unwrap()).collect();
    for name in &names {
        node.propose(Request::put_node(name.clone(), Labels::new(), None)).await.unwrap();
        let (task, on) = (TaskId::new(name.as_str()).unwrap(), Some(name.clone()));
        let task = Request::create_task(task, service.clone(), on, TaskState::Running);
        node.propose(task).await.unwrap();
    }
    let stranger = NodeId::new("stranger").unwrap();
    let mut asking = JoinSet::new();
    for name in names.iter().chain([&stranger]).cloned() {
        let replica = node.machine.replica().clone();
        asking.spawn(async move {
            let sent = replica.dispatch(name.clone(), NodeProgress::default()).await.unwrap();
            (name, sent)
        });
    }
    while let Some(asked) = asking.join_next().await {
        let (name, sent) = asked.unwrap();
        if name == stranger {
            assert_eq!(sent.unwrap_err(), NotDispatched::UnknownNode);
            continue;
        }
        let (assignment, unopened) = sent.unwrap();
        assert!(assignment.node == name && unopened.is_empty());
        let [AssignmentChange::Secret { payload, .. }, AssignmentChange::Task { task, .. }] =
            &assignment.changes[..]
        else {
            panic!("{assignment:?}")
        };
        assert_eq!((payload.expose(), task.as_str()), (&b"a"[..], name.as_str()));
    }
}

#[test]
fn a_command_is_serialized_as_its_own_bytes_and_shows_none() {
    let request = Request::remove_secret(SecretId::new("s1").unwrap());
    let command = ClusterCommand::new("alice", request).unwrap();
    let bytes = postcard::to_stdvec(&command).unwrap();
    assert_eq!(bytes[1..], *command.encoded());
    let again: ClusterCommand = postcard::from_bytes(&bytes).unwrap();
    assert_eq!(again.encoded(), command.encoded());
    assert_eq!(format!("{command:?}"), format!("ClusterCommand({} bytes)", bytes.len() - 1));
    assert!(ClusterCommand::default().encoded().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_jobs_of_the_embedder_do_not_stop_the_engine() {
    let mut node = begin(&SimFs::new()).await;
    let (release, released) = mpsc::channel::<()>();
    let (begin, begun) = mpsc::channel();
    let released = Arc::new(Mutex::new(released));
    let mut jobs = Vec::new();
    for _ in 0..9 {
        let (replica, begin) = (node.machine.replica().clone(), begin.clone());
        let released = Arc::clone(&released);
        let job = move |_: &_| {
            begin.send(()).unwrap();
            released.lock().unwrap().recv().unwrap_err();
        };
        jobs.push(tokio::spawn(async move { replica.run(job).await }));
    }
    begun.iter().take(2).for_each(drop);
    node.create("a").await.unwrap();
    node.snapshot().await.unwrap();
    assert!(begun.try_recv().is_err());

    // One whose caller gave up does not keep its turn.
    jobs.iter().skip(4).step_by(2).for_each(|job| job.abort());
    drop(release);
    for job in jobs {
        match job.await {
            Ok(done) => done.unwrap(),
            Err(error) => assert!(error.is_cancelled()),
        }
    }
    node.machine.replica().run(|_| ()).await.unwrap();
}

#[tokio::test]
async fn a_snapshot_that_does_not_fit_does_not_stop_the_node() {
    for has_previous in [false, true] {
        let mut skipped = 0;
        for n in 0..40 {
            let disk = SimFs::new();
            let mut node = begin(&disk).await;
            if has_previous {
                node.snapshot().await.unwrap();
            }
            let previous = node.machine.covers().last.clone().filter(|_| has_previous);
            node.create("a").await.unwrap();
            disk.fail_at(n, io::ErrorKind::StorageFull);
            match node.machine.snapshot_builder().build().await {
                Ok(built) if built.meta.last == previous => skipped += 1,
                Ok(_) => continue,
                // A failed sync is not reported as a full disk.
                Err(error) => {
                    assert_ne!(error.kind(), io::ErrorKind::StorageFull, "{n}: {error}");
                    continue;
                }
            }
            node.create("b").await.unwrap();
            let again = node.machine.snapshot_builder().build().await.unwrap();
            assert_eq!(again.meta.last, previous, "it is not tried again at once");
            assert_eq!(
                Node::start(&disk.after_power_cut(Loss::Dropped, 0)).await.names(),
                ["a", "b"]
            );
            if skipped == 1 {
                compaction::assert_not_awaited(&mut node).await;
            }
        }
        assert_ne!(skipped, 0);
    }
}

#[tokio::test]
async fn a_leak_is_handled_although_the_audit_file_fails_before_it() {
    let disk = SimFs::new();
    let node = begin(&disk).await;
    let (view, new_key) = (node.machine.replica().view(), UnlockKey::generate().unwrap());
    let secret = NewSecret::new(SecretId::new("a").unwrap(), "a");
    let leak = view.lock_record().unwrap().with_key(&new_key).unwrap().with_leak();
    let requests = [
        view.payload_key().unwrap().create_secret(secret, b"a").unwrap(),
        Request::replace_unlock_key(leak),
    ];
    let commands = requests.map(|request| ClusterCommand::new("alice", request).unwrap());
    let replica = node.machine.replica().clone();
    replica.sync_log().await.unwrap();
    disk.fail_at(0, io::ErrorKind::Other);
    let error = replica.apply((node.next..).zip(commands).collect()).await.unwrap_err();
    assert!(error.to_string().contains(AUDIT), "{error}");
    replica.maintain().await.unwrap_err();

    let keys = Location::on(Arc::new(disk.after_power_cut(Loss::Dropped, 0)), "/keys");
    let keyring = Keyring::unlock(keys, &Identity::new("prod", "m1").unwrap(), &new_key).unwrap();
    assert_eq!(keyring.status().deks.len(), 1);
}

#[tokio::test]
async fn a_replica_whose_audit_file_shows_a_missed_entry_applies_nothing() {
    let disk = SimFs::new();
    let mut node = begin(&disk).await;
    node.create("a").await.unwrap();
    let (keyring, store) = open_in(Arc::new(disk.after_kill()), Path::new("/"), 4096);
    let machine = Machine::<u64, ()>::start(&Log::new(store).unwrap(), AUDIT).await.unwrap();
    let record = keyring.lock_record().with_key(&UnlockKey::generate().unwrap()).unwrap();
    let change = ClusterCommand::new("alice", Request::set_lock(record)).unwrap();
    for command in [ClusterCommand::default(), change] {
        assert!(machine.replica().apply(vec![(node.next, command)]).await.is_err());
        assert_eq!((machine.replica().view().applied(), keyring.lock_record().version()), (0, 0));
    }
}

#[tokio::test]
async fn the_audit_files_position_survives_a_power_cut_once_the_log_is_synced() {
    let disk = SimFs::new();
    let noted = || {
        let (_, store) =
            open_in(Arc::new(disk.after_power_cut(Loss::Dropped, 0)), Path::new("/"), 4096);
        nodeseal::cluster::Replica::audit_key(&store).unwrap().1.map(|anchor| anchor.lines())
    };
    let mut node = begin(&disk).await;
    node.create("a").await.unwrap();
    let before = noted();
    node.machine.replica().note_audit().await.unwrap();
    node.machine.replica().sync_log().await.unwrap();
    assert!(noted() > before);
}
