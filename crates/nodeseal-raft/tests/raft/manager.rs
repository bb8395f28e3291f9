//! The manager on an engine that never gives an outcome, and its duties.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nodeseal::cluster::{Duty, KeyIntent, Labels, Request};
use nodeseal::fs::SimFs;
use nodeseal::id::NodeId;
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand, ClusterOutcome};
use nodeseal_raft::manager::{Consensus, Manager, ManagerError, Written};
use nodeseal_raft::{Log, accept_loss};

const DEADLINE: Duration = Duration::from_millis(20);

enum Stuck {
    /// A snapshot replaced the entry, whose responder is never called.
    Overtaken,
    /// The leader commits the entry, and no longer sends it to this node.
    Removed,
    /// No leader is known for so many attempts.
    Leaderless(AtomicU64),
    /// The leader is lost for good after the first write.
    Deposed(AtomicU64),
}

impl Consensus for Stuck {
    async fn write(&self, _: ClusterCommand) -> io::Result<Written> {
        match self {
            Self::Overtaken => pending().await,
            Self::Leaderless(left) if left.load(Ordering::SeqCst) > 0 => {
                left.fetch_sub(1, Ordering::SeqCst);
                Ok(Written::Not)
            }
            Self::Deposed(writes) if writes.fetch_add(1, Ordering::SeqCst) > 0 => Ok(Written::Not),
            _ => Ok(Written::Applied(ClusterOutcome { index: 1, outcome: None })),
        }
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        if matches!(self, Self::Removed) { pending().await } else { Ok(()) }
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(false)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        Err(io::Error::other("the log is empty"))
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

#[tokio::test]
async fn only_a_maintenance_without_a_leader_outlasts_the_deadline() {
    let log = Log::<u64>::new(nodeseal_testkit::open(Arc::new(SimFs::new()))).unwrap();
    let replica = AsyncReplica::open(&log, "/audit.log").await.unwrap();
    let on = |engine| Manager::new(engine, replica.clone()).with_deadline(DEADLINE);
    for engine in [Stuck::Overtaken, Stuck::Removed, Stuck::Leaderless(u64::MAX.into())] {
        let request = Request::put_node(NodeId::new("w1").unwrap(), Labels::new(), None);
        let proposed = on(engine).propose("alice", request).await;
        assert!(matches!(proposed, Err(ManagerError::OutcomeUnknown)), "{proposed:?}");
    }
    for engine in [Stuck::Overtaken, Stuck::Removed, Stuck::Leaderless(20.into())] {
        let synced = on(engine).sync().await;
        assert!(matches!(synced, Err(ManagerError::OutcomeUnknown)), "{synced:?}");
    }
    // A new node joins first, in the maintenance.
    let (deposed, intent) = (on(Stuck::Deposed(0.into())), KeyIntent::remove_lock());
    let changed = deposed.change_keys("alice", &intent).await;
    assert!(matches!(changed, Err(ManagerError::OutcomeUnknown)), "{changed:?}");
    // The pauses between these attempts are longer than the deadline.
    let patient = on(Stuck::Leaderless(3.into()));
    // This engine then gives the node's first request no outcome.
    assert!(matches!(patient.maintain().await, Err(ManagerError::Failed(_))));
    assert!(
        matches!(patient.engine(), Stuck::Leaderless(left) if left.load(Ordering::SeqCst) == 0)
    );
}

#[tokio::test]
async fn an_accepted_loss_is_a_duty_after_a_restart() {
    for is_lost in [false, true] {
        let disk = SimFs::new();
        let store = nodeseal_testkit::open(Arc::new(disk.clone()));
        if is_lost {
            accept_loss(&store).unwrap();
        }
        let log = Log::<u64>::new(nodeseal_testkit::open(Arc::new(disk.after_kill()))).unwrap();
        let replica = AsyncReplica::open(&log, "/audit.log").await.unwrap();
        let duties = Manager::new(Stuck::Overtaken, replica).duties().await.unwrap();
        assert_eq!(duties.contains(&Duty::BeginIncarnation), is_lost, "{duties:?}");
    }
}
