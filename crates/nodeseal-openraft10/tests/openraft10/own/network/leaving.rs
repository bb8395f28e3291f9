//! Operators who leave before their order has ended, and the lines that name them in the audit file.
#![expect(unused_must_use, reason = "`done` has checked its report")]

use std::path::Path;

use nodeseal::store::StoreBackup;
use nodeseal_openraft10::join;
use nodeseal_openraft10::order::{Failure, Order, Success};

use super::orders::remove;
use super::*;

impl Cluster {
    fn members(&self, id: u64) -> usize {
        self.manager(id).raft().metrics().borrow_watched().membership_config.nodes().count()
    }

    fn is_for(&self, id: u64, key: &UnlockKey) -> bool {
        self.manager(id).view().lock_record().unwrap().is_for(key)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_that_wait_for_a_majority_do_not_run_once_their_operator_has_left() {
    let mut cluster = Cluster::ordered(3, None).await;
    for id in [2, 3] {
        cluster.stop(id).await;
    }
    let (key, has_left) = (UnlockKey::generate().unwrap(), Arc::new(AtomicBool::new(false)));
    let orders = [
        remove(3, None),
        remove(3, Some(&key)),
        Order::Leak { new_key: (&key).into() },
        Order::Rotate { new_key: (&key).into() },
        Order::Move { id: "1".to_owned(), address: "elsewhere".to_owned() },
        Order::NextIncarnation,
        Order::Backup { path: "/backup".into() },
    ];
    let given = orders.map(|order| {
        let (manager, has_left) = (cluster.manager(1), Arc::clone(&has_left));
        tokio::spawn(async move {
            manager.operate_while("alice", order, || !has_left.load(SeqCst)).await
        })
    });
    sleep(Duration::from_secs(1)).await;
    assert!(given.iter().all(|it| !it.is_finished()));
    let before = cluster.audited(1, "");
    has_left.store(true, SeqCst);
    cluster.start(2).await;
    cluster.start(3).await;
    for order in given {
        let report = order.await.unwrap();
        assert!(matches!(report.outcome, Err(Failure::Refused(_))), "{report}");
    }
    cluster.settle().await;
    let files = &cluster.nodes[&1].disk.0.files;
    assert!(cluster.members(1) == 3 && cluster.is_for(1, &cluster.key));
    assert!(cluster.audited(1, "") == before && files.read_file(Path::new("/backup")).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_eviction_whose_operator_leaves_after_its_first_change_declares_its_leak() {
    // On the leader, and on a follower.
    for id in [1, 2] {
        let (cluster, key) = (Cluster::ordered(3, None).await, UnlockKey::generate().unwrap());
        let manager = cluster.manager(id);
        let members = || manager.raft().metrics().borrow_watched().membership_config.clone();
        let before = members();
        let report =
            manager.operate_while("alice", remove(3, Some(&key)), || members() == before).await;
        assert!(
            report.outcome.is_ok() && cluster.members(id) == 2 && cluster.is_for(id, &key),
            "{report}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_file_of_the_node_that_takes_an_order_names_who_got_secrets_or_gave_access() {
    let mut cluster = Cluster::ordered_among(2, 3).await;
    let Ok(Success::Invited(invitation)) =
        cluster.done(2, Order::Invite { id: "3".to_owned() }).await.outcome
    else {
        panic!()
    };
    join(&cluster.nodes[&3].dir, invitation, &[]).unwrap();
    cluster.start(3).await;
    cluster.manager(2).add("alice", 3, BasicNode::new("m3")).await.unwrap();
    cluster.done(2, Order::Move { id: "3".to_owned(), address: "moved".to_owned() }).await;
    cluster.done(2, Order::Backup { path: "/one".into() }).await;
    cluster.done(2, Order::BackupAlone { path: "/two".into() }).await;
    for order in ["invite 3", "add 3 m3", "move 3 moved", "backup /one", "backup-alone /two"] {
        let lines = [1, 2, 3].map(|id| cluster.audited(id, &format!(r#""detail":"{order}""#)));
        assert_eq!(lines, [0, 1, 0], "{order}");
    }
    cluster.give(2, Order::Invite { id: "1".to_owned() }).await.outcome.unwrap_err();
    assert_eq!(cluster.audited(2, "invite"), 1);
    // A start verifies the file.
    cluster.stop(2).await;
    cluster.start(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_audit_file_that_takes_no_line_stops_each_such_order_but_a_backup_alone() {
    let cluster = Cluster::ordered(1, None).await;
    cluster.settle().await;
    let disk = &cluster.nodes[&1].disk.0;
    disk.fails_syncs.store(true, SeqCst);
    cluster.manager(1).run(|it| it.record_order("bob", "backup")).await.unwrap().unwrap_err();
    disk.fails_syncs.store(false, SeqCst);
    cluster.give(1, Order::Invite { id: "2".to_owned() }).await.outcome.unwrap_err();
    cluster.give(1, Order::Backup { path: "/one".into() }).await.outcome.unwrap_err();
    assert!(disk.files.read_file(Path::new("/one")).is_none());
    assert_eq!(cluster.done(1, Order::BackupAlone { path: "/two".into() }).await.advice.len(), 1);
    StoreBackup::open_in(&disk.files, Path::new("/two")).unwrap().unlock(&cluster.key).unwrap();
}
