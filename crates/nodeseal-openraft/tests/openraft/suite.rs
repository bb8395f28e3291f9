//! openraft's own suite for storage, and what is stored of its types.

mod lenient;
mod stored;

use std::sync::Arc;

use crate::support::machine::{Machine, Types};
use lenient::Lenient;
use nodeseal::Store;
use nodeseal::fs::RealFs;
use nodeseal_openraft::{ClusterCommand, ClusterOutcome, LogStore, SnapshotData, StateMachine};
use openraft::StorageError;
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

/// A store in a directory.
fn store(dir: &TempDir) -> Store {
    nodeseal_testkit::open_in(Arc::new(RealFs::default()), dir.path(), 4096).1
}

/// Log and snapshots in one store.
struct Together;

impl StoreBuilder<Types, Lenient<Types>, Machine, TempDir> for Together {
    async fn build(&self) -> Result<(TempDir, Lenient<Types>, Machine), StorageError<u64>> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::new(store(&dir)).unwrap();
        let machine = Machine::new(log.snapshots()).await?;
        Ok((dir, Lenient(log), machine))
    }
}

/// The snapshots in another store than the log.
struct Apart;

impl StoreBuilder<Types, Lenient<Types>, Machine, (TempDir, TempDir)> for Apart {
    async fn build(
        &self,
    ) -> Result<((TempDir, TempDir), Lenient<Types>, Machine), StorageError<u64>> {
        let dirs = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let log = LogStore::new(store(&dirs.0)).unwrap();
        let other = LogStore::<Types>::new(store(&dirs.1)).unwrap();
        let machine = Machine::new(other.snapshots()).await?;
        Ok((dirs, Lenient(log), machine))
    }
}

openraft::declare_raft_types!(
    Secrets: D = ClusterCommand, R = ClusterOutcome, SnapshotData = SnapshotData
);

/// The secrets of a cluster as the state machine.
struct Cluster;

impl StoreBuilder<Secrets, Lenient<Secrets>, StateMachine<Secrets>, TempDir> for Cluster {
    async fn build(
        &self,
    ) -> Result<(TempDir, Lenient<Secrets>, StateMachine<Secrets>), StorageError<u64>> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::new(store(&dir)).unwrap();
        let machine = StateMachine::start(&log, dir.path().join("audit.log")).await.unwrap();
        Ok((dir, Lenient(log), machine))
    }
}

#[test]
#[ignore = "slow: openraft's suite sleeps"]
fn openrafts_suite_passes_with_a_clusters_secrets() {
    Suite::test_all(Cluster).unwrap();
}

#[test]
fn openrafts_suite_passes() {
    Suite::test_all(Together).unwrap();
}

#[test]
#[ignore = "slow: openraft's suite sleeps"]
fn openrafts_suite_passes_with_snapshots_elsewhere() {
    Suite::test_all(Apart).unwrap();
}
