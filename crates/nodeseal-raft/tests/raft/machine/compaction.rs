//! The manager's removal of entries that hold replaced keys.

use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use nodeseal::cluster::Duty;
use nodeseal::fs::SimFs;
use nodeseal_raft::machine::{ClusterCommand, ClusterOutcome};
use nodeseal_raft::manager::{Consensus, Manager, Written};

use super::{Node, begin};

const TICK: Duration = Duration::from_millis(1);

/// A follower's engine that only notes what it is to compact.
#[derive(Default)]
struct Noting {
    index: AtomicU64,
    calls: AtomicU64,
    /// `compact` does not return while this is set.
    is_held: AtomicBool,
}

impl Consensus for Noting {
    async fn write(&self, _: ClusterCommand) -> io::Result<Written> {
        Ok(Written::Applied(ClusterOutcome { index: 1, outcome: None }))
    }

    async fn applied(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    async fn leads(&self) -> io::Result<bool> {
        Ok(false)
    }

    async fn compact(&self, index: u64) -> io::Result<()> {
        self.index.store(index, SeqCst);
        self.calls.fetch_add(1, SeqCst);
        while self.is_held.load(SeqCst) {
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time / 50).await;
    }
}

async fn replace_payload_key(node: &mut Node) {
    let request = node.machine.replica().view().new_payload_key(false).unwrap();
    node.propose(request).await.unwrap();
    node.maintain().await.unwrap();
}

/// Checks that the maintenance of a node whose last snapshot did not fit does not wait for the next.
pub(super) async fn assert_not_awaited(node: &mut Node) {
    replace_payload_key(node).await;
    let manager = Manager::new(Noting::default(), node.machine.replica().clone());
    manager.maintain().await.unwrap();
    assert_eq!(manager.engine().calls.load(SeqCst), 1);
}

#[tokio::test]
async fn a_key_that_is_replaced_during_a_compaction_gets_another_snapshot() {
    let mut node = begin(&SimFs::new()).await;
    node.create("a").await.unwrap();
    replace_payload_key(&mut node).await;
    let manager = Manager::new(Noting::default(), node.machine.replica().clone());
    let engine = manager.engine();
    engine.is_held.store(true, SeqCst);
    let meanwhile = async {
        while engine.calls.load(SeqCst) == 0 {
            tokio::time::sleep(TICK).await;
        }
        node.snapshot().await.unwrap();
        replace_payload_key(&mut node).await;
        engine.is_held.store(false, SeqCst);
    };
    let meanwhile = tokio::time::timeout(Duration::from_secs(60), meanwhile);
    let (maintained, ()) = tokio::join!(manager.maintain(), async { meanwhile.await.unwrap() });
    maintained.unwrap();
    assert_eq!(engine.index.load(SeqCst), manager.replica().view().applied());
}

#[tokio::test]
async fn a_manager_without_a_timer_must_maintain_until_a_replaced_key_is_purged() {
    let mut node = begin(&SimFs::new()).await;
    node.create("a").await.unwrap();
    node.snapshot().await.unwrap();
    let manager = Manager::new(Noting::default(), node.machine.replica().clone());
    assert_eq!(manager.duties().await.unwrap(), []);
    replace_payload_key(&mut node).await;
    assert_eq!(manager.duties().await.unwrap(), [Duty::Maintain]);
    node.snapshot().await.unwrap();
    assert_eq!(manager.duties().await.unwrap(), []);
}
