//! openraft on a bare `LogStore`, without a manager. The only voter makes no call.

use nodeseal_openraft10::LogStore;
use openraft::SnapshotPolicy;

use super::*;
use crate::support::machine::{Machine, Several, Value};

type Raft = openraft::Raft<Several, Machine<Several>>;

async fn start(id: u64, disk: &SimFs) -> (Raft, Machine<Several>) {
    let config = Config {
        snapshot_policy: SnapshotPolicy::LogsSinceLast(60),
        max_in_snapshot_log_to_keep: 5,
        ..config()
    };
    let log = LogStore::new(nodeseal_testkit::open(Arc::new(disk.clone()))).unwrap();
    let (machine, network) = (Machine::new(log.snapshots()).await.unwrap(), Plug(Arc::default()));
    let raft = Raft::new(id, config.into(), Network::new(network), log, machine.clone());
    (raft.await.unwrap(), machine)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bare_log_keeps_its_values_through_purges_restarts_and_a_received_snapshot() {
    let (mut disk, values) = (SimFs::new(), Vec::from_iter((0..200).map(|n| Value(n.to_string()))));
    let (mut raft, mut machine) = start(1, &disk).await;
    raft.initialize(BTreeMap::from([(1, BasicNode::default())])).await.unwrap();
    for half in values.chunks(100) {
        until(async || raft.is_leader()).await;
        for value in half {
            raft.client_write(value.clone()).await.unwrap();
        }
        until(async || raft.metrics().borrow_watched().purged.is_some()).await;
        raft.shutdown().await.unwrap();
        disk = disk.after_kill();
        (raft, machine) = start(1, &disk).await;
    }
    until(async || raft.is_leader() && machine.order() == values).await;

    let (disk, vote) = (SimFs::new(), raft.metrics().borrow_watched().vote);
    let ((late, received), snapshot) = (start(2, &disk).await, raft.get_snapshot().await.unwrap());
    late.install_full_snapshot(vote, snapshot.unwrap()).await.unwrap();
    late.shutdown().await.unwrap();
    let kept = start(2, &disk.after_kill()).await.1.order();
    assert!(kept.len() > 50 && values.starts_with(&kept) && kept == received.order());
}
