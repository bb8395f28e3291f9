//! The spawned maintenance over a long time.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use nodeseal::fs::SimFs;
use nodeseal::{Alert, Identity, NodeDir};
use nodeseal_raft::Log;
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand};
use nodeseal_raft::manager::{Consensus, Manager, Written};

/// An engine that never has a leader. A minute takes 6 ms, and it counts the waits of that length.
#[derive(Clone, Default)]
struct Leaderless(Arc<AtomicU32>);

impl Consensus for Leaderless {
    async fn write(&self, _: ClusterCommand) -> io::Result<Written> {
        Ok(Written::Not)
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        std::future::pending().await
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(false)
    }

    async fn compact(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time / 10_000).await;
        self.0.fetch_add((time >= Duration::from_secs(60)).into(), Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_node_without_a_leader_alerts_but_does_not_flood() {
    let log = Log::<u64>::new(nodeseal_testkit::open(Arc::new(SimFs::new()))).unwrap();
    let (engine, (alerts, inbox)) = (Leaderless::default(), mpsc::channel());
    let mut manager =
        Manager::new(engine.clone(), AsyncReplica::open(&log, "/audit").await.unwrap());
    let me = Identity::new("prod", "m1").unwrap();
    let dir = NodeDir::new("/unused", me, move |alert| drop(alerts.send(alert)));
    let task = tokio::spawn(manager.maintenance(dir, async {}));
    while engine.0.load(Ordering::Relaxed) < 12 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(manager);
    task.await.unwrap();
    assert!(matches!(Vec::from_iter(inbox)[..], [Alert::Maintenance(_)]));
}
