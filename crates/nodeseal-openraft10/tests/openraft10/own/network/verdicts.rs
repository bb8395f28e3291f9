//! `refused` has changed nothing, and `ok` leaves nothing to do.
#![expect(unused_must_use, reason = "`done` has checked its report")]

use std::path::Path;

use nodeseal::cluster::{Labels, Request, TaskState};
use nodeseal::fs::Fs;
use nodeseal::store::StoreBackup;
use nodeseal_openraft10::order::{Failure, Order, Report, Success};
use nodeseal_openraft10::{
    Invitation, MemberError, MemberRefusal, Removal, SubmitError, found, join,
};

use super::orders::{remove, status};
use super::*;

const SHORT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Returns what a refused order must leave as it is.
    fn state(&self) -> String {
        let (manager, view) = (self.manager(1), self.manager(1).view());
        let members = manager.raft().metrics().borrow_watched().membership_config.clone();
        let nodes = Vec::from_iter(view.nodes().into_iter().map(|it| it.id));
        let roster = (Vec::from_iter(view.roster()), Vec::from_iter(view.joining()));
        format!("{members:?} {nodes:?} {roster:?} {:?}", view.lock_record())
    }

    async fn refusal(&self, id: u64, order: Order) -> MemberRefusal {
        let before = self.state();
        let report = self.give(id, order).await;
        assert_eq!(self.state(), before, "{report}");
        let Err(Failure::Members(refusal)) = report.outcome else { panic!("{report}") };
        refusal
    }

    /// Starts `files` as the node `id` on the machine `at`. The member's own line keeps what it has.
    async fn start_copy(&mut self, id: u64, at: u64, files: &SimFs) {
        let original = self.lines[&id].manager.lock().unwrap().clone();
        self.nodes.insert(at, Node::on(id, files));
        self.start_as(at, id).await.unwrap();
        let copy = std::mem::replace(&mut *self.lines[&id].manager.lock().unwrap(), original);
        *self.lines[&at].manager.lock().unwrap() = copy;
    }

    async fn invited(&mut self, id: u64) -> Invitation {
        let Ok(Success::Invited(it)) =
            self.done(1, Order::Invite { id: id.to_string() }).await.outcome
        else {
            panic!()
        };
        let copy = Invitation::read(it.encode().unwrap().expose()).unwrap();
        join(&self.nodes[&id].dir, it, &[]).unwrap();
        self.start(id).await;
        copy
    }
}

fn add_node(id: u64) -> Order {
    Order::Add { id: id.to_string(), address: format!("m{id}") }
}

fn move_to_line(id: u64, line: u64) -> Order {
    Order::Move { id: id.to_string(), address: format!("line-{line}") }
}

fn has_problem(report: &Report, id: usize, kind: &str) -> bool {
    status(report, id).problems.iter().any(|it| it.kind == kind)
}

