//! The spawned maintenance over a long time.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use nodeseal::fs::SimFs;
use nodeseal::seal::{Era, LogId};
use nodeseal::{Alert, Identity, NodeDir, Reason, Store};
use nodeseal_raft::Log;
use nodeseal_raft::machine::{AsyncReplica, ClusterCommand};
use nodeseal_raft::manager::{Consensus, Manager, Written};

/// An engine that never has a leader. A minute takes 6 ms, and it counts the waits of that length.
#[derive(Clone, Default)]
struct Leaderless {
    minutes: Arc<AtomicU32>,
    panics: bool,
    /// Without it, a quarter of an hour never ends, however slow the machine is.
    has_quarters: bool,
}

impl Consensus for Leaderless {
    async fn write(&self, _: ClusterCommand) -> io::Result<Written> {
        assert!(!self.panics, "a planted panic");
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
        if time > Duration::from_secs(60) && !self.has_quarters {
            return std::future::pending().await;
        }
        tokio::time::sleep(time / 10_000).await;
        self.minutes.fetch_add((time >= Duration::from_secs(60)).into(), Ordering::Relaxed);
    }
}

/// Returns the alerts of the first `minutes` waits.
async fn alerts(store: Store, engine: Leaderless, minutes: u32) -> Vec<Alert> {
    let (log, (alerts, inbox)) = (Log::<u64>::new(store).unwrap(), mpsc::channel());
    let mut manager =
        Manager::new(engine.clone(), AsyncReplica::open(&log, "/audit").await.unwrap());
    let me = Identity::new("prod", "m1").unwrap();
    let dir = NodeDir::new("/unused", me, move |alert| drop(alerts.send(alert)));
    let task = tokio::spawn(manager.maintenance(dir, async {}));
    while engine.minutes.load(Ordering::Relaxed) < minutes && !task.is_finished() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(manager);
    task.await.unwrap();
    Vec::from_iter(inbox)
}

#[tokio::test]
async fn no_leader_or_a_panic_is_an_alert_but_no_flood() {
    for panics in [false, true] {
        let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
        let alerts = alerts(store, Leaderless { panics, ..Leaderless::default() }, 12).await;
        assert!(matches!(alerts[..], [Alert::Maintenance(_)]), "{alerts:?}");
    }
}

#[tokio::test]
async fn a_snapshot_that_holds_up_the_maintenance_is_an_alert() {
    let store = nodeseal_testkit::open(Arc::new(SimFs::new()));
    let _unfinished = store.write_snapshot().unwrap().finish(LogId::new(1, Era::term(1)), &[]);
    let _ = store.keyring().rotate_dek(Reason::Requested).unwrap();
    let alerts = alerts(store, Leaderless { has_quarters: true, ..Leaderless::default() }, 5).await;
    let is_slow = |error: &io::Error| error.kind() == io::ErrorKind::TimedOut;
    assert!(matches!(&alerts[..], [Alert::Maintenance(it)] if is_slow(it)), "{alerts:?}");
}