fn orders(report: &Report) -> Vec<&str> {
    status(report, 1).actions.iter().filter_map(|it| it.order.as_deref()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_is_refused_before_it_begins_for_its_key_and_for_tasks() {
    let cluster = Cluster::ordered(3, None).await;
    let [leaked, current, pending] = [(); 3].map(|()| UnlockKey::generate().unwrap());
    cluster.done(1, Order::Rotate { new_key: (&leaked).into() }).await;
    cluster.done(1, Order::Confirm { new_key: (&leaked).into() }).await;
    cluster.done(1, Order::Leak { new_key: (&current).into() }).await;
    assert_eq!(cluster.refusal(2, remove(3, Some(&current))).await, MemberRefusal::KeyInUse);
    cluster.done(1, Order::Rotate { new_key: (&pending).into() }).await;
    assert_eq!(cluster.refusal(2, remove(3, Some(&pending))).await, MemberRefusal::KeyInUse);
    for key in [&cluster.key, &leaked] {
        assert_eq!(cluster.refusal(2, remove(3, Some(key))).await, MemberRefusal::OldKey);
    }

    let (service, task, node) = ("s".parse().unwrap(), "t".parse().unwrap(), "m3".parse().ok());
    for request in [
        Request::create_service(Clone::clone(&service), "web", Labels::new(), Vec::new()),
        Request::create_task(task, service, node, TaskState::Running),
    ] {
        cluster.manager(3).propose("alice", request).await.unwrap();
    }
    for id in [1, 3] {
        assert_eq!(cluster.refusal(id, remove(3, None)).await, MemberRefusal::HasTasks);
    }
    cluster.done(2, remove(3, Some(&UnlockKey::generate().unwrap()))).await;
    assert!(cluster.manager(2).view().node(&"m3".parse().unwrap()).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_does_not_count_on_a_disk_that_has_frozen_in_an_idle_cluster() {
    let cluster = Cluster::ordered(3, None).await;
    cluster.settle().await;
    cluster.nodes[&3].disk.0.holds_syncs.store(true, SeqCst);
    assert_eq!(cluster.refusal(1, remove(2, None)).await, MemberRefusal::NoMajority);
    cluster.manager(2).submit(add("row")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_moved_to_a_second_copy_nor_to_an_older_one() {
    let mut cluster = Cluster::ordered_among(3, 5).await;
    cluster.settle().await;
    let older = cluster.nodes[&3].disk.0.files.after_kill();
    cluster.start_copy(3, 4, &older).await;
    for id in [1, 2, 3] {
        assert_eq!(cluster.refusal(id, move_to_line(3, 4)).await, MemberRefusal::SecondCopy);
    }
    cluster.manager(3).submit(add("row")).await.unwrap();
    let acknowledged = |id| {
        let now = cluster.manager(1).raft().metrics().borrow_watched().clone();
        now.replication.unwrap()[&id].map(|it| it.index) == now.last_log_index
    };
    until(async || acknowledged(3)).await;
    cluster.stop(3).await;
    assert_eq!(cluster.refusal(2, move_to_line(3, 4)).await, MemberRefusal::OlderCopy);

    let latest = cluster.nodes[&3].disk.0.files.after_kill();
    cluster.start_copy(3, 5, &latest).await;
    assert!(cluster.done(2, move_to_line(3, 5)).await.advice.is_empty());
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_pending_only_after_add_and_is_refused_once_it_has_lost_its_directory() {
    let mut cluster = Cluster::ordered_among(1, 2).await;
    let (first, invitation) = (cluster.manager(1), cluster.invited(2).await);
    first.raft().add_learner(2, BasicNode::new("m2"), true).await.unwrap();
    cluster.manager(2).maintain().await.unwrap();
    cluster.settle().await;
    assert_eq!(
        cluster.refusal(1, Order::Invite { id: "2".to_owned() }).await,
        MemberRefusal::IsLearner
    );

    cluster.nodes[&2].disk.0.holds_syncs.store(true, SeqCst);
    let late = first.clone().with_deadline(SHORT).operate("alice", add_node(2)).await;
    assert!(
        matches!(&late.outcome, Err(Failure::Unfinished(why)) if why.contains("node 2")),
        "{late}"
    );
    cluster.nodes[&2].disk.0.holds_syncs.store(false, SeqCst);
    assert_eq!(orders(&cluster.done(1, Order::Status).await), ["add 2 m2"]);

    cluster.stop(2).await;
    cluster.nodes.insert(2, Node::on(2, &SimFs::new()));
    join(&cluster.nodes[&2].dir, invitation, &[]).unwrap();
    cluster.start(2).await;
    assert!(cluster.refusal(1, add_node(2)).await.to_string().contains("remove"));
    cluster.done(1, remove(2, None)).await;
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_was_never_recorded_is_refused_by_add_once_it_has_lost_its_directory() {
    let mut cluster = Cluster::ordered_among(1, 2).await;
    // It records nothing by itself, like one that dies before its maintenance.
    cluster.nodes.entry(2).and_modify(|it| it.dir = it.dir.clone().migrating(true));
    let (first, invitation) = (cluster.manager(1), cluster.invited(2).await);
    first.raft().add_learner(2, BasicNode::new("m2"), true).await.unwrap();
    first.propose("alice", nodeseal::cluster::Cluster::mark_joining("2", true)).await.unwrap();
    cluster.stop(2).await;
    cluster.nodes.insert(2, Node::on(2, &SimFs::new()));
    cluster.nodes.entry(2).and_modify(|it| it.dir = it.dir.clone().migrating(true));
    join(&cluster.nodes[&2].dir, invitation, &[]).unwrap();
    cluster.start(2).await;
    assert_eq!(cluster.refusal(1, add_node(2)).await, MemberRefusal::LostLog);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_names_the_removal_of_a_node_that_has_left_only_raft() {
    let cluster = Cluster::ordered(3, None).await;
    cluster.settle().await;
    cluster.manager(1).raft().change_membership(BTreeSet::from([1, 2]), false).await.unwrap();
    assert_eq!(orders(&cluster.done(1, Order::Status).await), ["remove 3"]);
    cluster.done(2, remove(3, None)).await;
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_and_a_timeout_name_move_for_an_address_that_is_not_reached() {
    let cluster = Cluster::ordered(3, None).await;
    cluster.settle().await;
    cluster.lines[&1].is_cut.store(true, SeqCst);
    let report = cluster.done(1, Order::Status).await;
    assert!([2, 3].iter().all(|id| has_problem(&report, *id, "leader_unreachable")), "{report}");
    assert!(report.to_string().contains("`move 1 "));
    cluster.lines[&1].is_cut.store(false, SeqCst);

    cluster.settle().await;
    cluster.lines[&3].is_cut.store(true, SeqCst);
    assert!(has_problem(&cluster.done(3, Order::Status).await, 3, "unreachable"));
    cluster.manager(1).submit(add("row")).await.unwrap();
    let failure = async |id, order| {
        let manager = cluster.manager(id).with_deadline(SHORT);
        manager.operate("alice", order).await.outcome.unwrap_err().to_string()
    };
    for order in [add_node(3), Order::DeclineRecovery] {
        let why = failure(3, order).await;
        assert!(why.contains("`move`") && !why.contains("majority"), "{why}");
    }
    cluster.lines[&2].is_cut.store(true, SeqCst);
    assert!(failure(1, remove(3, None)).await.contains("`backup-alone`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_leader_fails_at_once_and_reports_that() {
    let cluster = Cluster::ordered(3, None).await;
    cluster.done(2, remove(1, None)).await;
    let former = cluster.manager(1);
    let Err(SubmitError::NotWritten(why)) = former.submit(add("row")).await else { panic!() };
    assert_eq!(why.kind(), io::ErrorKind::PermissionDenied);
    for failed in [former.barrier().await, former.sync().await] {
        assert!(failed.unwrap_err().to_string().contains("removed"));
    }
    let report = cluster.give(1, Order::DeclineRecovery).await;
    assert!(matches!(report.outcome, Err(Failure::Refused(_))), "{report}");
    assert!(report.nodes[2].id == "1" && has_problem(&report, 3, "removed"), "{report}");
    for order in [Order::Invite { id: "7".to_owned() }, remove(2, None)] {
        let report = cluster.give(1, order).await;
        let is_refused = matches!(report.outcome, Err(Failure::Members(MemberRefusal::Removed)));
        assert!(is_refused, "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_snapshot_and_key_file_are_gone_is_not_ok_but_serves_and_backs_up() {
    let cluster = Cluster::ordered(1, None).await;
    let (manager, files) = (cluster.manager(1), &cluster.nodes[&1].disk.0.files);
    manager.submit(add("row")).await.unwrap();
    cluster.settle().await;
    manager.raft().trigger().snapshot().await.unwrap();
    let snapshots = || {
        Vec::from_iter(
            files.paths().into_iter().filter(|it| it.to_string_lossy().contains(".snap")),
        )
    };
    until(async || snapshots().len() == 2).await;
    snapshots().iter().for_each(|path| files.remove(path).unwrap());
    assert!(has_problem(&cluster.done(1, Order::Status).await, 1, "file_missing"));
    assert!(snapshots().is_empty() && cluster.nodes[&1].dir.health().is_ready());

    files.remove(Path::new("/keys/node.keys")).unwrap();
    manager.backup("/backup").await.unwrap();
    StoreBackup::open_in(files, Path::new("/backup")).unwrap().unlock(&cluster.key).unwrap();
    until(async || cluster.nodes[&1].dir.health().to_string().contains("node.keys")).await;
    assert!(files.read_file(Path::new("/keys/node.keys")).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_founded_again_is_not_ready_while_its_cluster_calls_it() {
    let mut cluster = Cluster::ordered_among(3, 4).await;
    cluster.stop(3).await;
    for id in [3, 4] {
        cluster.nodes.insert(id, Node::on(id, &SimFs::new()));
        found::<Types>(&cluster.nodes[&id].dir, id, BasicNode::new("again"), &cluster.key, &[])
            .unwrap();
        cluster.start(id).await;
    }
    until(async || cluster.has_problem(3, "second_cluster")).await;
    let health = cluster.nodes[&3].dir.health();
    assert!(
        cluster.has_problem(3, "foreign_requests") && !health.is_ready() && !health.needs_restart()
    );

    // A cluster of one that an order calls by mistake keeps serving.
    until(async || cluster.nodes[&4].dir.health().is_ready()).await;
    assert!(matches!(cluster.refusal(1, add_node(4)).await, MemberRefusal::Unreachable(_)));
    until(async || cluster.has_problem(4, "foreign_requests")).await;
    assert!(cluster.nodes[&4].dir.health().is_ready());

    cluster.done(1, remove(3, None)).await;
    until(async || [3, 4].iter().all(|id| cluster.nodes[id].dir.health().to_string() == "ok"))
        .await;
}

/// This crate has no `recursion_limit`.
#[tokio::test(flavor = "multi_thread")]
async fn a_handler_awaits_several_changes_through_its_helpers() {
    async fn replace(manager: &Manager, key: &UnlockKey) -> Result<(), MemberError> {
        manager.remove("alice", 2, Removal::evict(key)).await?;
        manager.move_to(1, BasicNode::new("line-1")).await?;
        manager.invite(3).await?;
        manager.add("alice", 2, BasicNode::new("m2")).await
    }
    macro_rules! layers {
        ($inner:expr;) => { $inner };
        ($inner:expr; $first:tt $($rest:tt)*) => { async { layers!($inner; $($rest)*).await } };
    }
    let (cluster, key) = (Cluster::ordered(2, None).await, UnlockKey::generate().unwrap());
    let manager = cluster.manager(1);
    let handler = async move { layers!(replace(&manager, &key); 1 2 3 4 5 6 7 8 9 10 11 12).await };
    let replaced = tokio::spawn(handler).await.unwrap();
    assert!(matches!(replaced, Err(MemberError::Refused(MemberRefusal::UsedId))));
}
